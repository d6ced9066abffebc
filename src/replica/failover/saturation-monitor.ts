/**
 * Makes a leader step down if its network link cannot carry the writes. Heartbeats bypass the queued
 * entries, so no follower would start an election. A leadership transfer would not work either,
 * because no follower has the whole log.
 *
 * The monitor looks at the streams to the followers. A stream acknowledges bytes when they arrive,
 * so a follower that is slow to sync or apply them does not look like a slow link.
 */
import { assert } from "../../base/assert.ts";
import {
  addMs,
  distantPast,
  indexAfter,
  indexBefore,
  type Millis,
  type NodeId,
} from "../../base/ids.ts";
import type { Route } from "../../protocol/stream/status.ts";
import { quorumValue, tallyVotes } from "../../raft/quorum.ts";
import type { step } from "../../raft/raft.ts";
import { isResponsive } from "../../raft/replication.ts";
import type { Leader, RaftState } from "../../raft/state.ts";
import { stretchedDeliveryMsMax } from "../admission/window-stretch.ts";
import type { Applier } from "../applier.ts";

const limits = {
  sampleMs: 100,
  /**
   * Replication is behind if a write has waited this long. Unless the link is also lossy, calls
   * succeed until the lag reaches their default timeout, and an election could make them fail.
   */
  lagMs: { lossy: 2000, lossless: 5000 },
  /** The link is lossy if this many of the recent writes were lost or repeated. */
  lossesMin: 6,
  /**
   * The recent writes are a bulk load if their average size exceeds `writeBytes`. The leader then
   * stays until a write has waited for `lagMs`, which is close to the default timeout.
   */
  bulk: { writeBytes: 2048, lagMs: 4000 },
  recent: { entriesMax: 512, ms: 10_000 },
  /**
   * A link is saturated if its oldest undelivered message is this old. A cluster with long round
   * trips has a longer election timeout, which raises the limit.
   */
  delivery: { msMin: 400, electionShare: 1 / 2 },
  /** The leader steps down when the bad samples outnumber the good ones by this many. */
  badSamplesMax: 25,
  /** Bounds the count during a long bulk load, so that it is soon forgotten afterwards. */
  badSamplesKept: 100,
  /**
   * The minimum time until this server steps down again, in any later term. It grows each time,
   * because another election does not help if all links are equally slow.
   */
  backoffMs: { min: 30_000, factor: 4, max: 30 * 60_000 },
  backoffResetMs: 60 * 60_000,
} as const;

assert(limits.delivery.msMin > stretchedDeliveryMsMax, "a stretched window saturates no link");
assert(limits.backoffResetMs > limits.backoffMs.max, "a lasting overload keeps its backoff");

type SaturationMonitorOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly applier: Pick<Applier, "applied" | "machine">;
  readonly streamTo: (peer: NodeId) => Pick<Route, "pendingSince" | "cancelUnsent">;
  /** Returns true if a write has been waiting to be proposed since `time` or longer. */
  readonly hasQueuedWritesSince: (time: Millis) => boolean;
};

export class SaturationMonitor {
  readonly #options: SaturationMonitorOptions;
  #sampleAt: Millis = distantPast;
  #sampledCommitIndex = 0;
  #badSamples = 0;
  #steppedDownAt: Millis = distantPast;
  #backoffMs = 0;

  constructor(options: SaturationMonitorOptions) {
    this.#options = options;
  }

  /** Takes a sample if one is due. Called once per replica turn. */
  advance(): void {
    const { state, applier } = this.#options;
    const { role, now } = state;
    if (now < this.#sampleAt) return;
    this.#sampleAt = addMs(now, limits.sampleMs);
    const isApplying = applier.applied < this.#sampledCommitIndex;
    this.#sampledCommitIndex = state.commitIndex;
    if (role.kind !== "leader" || now < addMs(this.#steppedDownAt, this.#backoffMs)) {
      this.#badSamples = 0;
      return;
    }
    // A single large write delays no other write, and an election would only make it start over.
    const hasBacklog = state.log.lastIndex - state.commitIndex >= 2;
    const waitsForLink = !isApplying && hasBacklog && this.#waitsForNetwork();
    const change = waitsForLink && this.#isBehind(role) ? 1 : -1;
    this.#badSamples = Math.min(Math.max(0, this.#badSamples + change), limits.badSamplesKept);
    if (this.#badSamples < limits.badSamplesMax || !waitsForLink) return;
    if (!this.#carriesBulkLoad(role)) this.#stepDown(role);
  }

  /**
   * Returns true if the writes are large, and still commit in time. Such a load makes any link look
   * lossy. Large requests wait for each other in their client's stream, so many retries arrive
   * after the reply has been sent, although nothing was lost.
   */
  #carriesBulkLoad(role: Leader): boolean {
    const { writeBytes, lagMs } = limits.bulk;
    const writes = this.#recentWrites(role);
    const bytes = writes.reduce((sum, { length }) => sum + length, 0);
    return bytes > writes.length * writeBytes && !this.#hasLag(role, lagMs);
  }

  /** Returns true if writes wait for seconds before they are proposed, committed or delivered. */
  #isBehind(role: Leader): boolean {
    const { lossy, lossless } = limits.lagMs;
    if (this.#hasLag(role, lossless)) return true;
    // Streams do not share a link evenly. One can keep up while the link drops replies to clients.
    const isStarved = [...role.followers].some(
      ([id, { mode }]) => mode === "replicating" && this.#deliveryMs(id) >= lossy,
    );
    return (isStarved || this.#hasLag(role, lossy)) && this.#countLosses(role) >= limits.lossesMin;
  }

  #hasLag({ clusterTime }: Leader, ms: number): boolean {
    const { log, commitIndex, now } = this.#options.state;
    if (clusterTime - log.entryAt(indexAfter(commitIndex)).time >= ms) return true;
    return this.#options.hasQueuedWritesSince(addMs(now, -ms));
  }

  /**
   * Estimates the recent losses between this leader and its clients. A session numbers its writes,
   * so a lost request leaves a gap in the log, and a lost reply causes a duplicate.
   */
  #countLosses(role: Leader): number {
    const bySession = new Map<number, number[]>();
    for (const body of this.#recentWrites(role)) {
      const id = this.#options.applier.machine.requestIdOf?.(body) ?? null;
      if (id === null || id.session === null) continue;
      if (!bySession.has(id.session)) bySession.set(id.session, []);
      bySession.get(id.session)!.push(id.sequence);
    }
    let losses = 0;
    for (const sequences of bySession.values()) {
      sequences.sort((a, b) => a - b);
      for (let at = 1; at < sequences.length; at++)
        if (sequences[at] !== sequences[at - 1]! + 1) losses += 1;
    }
    return losses;
  }

  /** Returns the commands that this leader has recently proposed. */
  #recentWrites({ clusterTime }: Leader): readonly Uint8Array[] {
    const { state } = this.#options;
    const { log } = state;
    const writes: Uint8Array[] = [];
    const end = Math.max(log.base.index, log.lastIndex - limits.recent.entriesMax);
    for (let index = log.lastIndex; index > end; index = indexBefore(index)) {
      const { kind, body, term, time } = log.entryAt(index);
      if (term !== state.term || clusterTime - time > limits.recent.ms) break;
      if (kind === "command") writes.push(body);
    }
    return writes;
  }

  /** Returns true if every quorum needs a saturated link, and the others could elect a leader. */
  #waitsForNetwork(): boolean {
    const { state } = this.#options;
    const { msMin, electionShare } = limits.delivery;
    const saturatedMs = Math.max(msMin, electionShare * state.settings.timing.electionMsMin);
    if (this.quorumDeliveryMs() < saturatedMs) return false;
    return tallyVotes(state.membership.current, (id) => isResponsive(state, id)) === "won";
  }

  /** Returns how long messages have been waiting for delivery to the fastest responsive quorum. */
  quorumDeliveryMs(): number {
    const { state, streamTo } = this.#options;
    const pendingSince = quorumValue(state.membership.current, (id) => {
      if (id === state.settings.me) return state.now;
      return isResponsive(state, id) ? streamTo(id).pendingSince : distantPast;
    });
    return Math.max(0, state.now - pendingSince);
  }

  #deliveryMs(follower: NodeId): number {
    return this.#options.state.now - this.#options.streamTo(follower).pendingSince;
  }

  #stepDown({ followers }: Leader): void {
    const { state, step, streamTo } = this.#options;
    const { min, factor, max } = limits.backoffMs;
    const isRepeated = state.now < addMs(this.#steppedDownAt, limits.backoffResetMs);
    this.#backoffMs = isRepeated ? Math.min(factor * this.#backoffMs, max) : min;
    this.#steppedDownAt = state.now;
    // Each queued append would reset its follower's election timer when it arrives.
    for (const id of followers.keys()) streamTo(id).cancelUnsent();
    step(state, state.now, { kind: "link-saturated" });
  }
}
