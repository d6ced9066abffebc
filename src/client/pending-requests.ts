/**
 * Tracks pending requests and their attempts (individual transmissions), and builds the request
 * bodies.
 *
 * Each attempt has its own ID on the wire, so the client can match every response to one attempt.
 * The client reports a write as rejected only if no attempt of that write can ever be applied.
 */

import { assert, must, unreachable } from "../base/assert.ts";
import { freeBytes } from "../base/bytes.ts";
import { type Millis, millis, noDeadline } from "../base/ids.ts";
import { LinkedList } from "../base/linked-list.ts";
import type { Random } from "../base/random.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import { probeOperation, type StoreCommand } from "../operations/command.ts";
import { canChangeStore } from "../operations/declarations.ts";
import { encodeCommand } from "../operations/encoding.ts";
import type { OutgoingRequest } from "../operations/messages.ts";
import { isPlainPut } from "../operations/plain-put.ts";
import {
  type Attempt,
  type Call,
  type CompletedCall,
  createCall,
  isInCore,
  noAttempts,
  noOperation,
  type RequestSpec,
} from "./call.ts";
import type { Rejection, RequestResult } from "./request.ts";
import { clientLimits, clientTiming } from "./timing.ts";

/**
 * Upper bound for the first attempt ID. IDs start at a random number so that responses meant for an
 * earlier process on the same port do not match any attempt.
 */
const firstAttemptIdMax = 2 ** 40;

export class PendingRequests {
  /** The requests that have not completed yet, in the order of their submission. */
  readonly #active = new LinkedList<Call>();
  /**
   * The requests waiting to be sent, roughly in submission order. A request that completes while
   * queued stays here until the queue is next processed.
   */
  queue: Call[] = [];
  /** Results that the caller has not collected yet. */
  completed: CompletedCall[] = [];
  /** A lower bound on the time of the next deadline or retry. */
  nextTimeoutAt: Millis = noDeadline;
  /** True if a write may be queued ahead of a predecessor. */
  isQueueUnsorted = false;
  #nextHandle = 1;
  #nextAttemptId: number;
  readonly #attempts = new SequentialMap<Attempt>(2 * clientLimits.readsInFlightMax);

  constructor(random: Random) {
    this.#nextAttemptId = random.below(firstAttemptIdMax) + 1;
  }

  /** Iterates over the requests that have not completed yet. They may complete in the meantime. */
  get active(): Iterable<Call> {
    return stillInCore([...this.#active]);
  }

  /** Takes over a call, and queues its first attempt. */
  add(pending: Call, now: Millis): Call {
    const { link, deadline, state } = pending;
    assert(state === "new" || state === "admitted", "a call enters the core once");
    pending.handle = this.#nextHandle++;
    pending.position = pending.handle;
    pending.submittedAt = now;
    if (link?.kind === "write") {
      if (link.request !== null) this.#replace(pending, link.request);
      link.request = pending;
    }
    this.#active.append(pending);
    if (deadline < this.nextTimeoutAt) this.nextTimeoutAt = deadline;
    pending.state = "queued";
    this.queue.push(pending);
    return pending;
  }

  /** Queues a request that carries no caller's operation. */
  addOwn(spec: RequestSpec, deadline: Millis, now: Millis): Call {
    const call = createCall(noOperation, deadline);
    call.spec = spec;
    return this.add(call, now);
  }

  /**
   * Lets a no-op continue in the position and session of the write that it replaces. Without the
   * session's acknowledgments, the no-op could fall outside the window that the store knows. It would
   * then let its successors through, but leave the request ID unused.
   */
  #replace(noop: Call, { position, session, store }: Call): void {
    noop.position = position;
    noop.session = session;
    noop.store = store;
    session?.markPending(must(noop.requestId, "a no-op names the write that it replaces").sequence);
    this.isQueueUnsorted = true;
  }

  /** Queues a request for its next attempt. */
  enqueue(pending: Call): void {
    assert(pending.state === "sent", "a request is queued once");
    pending.state = "queued";
    this.queue.push(pending);
    // A read has a lane if it must stay ahead of its marker (window/marker-read.ts).
    if (pending.link?.kind === "write" || pending.writeLane !== undefined)
      this.isQueueUnsorted = true;
  }

  /** Schedules the request to be sent again at `until`, unless a response arrives first. */
  scheduleRetry(pending: Call, until: Millis): void {
    pending.state = "sent";
    pending.retryAt = until;
    if (until < this.nextTimeoutAt) this.nextTimeoutAt = until;
  }

  /**
   * Returns whether any request has reached its deadline or retry time. This is usually false even
   * when `nextTimeoutAt` has been reached, because most requests complete before they time out.
   */
  hasTimeouts(now: Millis): boolean {
    return this.#earliestTimeout() <= now;
  }

  /** Recomputes `nextTimeoutAt`. Call it after handling all timeouts up to `now`. */
  updateNextTimeout(now: Millis): void {
    const next = this.#earliestTimeout();
    this.nextTimeoutAt = millis(Math.max(next, now + clientTiming.timeoutCheckMsMin));
  }

  #earliestTimeout(): number {
    let earliest: number = noDeadline;
    for (let pending = this.#active.first; pending !== null; pending = pending.next)
      earliest = Math.min(earliest, timeoutOf(pending));
    return earliest;
  }

  addAttempt(
    pending: Call,
    options: Pick<Attempt, "node" | "sentAt" | "epoch" | "store" | "storeId" | "hasPredecessors">,
  ): Attempt {
    const { node, sentAt, epoch } = options;
    const { requestId } = pending;
    const attempt: Attempt = {
      id: this.#nextAttemptId++,
      pending,
      node,
      sentAt,
      epoch,
      store: options.store,
      storeId: options.storeId,
      requestId,
      hasPredecessors: options.hasPredecessors,
    };
    this.#attempts.add(attempt.id, attempt);
    if (pending.openAttempts.length >= clientLimits.openAttemptsMax) {
      const [oldest, ...others] = pending.openAttempts;
      if (oldest !== undefined) this.#attempts.remove(oldest.id);
      pending.openAttempts = others;
      pending.mayHaveApplied = true;
    }
    pending.openAttempts =
      pending.openAttempts.length === 0 ? [attempt] : [...pending.openAttempts, attempt];
    pending.lastAttempt = attempt;
    pending.attemptCount++;
    return attempt;
  }

  /**
   * Removes and returns the attempt with this ID. Returns null if the attempt's request has
   * completed, or if the attempt was dropped to stay within `openAttemptsMax`.
   */
  finishAttempt(id: number): Attempt | null {
    const attempt = this.#attempts.remove(id);
    if (attempt === null) return null;
    const { pending } = attempt;
    pending.timeouts = 0;
    const isOnly = pending.openAttempts.length === 1;
    pending.openAttempts = isOnly
      ? noAttempts
      : pending.openAttempts.filter((other) => other !== attempt);
    return attempt;
  }

  /** Completes a request. `result` is null for internal requests, which have no caller. */
  complete(pending: Call, result: RequestResult | null): void {
    assert(isInCore(pending), "a request is completed once");
    pending.state = "completed";
    this.#active.remove(pending);
    if (pending.openAttempts !== noAttempts)
      for (const attempt of pending.openAttempts) this.#attempts.remove(attempt.id);
    // A call that has waited is in the old generation, and would keep this alive until a full GC.
    pending.lastAttempt = null;
    pending.result = result;
    if (result !== null) this.completed.push(pending as CompletedCall);
  }

  /** Returns the completed calls, and frees their commands, which no unsent batch can hold now. */
  drainCompleted(): readonly CompletedCall[] {
    const { completed } = this;
    if (completed.length > 0) this.completed = [];
    for (const call of completed) {
      if (call.body?.kind === "write") freeBytes(call.body.command);
      call.body = null;
    }
    return completed;
  }
}

function* stillInCore(calls: readonly Call[]): Generator<Call, void> {
  for (const call of calls) if (isInCore(call)) yield call;
}

const timeoutOf = ({ deadline, state, retryAt }: Call): Millis =>
  state === "sent" && retryAt < deadline ? retryAt : deadline;

/** Returns whether any attempt of the request may have been applied, or still could be. */
export const hasUnknownOutcome = (pending: Call): boolean =>
  pending.mayHaveApplied || pending.openAttempts.length > 0;

/** If the no-op uses up the write's request ID, the write is rejected with `refusal`. */
export function replaceWithNoop(write: Call, refusal: Rejection): void {
  if (write.spec.kind !== "command" || write.spec.operation.kind === "noop") return;
  write.spec = { kind: "command", operation: { kind: "noop" } };
  write.body = null;
  write.refusal = refusal;
}

/**
 * Tells the session that no further attempt will use this request ID. The cluster may then delete
 * the cached reply, and must ignore late duplicates.
 */
export function acknowledgeSequence({ session, requestId }: Call): void {
  if (session !== null && requestId !== null) session.acknowledge(requestId.sequence);
}

export const requiresLeader = (spec: RequestSpec): boolean =>
  spec.kind !== "node-query" && !(spec.kind === "read" && spec.consistency !== "linearizable");

export const isWrite = (spec: RequestSpec): boolean =>
  spec.kind === "command" && canChangeStore(spec.operation);

/**
 * Returns the size of the request's command in bytes. A plain put is not encoded until later, so
 * the result for a plain put is the size of the key and value. Returns 0 for a read, or if the body
 * has not been built yet.
 */
export function commandBytes({ body }: Call): number {
  if (body?.kind === "plain-put")
    return body.put.operation.key.length + body.put.operation.value.length;
  return body?.kind === "write" ? body.command.length : 0;
}

/**
 * Returns the body for the next attempt. Every attempt of a write has the same body, unless the
 * write was replaced with a no-op (see `spec`). For reads, see bodyOfRead().
 */
export function bodyOf(pending: Call, random: Random): OutgoingRequest["body"] {
  const { spec } = pending;
  assert(spec.kind !== "node-query", "a request to one node is not sent in a batch");
  if (spec.kind === "read") return bodyOfRead(spec, pending.attemptCount);
  pending.body ??= commandBody(pending, spec, random);
  return pending.body;
}

function commandBody(
  { requestId, session }: Call,
  spec: Exclude<RequestSpec, { kind: "read" | "node-query" }>,
  random: Random,
): OutgoingRequest["body"] {
  switch (spec.kind) {
    case "command": {
      const { session: id, sequence } = must(
        requestId,
        "a write has a request id before it is sent",
      );
      // A retry by request ID (`retryOf`) must not acknowledge any replies. The session may belong
      // to another client, and that client may still be waiting for the replies.
      const acknowledged = session?.acknowledged ?? 1;
      const { operation } = spec;
      const command: StoreCommand = {
        kind: "request",
        session: id,
        sequence,
        acknowledged,
        operation,
      };
      return isPlainPut(command)
        ? { kind: "plain-put", put: command }
        : { kind: "write", command: encodeCommand(command) };
    }
    case "register": {
      const nonce = random.below(nonceMax);
      return { kind: "write", command: encodeCommand({ kind: "register", nonce }) };
    }
    case "probe":
      return { kind: "read", operation: probeOperation, consistency: "linearizable" };
    default:
      return unreachable(spec);
  }
}

const nonceMax = 2 ** 48;

/**
 * Builds the body for an attempt of a read.
 *
 * A "bounded-staleness-read" with an `ageMsMax` of 0 is a linearizable read that a follower can
 * also serve after obtaining a read index. Retries use this form so that they succeed on any node
 * that knows the leader. Lease listings never use this form, because only the leader knows the
 * remaining TTLs.
 */
function bodyOfRead(
  { operation, consistency, ageMsMax }: Extract<RequestSpec, { kind: "read" }>,
  attemptCount: number,
): OutgoingRequest["body"] {
  const isStale = consistency === "stale";
  if (operation.kind !== "leases") {
    if (isStale && ageMsMax !== null)
      return { kind: "bounded-staleness-read", operation, ageMsMax };
    if (!isStale && (consistency === "anywhere" || attemptCount > 0))
      return { kind: "bounded-staleness-read", operation, ageMsMax: 0 };
  }
  return { kind: "read", operation, consistency: isStale ? "stale" : "linearizable" };
}
