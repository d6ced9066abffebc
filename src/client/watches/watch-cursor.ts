/**
 * Watch cursors. A cursor is the position of one change in a watch. Another watch can resume from
 * the cursor, even in the middle of a transaction.
 *
 *     42                all changes up to and including revision 42
 *     42.2.1x9k3        only up to the 2nd change of revision 42, with a checksum of those keys
 *     42@5f0c2a9e41d7   either form, followed by the store's ID if it has one
 *
 * If the cursor is passed to a watch on different keys, the checksum does not match. The watch then
 * reports the whole revision, so no change is skipped.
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
import type { KeyVersion } from "../../operations/command.ts";

/**
 * The position at which a watch starts. If the watch resumes partway through revision `from`,
 * `seen` is the cursor to resume from, without the store ID. Otherwise `seen` is null.
 */
export type WatchStart = {
  readonly from: Revision;
  readonly seen: string | null;
  readonly storeId?: StoreId | undefined;
};

export type CursorChange = KeyVersion & { readonly cursor: string };

/** Parses a cursor. Returns null if the text is not a valid cursor. */
export function parseCursor(text: string): WatchStart | null {
  const [, digits, part, id] =
    /^(\d+)(\.[1-9]\d*\.[0-9a-z]+)?(?:@([0-9a-f]{12}))?$/.exec(text) ?? [];
  const revision = Number(digits);
  if (!isUint48(revision) || !isUint48(revision + 1)) return null;
  const store = id === undefined ? {} : { storeId: Number.parseInt(id, 16) };
  if (part === undefined) return { from: nextRevision(revision), seen: null, ...store };
  return revision === 0 ? null : { from: revision, seen: `${digits}${part}`, ...store };
}

/**
 * Returns the part of a cursor that identifies the store, which is empty if the store has no ID.
 */
export const cursorSuffix = (store: StoreId): string =>
  store === noStore ? "" : `@${formatStoreId(store)}`;

/**
 * Groups watch events by revision and adds a cursor to each event. Events at or before the starting
 * cursor (`seen`) are omitted.
 */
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
