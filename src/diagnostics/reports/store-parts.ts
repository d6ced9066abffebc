/**
 * Splits the size of a node's store into parts that add up to one total, for `status`, the metrics
 * and the web UI. The size that alerts use (`space.usedBytes`) is not that total, because it caps the
 * data that gives way to other writes (store/space/reported-usage.ts).
 */

import { pluralize } from "../../base/plural.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { extraBytesOf, leaseBytes, sizeRulesAt } from "../../operations/sizes/size-rules.ts";

/** Sizes in bytes. All parts except `overhead` add up to the total of `client du`. */
export type StoreParts = {
  /** The keys that the store never evicts, without `droppable`. */
  readonly data: number;
  /** What belongs to no key: leases, the charged part of the queues' index, and the surcharge. */
  readonly overhead: number;
  /** The job data that a full store drops. */
  readonly droppable: number;
  readonly caches: number;
  readonly windowCounters: number;
};

export type StoreSize = {
  readonly totalBytes: number;
  readonly parts: StoreParts;
  /** The node that has reported the size. Each node counts evictions for itself. */
  readonly node: number;
  /** Absent below feature level 9. */
  readonly caches?: NonNullable<NodeStatus["caches"]>;
  /** Absent below feature level 10. */
  readonly windowCounters?: NonNullable<NodeStatus["windowCounters"]>;
};

export function storeSizeOf(
  { id, level, store, caches, windowCounters }: NodeStatus,
  { usedBytes, breakdown, quota }: NonNullable<NodeStatus["space"]>,
): StoreSize {
  const { storedBytes = usedBytes, indexBytes = 0, savedBytes = 0 } = breakdown ?? {};
  const leases = (store?.leases ?? 0) * leaseBytes;
  const droppable =
    queueRulesAt(level).dropsData === "on-demand" ? (breakdown?.droppableBytes ?? 0) : 0;
  const parts = {
    data: storedBytes - leases - droppable,
    overhead: leases + extraBytesOf({ indexBytes, savedBytes }, sizeRulesAt(level), quota),
    droppable,
    caches: caches?.bytes ?? 0,
    windowCounters: windowCounters?.bytes ?? 0,
  };
  return {
    totalBytes: Object.values(parts).reduce((sum, bytes) => sum + bytes),
    parts,
    node: id,
    ...(caches && { caches }),
    ...(windowCounters && { windowCounters }),
  };
}

export type ShownPart = {
  readonly part: keyof StoreParts;
  readonly label: string;
  readonly bytes: number;
  /** Whether the part gives way to other writes, and therefore never causes a warning. */
  readonly isEvictable: boolean;
  readonly details: string | null;
};

/** Lists the parts that are in use or have had evictions. Ordinary data is always listed. */
export function listParts(
  { parts, node, caches, windowCounters }: StoreSize,
  formatCount: typeof pluralize = pluralize,
): readonly ShownPart[] {
  const withEvictions = (items: string, evictions: number = 0): string =>
    `${items}, ${formatCount(evictions, "eviction")} since node ${node} last loaded the store`;
  const rows = [
    { part: "data", label: "Ordinary data", isEvictable: false, details: null },
    { part: "overhead", label: "Leases and indexes", isEvictable: false, details: null },
    { part: "droppable", label: "Data of finished jobs", isEvictable: true, details: null },
    {
      part: "caches",
      label: "Caches",
      isEvictable: true,
      details: withEvictions(
        formatCount(caches?.entries ?? 0, "entry", "entries"),
        caches?.evictions,
      ),
    },
    {
      part: "windowCounters",
      label: "Limiters' windows",
      isEvictable: true,
      details: withEvictions(
        formatCount(windowCounters?.counters ?? 0, "counter"),
        windowCounters?.evictions,
      ),
    },
  ] as const;
  const isListed: Partial<Record<keyof StoreParts, boolean>> = {
    data: true,
    caches: Boolean(caches?.evictions),
    windowCounters: Boolean(windowCounters?.evictions),
  };
  return rows
    .map((row) => ({ ...row, bytes: parts[row.part] }))
    .filter(({ part, bytes }) => bytes > 0 || isListed[part]);
}
