/** Compares the keys of a backup with those of a cluster. Both are sorted, so one page of each is in memory. */
import { bytesEqual } from "../base/bytes.ts";
import { type KeyVersion, noLease } from "../store/operations/command.ts";
import { leaseBytes, ttlBytes } from "../store/operations/limits.ts";

/** What a restore does with a key. `version` is from the backup; for "deleted", from the cluster. */
export type Difference = {
  readonly kind: "added" | "changed" | "deleted" | "unchanged";
  readonly version: KeyVersion;
  /** Whether this change can grow the store. */
  readonly grows: boolean;
};

export type Page = { readonly items: readonly KeyVersion[] };

/**
 * Yields the keys in ascending order, in groups. It reads a page of `current` before it yields any later key, so the caller can
 * write the keys that it gets.
 */
export async function* compareKeys(
  saved: Iterable<readonly KeyVersion[]>,
  current: AsyncIterable<Page> | Iterable<Page>,
  isSameLease = (saved: KeyVersion, current: KeyVersion): boolean => saved.lease === current.lease,
): AsyncGenerator<readonly Difference[]> {
  const rest = versionsOf(saved);
  let next = rest.next().value;
  let group: Difference[] = [];
  let bytes = 0;
  /** Returns whether the group is full. */
  const add = (
    kind: Difference["kind"],
    version: KeyVersion,
    grows = kind === "added",
  ): boolean => {
    group.push({ kind, version, grows });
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
        const newLeaseBytes = next.expiresAt === undefined ? leaseBytes : ttlBytes;
        const addedBytes = next.lease === noLease || hasSameLease ? 0 : newLeaseBytes;
        const grows = next.value!.length + addedBytes > item.value!.length;
        add(isEqual ? "unchanged" : "changed", next, grows);
        next = rest.next().value;
      } else add("deleted", item);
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
