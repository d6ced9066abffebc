/**
 * Panel that lists the first keys in the store as of the selected time. It is displayed alongside
 * the nodes' logs.
 */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { nextRevision, type Revision } from "../../base/ids.ts";
import { DraftSlot } from "../drafts.tsx";
import { formatCount, formatKey, formatNumber, formatTime, toKey, upperFirst } from "../format.ts";
import { useLoaded } from "../loading.ts";
import { previewOf } from "../model/folders.ts";
import { readKeysAt, revisionAt } from "../model/keys-at.ts";
import { request } from "../model/reader.ts";
import {
  chosenTime,
  currentSource,
  lastCommand,
  perform,
  selectedIndex,
  viewTime,
} from "../state.ts";
import { Name, ValuePreview } from "./stored-text.tsx";

const shownMax = 20;

/**
 * `linkTo` renders a link to the page where a key's full value can be viewed and edited. Without
 * `linkTo`, the panel shows a delete button instead of the link.
 */
type Props = { readonly linkTo?: (name: string) => ComponentChildren };

export function Keys({ linkTo }: Props) {
  const [prefix, setPrefix] = useState("");
  const [selected, setSelected] = useState<string | null>(null);
  const time = chosenTime.value;
  const sample = time === null ? null : revisionAt(currentSource().recording, time);
  const wanted = time === null ? "present" : (sample?.revision ?? "not-recorded");
  const { value, error } = useLoaded(
    async (read) => ({
      wanted,
      page: await readKeysAt(read, wanted, { prefix: toKey(prefix), limit: shownMax }),
    }),
    [prefix, wanted],
  );
  // While a read is under way, `value` can still hold the keys of another time.
  const page = value?.wanted === wanted ? value.page : null;
  return (
    <section class="panel keys" aria-labelledby="keys-title">
      <header>
        <h2 id="keys-title">Keys at this time</h2>
        <input
          type="search"
          placeholder="Filter by prefix"
          aria-label="Filter by prefix"
          value={prefix}
          onInput={(event) => setPrefix(event.currentTarget.value)}
        />
      </header>
      {currentSource().permissions.processes ? <PutForm /> : null}
      {wanted === "not-recorded" ? (
        <p class="note">
          Not recorded. The keys are known only for the time since you opened the web UI.
        </p>
      ) : page === null || error !== null ? (
        <p class="note">{error === null ? "Reading …" : `${upperFirst(error)}.`}</p>
      ) : (
        <>
          <p class="note">
            {page.continueAfter === null ? "" : "The first "}
            {formatCount(page.items.length, "key")} at revision {formatNumber(page.revision)}
            {sample === null ? "" : `, as of ${formatTime(sample.at)}`}
          </p>
          <table class="scrolled">
            <tbody>
              {page.items.map(({ key, value, revision: changedAt }) => (
                <tr key={key} data-selected={key === selected}>
                  <td colSpan={key === selected ? 2 : 1}>
                    <button
                      type="button"
                      class="plain"
                      aria-expanded={key === selected}
                      onClick={() => setSelected(key === selected ? null : key)}
                    >
                      <Name name={key} />
                    </button>
                    {key === selected ? (
                      <History name={key} until={page.revision} link={linkTo?.(key)} />
                    ) : null}
                  </td>
                  {key === selected ? null : (
                    <td class="value">
                      <ValuePreview preview={value && previewOf(value)} />
                    </td>
                  )}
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

/**
 * Shows a key's recent versions up to revision `until`, with a button that opens the timeline of its
 * last write.
 */
function History(props: {
  readonly name: string;
  readonly until: Revision;
  readonly link: ComponentChildren;
}) {
  const { name, until, link } = props;
  const { value: history } = useLoaded(
    (read) => request(read, { kind: "history", key: name, before: nextRevision(until), limit: 10 }),
    [name, until],
  );
  const written = currentSource().recording.lastWriteOf(name, viewTime.value);
  return (
    <div class="history">
      {history?.items.map(({ revision, value }) => (
        <p key={revision}>
          <span class="note">{revision}</span>{" "}
          {value === null ? "deleted" : <ValuePreview preview={previewOf(value)} />}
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
      {link ??
        (!currentSource().permissions.writes ? null : (
          <button type="button" onClick={() => perform({ kind: "delete", key: formatKey(name) })}>
            Delete
          </button>
        ))}
    </div>
  );
}

/**
 * The timeout of a write that gives up early. In a cluster with a long election timeout, such a
 * write ends before the client could retry it with a new leader.
 */
const shortTimeoutMs = 1000;

const firstPut = { key: "hello", value: "world" };

function PutForm() {
  const slot = new DraftSlot<typeof firstPut>("put");
  const { draft } = slot;
  const { key, value } = draft?.content ?? firstPut;
  const [givesUp, setGivesUp] = useState(false);
  useEffect(() => () => draft?.closeIfUnedited(), [draft]);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (key === "") return;
    const sent = draft?.content;
    await perform({ kind: "put", key, value, ...(givesUp && { timeoutMs: shortTimeoutMs }) });
    if (lastCommand.value?.error === null && draft?.content === sent) draft?.markSaved();
  };
  return (
    <form onSubmit={submit}>
      <input
        type="text"
        aria-label="Key"
        value={key}
        onInput={(event) => slot.open(firstPut).edit({ key: event.currentTarget.value })}
      />
      <input
        type="text"
        aria-label="Value"
        value={value}
        onInput={(event) => slot.open(firstPut).edit({ value: event.currentTarget.value })}
      />
      <button type="submit">Put</button>
      {currentSource().simulate !== undefined ? null : (
        <label class="note">
          <input
            type="checkbox"
            checked={givesUp}
            onChange={(event) => setGivesUp(event.currentTarget.checked)}
          />
          Give up after {shortTimeoutMs / 1000} s
        </label>
      )}
    </form>
  );
}
