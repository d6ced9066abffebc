/**
 * The "Keys" view, with a folder browser and search on one side and the selected key on the other.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { errorMessage } from "../../base/error.ts";
import { noRevision } from "../../base/ids.ts";
import { noLease } from "../../operations/command.ts";
import { intersect, prefixInterval } from "../../operations/rights.ts";
import { Name, ValuePreview } from "../components/stored-text.tsx";
import { unsavedNames } from "../drafts.tsx";
import { formatCount, formatKey, formatNumber, toKey, upperFirst } from "../format.ts";
import { readUntil, useLoaded } from "../loading.ts";
import { type FolderPage, parentOf, type Row, readFolder } from "../model/folders.ts";
import {
  newSearch,
  type Search,
  type SearchQuery,
  searchLimits,
  searchNames,
} from "../model/name-search.ts";
import { countKeys, request } from "../model/reader.ts";
import { exampleLine } from "../state.ts";
import { Link, Pager, ReadingState, UnsavedMark, useShortcuts } from "./controls.tsx";
import { editOf, newKeySlot } from "./editor.tsx";
import { KeyDetail, NewKey } from "./key-detail.tsx";
import { Scope } from "./named-keys-view.tsx";
import { navigate, type Route, route, routeTo, routeToKey } from "./route.ts";
import { canRead, canReadAll, canWrite, liveCluster } from "./store.ts";

/** Debounce delay between the last keystroke and the start of a search. */
const typingMs = 150;

const folderRoute = (folder: string, find = ""): Route =>
  routeTo({ view: "keys", folder, find, name: isNarrow() ? "" : route.value.name });

/**
 * Returns true if the window is so narrow that the key's details replace the list. The breakpoint
 * must match console.css.
 */
const isNarrow = (): boolean => matchMedia("(max-width: 899px)").matches;

/**
 * Returns the key prefix to list, which is the current folder followed by the search text. If the
 * search text already starts with the folder's name, the search text alone is the prefix.
 */
const prefixOf = ({ folder, find }: Route): string =>
  find.startsWith(folder) ? find : folder + find;

export function KeysView() {
  const place = route.value;
  const { draft } = newKeySlot();
  // A selected key takes the place of the form, whose draft is kept.
  const [formAt, setFormAt] = useState("");
  useEffect(() => setFormAt(""), [place.name]);
  const isNew = draft !== undefined && formAt === place.name;
  const browser = useRef<HTMLElement>(null);
  const move = (step: 1 | -1): void => {
    const stops = [...browser.current!.querySelectorAll<HTMLElement>("input, a.row")];
    const at = stops.indexOf(document.activeElement as HTMLElement);
    const chosen = stops.findIndex((stop) => stop.ariaCurrent === "true");
    stops[at < 0 ? Math.max(1, chosen) : at + step]?.focus();
  };
  const up = (): void =>
    navigate(folderRoute(place.find === "" ? parentOf(place.folder) : place.folder));
  const openForm = (): void => {
    const { folder } = place;
    newKeySlot().open({ ...editOf(null), newName: { typed: formatKey(folder), folder } });
    setFormAt(place.name);
  };
  // A click on the key that was selected before the form does not change `place.name`.
  const closeFormForKey = ({ target }: MouseEvent): void => {
    if ((target as Element).closest("a.row:not(.folder)") !== null) setFormAt("");
  };
  const create = liveCluster().permissions.writes ? openForm : undefined;
  useShortcuts({
    j: () => move(1),
    k: () => move(-1),
    Backspace: up,
    n: create,
    "/": () => browser.current!.querySelector("input")?.select(),
  });
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = ({ ArrowDown: 1, ArrowUp: -1 } as const)[event.key];
    if (step === undefined) return;
    event.preventDefault();
    move(step);
  };
  return (
    <main class="keys-view" data-has-key={isNew || place.name !== ""}>
      <section
        class="panel browser"
        aria-label="Folders and keys"
        ref={browser}
        onKeyDown={onKeyDown}
        onClick={closeFormForKey}
      >
        <header>
          <Path folder={place.folder} />
          {create === undefined ? null : (
            <button type="button" onClick={create}>
              {draft === undefined || isNew ? "New key" : "New key (unsaved)"}
            </button>
          )}
        </header>
        <SearchField place={place} />
        <Scope />
        <Listing place={place} />
      </section>
      {isNew ? (
        <NewKey key={draft.serial} draft={draft} />
      ) : place.name === "" ? (
        <Shortcuts />
      ) : (
        <KeyDetail key={place.name} name={place.name} />
      )}
    </main>
  );
}

function Path({ folder }: { readonly folder: string }) {
  const folders: string[] = [];
  for (let above = folder; above !== ""; above = parentOf(above)) folders.unshift(above);
  return (
    <nav class="path" aria-label="Folder">
      <Link to={folderRoute("")} isCurrent={folder === ""}>
        All keys
      </Link>
      {folders.map((one) => (
        <Link key={one} to={folderRoute(one)} isCurrent={one === folder}>
          <Name name={one.slice(parentOf(one).length)} />
        </Link>
      ))}
    </nav>
  );
}

function SearchField({ place }: { readonly place: Route }) {
  const { folder, find } = place;
  const [typed, setTyped] = useState<string | null>(null);
  const apply = (): void => {
    if (typed === null) return;
    const next = { ...route.value, find: toKey(typed), from: "", earlier: [] };
    navigate(next, { replaces: find !== "" });
    setTyped(null);
  };
  useEffect(() => {
    const timer = setTimeout(apply, typingMs);
    return () => clearTimeout(timer);
  }, [typed]);
  const label = folder === "" ? "Search all keys" : "Search this folder";
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={`${label} by name`}
      autocomplete="off"
      autocapitalize="off"
      spellcheck={false}
      value={typed ?? formatKey(find)}
      onInput={(event) => setTyped(event.currentTarget.value)}
      onKeyDown={(event) => {
        if (event.key === "Escape" && event.currentTarget.value === "") event.currentTarget.blur();
        if (event.key !== "Enter") return;
        if (typed !== null) return apply();
        const results = event.currentTarget.parentElement!;
        results.querySelector<HTMLElement>("[data-is-current=true] :is(a.row, .further)")?.click();
      }}
    />
  );
}

function Listing({ place }: { readonly place: Route }) {
  const { folder, find, from, earlier } = place;
  const prefix = prefixOf(place);
  const loaded = useLoaded<FolderPage & { readonly folder: string }>(
    async (read, previous) => ({ ...(await readFolder(read, { prefix, from }, previous)), folder }),
    [prefix, from, folder],
  );
  const { value: page, isCurrent } = loaded;
  const list = useRef<HTMLDivElement>(null);
  // When a new list loads, the focused row disappears. Move focus into the new list so that
  // keyboard navigation can continue.
  useEffect(() => {
    if (!isCurrent) return;
    list.current!.scrollTop = 0;
    if (document.activeElement?.matches("body, main, section") && find === "")
      list
        .current!.querySelector<HTMLElement>(place.name === "" ? "a.row" : "a.row[aria-current]")
        ?.focus();
  }, [isCurrent, page === null, prefix, from]);
  const isEmpty = page?.rows.length === 0 && page.next === null && from === "";
  return (
    <>
      <div class="listing" ref={list} data-is-current={isCurrent}>
        <ReadingState loaded={loaded} />
        {find === "" || page === null ? null : (
          <h3>
            {isEmpty ? "No name starts with" : "Names that start with"} <Name name={prefix} />
          </h3>
        )}
        {page === null ? null : <Rows rows={page.rows} folder={page.folder} />}
        {isEmpty && find === "" && isCurrent ? <NoKeys folder={folder} /> : null}
        {find === "" ? null : <DeletedKeys place={place} isEmpty={isEmpty} />}
        {find === "" || page === null ? null : (
          <Matches
            key={`${folder}\u0100${find}`}
            query={{
              folder,
              text: find.startsWith(folder) ? find.slice(folder.length) : find,
              listed: prefix,
            }}
          />
        )}
        {find === "" || !isEmpty || folder === "" ? null : (
          <p class="note other-places">
            <Link to={folderRoute("", find)}>Search all keys</Link>
          </p>
        )}
      </div>
      {page === null || isEmpty ? null : (
        <footer>
          <span class="note">{describePage(page)}</span>
          <Pager
            paging={{ from, earlier }}
            first=""
            next={isCurrent ? page.next : from}
            onChange={(paging) => paging.from !== from && navigate({ ...place, ...paging })}
          />
        </footer>
      )}
    </>
  );
}

/** Shows the deleted keys that the search text names, in full or relative to the folder. */
function DeletedKeys({ place, isEmpty }: { readonly place: Route; readonly isEmpty: boolean }) {
  const { folder, find } = place;
  const { value, isCurrent } = useLoaded(
    async (read) => {
      const names = [...new Set([folder + find, find])].filter(canRead);
      const readHistory = (key: string) =>
        request(read, { kind: "history", key, before: noRevision, limit: 1 });
      const histories = await Promise.all(names.map(readHistory));
      const deleted = names.filter((_, at) => histories[at]!.items[0]?.value === null);
      return { deleted, compacted: histories[0]?.compacted ?? noRevision };
    },
    [folder, find],
  );
  if (!isCurrent || value === null) return null;
  const { deleted, compacted } = value;
  if (deleted.length === 0)
    return isEmpty && compacted > 1 ? (
      <p class="note other-places">
        Keys that were deleted before revision {formatNumber(compacted)} cannot be found, because
        their history has been compacted.
      </p>
    ) : null;
  return (
    <section class="matches">
      <h3>Deleted keys with this name</h3>
      <ul>
        {deleted.map((name) => (
          <li key={name}>
            <Link class="row" to={{ ...place, name }} isCurrent={name === place.name}>
              <Name name={name} />
              <span class="note size">deleted</span>
            </Link>
          </li>
        ))}
      </ul>
    </section>
  );
}

function describePage({ rows, total, before }: FolderPage): string {
  if (total === null || before === null) return formatCount(rows.length, "row");
  const shown = rows.reduce((sum, row) => sum + (row.kind === "key" ? 1 : (row.keys ?? 0)), 0);
  if (before === 0 && shown >= total) return formatCount(total, "key");
  if (shown === 0) return `None of ${formatCount(total, "key")} is on this page`;
  return `${formatNumber(before + 1)} to ${formatNumber(before + shown)} of ${formatCount(total, "key")}`;
}

function describeEmptyFolder(folder: string): string {
  if (!canReadAll(folder)) return "There are no keys here that your key can read.";
  return folder === "" ? "There are no keys yet." : "This folder has no keys.";
}

function NoKeys({ folder }: { readonly folder: string }) {
  if (intersect(liveCluster().rights.read, [prefixInterval(folder)]).length === 0)
    return (
      <div class="empty">
        <strong>Your key cannot read this folder.</strong>
      </div>
    );
  return (
    <div class="empty">
      <strong>{describeEmptyFolder(folder)}</strong>
      {canWrite(folder) ? (
        <p>
          Choose “New key”, or run{" "}
          <code>{exampleLine("rusty-boat client put config/color blue")}</code>. A slash in a name
          creates a folder.
        </p>
      ) : (
        <p>Keys appear here as soon as an application writes them.</p>
      )}
    </div>
  );
}

/** List of folders and keys. If `hasValues` is false, the rows have no value previews. */
function Rows(props: {
  readonly rows: readonly Row[];
  readonly folder: string;
  readonly hasValues?: boolean;
}) {
  const { rows, folder, hasValues = true } = props;
  const place = route.value;
  const unsaved = unsavedNames("key");
  return (
    <ul>
      {rows.map((row) => {
        const isUnsaved = unsaved.some((name) =>
          row.kind === "folder" ? name.startsWith(row.name) : name === row.name,
        );
        const label = (
          <>
            <Name name={row.name.slice(folder.length) || row.name} />
            {isUnsaved ? <UnsavedMark /> : null}
          </>
        );
        return (
          <li key={row.name}>
            {row.kind === "folder" ? (
              <Link class="row folder" to={folderRoute(row.name)}>
                {label}
                <span class="note size">
                  {row.keys === null ? "" : formatCount(row.keys, "key")}
                </span>
              </Link>
            ) : (
              <Link
                class="row"
                to={{ ...place, name: row.name }}
                isCurrent={row.name === place.name}
              >
                {label}
                {hasValues ? <ValuePreview preview={row.preview} /> : null}
                <span class="note size">
                  {row.lease === noLease ? "" : row.preview === null ? "expires" : "expires · "}
                  {row.preview === null
                    ? ""
                    : formatBytes(row.preview.bytes).replace(" bytes", " B")}
                </span>
              </Link>
            )}
          </li>
        );
      })}
    </ul>
  );
}

/**
 * Lists the keys whose names contain the search text. Keys that start with the text are omitted
 * because the main list already shows them. Also reports how many names have been searched so far.
 */
function Matches({ query }: { readonly query: SearchQuery }) {
  const [search, setSearch] = useState<Search>(newSearch);
  const [total, setTotal] = useState<number | null>(null);
  const [error, setError] = useState<string | null>(null);
  /**
   * The maximum number of key names that the current search may scan. Null if no search is running.
   */
  const [namesMax, setNamesMax] = useState<number | null>(searchLimits.firstNames);
  useEffect(() => {
    if (namesMax === null) return;
    const controller = new AbortController();
    const read = readUntil(controller.signal);
    const run = async (): Promise<void> => {
      setError(null);
      setTotal(await countKeys(read, { prefix: query.folder }));
      for await (const state of searchNames(read, query, { from: search, namesMax }))
        setSearch(state);
    };
    run()
      .catch((reason) => controller.signal.aborted || setError(errorMessage(reason)))
      .then(() => controller.signal.aborted || setNamesMax(null));
    return () => controller.abort();
  }, [namesMax]);
  const { matches, names, after } = search;
  const ofTotal = total === null ? "" : ` of ${formatNumber(total)}`;
  const where = query.folder === "" ? "" : " in this folder";
  return (
    <section class="matches">
      <h3>
        {matches.length === 0 && after === null
          ? "No other name contains"
          : "Other names that contain"}{" "}
        <Name name={query.text} />
      </h3>
      <p class="coverage">
        <span class="note" role="status">
          {after === null
            ? `Searched all ${formatCount(names, "name")}${where}.`
            : `Searched the first ${formatNumber(names)}${ofTotal} names${where}${matches.length === 0 ? ": no match so far" : ""}.`}{" "}
          Values are not searched.
        </span>
        {after === null ? null : (
          <button
            type="button"
            class={namesMax === null && matches.length === 0 ? "further" : undefined}
            onClick={() => setNamesMax(namesMax === null ? searchLimits.furtherNames : null)}
          >
            {namesMax === null ? "Search further" : "Stop"}
          </button>
        )}
      </p>
      {error === null ? null : <p class="error">{upperFirst(error)}.</p>}
      <Rows rows={matches} folder={query.folder} hasValues={false} />
    </section>
  );
}

const shortcuts = [
  ["/", "search"],
  ["↓ ↑", "next and previous row; also j and k"],
  ["Enter", "open the key or folder"],
  ["Backspace", "go to the parent folder"],
  ["1 2 3 4 5", "switch views"],
] as const;

const writingShortcuts = [
  ["n", "new key"],
  ["e", "edit the value"],
  ["Ctrl Enter", "save"],
] as const;

function Shortcuts() {
  return (
    <section class="panel detail placeholder">
      <p>Select a key to see its value and history.</p>
      {/* A key that does not exist has no row that could show the mark. */}
      {unsavedNames("key").map((name) => (
        <p key={name}>
          <Link to={routeToKey(name)}>
            <Name name={name} />
          </Link>{" "}
          <UnsavedMark />
        </p>
      ))}
      <dl class="shortcuts">
        {[...shortcuts, ...(liveCluster().permissions.writes ? writingShortcuts : [])].map(
          ([keys, effect]) => (
            <div key={keys}>
              <dt>
                {keys.split(" ").map((key) => (
                  <kbd key={key}>{key}</kbd>
                ))}
              </dt>
              <dd>{effect}</dd>
            </div>
          ),
        )}
      </dl>
    </section>
  );
}
