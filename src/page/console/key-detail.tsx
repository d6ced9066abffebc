/** Detail panel for a single key, with its full value, an editor and its history. */

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { bytesEqual } from "../../base/bytes.ts";
import { noRevision, type Revision } from "../../base/ids.ts";
import { isCacheKey } from "../../operations/cache-keys.ts";
import {
  getOperation,
  type HistoryItem,
  type KeyVersion,
  noLease,
  type StoredValue,
} from "../../operations/command.ts";
import { namePrefixes } from "../../operations/rights.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { Name } from "../components/stored-text.tsx";
import {
  formatCount,
  formatDateTime,
  formatKey,
  formatNumber,
  formatSpan,
  toKey,
} from "../format.ts";
import { useLoaded } from "../loading.ts";
import { remainingMsOf } from "../model/lock-list.ts";
import { listPage, type Read, readLatestVersion, request } from "../model/reader.ts";
import { textOf } from "../model/value-text.ts";
import { Link, Pager, type Paging, ReadingState, useAction, useShortcuts } from "./controls.tsx";
import { Editor, editOf, type KeyDraft, keySlot } from "./editor.tsx";
import {
  chooseExpiry,
  describeExpiryChange,
  hasSameExpiry,
  TtlForm,
  ttlSlot,
} from "./key-expiry.tsx";
import { report } from "./messages.tsx";
import { navigate, route, routeTo, routeToKey } from "./route.ts";
import {
  canWrite,
  concurrentChangeError,
  deleteVersion,
  explainReserved,
  liveCluster,
  replaceValue,
  send,
} from "./store.ts";
import { Difference, kindOf, Value } from "./value.tsx";

type KeyState = {
  readonly current: StoredValue | null;
  readonly remainingMs: number | null;
  /** The key's latest deletion, if the key does not exist and the history still has it. */
  readonly deletion: HistoryItem | undefined;
};

/**
 * Reads a key and its remaining TTL. The value is downloaded only if the key has changed since
 * `previous`.
 */
async function readKey(read: Read, name: string, previous: KeyState | null): Promise<KeyState> {
  const known = previous?.current ?? null;
  const [listed] = known === null ? [] : (await listPage(read, { prefix: name, limit: 1 })).items;
  let current = known;
  if (
    listed?.key !== name ||
    listed.revision !== known?.revision ||
    listed.expiresAt !== known.expiresAt
  ) {
    const reply = await request(read, getOperation(name), "absent");
    current = reply.kind === "found" ? reply : null;
  }
  return {
    current,
    remainingMs: await remainingMsOf(read, current?.lease ?? noLease),
    deletion: current === null ? await readLatestVersion(read, name) : undefined,
  };
}

export function KeyDetail({ name }: { readonly name: string }) {
  const loaded = useLoaded<KeyState>((read, previous) => readKey(read, name, previous), [name]);
  const { draft } = keySlot(name);
  const isEditing = draft !== undefined;
  const ttlDraft = ttlSlot(name).draft;
  const [isAsStored, setIsAsStored] = useState(false);
  const { isBusy, run } = useAction();
  const current = loaded.value?.current ?? null;
  const kind = useMemo(() => current && kindOf(current.value), [current]);
  const deletion = loaded.value?.deletion;
  const refusal = current === null ? explainReserved(name) : null;
  const isWritable = loaded.value !== null && canWrite(name) && refusal === null;
  const edit = (): void => void keySlot(name).open(editOf(current));
  useShortcuts({ e: isWritable ? edit : undefined });
  const remove = async ({ revision }: StoredValue): Promise<void> => {
    const title = (
      <>
        Delete <Name name={name} />?
      </>
    );
    const text = isCacheKey(name)
      ? "The history keeps no values of cache entries, so this cannot be undone. The application gets a cache miss."
      : "You can restore its value from the history until the cluster compacts that revision.";
    if (!(await askForConfirmation({ title, text, action: "Delete the key" }))) return;
    await run(async () => {
      if (!(await deleteVersion(name, revision))) throw concurrentChangeError();
      return "The key was deleted.";
    });
  };
  return (
    <section class="panel detail" aria-labelledby="key-title">
      <Link class="back" to={{ ...route.value, name: "" }}>
        ‹ Back to the list
      </Link>
      <KeyTitle name={name} />
      <ReadingState loaded={loaded} />
      {loaded.value === null ? null : (
        <>
          <p class="note facts">
            {current === null ? "This key does not exist." : describeKey(loaded.value, `${kind}`)}
          </p>
          {refusal === null ? null : (
            <p class="note">It cannot be created or restored here: {refusal}.</p>
          )}
          {isEditing && namePrefixes.some((prefix) => name.startsWith(prefix)) ? (
            <p class="notice" data-state="degraded">
              The library stores locks, queues and rate limits in keys like this one. Editing it
              manually can break them.
            </p>
          ) : null}
          {isEditing ? (
            <Editor
              key={draft.serial}
              name={name}
              draft={draft}
              current={current}
              deletedAt={deletion?.changedAt}
            />
          ) : (
            <>
              <div class="actions">
                {isWritable ? (
                  <button type="button" class="primary" onClick={edit}>
                    {current === null ? "Create" : "Edit"}
                  </button>
                ) : null}
                {isWritable && current !== null ? (
                  <button
                    type="button"
                    aria-expanded={ttlDraft !== undefined}
                    onClick={() => ttlDraft?.discard() ?? ttlSlot(name).open({ text: "" })}
                  >
                    TTL
                  </button>
                ) : null}
                {current === null ? null : <Export name={name} value={current.value} />}
                {kind !== "JSON" ? null : (
                  <button
                    type="button"
                    aria-pressed={isAsStored}
                    onClick={() => setIsAsStored(!isAsStored)}
                  >
                    As stored
                  </button>
                )}
                {isWritable && current !== null ? (
                  <button
                    type="button"
                    class="last"
                    disabled={isBusy}
                    onClick={() => remove(current)}
                  >
                    Delete
                  </button>
                ) : null}
              </div>
              {ttlDraft !== undefined && current !== null ? (
                <TtlForm name={name} current={current} draft={ttlDraft} />
              ) : null}
              {current === null ? null : <Value value={current.value} isAsStored={isAsStored} />}
            </>
          )}
          {isCacheKey(name) ? (
            <p class="note">The history keeps no earlier values of cache entries.</p>
          ) : (
            <History
              name={name}
              current={current}
              deletion={deletion}
              canRestore={isWritable && !isEditing}
            />
          )}
        </>
      )}
    </section>
  );
}

const titleBytesMax = 400;

function KeyTitle({ name }: { readonly name: string }) {
  const [isWhole, setIsWhole] = useState(false);
  return (
    <header>
      <h2 id="key-title">
        <Name name={name} bytesMax={isWhole ? name.length : titleBytesMax} />
      </h2>
      {name.length <= titleBytesMax ? null : (
        <button type="button" aria-pressed={isWhole} onClick={() => setIsWhole(!isWhole)}>
          Full name ({formatBytes(name.length)})
        </button>
      )}
    </header>
  );
}

function describeKey({ current, remainingMs }: KeyState, kind: string): string {
  const { value, revision, version, lease, expiresAt, changedAt } = current!;
  const facts = [`${formatBytes(value.length)} of ${kind === "binary" ? "binary data" : kind}`];
  facts.push(`revision ${formatNumber(revision)}`, formatCount(version, "write"));
  if (changedAt !== undefined) facts.push(`written at ${formatDateTime(changedAt)}`);
  if (expiresAt !== undefined)
    facts.push(`expires in ${formatSpan(remainingMs ?? 0)}, at ${formatDateTime(expiresAt)}`);
  else if (lease !== noLease)
    facts.push(`expires in ${formatSpan(remainingMs ?? 0)} unless lease ${lease} is renewed`);
  return facts.join(" · ");
}

/** Copy and Download buttons. Both export the value exactly as stored, without formatting. */
function Export({ name, value }: { readonly name: string; readonly value: Uint8Array }) {
  const text = useMemo(() => textOf(value), [value]);
  const copy = (): Promise<void> =>
    navigator.clipboard.writeText(text!).then(
      () => report("Value copied."),
      () =>
        report("The browser does not allow copying. Select the text or download it.", {
          isError: true,
        }),
    );
  const download = (): void => {
    const href = URL.createObjectURL(
      new Blob([value.slice()], { type: "application/octet-stream" }),
    );
    const file = formatKey(name.slice(name.lastIndexOf("/") + 1).slice(0, 100)) || "value";
    Object.assign(document.createElement("a"), { href, download: file }).click();
    URL.revokeObjectURL(href);
  };
  return (
    <>
      {text === null ? null : (
        <button type="button" onClick={copy}>
          Copy
        </button>
      )}
      <button type="button" onClick={download}>
        Download
      </button>
    </>
  );
}

export function NewKey({ draft }: { readonly draft: KeyDraft }) {
  const { typed, folder } = draft.content.newName!;
  const start = formatKey(folder);
  // The folder name may not be valid UTF-8, so its original bytes are kept. Only the text typed
  // after the folder name is encoded.
  const name = typed.startsWith(start) ? folder + toKey(typed.slice(start.length)) : toKey(typed);
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => field.current!.focus(), []);
  const showSavedKey = (): void => {
    // A late reply must not take the user away from another screen.
    if (field.current?.isConnected) navigate(routeToKey(name));
  };
  return (
    <section class="panel detail" aria-labelledby="key-title">
      <header>
        <h2 id="key-title">New key</h2>
      </header>
      <Editor
        name={name === folder ? "" : name}
        draft={draft}
        current={null}
        onSaved={showSavedKey}
      >
        {(onKeyDown) => (
          <input
            ref={field}
            type="text"
            class="name-field"
            aria-label="Name"
            placeholder="config/color"
            autocapitalize="off"
            spellcheck={false}
            value={typed}
            readOnly={draft.isSaving}
            onInput={(event) =>
              draft.edit({ newName: { typed: event.currentTarget.value, folder } })
            }
            onKeyDown={onKeyDown}
          />
        )}
      </Editor>
    </section>
  );
}

// Key history.

const versionsMax = 10;

type HistoryPage = {
  /**
   * Versions of the key, newest first. If `hasMore` is true, the oldest version is not displayed.
   * It is included only to compute the diff for the second-oldest version.
   */
  readonly items: readonly HistoryItem[];
  readonly hasMore: boolean;
  readonly compacted: Revision;
};

async function readVersions(read: Read, key: string, before: Revision): Promise<HistoryPage> {
  const page = await request(read, { kind: "history", key, before, limit: versionsMax + 1 });
  if (page.items.length !== 1 || !page.hasMore) return page;
  // If the key's values are large, a reply may hold only one version. A diff needs two, so fetch
  // the previous version with a second request.
  const next = await request(read, {
    kind: "history",
    key,
    before: page.items[0]!.revision,
    limit: 1,
  });
  return { ...next, items: [...page.items, ...next.items] };
}

function History(props: {
  readonly name: string;
  readonly current: StoredValue | null;
  readonly deletion: HistoryItem | undefined;
  readonly canRestore: boolean;
}) {
  const { name, current, deletion, canRestore } = props;
  const [paging, setPaging] = useState<Paging<Revision>>({ from: noRevision, earlier: [] });
  const loaded = useLoaded<HistoryPage>(
    async (read, previous) => previous ?? readVersions(read, name, paging.from),
    [name, (current ?? deletion)?.revision, paging.from],
  );
  const { isBusy, run } = useAction();
  const { items = [], hasMore = false, compacted = 0 } = loaded.value ?? {};
  const shown = hasMore ? items.slice(0, -1) : items;
  const restore = (version: KeyVersion): Promise<void> =>
    run(async () => {
      const expiry = await chooseExpiry(name, version, current);
      // A write can require that the key is absent, but not that it has stayed absent.
      if (
        current === null &&
        (await readLatestVersion(send, name))?.revision !== deletion?.revision
      )
        throw concurrentChangeError();
      if ((await replaceValue(name, version.value!, current, expiry)) === null)
        throw concurrentChangeError();
      return `Restored the value from revision ${formatNumber(version.revision)}.`;
    });
  const canRestoreTo = (version: KeyVersion | undefined): version is KeyVersion =>
    canRestore &&
    version?.value != null &&
    (current === null ||
      !bytesEqual(version.value, current.value) ||
      !hasSameExpiry(version, current));
  return (
    <section class="versions" aria-labelledby="history-title">
      <header>
        <h3 id="history-title">History</h3>
        <Pager
          paging={paging}
          first={noRevision}
          next={hasMore ? shown.at(-1)!.revision : null}
          onChange={setPaging}
        />
      </header>
      <ReadingState loaded={loaded} />
      <ol>
        {shown.map((version, at) => {
          const earlier = items[at + 1];
          const isNewest = at === 0 && paging.from === noRevision;
          const restored = isNewest ? earlier : version;
          const isFirstKnown = earlier === undefined && version.version > 1;
          const verb =
            version.value === null ? "deleted" : version.version === 1 ? "created" : "changed";
          return (
            <li key={version.revision}>
              <header>
                <span>
                  <strong>Revision {formatNumber(version.revision)}</strong> {verb}{" "}
                  <Author version={version} />
                  {version.changedAt === undefined
                    ? null
                    : ` at ${formatDateTime(version.changedAt)}`}
                  {version.value === null ? null : (
                    <span class="note">{describeExpiryChange(version, earlier)}</span>
                  )}
                  {isFirstKnown ? (
                    <span class="note">; the previous value has been compacted</span>
                  ) : null}
                </span>
                {canRestoreTo(restored) ? (
                  <button
                    type="button"
                    disabled={isBusy || !loaded.isCurrent}
                    onClick={() => restore(restored)}
                  >
                    {isNewest ? "Undo this change" : "Restore this value"}
                  </button>
                ) : null}
              </header>
              {version.value === null && earlier === undefined ? null : (
                <Difference before={earlier?.value ?? null} after={version.value} />
              )}
            </li>
          );
        })}
      </ol>
      {loaded.value === null || hasMore || (compacted <= 1 && items.length > 0) ? null : (
        <p class="note">
          {compacted > 1
            ? `Values that were replaced or deleted before revision ${formatNumber(compacted)} are no longer kept.`
            : "This key has never existed."}
        </p>
      )}
    </section>
  );
}

/**
 * Shows who wrote a version. The store records the author only for writes made with a named key.
 */
function Author({ version }: { readonly version: HistoryItem }) {
  const { author, value } = version;
  if (author === undefined)
    return (
      <span
        class="note"
        title="The secret, an operator key, a client key, or the link printed by cluster up"
      >
        {value === null ? "by an expiry or a role key" : "by a role key"}
      </span>
    );
  const name = <Name name={toKey(author)} />;
  if (!liveCluster().permissions.members) return <>by {name}</>;
  return (
    <>
      by <Link to={routeTo({ view: "operation", find: toKey(author) })}>{name}</Link>
    </>
  );
}
