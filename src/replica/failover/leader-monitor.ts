/**
 * Finds out that the leader's process has ended, long before the election timeout. If a heartbeat is overdue, the follower probes
 * the leader's port. The kernel of that machine refuses the probe if no process listens there, and Raft then starts an election
 * (raft/closed-port.ts). A leader that is slow, frozen or cut off refuses nothing, and keeps the whole timeout.
 *
 * A firewall can refuse probes, and anyone can forge a refusal. So each new leader is also probed at once. If a leader sends a
 * message after a refusal, no further refusal counts in its term.
 *
 * Linux sends another machine six refusals, and then one per second. Requests of clients on the
 * follower's machine use them up long before a heartbeat is overdue. These requests also make the
 * leader send messages, so the follower probes as soon as the leader's usual pace stops.
 */
import { type Address, addressesEqual, isLoopback } from "../../base/address.ts";
import {
  addMs,
  distantPast,
  type Millis,
  millis,
  type NodeId,
  noDeadline,
  type Term,
} from "../../base/ids.ts";
import type { step } from "../../raft/raft.ts";
import { knownLeader, type RaftState } from "../../raft/state.ts";
import type { Counters } from "../counters.ts";

export const failoverTiming = {
  /** A message of the leader is overdue after this many of its intervals. */
  overdueIntervals: 1.5,
  /** A leader is busy if it sends more than this many messages in a heartbeat interval. */
  busyMessages: 3,
  /** Weight of the newest interval between two messages in their moving average. */
  smoothing: 1 / 8,
  /** Minimum time between a probe of a busy leader and the message or probe before it. */
  probeMsMin: 2,
  /** Requests wait this long for the next leader. Clients time out later. */
  holdMs: 80,
} as const;

type LeaderMonitorOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly counters: Counters;
  readonly addressOf: (peer: NodeId) => Address | null;
  readonly probePort: ((address: Address) => void) | undefined;
};

/** What is known about the port of the leader of one term. */
type Port = {
  readonly term: Term;
  address: Address | null;
  probedAt: Millis;
  refusedAt: Millis | null;
  isTrusted: boolean;
  /** Time of the leader's last message, and the average time between its messages. */
  heardAt: Millis;
  intervalMs: number;
};

export class LeaderMonitor {
  readonly #options: LeaderMonitorOptions;
  #port: Port | null = null;
  #holdUntil: Millis = distantPast;
  #wakeAt: Millis = noDeadline;

  constructor(options: LeaderMonitorOptions) {
    this.#options = options;
  }

  onRefused(now: Millis, address: Address): void {
    const port = this.#port;
    if (port?.address != null && addressesEqual(port.address, address)) port.refusedAt ??= now;
  }

  /** Called once per turn, after its messages. */
  advance(now: Millis): void {
    const { state, counters, probePort } = this.#options;
    const { role, term, settings, lastLeaderContactAt: heardAt } = state;
    this.#wakeAt = now < this.#holdUntil ? this.#holdUntil : noDeadline;
    if (role.kind !== "follower" || role.leader === null) return;
    if (probePort === undefined || !settings.preVote) return;
    const { heartbeatMs, electionMsMin } = settings.timing;
    if (this.#port?.term !== term) {
      this.#port = {
        term,
        address: null,
        probedAt: distantPast,
        refusedAt: null,
        isTrusted: true,
        heardAt,
        intervalMs: heartbeatMs,
      };
      this.#probe(now, this.#port, role.leader);
    }
    const port = this.#port;
    if (heardAt > port.heardAt) {
      const intervalMs = Math.min(heardAt - port.heardAt, heartbeatMs);
      port.intervalMs += (intervalMs - port.intervalMs) * failoverTiming.smoothing;
      port.heardAt = heardAt;
    }
    if (port.isTrusted && port.refusedAt !== null && heardAt > port.refusedAt) {
      port.isTrusted = false;
      counters.add("refusals-disproved");
    }
    if (!port.isTrusted || now >= addMs(heardAt, electionMsMin)) return;
    const overdueAt = addMs(
      heardAt,
      failoverTiming.overdueIntervals * heartbeatMs + state.leaderSlackMs,
    );
    if (port.refusedAt === null) {
      if (now >= this.#nextProbeAt(port, overdueAt)) this.#probe(now, port, role.leader);
      this.#wakeAt = this.#nextProbeAt(port, overdueAt);
    } else if (now < overdueAt) {
      this.#wakeAt = overdueAt;
    } else {
      counters.add("leader-ports-closed");
      this.#holdUntil = addMs(now, failoverTiming.holdMs);
      this.#wakeAt = this.#holdUntil;
      this.#options.step(state, now, { kind: "leader-port-closed" });
    }
  }

  /** `overdueAt` is the time at which the leader's heartbeat is overdue. */
  #nextProbeAt({ address, heardAt, probedAt, intervalMs }: Port, overdueAt: Millis): Millis {
    const { heartbeatMs } = this.#options.state.settings.timing;
    const { overdueIntervals, busyMessages, probeMsMin } = failoverTiming;
    if (probedAt >= overdueAt) return addMs(probedAt, heartbeatMs);
    const isLimited = address !== null && !isLoopback(address.host);
    if (!isLimited || intervalMs * busyMessages >= heartbeatMs) return overdueAt;
    // The port stays open while the kernel frees the memory of the process, so probes are repeated.
    const firstAt = heardAt + Math.max(overdueIntervals * intervalMs, probeMsMin);
    const againAt = probedAt + Math.max(intervalMs / 2, probeMsMin);
    return millis(Math.ceil(Math.max(firstAt, againAt)));
  }

  #probe(now: Millis, port: Port, leader: NodeId): void {
    port.probedAt = now;
    port.address = this.#options.addressOf(leader);
    if (port.address !== null) this.#options.probePort?.(port.address);
  }

  /** Whether an election is about to end, so that a redirect should wait for it. */
  awaitsLeader(now: Millis): boolean {
    return now < this.#holdUntil && knownLeader(this.#options.state) === null;
  }

  nextDeadline(): Millis {
    return this.#wakeAt;
  }
}
