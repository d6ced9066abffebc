/**
 * An initial member sends no vote and no acknowledgement until every other one has stored its incarnation.
 *
 * The reason: a server whose disk was wiped has forgotten its votes and acknowledgements. Together with a member
 * that never saw its old incarnation, it could form a majority without a committed entry (P16). A member that has
 * stored the old incarnation rejects the new one. So a cluster needs all its members once, when it starts; after
 * that, any majority is enough. If some initial members lose their disks, the members that kept theirs reject the
 * new incarnations. So wiped servers cannot form a second cluster as long as one initial member has kept its data.
 *
 * A changed configuration contains the incarnation of each member, so every server learns them from the log. A
 * server that is permanently lost delays the others only until the first membership change. A server that joined
 * later waits for no confirmation: its votes and acknowledgements count only in a configuration that contains it
 * and its incarnation, even if its own log does not contain that configuration yet.
 *
 * The server asks its unconfirmed peers which incarnation of it they know. A peer answers when its own record of
 * that incarnation is durable, because a crash must not undo the answer. When all peers have confirmed, the server
 * records its own incarnation in the journal, in the list of peers.
 */
import { addMs, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { IdentityMessage } from "../protocol/peer-messages.ts";
import type { Message } from "../raft/message.ts";
import type { Journal, JournalPosition } from "../storage/journal.ts";
import type { ReplicaTransport } from "./transport.ts";

/** Number of requests after which the log names the peers that have not answered. */
const requestsBeforeWarning = 100;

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
  /** Answers that wait until the peer's incarnation is durable. */
  readonly #pendingResponses = new Map<NodeId, PendingResponse>();
  /** Peers that know a different incarnation of this server. */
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

  /** Peers that have not confirmed this server's incarnation yet. */
  get unconfirmed(): readonly NodeId[] {
    return this.#unconfirmedPeers;
  }

  /** Unconfirmed peers that know a different incarnation of this server. */
  get rejectingPeers(): readonly NodeId[] {
    return this.#unconfirmedPeers.filter((id) => this.#rejectedBy.has(id));
  }

  /** Called when the first message of a peer has arrived, or when the configuration has changed. */
  refresh(now: Millis): void {
    this.#unconfirmedPeers = this.#transport.peers.unconfirmedPeers();
    if (this.#unconfirmedPeers.length === 0) this.#nextRequestAt = noDeadline;
    else if (this.#nextRequestAt === noDeadline) this.#nextRequestAt = now;
  }

  onIdentityMessage(now: Millis, from: NodeId, identityMessage: IdentityMessage): void {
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
        `n${this.#me} cannot vote or acknowledge: n${by} knows a different data folder of n${this.#me}. Use the original ` +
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

  /** While peers are unconfirmed, this server requests no votes. So a vote that arrives is for its earlier incarnation. */
  mayReceive(message: Message): boolean {
    return message.kind !== "vote-response" || this.#unconfirmedPeers.length === 0;
  }

  /** Whether this server may send the message. While peers are unconfirmed, votes and acknowledgements are not sent. */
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
