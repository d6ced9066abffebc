/**
 * The exceptions to the order of the line. Without a window, as in the libraries up to 0.8.0, a read
 * does not wait for unsent writes, and a small call does not wait for *uploads*, which are writes of
 * large values. Any call may be racing a timer that relies on this, so:
 *
 * - Small calls overtake the uploads to other keys, in their own order, as the window has space.
 * - A small put or delete waits for an upload to its key, which would otherwise overwrite it. Other
 *   calls overtake both.
 * - A read of a range overtakes the writes if there are more than a session can have in flight.
 * - A release, a claim or a job's result is a small call too. The window cannot tell whether an
 *   upload was made under its lock or job, or by unrelated code.
 *
 * A call with a known time limit does not wait for space either:
 *
 * - Uploads with a `timeoutMs` can take any time, so they do not start a line. The core paces them.
 * - A call skips the line if its deadline is earlier than the deadline of the writes ahead, and it
 *   would pass them without a window too.
 * - An abort signal may be a timer, and any call may belong to a running handler that has a
 *   `runTimeoutMs`. Both count as an earlier deadline.
 * - Only with a time limit does a `get` pass a write to its own key.
 */
import { assert, must } from "../../base/assert.ts";
import { distantPast, type Millis, noDeadline } from "../../base/ids.ts";
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import { storeLimits } from "../../store/operations/command.ts";
import { isReadOperation } from "../../store/operations/declarations.ts";
import type { Call } from "./call.ts";
import {
  countKeys,
  keysOfUpload,
  mayWriteAny,
  overtakingKeyOf,
  payloadBytes,
  type WrittenKeys,
} from "./footprint.ts";
import type { CallKind } from "./window-size.ts";

type Waiting = {
  readonly call: Call;
  readonly kind: CallKind;
  readonly size: Size;
  readonly writtenKeys: WrittenKeys;
  readonly followsWrites: boolean;
};

const noCalls: ReadonlySet<never> = new Set();

/**
 * A tiny call is a small call that fits in one datagram. Many small steps are not an upload. They
 * wait at the leader, where later calls cannot pass them.
 */
export type Size = "tiny" | "small" | "upload" | "many-steps";

export const isSmallSize: Readonly<Record<Size, boolean>> = {
  tiny: true,
  small: true,
  upload: false,
  "many-steps": false,
};

const tinyBytesMax = 1000;

/** See `CallWindow.orderedBytes` for the second parameter. */
export function sizeOf({ operation }: Call, orderedBytes: number): Size {
  if (operation === null) return "tiny";
  const bytes = payloadBytes(operation);
  if (bytes <= tinyBytesMax) return "tiny";
  if (bytes <= Math.max(smallBatchBytes, orderedBytes)) return "small";
  const steps = operation.kind === "txn" ? operation.success.length + operation.failure.length : 1;
  return bytes > steps * smallBatchBytes && !isReadOperation(operation) ? "upload" : "many-steps";
}

/** A release, a claim or a job's result waits only so that it follows the calls before it. */
const onlyFollows = (call: Call): boolean =>
  call.operation === null && call.givesUpAt === undefined && call.deadline === noDeadline;

/** Returns the keys of a write or a `get`. A read of a range has no keys. */
function keysOf({ call, size, writtenKeys }: Waiting): WrittenKeys {
  if (size === "upload") return keysOfUpload(writtenKeys);
  const key = call.operation && overtakingKeyOf(call.operation);
  return key === null ? writtenKeys : [key];
}

export class Passing<Ticket extends Waiting> {
  /** The deadline and the signal of the last write that has joined the line. */
  #writeDeadline: Millis = distantPast;
  #writeSignal: Call["signal"];
  #writeCount = 0;
  /** The number of running job handlers that have a `runTimeoutMs`. */
  #handlerCount = 0;
  /** For each key, the number of waiting uploads. */
  readonly #uploadKeys = new Map<string, number>();
  /** The small puts and deletes that wait for an upload to their key. */
  readonly #overwrites = new Set<Ticket>();
  /** For each key, the number of waiting uploads, overwrites, and `get` calls behind a write. */
  readonly #busyKeys = new Map<string, number>();
  /** The small calls that wait only for each other and for uploads to other keys, in their order. */
  readonly #smallCalls = new Set<Ticket>();
  /** A new iterator for each call would step over all the deleted entries again. */
  #laterSmallCalls: Iterator<Ticket, undefined> = this.#smallCalls.values();
  #firstSmallCall: Ticket | null = null;
  /** The number of waiting calls that a small call must not pass. */
  #otherCount = 0;

  /** The oldest waiting call that may overtake the uploads. */
  get firstSmallCall(): Ticket | null {
    return this.#firstSmallCall;
  }

  /** Reports that a handler with a time limit starts. Call the returned function when it ends. */
  addHandler(): () => void {
    this.#handlerCount += 1;
    return () => {
      this.#handlerCount -= 1;
    };
  }

  onJoin(ticket: Ticket): void {
    if (ticket.kind === "write" && !onlyFollows(ticket.call)) {
      this.#writeCount += 1;
      this.#writeDeadline = ticket.call.deadline;
      this.#writeSignal = ticket.call.signal;
    }
    if (this.#canPassUploads(ticket)) return this.#addSmallCall(ticket);
    if (this.#isForUploadKey(ticket) && ticket.kind === "write") this.#overwrites.add(ticket);
    this.#count(ticket, 1);
  }

  #addSmallCall(ticket: Ticket): void {
    this.#smallCalls.add(ticket);
    if (this.#firstSmallCall !== null) return;
    this.#laterSmallCalls = this.#smallCalls.values();
    this.#firstSmallCall = this.#laterSmallCalls.next().value ?? null;
  }

  onLeave(ticket: Ticket): void {
    if (ticket.kind === "write" && !onlyFollows(ticket.call)) this.#writeCount -= 1;
    if (!this.#smallCalls.delete(ticket)) this.#count(ticket, -1);
    this.#overwrites.delete(ticket);
    if (ticket === this.#firstSmallCall)
      this.#firstSmallCall = this.#laterSmallCalls.next().value ?? null;
    assert(this.#writeCount >= 0 && this.#otherCount >= 0, "a call leaves the line once");
  }

  /**
   * Returns null if a new call must join the line. Otherwise it returns the waiting calls that must
   * be sent just before it, so that small calls keep their order. `callsAhead` is the number of calls
   * that a `get` or `rateLimit` would wait for because of its key. It is null for other calls.
   */
  planSkip(ticket: Ticket, callsAhead: number | null): ReadonlySet<Ticket> | null {
    const { call, kind } = ticket;
    if (this.#writeCount === 0) return null;
    const deadline = call.operation === null ? (call.givesUpAt ?? call.deadline) : call.deadline;
    const hasOwnSignal = call.signal !== undefined && call.signal !== this.#writeSignal;
    const mayHaveLimit = callsAhead !== 0 && (hasOwnSignal || this.#handlerCount > 0);
    if (deadline >= this.#writeDeadline && !mayHaveLimit) return null;
    const isLimitedRead = kind === "read" && (call.timeout === "fixed" || mayHaveLimit);
    if (isLimitedRead && !this.#wouldSeeWrite(ticket, callsAhead)) return noCalls;
    if (!isSmallSize[ticket.size]) return null;
    return this.#busyKeys.size > 0 && this.#canPassUploads(ticket) ? this.#smallCalls : null;
  }

  /** Returns whether a `get` would follow a waiting write to its key even without a window. */
  #wouldSeeWrite(ticket: Ticket, callsAhead: number | null): boolean {
    if (callsAhead === null || callsAhead === 0) return false;
    return callsAhead <= storeLimits.sessionWindow && !this.#isForUploadKey(ticket);
  }

  #isForUploadKey({ call: { operation }, size }: Ticket): boolean {
    if (!isSmallSize[size] || operation === null) return false;
    return "key" in operation && this.#uploadKeys.has(operation.key);
  }

  #canPassUploads(ticket: Ticket): boolean {
    if (this.#otherCount > 0 || ticket.size === "upload") return false;
    const keys = keysOf(ticket);
    if (keys !== "unknown") return !keys.some((key) => this.#busyKeys.has(key));
    return !mayWriteAny(must(ticket.call.operation, "a place knows its keys"), this.#busyKeys);
  }

  #count(ticket: Ticket, by: 1 | -1): void {
    const { call, followsWrites } = ticket;
    const isHeldGet = followsWrites && call.operation?.kind === "get";
    const isUpload = ticket.size === "upload";
    const keys = isHeldGet || isUpload || this.#overwrites.has(ticket) ? keysOf(ticket) : "unknown";
    if (isUpload && keys !== "unknown") countKeys(this.#uploadKeys, keys, by);
    if (keys === "unknown") this.#otherCount += by;
    else countKeys(this.#busyKeys, keys, by);
  }
}
