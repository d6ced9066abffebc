/** Asks other servers for the highest feature level that they support, and answers their requests. */
import { addMs, distantPast, type FeatureLevel, type Millis, type NodeId } from "../base/ids.ts";
import type { LevelMessage } from "../protocol/peer-messages.ts";
import type { RaftState } from "../raft/state.ts";
import type { ReplicaTransport } from "./transport.ts";

export type LevelExchange = Extract<LevelMessage, { kind: "request" | "response" }>;

type PeerLevel = {
  /** The highest feature level that the peer supports, or null if it has not reported one. */
  level: FeatureLevel | null;
  /** The time at which we sent the most recent request that this peer has answered. */
  confirmedAt: Millis;
  askedAt: Millis;
  /** Number of requests sent to the peer since its last response. */
  unanswered: number;
};

/** Maximum number of peers to track. Beyond this limit, the oldest is evicted. */
const peersMax = 128;

type PeerLevelsOptions = {
  readonly state: Pick<RaftState, "settings">;
  readonly transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly supportedLevel: FeatureLevel;
};

export class PeerLevels {
  readonly #options: PeerLevelsOptions;
  readonly #peers = new Map<NodeId, PeerLevel>();

  constructor(options: PeerLevelsOptions) {
    this.#options = options;
  }

  /** Sends a request to a peer, at most once per heartbeat interval. */
  ask(now: Millis, id: NodeId): void {
    const { state, transport, supportedLevel: level } = this.#options;
    const peer = this.#peer(id);
    if (now < addMs(peer.askedAt, state.settings.timing.heartbeatMs)) return;
    peer.askedAt = Math.floor(now) as Millis;
    peer.unanswered += 1;
    transport.sendLevelMessage(id, { kind: "request", level, askedAt: peer.askedAt });
  }

  onMessage(from: NodeId, { kind, level, askedAt }: LevelExchange): void {
    const { transport, supportedLevel } = this.#options;
    const peer = this.#peer(from);
    if (kind === "request") {
      peer.level ??= level;
      return transport.sendLevelMessage(from, { kind: "response", level: supportedLevel, askedAt });
    }
    // A response echoes the time at which we sent the request. Ignore the response if we already
    // have the answer to a later request. Also ignore it if the echoed time is later than our last
    // request, which means that it answers a request sent before this server restarted.
    if (askedAt < peer.confirmedAt || askedAt > peer.askedAt) return;
    peer.level = level;
    peer.confirmedAt = askedAt as Millis;
    peer.unanswered = 0;
  }

  /** Returns the level that the peer reported last, however long ago, or null if it never has. */
  lastLevelOf(id: NodeId): FeatureLevel | null {
    return this.#peer(id).level;
  }

  /** Returns the level that the peer has confirmed within the last election timeout, or null. */
  recentLevelOf(now: Millis, id: NodeId): FeatureLevel | null {
    const { level, confirmedAt } = this.#peer(id);
    const { electionMsMax } = this.#options.state.settings.timing;
    return now < addMs(confirmedAt, electionMsMax) ? level : null;
  }

  unansweredBy(id: NodeId): number {
    return this.#peer(id).unanswered;
  }

  #peer(id: NodeId): PeerLevel {
    const known = this.#peers.get(id);
    if (known !== undefined) return known;
    if (this.#peers.size >= peersMax) this.#peers.delete(this.#peers.keys().next().value!);
    const added = { level: null, confirmedAt: distantPast, askedAt: distantPast, unanswered: 0 };
    this.#peers.set(id, added);
    return added;
  }
}
