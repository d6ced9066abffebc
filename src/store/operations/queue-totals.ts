/** The value of a queue's key `totals`: `COMPLETED FAILED WAITED-MS RAN-MS`, as decimal numbers. */
import { fromBinaryString, toBinaryString } from "../../base/bytes.ts";

/** What the workers of a queue have done. Only `remove` of the queue resets these counters. */
export type QueueTotals = {
  readonly completed: number;
  /** Jobs that have used up their attempts. */
  readonly failed: number;
  /** The sum over the completed jobs of the time from being due until a worker took the job. */
  readonly waitedMs: number;
  /** The sum over the completed jobs of the time from then until the handler returned. */
  readonly ranMs: number;
};

const totalsPattern = /^(\d{1,16}) (\d{1,16}) (\d{1,16}) (\d{1,16})$/;
const valueBytesMax = 4 * 17;

/** A missing or malformed value counts as zeros. */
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
