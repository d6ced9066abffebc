/**
 * Checks every outgoing message against the sender's durable state (I12), the sender's earlier
 * votes (I11) and the datagram size limits (I24).
 */
import { must } from "../../../../src/base/assert.ts";
import { logIndex, type NodeId, type Term } from "../../../../src/base/ids.ts";
import { storeCodec } from "../../../../src/operations/messages.ts";
import {
  bodyBytesMax,
  type DatagramKind,
  type DatagramToSend,
  groupOfKind,
} from "../../../../src/protocol/datagram.ts";
import { decodeMessage, identityMessageSchema } from "../../../../src/protocol/peer-messages.ts";
import type { AppendResponse, Message } from "../../../../src/raft/message.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { Coverage } from "../coverage.ts";
import type { DurableState } from "./durable-state.ts";
import { Violation } from "./invariants.ts";
import type { SafetyChecker } from "./safety.ts";

const allowedWhileRepairing: ReadonlySet<DatagramKind> = new Set([
  "repair-request",
  "repair-response",
  "status-response",
  "activity-response",
] as const);

const kindsWithoutPromises: ReadonlySet<DatagramKind> = new Set([
  "store-hash",
  "link-probe",
  "client-address",
  "level-exchange",
  "repair-request",
  "repair-response",
] as const);

export class MessageChecker {
  peerDatagrams = 0;
  /** The number of read index requests from followers. Each one triggers a round of heartbeats. */
  readIndexRequests = 0;
  readonly #coverage: Coverage;
  readonly #datagramBytesMax: number;
  readonly #safety: SafetyChecker;
  /** The vote of each server in each term. */
  readonly #votes = new Map<string, NodeId>();

  constructor(datagramBytesMax: number, safety: SafetyChecker, coverage: Coverage) {
    this.#coverage = coverage;
    this.#datagramBytesMax = datagramBytesMax;
    this.#safety = safety;
  }

  check(server: SimServer, durableState: DurableState, datagrams: readonly DatagramToSend[]): void {
    if (datagrams.length === 0) return;
    durableState.refresh();
    for (const datagram of datagrams) this.#checkOne(server, durableState, datagram);
  }

  /**
   * Checks that a server that is repairing its journal sends only the kinds of datagrams allowed
   * during a repair.
   */
  checkRepairer(server: SimServer, datagrams: readonly DatagramToSend[]): void {
    for (const { kind } of datagrams) {
      if (allowedWhileRepairing.has(kind)) continue;
      throw new Violation("I12", `n${server.id} repairs its journal, but sends ${kind}`);
    }
  }

  #checkOne(server: SimServer, durableState: DurableState, datagram: DatagramToSend): void {
    const { receiver, kind, body } = datagram;
    const isLarge = body.length > bodyBytesMax(this.#datagramBytesMax);
    if (datagram.streamedAt !== undefined)
      this.#coverage.add(isLarge ? "streamed-large" : "streamed");
    else if (isLarge) {
      throw new Violation("I24", `n${server.id} sends ${body.length} bytes in one datagram`);
    }
    if (kind === "response-batch") this.#countClientOutcomes(body);
    if (receiver === 0 || groupOfKind(kind) === "client") return;
    this.peerDatagrams += 1;
    if (kind === "read-index-request") this.readIndexRequests += 1;
    if (kindsWithoutPromises.has(kind)) return;
    if (kind === "identity-exchange")
      return this.#checkIdentityAnswer({ id: server.id, to: receiver }, durableState, body);
    const message = must(
      decodeMessage(kind, body, { from: server.id, to: receiver }),
      "a datagram between servers contains a message",
    );
    this.#checkMessage(server, durableState, message);
  }

  /**
   * Checks that a peer's incarnation is durable before the server confirms it, so that a crash
   * cannot undo the confirmation.
   */
  #checkIdentityAnswer(
    { id, to }: { readonly id: NodeId; readonly to: NodeId },
    { peers }: DurableState,
    body: Uint8Array,
  ): void {
    const identity = must(identityMessageSchema.decode(body), "an identity message can be decoded");
    if (identity.kind !== "response" || peers.get(to) === identity.incarnation) return;
    throw new Violation("I12", `n${id} confirms the incarnation of n${to} before storing it`);
  }

  #countClientOutcomes(body: Uint8Array): void {
    for (const { outcome } of storeCodec.decodeResponses(body) ?? []) {
      if (outcome.kind === "not-leader" || outcome.kind === "replaced") {
        this.#coverage.add(outcome.kind);
      }
    }
  }

  #checkMessage(server: SimServer, durableState: DurableState, message: Message): void {
    // Pre-vote messages carry a term that has not started yet, so it need not be on disk.
    if (message.kind === "pre-vote-request") return;
    if (message.kind === "pre-vote-response" && message.answer === "granted") return;
    const { term, votedFor } = durableState.hardState;
    if (message.term > term) {
      const what = `n${server.id} sends ${message.kind} in term ${message.term}`;
      throw new Violation("I12", `${what}, but its disk has term ${term}`);
    }
    if (message.kind === "vote-request") {
      this.#safety.onCandidate(server.id, message.term, message.lastEntry);
      this.#checkVote(server.id, message.term, server.id, votedFor);
    } else if (message.kind === "vote-response" && message.answer === "granted") {
      this.#checkVote(server.id, message.term, message.to, votedFor);
    } else if (message.kind === "append-response")
      this.#checkAcceptedAppend(server, durableState, message);
  }

  #checkVote(id: NodeId, term: Term, choice: NodeId, onDisk: NodeId | null): void {
    const name = `${id}/${term}`;
    const earlier = this.#votes.get(name);
    if (earlier !== undefined && earlier !== choice) {
      throw new Violation("I11", `n${id} votes for n${earlier} and n${choice} in term ${term}`);
    }
    this.#votes.set(name, choice);
    if (onDisk === choice) return;
    throw new Violation(
      "I12",
      `n${id} votes for n${choice} in term ${term}, but the vote is not on its disk`,
    );
  }

  #checkAcceptedAppend(
    server: SimServer,
    durableState: DurableState,
    message: AppendResponse,
  ): void {
    if (message.answer.kind !== "accepted") return;
    const { index } = message.answer;
    // If the entry was compacted, it is committed, so the committed log has its term.
    const ownTerm =
      server.replica?.state.log.termAt(logIndex(index)) ?? this.#safety.termAt(index) ?? null;
    if (index === 0 || durableState.termAt(index) === ownTerm) return;
    const what = `n${server.id} acknowledges entry ${index} of term ${ownTerm}`;
    throw new Violation("I12", `${what}, but its disk has ${durableState.termAt(index) ?? "none"}`);
  }
}
