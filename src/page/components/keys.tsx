/** The keys at the chosen time, with search, history and changes. */
import { useState } from "preact/hooks";
import { noRevision } from "../../base/ids.ts";
import { listAllKeys } from "../../store/command.ts";
import { formatCount, formatKey, formatNumber, formatValue, toKey } from "../format.ts";
import { revisionAt } from "../model/recording.ts";
import { chosenTime, currentSource, perform, selectedIndex, useReply, viewTime } from "../state.ts";

const shownMax = 100;

export function Keys() {
  const [prefix, setPrefix] = useState("");
  const [selected, setSelected] = useState<string | null>(null);
  // The current one, or that of the chosen time.
  const revision =
    chosenTime.value === null
      ? noRevision
      : (revisionAt(currentSource().recording, viewTime.value) ?? noRevision);
  const reply = useReply({
    ...listAllKeys,
    prefix: toKey(prefix),
    limit: shownMax,
    includeValues: true,
    revision,
  });
  return (
    <section class="panel keys" aria-labelledby="keys-title">
      <header>
        <h2 id="keys-title">Keys</h2>
        <input
          type="search"
          placeholder="Keys that begin with"
          aria-label="Keys that begin with"
          value={prefix}
          onInput={(event) => setPrefix(event.currentTarget.value)}
        />
      </header>
      {currentSource().permissions.writes ? <PutForm /> : null}
      {reply?.kind !== "listed" ? (
        <p class="note">{reply === null ? "No node can answer." : "This revision is compacted."}</p>
      ) : (
        <>
          <p class="note">
            {reply.continueAfter !== null
              ? `The first ${shownMax} keys`
              : formatCount(reply.items.length, "key")}{" "}
            at revision {formatNumber(reply.revision)}
          </p>
          <table class="scrolled">
            <tbody>
              {reply.items.map(({ key, value, revision: changedAt }) => (
                <tr key={key} data-selected={key === selected}>
                  <td>
                    <button
                      type="button"
                      class="plain"
                      aria-expanded={key === selected}
                      onClick={() => setSelected(key === selected ? null : key)}
                    >
                      <code>{formatKey(key)}</code>
                    </button>
                    {key === selected ? <History name={key} /> : null}
                  </td>
                  <td class="value">
                    <code>{value === null ? "" : formatValue(value).slice(0, 200)}</code>
                  </td>
                  <td class="note time">{changedAt}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </>
      )}
    </section>
  );
}

/** Versions of one key, and the way of its last write. */
function History({ name }: { readonly name: string }) {
  const reply = useReply({ kind: "history", key: name, before: noRevision, limit: 10 });
  const written = currentSource().recording.lastWriteOf(name);
  return (
    <div class="history">
      {reply?.kind !== "history"
        ? null
        : reply.items.map(({ revision, value }) => (
            <p key={revision}>
              <span class="note">{revision}</span>{" "}
              {value === null ? "deleted" : <code>{formatValue(value).slice(0, 80)}</code>}
            </p>
          ))}
      <button
        type="button"
        disabled={written === null}
        onClick={() => {
          selectedIndex.value = written;
        }}
      >
        Follow its last write
      </button>
      {!currentSource().permissions.writes ? null : (
        <button type="button" onClick={() => perform({ kind: "delete", key: formatKey(name) })}>
          Delete
        </button>
      )}
    </div>
  );
}

function PutForm() {
  const [key, setKey] = useState("hello");
  const [value, setValue] = useState("world");
  const submit = (event: Event): void => {
    event.preventDefault();
    if (key !== "") perform({ kind: "put", key, value });
  };
  return (
    <form onSubmit={submit}>
      <input
        type="text"
        aria-label="Key"
        value={key}
        onInput={(event) => setKey(event.currentTarget.value)}
      />
      <input
        type="text"
        aria-label="Value"
        value={value}
        onInput={(event) => setValue(event.currentTarget.value)}
      />
      <button type="submit">Put</button>
    </form>
  );
}
