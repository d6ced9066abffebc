/**
 * Cursors: the place of one change in a watch, from which another watch can continue, also inside a transaction.
 *
 *     42           all changes up to revision 42
 *     42.2.1x9k3   and only the first 2 of revision 42; the last part is a checksum of their keys
 *     42@5f0c2a9e41d7   either one, with the id of the store, if it has one
 *
 * If a watch of other keys gets the cursor, the checksum differs, and it reports the whole revision. So it never skips a change.
 */
import { fromBinaryString } from "../../base/bytes.ts";
import { crc32 } from "../../base/checksum.ts";
import {
  formatStoreId,
  isUint48,
  nextRevision,
  noStore,
  type Revision,
  type StoreId,
} from "../../base/ids.ts";
import type { KeyVersion } from "../../store/operations/command.ts";

/** Where a watch begins. `seen`: the cursor without its store, if it lies inside the revision `from`. */
export type WatchStart = {
  readonly from: Revision;
  readonly seen: string | null;
  readonly storeId?: StoreId | undefined;
};

export type CursorChange = KeyVersion & { readonly cursor: string };

/** Returns null if the text is not a cursor. */
export function parseCursor(text: string): WatchStart | null {
  const [, digits, part, id] =
    /^(\d+)(\.[1-9]\d*\.[0-9a-z]+)?(?:@([0-9a-f]{12}))?$/.exec(text) ?? [];
  const revision = Number(digits);
  if (!isUint48(revision) || !isUint48(revision + 1)) return null;
  const store = id === undefined ? {} : { storeId: Number.parseInt(id, 16) };
  if (part === undefined) return { from: nextRevision(revision), seen: null, ...store };
  return revision === 0 ? null : { from: revision, seen: `${digits}${part}`, ...store };
}

/** What follows the position in a cursor. */
export const cursorSuffix = (store: StoreId): string =>
  store === noStore ? "" : `@${formatStoreId(store)}`;

/** Groups the events of a watch by revision, gives each its cursor, and leaves out those up to the cursor of `start`. */
export function toRevisions(
  events: readonly KeyVersion[],
  { from, seen }: WatchStart,
  store: StoreId = noStore,
): readonly (readonly CursorChange[])[] {
  const suffix = cursorSuffix(store);
  const revisions: CursorChange[][] = [];
  let changes: CursorChange[] = [];
  let count = 0;
  let checksum = 0;
  for (const [at, event] of events.entries()) {
    const { revision, key } = event;
    const isLast = events[at + 1]?.revision !== revision;
    count += 1;
    if (!isLast || revision === from)
      checksum = crc32(fromBinaryString(`${key.length} ${key}`), checksum);
    const inner = `${revision}.${count}.${checksum.toString(36)}`;
    changes.push({ ...event, cursor: `${isLast ? revision : inner}${suffix}` });
    if (inner === seen) changes = [];
    if (!isLast) continue;
    if (changes.length > 0) revisions.push(changes);
    changes = [];
    count = 0;
    checksum = 0;
  }
  return revisions;
}
