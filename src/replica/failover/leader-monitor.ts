/**
 * Detects that the leader's process has exited, long before the election timeout expires.
 *
 * When a heartbeat is overdue, the follower sends a probe to the leader's port. If no process is
 * listening on that port, the kernel on the leader's host refuses the probe. Raft then starts an
 * election (raft/closed-port.ts). In contrast, a leader that is slow, frozen or partitioned causes
 * no refusal, so it still gets the full election timeout.
 *
 * A refusal can also be forged or come from a firewall. To detect such false refusals, the follower
 * probes each new leader immediately. If a message from the leader arrives after a refusal, the
 * follower ignores refusals for the rest of the term.
 *
 * Linux rate-limits the refusals that it sends to another host, allowing a burst of six and then
 * one per second. Requests from clients on the follower's host could use up that burst long before
 * a heartbeat is overdue, and the probe would then get no refusal. The follower therefore probes a
 * busy leader earlier. A leader that is serving requests sends the follower frequent messages, and
 * the follower probes as soon as those messages stop.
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
  /**
   * The leader's next message is overdue once the leader has been silent for this many times its
   * usual interval between messages.
   */
  overdueIntervals: 1.5,
  /** The leader counts as busy if it sends more than this many messages per heartbeat interval. */
  busyMessages: 3,
  /**
   * Weight of the newest sample in the moving average of the interval between the leader's
   * messages.
   */
  smoothing: 1 / 8,
  /**
   * Minimum delay before probing the port of a leader that has been sending frequent messages. The
   * delay is measured from the leader's last message or from the previous probe, whichever is
   * later.
   */
  probeMsMin: 2,
  /**
   * How long client requests are held while waiting for a new leader. This is shorter than the
   * clients' own timeout.
   */
  holdMs: 80,
} as const;

type LeaderMonitorOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly counters: Counters;
  readonly addressOf: (peer: NodeId) => Address | null;
  readonly probePort: ((address: Address) => void) | undefined;
};

/** Tracks the probes sent to the leader's port during one term. */
type Port = {
  readonly term: Term;
  address: Address | null;
  probedAt: Millis;
  refusedAt: Millis | null;
  isTrusted: boolean;
  /**
   * Time of the last message from the leader. `intervalMs` is the moving average of the time
   * between its messages.
   */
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

  /**
   * Probes the leader's port when due, and notifies Raft if the port is closed. Called once per
   * replica turn, after incoming messages have been handled.
   */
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

  /**
   * Returns the time of the next probe. `overdueAt` is the time when the leader's heartbeat becomes
   * overdue.
   */
  #nextProbeAt({ address, heardAt, probedAt, intervalMs }: Port, overdueAt: Millis): Millis {
    const { heartbeatMs } = this.#options.state.settings.timing;
    const { overdueIntervals, busyMessages, probeMsMin } = failoverTiming;
    if (probedAt >= overdueAt) return addMs(probedAt, heartbeatMs);
    const isLimited = address !== null && !isLoopback(address.host);
    if (!isLimited || intervalMs * busyMessages >= heartbeatMs) return overdueAt;
    // Probe repeatedly. After a process dies, its port stays open until the kernel has freed the
    // process's memory, so the first probe may not be refused.
    const firstAt = heardAt + Math.max(overdueIntervals * intervalMs, probeMsMin);
    const againAt = probedAt + Math.max(intervalMs / 2, probeMsMin);
    return millis(Math.ceil(Math.max(firstAt, againAt)));
  }

  #probe(now: Millis, port: Port, leader: NodeId): void {
    port.probedAt = now;
    port.address = this.#options.addressOf(leader);
    if (port.address !== null) this.#options.probePort?.(port.address);
  }

  /**
   * Returns true if a new leader is expected shortly. The caller should then hold client requests
   * until they can be redirected to the new leader.
   */
  awaitsLeader(now: Millis): boolean {
    return now < this.#holdUntil && knownLeader(this.#options.state) === null;
  }

  nextDeadline(): Millis {
    return this.#wakeAt;
  }
}
