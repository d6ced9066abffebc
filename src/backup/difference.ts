/**
 * Compares the keys in a backup with the keys in a cluster. Both lists of keys are sorted, so only
 * one page of each list needs to be in memory.
 */
import { bytesEqual } from "../base/bytes.ts";
import { noRevision, type Revision } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import { type KeyVersion, noLease } from "../operations/command.ts";
import { leaseBytes, sizeRulesAt } from "../operations/sizes/size-rules.ts";

/**
 * The effect of a restore on one key. `version` is the key's version in the backup. For a "deleted"
 * key, `version` comes from the cluster instead.
 */
export type Difference = {
  readonly kind: "added" | "changed" | "deleted" | "unchanged";
  readonly version: KeyVersion;
  /** Whether this change can increase the size of the store. */
  readonly grows: boolean;
  /** The key's revision in the cluster, or 0 if it does not exist there. */
  readonly currentRevision: Revision;
};

export type Page = { readonly items: readonly KeyVersion[] };

type Comparison = {
  readonly isSameLease?: (saved: KeyVersion, current: KeyVersion) => boolean;
  /** The cluster's feature level, which determines whether a change increases the store's size. */
  readonly level?: number;
};

const hasSameLeaseId = (saved: KeyVersion, current: KeyVersion): boolean =>
  saved.lease === current.lease;

/**
 * Compares the saved keys with the current keys, and yields the results in groups, in ascending key
 * order.
 *
 * A key is yielded only after the `current` listing has moved beyond that key. The caller can
 * therefore write the yielded keys to the store without affecting the comparison.
 */
export async function* compareKeys(
  saved: Iterable<readonly KeyVersion[]>,
  current: AsyncIterable<Page> | Iterable<Page>,
  { isSameLease = hasSameLeaseId, level = latestLevel }: Comparison = {},
): AsyncGenerator<readonly Difference[]> {
  const rest = versionsOf(saved);
  let next = rest.next().value;
  let group: Difference[] = [];
  let bytes = 0;
  /** Adds a difference to the current group, and returns whether the group is now full. */
  const add = (
    kind: Difference["kind"],
    version: KeyVersion,
    { grows = kind === "added", currentRevision = noRevision } = {},
  ): boolean => {
    group.push({ kind, version, grows, currentRevision });
    bytes += version.key.length + (version.value?.length ?? 0);
    return bytes >= groupBytes;
  };
  const take = (): readonly Difference[] => {
    const taken = group;
    group = [];
    bytes = 0;
    return taken;
  };
  for await (const { items } of current) {
    for (const item of items) {
      for (; next !== undefined && next.key < item.key; next = rest.next().value)
        if (add("added", next)) yield take();
      if (next?.key === item.key) {
        const hasSameLease = isSameLease(next, item);
        const isEqual = hasSameLease && bytesEqual(next.value!, item.value!);
        const newLeaseBytes =
          next.expiresAt === undefined ? leaseBytes : sizeRulesAt(level).ttlBytes;
        const addedBytes = next.lease === noLease || hasSameLease ? 0 : newLeaseBytes;
        const grows = next.value!.length + addedBytes > item.value!.length;
        add(isEqual ? "unchanged" : "changed", next, { grows, currentRevision: item.revision });
        next = rest.next().value;
      } else add("deleted", item, { currentRevision: item.revision });
    }
    yield take();
  }
  for (; next !== undefined; next = rest.next().value) if (add("added", next)) yield take();
  yield take();
}

function* versionsOf(pages: Iterable<readonly KeyVersion[]>): Generator<KeyVersion, undefined> {
  for (const page of pages) yield* page;
}

const groupBytes = 256 << 10;
