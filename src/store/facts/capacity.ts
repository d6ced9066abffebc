/**
 * Keeps the quota of the store (machine/quota.ts) at what the members have room for, from feature level 2 on: the memory of
 * the smallest one, and the disks of a majority. A member whose disk is full falls behind, but one without memory would crash.
 *
 * A silent member keeps its last memory size, because it must be able to start again. Its disk counts only for a while:
 * otherwise one stopped node could keep the whole cluster from growing.
 */
import { addMs, featureLevel, type NodeId } from "../../base/ids.ts";
import { type Sexp, tagged } from "../../base/sexpr.ts";
import { type Capacity, diskBytesOfMajority, scarceResource } from "../../machine/quota.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Fact } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { usedBytes } from "../keys/quota.ts";
import { encodeCommand } from "../operations/encoding.ts";
import type { Store } from "../store.ts";

export const diskSilenceMsMax = 10_000;

/** Free space changes all the time. A change by less than this share of the quota causes no log entry. */
const diskTolerance = 1 / 16;

/** `ownCapacity` returns null if this server has no limit. */
export function capacityFact(
  host: FactHost<{ readonly store: Store }>,
  ownCapacity: () => Capacity | null,
): Fact<Extract<Announcement, { kind: "capacity" }>> {
  return {
    kind: "capacity",
    levels: { announced: featureLevel(2), proposed: featureLevel(2) },
    isUrgent: false,
    announcement() {
      const capacity = ownCapacity();
      return capacity && { kind: "capacity", capacity };
    },
    beginRound: () => true,
    command(heard, now) {
      const current = host.machine()?.store.quota ?? null;
      // A member that this process has not heard yet may be the one that has set the quota.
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
      const memoryBytes = Math.min(...reports.map((report) => report.memoryBytes));
      const quota = {
        memoryBytes,
        diskBytes: Math.min(memoryBytes, ...disks),
        historyBytes: Math.min(...reports.map((report) => report.historyBytes)),
      };
      if (current !== null && isSimilar(current, quota)) return null;
      return encodeCommand({ kind: "quota", quota });
    },
    /** `(space (used 100) (quota (memory 900) (disk 900)) (capacity (memory 1200) (disk 1200)))` */
    describe() {
      const capacity = ownCapacity();
      const store = host.machine()?.store;
      if (capacity === null || store === undefined) return [];
      const quota = store.quota === null ? [] : [describeCapacity("quota", store.quota)];
      const used = tagged("used", usedBytes(store));
      return [tagged("space", used, ...quota, describeCapacity("capacity", capacity))];
    },
  };
}

const isSimilar = (a: Capacity, b: Capacity): boolean =>
  a.memoryBytes === b.memoryBytes &&
  a.historyBytes === b.historyBytes &&
  scarceResource(a) === scarceResource(b) &&
  Math.abs(a.diskBytes - b.diskBytes) <= diskTolerance * a.diskBytes;

const describeCapacity = (name: string, { memoryBytes, diskBytes }: Capacity): Sexp =>
  tagged(name, tagged("memory", memoryBytes), tagged("disk", diskBytes));
