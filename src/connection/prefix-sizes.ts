/** The sizes by prefix, for `client du` and the page. */
import { type ListOperation, listAllKeys, type Reply } from "../store/operations/command.ts";
import { itemBytes } from "../store/operations/limits.ts";
import { covers, type Intervals, intersect, prefixInterval } from "../store/operations/rights.ts";
import {
  groupOf,
  LargestPrefixes,
  type PrefixSize,
  type SizesOperation,
  type SizesReply,
} from "../store/operations/sizes.ts";
import { ifSupported } from "./features.ts";

type Source = {
  readonly sizes: (operation: SizesOperation) => Promise<SizesReply>;
  readonly list: (operation: ListOperation) => Promise<Extract<Reply, { kind: "listed" }>>;
};

export type PrefixSizes = {
  /** The largest one first. */
  readonly items: readonly PrefixSize[];
  /** Of all keys, also those below the prefixes that are left out. */
  readonly total: PrefixSize;
  /** The caller may read only some of the keys. The others are not counted. */
  readonly isPartial: boolean;
};

type Request = {
  readonly prefix: string;
  readonly count: number;
  /** What the caller may read; null: all keys. If that is no key below the prefix, the node's refusal is thrown. */
  readonly readable: Intervals | null;
  readonly onProgress?: (total: PrefixSize) => void;
};

/** Reads one page at a time. Each shows the keys as they are then. */
export async function readPrefixSizes(
  source: Source,
  { prefix, count, readable, onProgress }: Request,
): Promise<PrefixSizes> {
  const whole = prefixInterval(prefix);
  const parts = readable === null || covers(readable, whole) ? [] : intersect(readable, [whole]);
  const sizes = new LargestPrefixes(prefix, count);
  let isSupported = true;
  for (const { from, to } of parts.length > 0 ? parts : [whole]) {
    // The end of an interval that has none is no byte.
    const range = { prefix, from, to: to.charCodeAt(0) > 0xff ? "" : to };
    for (let after: string | null = ""; after !== null; ) {
      const operation: SizesOperation = { kind: "sizes", ...range, after };
      const measured: SizesReply | null = isSupported
        ? await ifSupported(source.sizes(operation))
        : null;
      isSupported = measured !== null;
      const page: SizesReply = measured ?? (await measureByList(source, operation));
      for (const item of page.items) sizes.add(item);
      after = page.continueAfter;
      onProgress?.(sizes.total);
    }
  }
  return { items: sizes.largest(), total: sizes.total, isPartial: parts.length > 0 };
}

/** Nodes of earlier releases must send the values. */
async function measureByList({ list }: Source, operation: SizesOperation): Promise<SizesReply> {
  const page = await list({ ...listAllKeys, ...operation, kind: "list", includeValues: true });
  const items = page.items.map(({ key, value }) => ({
    ...{ prefix: groupOf(operation.prefix, key), keys: 1 },
    bytes: itemBytes(key.length, value?.length ?? 0),
  }));
  return { kind: "sizes-listed", items, continueAfter: page.continueAfter };
}
