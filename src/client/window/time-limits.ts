/**
 * The exceptions to the order of the line, for applications that set time limits. Without a window,
 * as in the libraries up to 0.8.0, a read does not wait for unsent writes, and a small call does not
 * wait for *uploads*, which are writes of large values. Time limits that rely on this must still hold:
 *
 * - Uploads with a `timeoutMs` can take any time, so they do not start a line. The core paces them.
 * - A call skips the line if its deadline is earlier than the deadline of the writes ahead, and it
 *   would pass them without a window too.
 */
import { assert } from "../../base/assert.ts";
import { distantPast, type Millis, noDeadline } from "../../base/ids.ts";
import { smallBatchBytes } from "../../protocol/stream/status.ts";
import { isReadOperation } from "../../store/operations/declarations.ts";
import type { Call } from "./call.ts";
import { payloadBytes, type WrittenKeys } from "./footprint.ts";
import type { CallKind } from "./window-size.ts";

type Waiting = {
  readonly call: Call;
  readonly kind: CallKind;
  readonly writtenKeys: WrittenKeys;
};

const isSmall = ({ operation }: Call): boolean =>
  operation === null || payloadBytes(operation) <= smallBatchBytes;

/** Many small steps are not an upload. They wait at the leader, where later calls cannot pass them. */
export function isUpload({ operation }: Call): boolean {
  if (operation === null || isReadOperation(operation)) return false;
  const steps = operation.kind === "txn" ? operation.success.length + operation.failure.length : 1;
  return payloadBytes(operation) > steps * smallBatchBytes;
}

export class TimeLimits {
  /** The deadline of the last write that has joined the line. */
  #writeDeadline: Millis = distantPast;
  #writeCount = 0;
  /** The number of waiting uploads to each key. */
  readonly #uploads = new Map<string, number>();
  /** The number of waiting calls that a small call must not pass. */
  #otherCount = 0;

  /** Reports that a call joins the line (`by` is 1) or leaves it (`by` is -1). */
  count({ call, kind, writtenKeys }: Waiting, by: 1 | -1): void {
    // A release, a claim or a job's result waits only so that it follows the calls before it.
    if (call.operation === null && call.deadline === noDeadline) return;
    if (kind === "write") this.#writeCount += by;
    if (kind === "write" && by > 0) this.#writeDeadline = call.deadline;
    if (writtenKeys === "unknown" || !isUpload(call)) this.#otherCount += by;
    else
      for (const key of writtenKeys) {
        const count = (this.#uploads.get(key) ?? 0) + by;
        if (count === 0) this.#uploads.delete(key);
        else this.#uploads.set(key, count);
      }
    assert(this.#writeCount > 0 || this.#uploads.size === 0, "only waiting writes have keys");
  }

  maySkip({ call, kind, writtenKeys }: Waiting): boolean {
    const deadline = call.operation === null ? (call.givesUpAt ?? call.deadline) : call.deadline;
    if (this.#writeCount === 0 || deadline >= this.#writeDeadline) return false;
    if (kind === "read" && call.timeout === "fixed") return true;
    if (this.#otherCount > 0 || writtenKeys === "unknown" || !isSmall(call)) return false;
    return !writtenKeys.some((key) => this.#uploads.has(key));
  }
}
