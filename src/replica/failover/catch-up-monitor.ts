/**
 * Supports safe rolling restarts. A restarted node needs time to catch up with the leader. If an
 * operator stops the next node during that time, writes stall until the restarted node has caught
 * up.
 *
 * To help operators avoid the stall, a follower reports through `/readyz` whether it has caught up
 * since it started. In addition, a leader logs a warning if writes are waiting for a follower to
 * receive a snapshot.
 */
import { addMs, type Millis, type NodeId, type Term } from "../../base/ids.ts";
import { tallyVotes } from "../../raft/quorum.ts";
import { knownLeader, type Leader, type RaftState, reportEvent } from "../../raft/state.ts";
import type { ClientService } from "../client-service.ts";

type CatchUpMonitorOptions = {
  readonly state: RaftState;
  readonly reads: Pick<ClientService, "ageMs" | "requestReadIndexIfOlder">;
  readonly checksCatchUp: boolean;
};

/**
 * Time limit for a follower's catch-up check, in election timeouts. The follower counts as caught
 * up if it obtains a read index and applies the log up to that index within this limit. If it takes
 * longer, many more writes may have been committed in the meantime. The limit allows for a slow
 * link, where the read index request alone can take up to one election timeout.
 */
const electionTimeoutsMax = 2;

export class CatchUpMonitor {
  readonly #options: CatchUpMonitorOptions;
  #hasCaughtUp: boolean;
  #warnedTerm: Term | null = null;

  constructor(options: CatchUpMonitorOptions) {
    this.#options = options;
    this.#hasCaughtUp = !options.checksCatchUp;
  }

  /**
   * True if this follower has a leader but has not yet applied the log up to a recent read index.
   * The follower's own commit index cannot be used for this check, because heartbeats never advance
   * it beyond the entries that the follower already has.
   */
  get isCatchingUp(): boolean {
    return !this.#hasCaughtUp && knownLeader(this.#options.state) !== null;
  }

  /**
   * Updates the catch-up state. Called once per replica turn, before read index requests are
   * started.
   */
  advance(now: Millis): void {
    const { state, reads } = this.#options;
    const { role } = state;
    if (role.kind === "leader") {
      this.#hasCaughtUp = true;
      this.#warnOfSnapshot(now, role);
    } else if (!this.#hasCaughtUp) {
      const ageMsMax = electionTimeoutsMax * state.settings.timing.electionMsMax;
      this.#hasCaughtUp = (reads.ageMs(now) ?? Number.POSITIVE_INFINITY) <= ageMsMax;
      reads.requestReadIndexIfOlder(now, ageMsMax);
    }
  }

  #warnOfSnapshot(now: Millis, { followers }: Leader): void {
    const { state } = this.#options;
    const { term, settings, membership } = state;
    if (term === this.#warnedTerm || state.commitIndex === state.log.lastIndex) return;
    for (const [id, { mode }] of followers) {
      if (mode !== "snapshot") continue;
      const isUp = (node: NodeId): boolean => {
        const contactAt = followers.get(node)?.lastContactAt ?? now;
        return now < addMs(contactAt, settings.timing.electionMsMin);
      };
      const canCommit = (node: NodeId): boolean =>
        isUp(node) && followers.get(node)?.mode !== "snapshot";
      if (!isUp(id) || !membership.current.voters.includes(id)) continue;
      if (tallyVotes(membership.current, canCommit) === "won") return;
      this.#warnedTerm = term;
      const text = `n${settings.me}: writes are blocked until n${id} has received a snapshot, because too few other nodes are running. Before you stop a node, wait until \`rusty-boat cluster doctor\` finds no problem`;
      return reportEvent(state, "writes-slowed", text);
    }
  }
}
