/**
 * Keeps the store's quota (machine/quota.ts) in line with the members' capacity, at feature level 2
 * and above. The store must fit in the memory of every member, because a member that runs out of
 * memory crashes. In contrast, a member with a full disk only falls behind, so the store needs to
 * fit on the disks of just a majority.
 *
 * A member that stops reporting must still be able to restart, so its last reported memory size
 * keeps limiting the quota. However, the member's last reported disk size is ignored after a while.
 * Otherwise, the disk of one stopped node could keep the whole store from growing.
 */
import { addMs, type FeatureLevel, featureLevel, type NodeId } from "../../base/ids.ts";
import { firstLevel } from "../../machine/feature-level.ts";
import {
  type Capacity,
  diskBytesOfMajority,
  scarceResource,
  smallestMemory,
} from "../../machine/quota.ts";
import { encodeCommand } from "../../operations/encoding.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { SpaceBreakdown } from "../../protocol/status.ts";
import type { Fact } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { reportedStoreBytes } from "../space/reported-usage.ts";
import {
  evictableBytes,
  type SizedKeys,
  savedBytes,
  storedBytes,
  surcharge,
} from "../space/usage.ts";
import type { Store } from "../store.ts";
import { DropLog } from "./drop-log.ts";

export const diskSilenceMsMax = 10_000;

/**
 * Tolerance for changes in disk capacity, as a fraction of the quota. Free disk space fluctuates
 * constantly, so changes within this tolerance are not written to the log.
 */
const diskTolerance = 1 / 16;

/**
 * Creates the `Fact` through which this node announces its capacity to the other members. On the
 * leader, the `Fact` also proposes the store's quota. `ownCapacity` returns null if this node has
 * no limit.
 */
export function capacityFact(
  host: FactHost<{ readonly store: Store }>,
  ownCapacity: (level: FeatureLevel) => Capacity | null,
): Fact<Extract<Announcement, { kind: "capacity" }>> {
  const dropLog = new DropLog(host);
  const capacityFor = (store: Store): Capacity | null => {
    const capacity = ownCapacity(store.level);
    return capacity !== null && store.keys.isNearlyExhausted ? asFull(capacity, store) : capacity;
  };
  return {
    kind: "capacity",
    levels: { announced: featureLevel(2), proposed: featureLevel(2) },
    isUrgent: false,
    // A level can charge more for some keys because it also has a larger quota. Writes that fit at
    // both levels could be refused until that quota is in the log.
    followsLevel: true,
    announcement() {
      // While a snapshot loads, the level is unknown, and a guess could lower the quota.
      const store = host.machine()?.store;
      const capacity = store === undefined ? null : capacityFor(store);
      return capacity && { kind: "capacity", capacity };
    },
    beginRound() {
      dropLog.advance();
      return true;
    },
    command(heard, now) {
      const current = host.machine()?.store.quota ?? null;
      // Some members may not have reported their capacity since this process started. Any of those
      // members could be the one that limits the current quota. Each such member is therefore
      // assumed to have a capacity equal to that quota.
      const unheard = current === null ? [] : [{ ...current, at: host.startedAt }];
      const reportsOf = (ids: readonly NodeId[]) =>
        ids.flatMap((id) => {
          const last = heard.get(id);
          return last === undefined ? unheard : { ...last.message.capacity, at: last.at };
        });
      const reports = reportsOf(host.members());
      if (reports.length === 0) return null;
      const { voters, outgoing } = host.configuration();
      const disks = [voters, outgoing].map((ids) => {
        const recent = reportsOf(ids).filter(({ at }) => now < addMs(at, diskSilenceMsMax));
        return diskBytesOfMajority(recent, ids.length);
      });
      const memory = smallestMemory(reports);
      const quota = {
        ...memory,
        diskBytes: Math.min(memory.memoryBytes, ...disks),
        historyBytes: Math.min(...reports.map((report) => report.historyBytes)),
      };
      if (current !== null && isSimilar(current, quota)) return null;
      return encodeCommand({ kind: "quota", quota });
    },
    describe() {
      const store = host.machine()?.store;
      const capacity = store === undefined ? null : capacityFor(store);
      if (capacity === null || store === undefined) return {};
      const earlierBytes = ownCapacity(firstLevel)?.memoryBytes ?? capacity.memoryBytes;
      const space = {
        usedBytes: reportedStoreBytes(store),
        quota: store.quota,
        capacity,
        droppedJobs: store.queues.droppable.dropped.jobs || undefined,
        breakdown: describeBreakdown(store),
        // A restore needs to know how large a store these nodes could hold below level 6.
        earlierCapacityBytes: earlierBytes < capacity.memoryBytes ? earlierBytes : undefined,
      };
      return { space };
    },
  };
}

/**
 * Lowers a capacity to the store's present size, so that the store stops growing before the key
 * table runs out of addresses. The size is rounded down, so that the quota rarely changes.
 */
function asFull(capacity: Capacity, store: Store): Capacity {
  const usedBytes = Math.floor((storedBytes(store) + evictableBytes(store)) / 2 ** 30) * 2 ** 30;
  const memoryBytes = Math.min(capacity.memoryBytes, usedBytes);
  return { ...capacity, memoryBytes, diskBytes: Math.min(capacity.diskBytes, memoryBytes) };
}

/**
 * Describes the parts of the store's size, if that size is more than a simple sum. Evictable keys
 * are not among these parts, because a restore or an import can use their space.
 */
function describeBreakdown(store: SizedKeys): SpaceBreakdown | undefined {
  const { indexBytes, droppable, droppableIndexBytes } = store.queues;
  const hasSurcharge = surcharge(store) !== 0;
  const hasIndex = indexBytes > 0 && sizeRulesAt(store.level).chargesIndex;
  if (!hasSurcharge && !hasIndex && evictableBytes(store) === 0) return undefined;
  return {
    storedBytes: storedBytes(store),
    indexBytes,
    droppableBytes: droppable.bytes,
    droppableIndexBytes,
    savedBytes: hasSurcharge ? savedBytes(store) : undefined,
  };
}

const isSimilar = (a: Capacity, b: Capacity): boolean =>
  a.memoryBytes === b.memoryBytes &&
  a.surchargeBytes === b.surchargeBytes &&
  a.historyBytes === b.historyBytes &&
  scarceResource(a) === scarceResource(b) &&
  Math.abs(a.diskBytes - b.diskBytes) <= diskTolerance * a.diskBytes;
