/**
 * Decides whether a call may skip the line because its deadline is earlier than the deadline of the
 * writes ahead. It could otherwise time out although those writes are all on time. Calls that have
 * the same timeout are never affected.
 *
 * Such a call passes only what it could also pass without a window, as in the libraries up to 0.8.0.
 * There, a read does not wait for unsent writes, and a small write does not wait for large ones.
 */
import { assert } from "../../base/assert.ts";
import { distantPast, type Millis, noDeadline } from "../../base/ids.ts";
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import type { Call } from "./call.ts";
import { payloadBytes, type WrittenKeys } from "./footprint.ts";
import type { CallKind } from "./window-size.ts";

type Waiting = {
  readonly call: Call;
  readonly kind: CallKind;
  readonly writtenKeys: WrittenKeys;
};

const isLarge = ({ operation }: Call): boolean =>
  operation !== null && payloadBytes(operation) > smallBatchBytes;

export class ShortDeadlines {
  /** The deadline of the last write that has joined the line. */
  #writeDeadline: Millis = distantPast;
  #writeCount = 0;
  /** The number of large waiting writes to each key. */
  readonly #largeWrites = new Map<string, number>();
  /** The number of waiting calls that a small call must not pass. */
  #smallCount = 0;

  /** Reports that a call joins the line (`by` is 1) or leaves it (`by` is -1). */
  count({ call, kind, writtenKeys }: Waiting, by: 1 | -1): void {
    // A release, a claim or a job's result waits only so that it follows the calls before it.
    if (call.operation === null && call.deadline === noDeadline) return;
    if (kind === "write") this.#writeCount += by;
    if (kind === "write" && by > 0) this.#writeDeadline = call.deadline;
    if (writtenKeys === "unknown" || !isLarge(call)) this.#smallCount += by;
    else
      for (const key of writtenKeys) {
        const count = (this.#largeWrites.get(key) ?? 0) + by;
        if (count === 0) this.#largeWrites.delete(key);
        else this.#largeWrites.set(key, count);
      }
    assert(this.#writeCount > 0 || this.#largeWrites.size === 0, "only waiting writes have keys");
  }

  maySkip({ call, kind, writtenKeys }: Waiting): boolean {
    const deadline = call.operation === null ? (call.givesUpAt ?? call.deadline) : call.deadline;
    if (this.#writeCount === 0 || deadline >= this.#writeDeadline) return false;
    if (kind === "read" && call.timeout === "fixed") return true;
    if (this.#smallCount > 0 || writtenKeys === "unknown" || isLarge(call)) return false;
    return !writtenKeys.some((key) => this.#largeWrites.has(key));
  }
}
