/**
 * Finds out that the leader's process has ended, long before the election timeout. If a heartbeat is overdue, the follower probes
 * the leader's port. The kernel of that machine refuses the probe if no process listens there, and Raft then starts an election
 * (raft/closed-port.ts). A leader that is slow, frozen or cut off refuses nothing, and keeps the whole timeout.
 *
 * A firewall can refuse probes, and anyone can forge a refusal. So each new leader is also probed at once. If a leader sends a
 * message after a refusal, no further refusal counts in its term.
 */
import { type Address, addressesEqual } from "../../base/address.ts";
import {
  addMs,
  distantPast,
  type Millis,
  type NodeId,
  noDeadline,
  type Term,
} from "../../base/ids.ts";
import type { step } from "../../raft/raft.ts";
import { knownLeader, type RaftState } from "../../raft/state.ts";
import type { Counters } from "../counters.ts";

export const failoverTiming = {
  /** The leader's port is probed after this many heartbeat intervals without a message. */
  overdueHeartbeats: 1.5,
  /** Requests wait this long for the next leader. That is less than the shortest response timeout of a client. */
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
    if (this.#port?.term !== term) {
      this.#port = { term, address: null, probedAt: distantPast, refusedAt: null, isTrusted: true };
      this.#probe(now, this.#port, role.leader);
    }
    const port = this.#port;
    if (port.isTrusted && port.refusedAt !== null && heardAt > port.refusedAt) {
      port.isTrusted = false;
      counters.add("refusals-disproved");
    }
    const { heartbeatMs, electionMsMin } = settings.timing;
    if (!port.isTrusted || now >= addMs(heardAt, electionMsMin)) return;
    const overdueAt = addMs(
      heardAt,
      failoverTiming.overdueHeartbeats * heartbeatMs + state.leaderSlackMs,
    );
    if (now < overdueAt) this.#wakeAt = overdueAt;
    else if (port.refusedAt === null) {
      if (now >= addMs(port.probedAt, heartbeatMs)) this.#probe(now, port, role.leader);
      this.#wakeAt = addMs(port.probedAt, heartbeatMs);
    } else {
      counters.add("leader-ports-closed");
      this.#holdUntil = addMs(now, failoverTiming.holdMs);
      this.#wakeAt = this.#holdUntil;
      this.#options.step(state, now, { kind: "leader-port-closed" });
    }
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
