/**
 * Tells a server that the cluster knows its ID by a different data folder. The members ignore such
 * a server (peers.ts), but it would still answer stale reads from its empty store.
 *
 * An initial member whose incarnation has not been confirmed sends a `check` to any leader that
 * sends it heartbeats. If the leader has a different incarnation on record, it responds with a
 * `rejection`. This includes a first node that has created a second cluster with the same ID.
 *
 * A rejection is permanent, so a stale peer must not be able to cause one:
 *
 * - The leader first confirms its quorum with a round of heartbeats, as for a linearizable read.
 * - The rejection names the rejected incarnation, so it cannot affect another process with that ID.
 * - A server whose own cluster has confirmed its incarnation ignores rejections.
 * - So does a server whose store an operator has restored, because that store replaces the old one.
 */
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import type { RaftState } from "../raft/state.ts";
import type { ClientService } from "./client-service.ts";
import type { ReplicaTransport } from "./transport.ts";

type RejectionMonitorOptions = {
  readonly state: RaftState;
  readonly incarnation: number;
  /** The leader that rejected this server before its last restart, if any. */
  readonly rejectedBy: NodeId | null;
  readonly transport: Pick<ReplicaTransport, "peers" | "sendIdentityMessage">;
  readonly reads: Pick<ClientService, "upToDateAt" | "requestReadIndexIfOlder">;
  readonly mayHaveReplacedCluster: () => boolean;
  readonly onRejected: (leader: NodeId) => void;
};

export class RejectionMonitor {
  readonly #options: RejectionMonitorOptions;
  #rejectedBy: NodeId | null;
  #nextCheckAt: Millis = distantPast;
  /** On a leader, the rejections that wait for the quorum to be confirmed. */
  readonly #pending = new Map<NodeId, { readonly incarnation: number; readonly since: Millis }>();

  constructor(options: RejectionMonitorOptions) {
    this.#options = options;
    this.#rejectedBy = options.rejectedBy;
  }

  /** The leader that has rejected this server, or null. */
  get rejectedBy(): NodeId | null {
    return this.#rejectedBy;
  }

  /** Asks the sender of a heartbeat whether it rejects this server. */
  onHeartbeat(now: Millis, leader: NodeId): void {
    if (now < this.#nextCheckAt) return;
    const { state, transport } = this.#options;
    this.#nextCheckAt = addMs(now, state.settings.timing.electionMsMin);
    if (this.#canBeRejected()) transport.sendIdentityMessage(leader, { kind: "check" });
  }

  onRejection(leader: NodeId, incarnation: number): void {
    if (incarnation !== this.#options.incarnation || !this.#canBeRejected()) return;
    this.#rejectedBy = leader;
    this.#options.onRejected(leader);
  }

  #canBeRejected(): boolean {
    const { state, transport, incarnation } = this.#options;
    const { me } = state.settings;
    const member = transport.peers.memberInfo(me);
    // A joining server learns of a conflict from the response to its join request (node/join.ts).
    if (this.#rejectedBy !== null || member === null) return false;
    if (this.#options.mayHaveReplacedCluster()) return false;
    return (member.incarnation ?? transport.peers.knownIncarnation(me)) !== incarnation;
  }

  /** Handles a `check` from a peer whose incarnation differs from the one on record. */
  onWrongIncarnation(now: Millis, peer: NodeId, incarnation: number): void {
    const { state, reads } = this.#options;
    if (state.role.kind !== "leader") return;
    if (this.#pending.get(peer)?.incarnation !== incarnation)
      this.#pending.set(peer, { incarnation, since: now });
    reads.requestReadIndexIfOlder(now, -1);
  }

  /** Sends the rejections for which the quorum has been confirmed. Called once per replica turn. */
  sendDue(): void {
    if (this.#pending.size === 0) return;
    const { state, transport, reads } = this.#options;
    if (state.role.kind !== "leader") return this.#pending.clear();
    for (const [peer, { incarnation, since }] of this.#pending) {
      if ((reads.upToDateAt ?? distantPast) < since) continue;
      this.#pending.delete(peer);
      transport.sendIdentityMessage(peer, { kind: "rejection", incarnation });
    }
  }
}
