/**
 * Prevents an initial member from voting or acknowledging entries until all other initial members
 * have stored that member's incarnation (the random ID of its journal).
 *
 * A server whose disk was wiped has a new incarnation and has forgotten its votes and
 * acknowledgements. Any member that has stored the old incarnation rejects the wiped server.
 * However, a member that never saw the old incarnation would accept the wiped server. Together, the
 * two could form a majority that lacks a committed entry (P16).
 *
 * To rule out such a majority, a cluster needs all of its members for the first start, although any
 * majority is enough afterward. As a result, wiped servers also cannot form a second cluster as
 * long as one initial member still has its data.
 *
 * After a membership change, the configuration includes every member's incarnation, so all servers
 * learn the incarnations from the log. A permanently lost server therefore blocks the other
 * servers' handshakes only until the first membership change.
 *
 * A server that joins later needs no confirmation. Its votes and acknowledgements count only under
 * a configuration that already contains its incarnation. The new server is therefore identified
 * even before that configuration reaches its own log.
 *
 * In the handshake, a server asks each unconfirmed peer which incarnation the peer has on record
 * for the server. The peer responds only after that record is durable, so that a crash cannot
 * invalidate the response. Once all peers have confirmed, the server adds its own incarnation to
 * the list of peers in its journal.
 */
import { addMs, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { IdentityMessage } from "../protocol/peer-messages.ts";
import type { Message } from "../raft/message.ts";
import type { Journal, JournalPosition } from "../storage/journal.ts";
import type { ReplicaTransport } from "./transport.ts";

/**
 * Number of request rounds after which the server logs a warning that names the peers that have not
 * responded.
 */
const requestsBeforeWarning = 100;

type HandshakeMessage = Extract<IdentityMessage, { readonly kind: "request" | "response" }>;

type PendingResponse = { readonly incarnation: number; readonly after: JournalPosition };

export class IdentityHandshake {
  readonly #me: NodeId;
  readonly #incarnation: number;
  readonly #heartbeatMs: number;
  readonly #transport: ReplicaTransport;
  readonly #journal: Journal;
  readonly #report: (event: NodeEvent) => void;
  #unconfirmedPeers: readonly NodeId[];
  #nextRequestAt: Millis;
  #requestCount = 0;
  /**
   * Responses that are held back until the requesting peer's incarnation is durable in our journal.
   */
  readonly #pendingResponses = new Map<NodeId, PendingResponse>();
  /** Peers that have a different incarnation on record for this server. */
  readonly #rejectedBy = new Set<NodeId>();

  constructor(options: {
    settings: { me: NodeId; incarnation: number; timing: { heartbeatMs: number } };
    transport: ReplicaTransport;
    journal: Journal;
    report: (event: NodeEvent) => void;
    now: Millis;
  }) {
    const { settings, transport, journal, now } = options;
    this.#report = options.report;
    this.#me = settings.me;
    this.#incarnation = settings.incarnation;
    this.#heartbeatMs = settings.timing.heartbeatMs;
    this.#transport = transport;
    this.#journal = journal;
    this.#unconfirmedPeers = transport.peers.unconfirmedPeers();
    this.#nextRequestAt = this.#unconfirmedPeers.length === 0 ? noDeadline : now;
  }

  /** Peers that have not yet confirmed this server's incarnation. */
  get unconfirmed(): readonly NodeId[] {
    return this.#unconfirmedPeers;
  }

  /** Unconfirmed peers that have a different incarnation on record for this server. */
  get rejectingPeers(): readonly NodeId[] {
    return this.#unconfirmedPeers.filter((id) => this.#rejectedBy.has(id));
  }

  /**
   * Recomputes the list of peers that have not yet confirmed this server's incarnation. Called when
   * a peer's first message arrives or the configuration changes.
   */
  refresh(now: Millis): void {
    this.#unconfirmedPeers = this.#transport.peers.unconfirmedPeers();
    if (this.#unconfirmedPeers.length === 0) this.#nextRequestAt = noDeadline;
    else if (this.#nextRequestAt === noDeadline) this.#nextRequestAt = now;
  }

  onIdentityMessage(now: Millis, from: NodeId, identityMessage: HandshakeMessage): void {
    const { peers } = this.#transport;
    if (identityMessage.kind === "request") {
      const incarnation = peers.knownIncarnation(from);
      if (incarnation === null || this.#pendingResponses.has(from)) return;
      this.#pendingResponses.set(from, { incarnation, after: this.#journal.position });
      return;
    }
    if (identityMessage.incarnation !== this.#incarnation) return this.#onRejected(from);
    const isFirstTime = peers.knownIncarnation(this.#me) !== this.#incarnation;
    if (peers.markConfirmedBy(from) && isFirstTime) {
      this.#journal.recordPeer(this.#me, this.#incarnation);
    }
    this.refresh(now);
  }

  #onRejected(by: NodeId): void {
    if (this.#rejectedBy.has(by) || !this.#unconfirmedPeers.includes(by)) return;
    this.#rejectedBy.add(by);
    this.#report({
      code: "identity-rejected",
      text:
        `n${this.#me} cannot vote or acknowledge: n${by} knows a different data folder for n${this.#me}. Use the original ` +
        `data folder (not a backup), or replace the node (start a new one with --join and --replaces ${this.#me}, or run cluster replace ${this.#me} under cluster up; if a majority is lost: cluster recover)`,
    });
  }

  sendDue(now: Millis): void {
    for (const [to, { incarnation, after }] of this.#pendingResponses) {
      if (after > this.#journal.durable) continue;
      this.#pendingResponses.delete(to);
      this.#transport.sendIdentityMessage(to, { kind: "response", incarnation });
    }
    if (now < this.#nextRequestAt) return;
    this.#nextRequestAt = addMs(now, this.#heartbeatMs);
    for (const to of this.#unconfirmedPeers)
      this.#transport.sendIdentityMessage(to, { kind: "request" });
    this.#requestCount += 1;
    if (this.#requestCount !== requestsBeforeWarning) return;
    const silent = this.#unconfirmedPeers.filter((id) => !this.#rejectedBy.has(id));
    if (silent.length === 0) return;
    const names = silent.map((id) => `n${id}`).join(", ");
    this.#report({
      code: "identity-unconfirmed",
      text: `n${this.#me} cannot vote or acknowledge yet: waiting for ${names} to confirm its identity`,
    });
  }

  nextDeadline(): Millis {
    return this.#nextRequestAt;
  }

  /**
   * Returns true if Raft may handle this incoming message. This server does not request votes until
   * all peers have confirmed its incarnation. A vote that arrives before then must have been meant
   * for an earlier incarnation and is dropped.
   */
  mayReceive(message: Message): boolean {
    return message.kind !== "vote-response" || this.#unconfirmedPeers.length === 0;
  }

  /**
   * Returns true if this server may send the message. Vote requests, votes and acknowledgements are
   * suppressed until all peers have confirmed this server's incarnation.
   */
  maySend(message: Message): boolean {
    if (this.#unconfirmedPeers.length === 0) return true;
    switch (message.kind) {
      case "vote-request":
        return false;
      case "vote-response":
      case "pre-vote-response":
        return message.answer !== "granted";
      case "append-response":
        return message.answer.kind !== "accepted";
      default:
        return true;
    }
  }
}
