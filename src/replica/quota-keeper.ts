/**
 * Keeps the quota of the state machine (machine/quota.ts) at the capacity of the smallest member. From feature level 2 on,
 * each member tells the others its capacity, and the leader proposes a new quota when the smallest one has changed.
 *
 * A silent member keeps its last memory size, because it must be able to start again. Its disk counts only for a while:
 * otherwise one stopped node could keep the whole cluster from growing.
 */
import { formatBytes } from "../base/byte-size.ts";
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { type Sexp, tagged } from "../base/sexpr.ts";
import { firstLevel } from "../machine/feature-level.ts";
import {
  type Capacity,
  quotaBytesOf,
  quotaWarningShare,
  scarceResource,
} from "../machine/quota.ts";
import { memberIds } from "../raft/membership.ts";
import { type RaftState, reportEvent } from "../raft/state.ts";
import type { Applier } from "./applier.ts";
import type { TimerProposer } from "./timer-proposer.ts";
import type { ReplicaTransport } from "./transport.ts";

export const quotaTiming = {
  /** No timer is set for it: a server has a turn at least once a second. */
  reportMs: 900,
  diskSilenceMsMax: 10_000,
} as const;

/** Free space changes all the time. A change by less than this share of the quota causes no log entry. */
const diskTolerance = 1 / 16;

type QuotaKeeperOptions = {
  readonly state: RaftState;
  readonly applier: Pick<Applier, "machine" | "level" | "isLoading">;
  readonly transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly proposer: Pick<TimerProposer, "proposeIfReady">;
  /** The present capacity of this server. null: it has no limit, and takes no part. */
  readonly capacity: () => Capacity | null;
  readonly now: Millis;
};

export class QuotaKeeper {
  readonly #options: QuotaKeeperOptions;
  readonly #reports = new Map<NodeId, { readonly capacity: Capacity; readonly at: Millis }>();
  #reportAt: Millis = distantPast;
  /** Whether the quota is to be compared with the reports, as soon as this server can propose. */
  #isCheckDue = false;
  #hasWarned = false;

  constructor(options: QuotaKeeperOptions) {
    this.#options = options;
  }

  onReport(now: Millis, from: NodeId, capacity: Capacity): void {
    this.#reports.set(from, { capacity, at: now });
    this.#isCheckDue = true;
  }

  /** Called once per turn. */
  advance(now: Millis): void {
    const { applier, proposer, state } = this.#options;
    if (applier.level === firstLevel) return;
    if (now >= this.#reportAt) this.#report(now);
    if (!this.#isCheckDue || state.role.kind !== "leader") return;
    this.#isCheckDue = !proposer.proposeIfReady(now, () => this.#command(now));
  }

  #report(now: Millis): void {
    const { state, transport } = this.#options;
    this.#reportAt = addMs(now, quotaTiming.reportMs);
    const capacity = this.#options.capacity();
    if (capacity === null) return;
    const members = memberIds(state.membership.current);
    for (const id of this.#reports.keys()) if (!members.includes(id)) this.#reports.delete(id);
    this.onReport(now, state.settings.me, capacity);
    for (const id of members)
      if (id !== state.settings.me) transport.sendLevelMessage(id, { kind: "capacity", capacity });
    this.#warn();
  }

  /** Returns null if the quota stays as it is. */
  #command(now: Millis): Uint8Array | null {
    const { applier, state, now: startedAt } = this.#options;
    const { quota } = applier.machine;
    if (quota === undefined) return null;
    const current = quota.current();
    // A member that this process has not heard yet may be the one that has set the quota.
    const unheard = current === null ? [] : [{ capacity: current, at: startedAt }];
    const reports = memberIds(state.membership.current).flatMap(
      (id) => this.#reports.get(id) ?? unheard,
    );
    if (reports.length === 0) return null;
    const recent = reports.filter(({ at }) => now < addMs(at, quotaTiming.diskSilenceMsMax));
    const memoryBytes = Math.min(...reports.map(({ capacity }) => capacity.memoryBytes));
    const smallest = {
      memoryBytes,
      diskBytes: Math.min(memoryBytes, ...recent.map(({ capacity }) => capacity.diskBytes)),
      historyBytes: Math.min(...reports.map(({ capacity }) => capacity.historyBytes)),
    };
    return current !== null && isSimilar(current, smallest) ? null : quota.command(smallest);
  }

  #warn(): void {
    const { applier, state } = this.#options;
    const usedBytes = applier.machine.quota?.usedBytes() ?? 0;
    const quota = applier.machine.quota?.current() ?? null;
    if (quota === null) return;
    const isNear = usedBytes >= quotaWarningShare * quotaBytesOf(quota);
    if (isNear && !this.#hasWarned) {
      const text =
        `n${state.settings.me} has ${formatBytes(usedBytes)} in its store; above ${formatBytes(quotaBytesOf(quota))}, ` +
        `writes are refused to protect the ${scarceResource(quota)} of a node. \`cluster doctor\` says what to do`;
      reportEvent(state, "quota-near", text);
    }
    this.#hasWarned = isNear;
  }

  /** `(space (used 100) (quota (memory 900) (disk 900)) (capacity (memory 1200) (disk 1200)))` */
  describe(): readonly Sexp[] {
    const capacity = this.#options.capacity();
    const { machine, isLoading } = this.#options.applier;
    const { quota } = machine;
    if (capacity === null || quota === undefined || isLoading) return [];
    const current = quota.current();
    return [
      tagged(
        "space",
        tagged("used", quota.usedBytes()),
        ...(current === null ? [] : [describeCapacity("quota", current)]),
        describeCapacity("capacity", capacity),
      ),
    ];
  }
}

const isSimilar = (a: Capacity, b: Capacity): boolean =>
  a.memoryBytes === b.memoryBytes &&
  a.historyBytes === b.historyBytes &&
  scarceResource(a) === scarceResource(b) &&
  Math.abs(a.diskBytes - b.diskBytes) <= diskTolerance * a.diskBytes;

const describeCapacity = (name: string, { memoryBytes, diskBytes }: Capacity): Sexp =>
  tagged(name, tagged("memory", memoryBytes), tagged("disk", diskBytes));
