/**
 * Cursors: the place of one change in a watch, from which another watch can continue, also inside a transaction.
 *
 *     42           all changes up to revision 42
 *     42.2.1x9k3   and only the first 2 of revision 42; the last part is a checksum of their keys
 *
 * If a watch of other keys gets the cursor, the checksum differs, and it reports the whole revision. So it never skips a change.
 */
import { fromBinaryString } from "../../base/bytes.ts";
import { crc32 } from "../../base/checksum.ts";
import { isUint48, nextRevision, type Revision } from "../../base/ids.ts";
import type { KeyVersion } from "../../store/operations/command.ts";

/** Where a watch begins. `seen`: the cursor, if it lies inside the revision `from`. */
export type WatchStart = { readonly from: Revision; readonly seen: string | null };

export type CursorChange = KeyVersion & { readonly cursor: string };

/** Returns null if the text is not a cursor. */
export function parseCursor(text: string): WatchStart | null {
  const [, digits, part] = /^(\d+)(\.[1-9]\d*\.[0-9a-z]+)?$/.exec(text) ?? [];
  const revision = Number(digits);
  if (!isUint48(revision) || !isUint48(revision + 1)) return null;
  if (part === undefined) return { from: nextRevision(revision), seen: null };
  return revision === 0 ? null : { from: revision, seen: text };
}

/** Groups the events of a watch by revision, gives each its cursor, and leaves out those up to the cursor of `start`. */
export function toRevisions(
  events: readonly KeyVersion[],
  { from, seen }: WatchStart,
): readonly (readonly CursorChange[])[] {
  const revisions: CursorChange[][] = [];
  let changes: CursorChange[] = [];
  let [count, checksum] = [0, 0];
  for (const [at, event] of events.entries()) {
    const { revision, key } = event;
    const isLast = events[at + 1]?.revision !== revision;
    count += 1;
    if (!isLast || revision === from)
      checksum = crc32(fromBinaryString(`${key.length} ${key}`), checksum);
    const inner = `${revision}.${count}.${checksum.toString(36)}`;
    changes.push({ ...event, cursor: isLast ? `${revision}` : inner });
    if (inner === seen) changes = [];
    if (!isLast) continue;
    if (changes.length > 0) revisions.push(changes);
    [changes, count, checksum] = [[], 0, 0];
  }
  return revisions;
}
