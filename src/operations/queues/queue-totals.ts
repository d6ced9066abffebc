/**
 * Encodes the value of a queue's `totals` key, which is four decimal numbers:
 * `COMPLETED FAILED WAITED-MS RAN-MS`.
 */
import { fromBinaryString, toBinaryString } from "../../base/bytes.ts";

/**
 * Cumulative counters of the work done by a queue's workers. They are reset only when the queue is
 * removed.
 */
export type QueueTotals = {
  readonly completed: number;
  /** Number of jobs that have used up all their attempts. */
  readonly failed: number;
  /** Total time that completed jobs waited between becoming due and being claimed by a worker. */
  readonly waitedMs: number;
  /** Total time that completed jobs ran, from being claimed until their handler returned. */
  readonly ranMs: number;
};

const totalsPattern = /^(\d{1,16}) (\d{1,16}) (\d{1,16}) (\d{1,16})$/;
const valueBytesMax = 4 * 17;

/** Decodes the value of a `totals` key. A missing or malformed value decodes to all zeros. */
export function decodeTotals(value: Uint8Array | undefined): QueueTotals {
  const text = value === undefined || value.length > valueBytesMax ? "" : toBinaryString(value);
  const [, completed = 0, failed = 0, waitedMs = 0, ranMs = 0] =
    totalsPattern.exec(text)?.map(Number) ?? [];
  return { completed, failed, waitedMs, ranMs };
}

export const encodeTotals = ({ completed, failed, waitedMs, ranMs }: QueueTotals): Uint8Array =>
  fromBinaryString(
    [completed, failed, waitedMs, ranMs]
      .map((sum) => Math.min(Math.round(sum), Number.MAX_SAFE_INTEGER))
      .join(" "),
  );

/** Decodes the value of a `crashes` key, a decimal number. A missing or malformed value is 0. */
export function decodeCrashes(value: Uint8Array | undefined): number {
  const text = value === undefined || value.length > 16 ? "" : toBinaryString(value);
  return /^\d+$/.test(text) ? Number(text) : 0;
}
