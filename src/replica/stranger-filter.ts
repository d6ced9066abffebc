/**
 * Keeps the messages of another cluster with the same cluster ID away from Raft.
 *
 * A server must accept messages from non-members, because its configuration may be out of date
 * (dissertation 4.1). However, a first node that has lost its disk founds a new cluster with the
 * old cluster ID. The old members then send it heartbeats and entries that belong to another log.
 *
 * A *stranger* is a server that the configuration lists neither as a member nor as a former member.
 * This filter drops a stranger's messages and sends it a link probe. Servers of every release
 * ignore a probe from a member with an unexpected incarnation (peers.ts).
 * A response therefore proves that the stranger belongs to this server's cluster, and its later
 * messages are accepted.
 */
import type { NodeId } from "../base/ids.ts";
import type { Endpoint } from "../protocol/datagram.ts";
import type { RaftState } from "../raft/state.ts";
import type { LinkMonitor } from "./link-monitor.ts";
import type { PeerMessage, ReplicaTransport } from "./transport.ts";

type StrangerFilterOptions = {
  readonly state: RaftState;
  readonly transport: Pick<ReplicaTransport, "peers" | "sendLinkProbe">;
  readonly linkMonitor: Pick<LinkMonitor, "latestProbe">;
};

export class StrangerFilter {
  readonly #options: StrangerFilterOptions;
  /** The incarnations of the strangers that have responded to a probe. */
  readonly #accepted = new Map<NodeId, number>();

  constructor(options: StrangerFilterOptions) {
    this.#options = options;
  }

  /** Returns true if the replica may handle the message. */
  admits({ node, incarnation }: Endpoint, message: PeerMessage): boolean {
    const peer = node as NodeId;
    if (!this.#isStranger(peer, incarnation)) return true;
    const { state, transport, linkMonitor } = this.#options;
    const { voters, memberInfo } = state.membership.current;
    // A former member that has lost its data must not get a response to its own probes.
    if (memberInfo?.some(({ id }) => id === peer) === true) return false;
    // A server that has always been alone cannot have missed a membership change. An earlier
    // release does respond to its probes if the old cluster has just removed this ID.
    const mayBeMember = memberInfo !== undefined || voters.length > 1;
    if (mayBeMember && message.kind === "link-probe" && message.probe.kind === "response")
      this.#accepted.set(peer, incarnation);
    if (!dependsOnLog(message)) return true;
    // A notice answers a probe. If the stranger is never accepted, that exchange would never end.
    const isNotice = message.kind === "level-exchange" && message.message.kind === "not-a-member";
    if (mayBeMember || !isNotice) transport.sendLinkProbe(peer, linkMonitor.latestProbe);
    return false;
  }

  #isStranger(peer: NodeId, incarnation: number): boolean {
    const { state, transport } = this.#options;
    if (transport.peers.memberInfo(peer) !== null) return false;
    // A joining server does not know the members yet, and has no log of its own to protect.
    if (transport.peers.memberInfo(state.settings.me) === null) return false;
    if (this.#accepted.get(peer) === incarnation) return false;
    const former = state.membership.current.memberInfo?.find(({ id }) => id === peer);
    return former?.incarnation !== incarnation;
  }
}

/** Returns true if the message makes sense only between servers that share a log. */
function dependsOnLog(message: PeerMessage): boolean {
  // A pre-vote changes no state.
  if (message.kind === "message") return message.message.kind !== "pre-vote-request";
  if (message.kind !== "level-exchange")
    return message.kind !== "link-probe" && message.kind !== "identity";
  // The leader asks a new server for its feature level before adding that server.
  return message.message.kind !== "request" && message.message.kind !== "response";
}
