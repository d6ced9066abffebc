/**
 * Substring search over key names. The nodes have no index for this, so the web UI scans the names
 * itself, in steps of bounded size.
 */
import { storeLimits } from "../../operations/command.ts";
import { formatKey } from "../format.ts";
import { type KeyRow, keyRow } from "./folders.ts";
import { listPage, type Read } from "./reader.ts";

export const searchLimits = {
  /**
   * Number of key names to scan in the first search step, which starts as the user types. The user
   * can then request more steps, each of which scans up to `furtherNames` names.
   */
  firstNames: 5000,
  furtherNames: 100_000,
  /**
   * A search step ends early after finding `matchesMax` matches. It also ends early after reading
   * `bytesPerName * namesMax` bytes, where `namesMax` is the number of names that the step may
   * scan.
   */
  matchesMax: 50,
  bytesPerName: 200,
} as const;

export type Search = {
  readonly matches: readonly KeyRow[];
  /** Number of names scanned so far. */
  readonly names: number;
  /** The last name scanned, or null once the whole folder has been scanned. */
  readonly after: string | null;
};

export const newSearch: Search = { matches: [], names: 0, after: "" };

export type SearchQuery = {
  readonly folder: string;
  readonly text: string;
  /** Keys with this prefix are excluded from the matches, because the UI already lists them. */
  readonly listed: string;
};

const folded = (key: string): string =>
  (/[\x80-\xff]/.test(key) ? formatKey(key) : key).toLowerCase();

/**
 * Runs one step of a case-insensitive search, resuming from `step.from`. Yields the updated state
 * after each list request.
 */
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
