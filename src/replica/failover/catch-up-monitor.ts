/**
 * Makes a rolling restart safe. If a node stops before the previous one has caught up, writes wait until that one has. So a follower
 * tells whether it has caught up since its start, for `/readyz`, and a leader warns if writes wait for a follower's snapshot.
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

/** A read index that takes longer to reach says nothing about the writes since then. On a slow link, the request alone takes up to one. */
const electionTimeoutsMax = 2;

export class CatchUpMonitor {
  readonly #options: CatchUpMonitorOptions;
  #hasCaughtUp: boolean;
  #warnedTerm: Term | null = null;

  constructor(options: CatchUpMonitorOptions) {
    this.#options = options;
    this.#hasCaughtUp = !options.checksCatchUp;
  }

  /** Its own commit index does not tell: heartbeats raise that only as far as its log matches. So it must reach a recent read index. */
  get isCatchingUp(): boolean {
    return !this.#hasCaughtUp && knownLeader(this.#options.state) !== null;
  }

  /** Called once per turn, before the reads are started. */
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
      const text = `n${settings.me}: writes wait until n${id} has received a snapshot, because too few other nodes run. Before you stop a node, wait until \`rusty-boat cluster doctor\` finds no problem`;
      return reportEvent(state, "writes-slowed", text);
    }
  }
}
