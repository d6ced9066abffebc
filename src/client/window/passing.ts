/**
 * The exceptions to the order of the line. Without a window, as in the libraries up to 0.8.0, a read
 * does not wait for unsent writes, and a small call does not wait for *uploads*, which are writes of
 * large values. Any call may be racing a timer that relies on this, so:
 *
 * - Small calls overtake the uploads to other keys, in their own order, as the window has space.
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
 */
import { assert, must } from "../../base/assert.ts";
import { distantPast, type Millis, noDeadline } from "../../base/ids.ts";
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import { isReadOperation } from "../../store/operations/declarations.ts";
import type { Call } from "./call.ts";
import { skippingCallsMax } from "./flight.ts";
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

/** How a call would wait in the line (waiting-calls.ts). */
type Position = "in-order" | "overtaking" | "behind-own-key";

const noCalls: ReadonlySet<never> = new Set();

/** Many small steps are not an upload. They wait at the leader, where later calls cannot pass them. */
export type Size = "small" | "upload" | "many-steps";

/** See `CallWindow.orderedBytes` for the second parameter. */
export function sizeOf({ operation }: Call, orderedBytes: number): Size {
  if (operation === null) return "small";
  const bytes = payloadBytes(operation);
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
  /** For each key, the number of waiting uploads, and of `get` calls that wait for a write. */
  readonly #busyKeys = new Map<string, number>();
  /** The small calls that wait only for each other and for uploads to other keys, in their order. */
  readonly #smallCalls = new Set<Ticket>();
  /** The number of waiting calls that a small call must not pass. */
  #otherCount = 0;

  /** The oldest waiting call that may overtake the uploads. */
  get firstSmallCall(): Ticket | null {
    return this.#smallCalls.values().next().value ?? null;
  }

  /** Reports that a handler with a time limit starts. Call the returned function when it ends. */
  addHandler(): () => void {
    this.#handlerCount += 1;
    return () => {
      this.#handlerCount -= 1;
    };
  }

  onJoin(ticket: Ticket): void {
    const hasSpace = this.#smallCalls.size < skippingCallsMax;
    if (ticket.kind === "write" && !onlyFollows(ticket.call)) {
      this.#writeCount += 1;
      this.#writeDeadline = ticket.call.deadline;
      this.#writeSignal = ticket.call.signal;
    }
    if (hasSpace && this.#canPassUploads(ticket)) this.#smallCalls.add(ticket);
    else this.#count(ticket, 1);
  }

  onLeave(ticket: Ticket): void {
    if (ticket.kind === "write" && !onlyFollows(ticket.call)) this.#writeCount -= 1;
    if (!this.#smallCalls.delete(ticket)) this.#count(ticket, -1);
    assert(this.#writeCount >= 0 && this.#otherCount >= 0, "a call leaves the line once");
  }

  /**
   * Returns null if a new call must join the line. Otherwise it returns the waiting calls that must
   * be sent just before it, so that small calls keep their order.
   */
  planSkip(ticket: Ticket, position: Position): ReadonlySet<Ticket> | null {
    const { call, kind } = ticket;
    if (this.#writeCount === 0) return null;
    const deadline = call.operation === null ? (call.givesUpAt ?? call.deadline) : call.deadline;
    const hasOwnSignal = call.signal !== undefined && call.signal !== this.#writeSignal;
    const mayHaveLimit = position !== "overtaking" && (hasOwnSignal || this.#handlerCount > 0);
    if (deadline >= this.#writeDeadline && !mayHaveLimit) return null;
    const isLimitedRead = kind === "read" && (call.timeout === "fixed" || mayHaveLimit);
    if (isLimitedRead && position !== "behind-own-key") return noCalls;
    if (ticket.size !== "small") return null;
    return this.#busyKeys.size > 0 && this.#canPassUploads(ticket) ? this.#smallCalls : null;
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
    const keys = isHeldGet || ticket.size === "upload" ? keysOf(ticket) : "unknown";
    if (keys === "unknown") this.#otherCount += by;
    else countKeys(this.#busyKeys, keys, by);
  }
}
