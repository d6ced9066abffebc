/**
 * Collects the requests that the core sends in one turn, and decides how they travel.
 *
 * A datagram is the quickest way to a node, because it passes whatever waits on the stream. Small
 * writes use one unless they could then pass each other. Large writes follow on the stream.
 */
import type { OutgoingRequest } from "../../operations/messages.ts";
import { type Attempt, type Call, isInCore, type WriteLane } from "../call.ts";
import type { Node } from "../nodes.ts";
import { commandBytes } from "../pending-requests.ts";
import { type ClientTransport, requestHeaderBytes } from "../transport.ts";

type Group = {
  readonly node: Node;
  /** All requests except the large writes, in order. `small` has the small writes among them. */
  readonly requests: OutgoingRequest[];
  readonly small: Attempt[];
  readonly large: OutgoingRequest[];
  /** True if a small write exceeds a datagram, or has a predecessor that a datagram could pass. */
  needsStream: boolean;
};

export class SendBatch {
  /** Random factor for the response timeouts, so that clients do not retry together. */
  readonly jitter: number;
  /** True if a small write has lost the free space on the stream to a large one. It goes next. */
  isSmallNext = false;
  /** Total size of the requests in this batch that do not fit in one datagram. */
  #admittedBytes = 0;
  /** The lane of the last such request. It carries over from a batch that has set `isSmallNext`. */
  #lastAdmitted: WriteLane | undefined;
  readonly #wasSmallNext: boolean;
  readonly #transport: ClientTransport;
  /**
   * The requests, grouped by node. There is usually only one group, so searching an array is faster
   * than using a `Map`.
   */
  readonly #groups: Group[] = [];
  #hasBlockedSmall = false;
  #hasBlockedLarge = false;

  constructor(transport: ClientTransport, jitter: number, isSmallNext: boolean) {
    this.#transport = transport;
    this.jitter = jitter;
    this.#wasSmallNext = isSmallNext;
    this.#lastAdmitted = isSmallNext ? "large" : undefined;
  }

  /**
   * Returns whether the stream to the node can take a command that does not fit in one datagram. If
   * both lanes are waiting for space, they take turns.
   */
  hasSpace(node: Node, { writeLane }: Call): boolean {
    const { routes } = this.#transport;
    const usedBytes = routes.pendingBytesTo(node) + this.#admittedBytes;
    const isFull = usedBytes >= routes.routeTo(node).windowBytes;
    if (isFull && writeLane === "small" && this.#lastAdmitted === "large") this.isSmallNext = true;
    return !isFull && !(writeLane === "large" && this.#wasSmallNext);
  }

  /** Counts a command for which `hasSpace` was true, and which is about to be sent. */
  admit(pending: Call): void {
    this.#admittedBytes += commandBytes(pending);
    this.#lastAdmitted = pending.writeLane;
  }

  /** Returns true if a new write would pass a blocked write that it must not pass. */
  holdsBack({ writeLane, attemptCount, requestId }: Call): boolean {
    if (writeLane === undefined || attemptCount > 0 || requestId !== null) return false;
    return this.#hasBlockedSmall || (writeLane === "large" && this.#hasBlockedLarge);
  }

  onBlocked({ writeLane, state }: Call): void {
    if (state !== "queued") return;
    this.#hasBlockedSmall ||= writeLane === "small";
    this.#hasBlockedLarge ||= writeLane === "large";
  }

  /** `isLarge` is true if the request does not fit in one datagram. */
  add(attempt: Attempt, request: OutgoingRequest, isLarge: boolean): void {
    const { node, pending } = attempt;
    const groups = this.#groups;
    let at = 0;
    while (at < groups.length && groups[at]!.node !== node) at++;
    groups[at] ??= { node, requests: [], small: [], large: [], needsStream: false };
    const group = groups[at]!;
    if (pending.writeLane === "large") return void group.large.push(request);
    group.requests.push(request);
    if (pending.writeLane === undefined) return;
    group.small.push(attempt);
    group.needsStream ||= isLarge || attempt.hasPredecessors;
  }

  /**
   * Hands the requests to the transport. `lastStreamed` and the result are the last attempt of a
   * small write that may still be on the stream.
   */
  send(lastStreamed: Attempt | null): Attempt | null {
    let streamed = lastStreamed !== null && this.#isOnStream(lastStreamed) ? lastStreamed : null;
    for (let at = 0; at < this.#groups.length; at++) {
      const { node, requests, small, large, needsStream } = this.#groups[at]!;
      const mustStream =
        needsStream || streamed?.node === node || (small.length > 1 && !this.#fitDatagram(small));
      if (mustStream && small.length > 0) {
        this.#streamSmall(node, requests, small);
        streamed = small.at(-1)!;
      } else if (requests.length > 0) this.#transport.sendRequests(node, requests);
      if (large.length > 0) this.#transport.sendInOrder(node, large);
    }
    return streamed;
  }

  #isOnStream({ node, sentAt, pending }: Attempt): boolean {
    const { pendingSince } = this.#transport.routes.routeTo(node);
    return isInCore(pending) && pendingSince <= sentAt;
  }

  #fitDatagram(attempts: readonly Attempt[]): boolean {
    let bytes = -requestHeaderBytes;
    for (const { pending } of attempts) bytes += requestHeaderBytes + commandBytes(pending);
    return !this.#transport.isLarge(bytes);
  }

  #streamSmall(node: Node, all: readonly OutgoingRequest[], small: readonly Attempt[]): void {
    const streamed: OutgoingRequest[] = [];
    const others: OutgoingRequest[] = [];
    for (const request of all)
      (request.id === small[streamed.length]?.id ? streamed : others).push(request);
    if (others.length > 0) this.#transport.sendRequests(node, others);
    this.#transport.sendInOrder(node, streamed);
  }
}
