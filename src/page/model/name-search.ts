/** Finds keys by a part of their name. The nodes have no index for that, so the page reads names, in steps of a stated size. */
import { storeLimits } from "../../store/operations/command.ts";
import { formatKey } from "../format.ts";
import { type KeyRow, keyRow } from "./folders.ts";
import { listPage, type Read } from "./reader.ts";

export const searchLimits = {
  /** Names in the step that typing begins, and in each one that the user asks for. */
  firstNames: 5000,
  furtherNames: 100_000,
  /** A step also ends after this many matches, and after this many bytes for each of its names. */
  matchesMax: 50,
  bytesPerName: 200,
} as const;

export type Search = {
  readonly matches: readonly KeyRow[];
  /** Names that were read. */
  readonly names: number;
  /** The last of them; null: all names of the folder were read. */
  readonly after: string | null;
};

export const newSearch: Search = { matches: [], names: 0, after: "" };

export type SearchQuery = {
  readonly folder: string;
  readonly text: string;
  /** Keys with this prefix are no matches, because the page lists them anyway. */
  readonly listed: string;
};

const folded = (key: string): string =>
  (/[\x80-\xff]/.test(key) ? formatKey(key) : key).toLowerCase();

/** Continues a search, and yields its state after each list. Upper and lower case are the same. */
export async function* searchNames(
  read: Read,
  { folder, text, listed }: SearchQuery,
  step: { readonly from: Search; readonly namesMax: number },
): AsyncGenerator<Search, void> {
  const wanted = folded(text);
  const matches = [...step.from.matches];
  const matchesMax = matches.length + searchLimits.matchesMax;
  let { names, after } = step.from;
  let bytesLeft = step.namesMax * searchLimits.bytesPerName;
  for (let left = step.namesMax; left > 0 && bytesLeft > 0; left -= storeLimits.listKeysMax) {
    if (after === null || matches.length === matchesMax) return;
    const page = await listPage(read, { prefix: folder, after });
    after = page.continueAfter;
    for (const item of page.items) {
      names += 1;
      bytesLeft -= item.key.length;
      if (item.key.startsWith(listed) || !folded(item.key.slice(folder.length)).includes(wanted))
        continue;
      if (matches.push(keyRow(item)) < matchesMax || item === page.items.at(-1)) continue;
      after = item.key;
      break;
    }
    yield { matches: [...matches], names, after };
  }
}
