/** Limits the calls that wait in a window, and explains a timeout that follows a wait. */

import { formatBytes } from "../../base/byte-size.ts";
import type { Call, Timeout } from "../call.ts";
import { formatRoundedDuration } from "../request.ts";

export const backlogLimits = {
  /** The timeout of a call for which the application has not set one. */
  defaultTimeoutMs: 5000,
  /** While the waiting calls use more memory than this, a new call keeps its deadline. */
  bytesMax: 1 << 30,
  /** The same in a lasting backlog, if they use more than this share of the heap or container. */
  memoryShareMax: 1 / 4,
  /** A call with the default timeout waits for at most this long. */
  waitMsMax: 300_000,
} as const;

/** How long a call has waited behind the client's other calls, and why that was too long. */
export type Wait = {
  readonly ms: number;
  readonly timeout: Timeout;
  /** With "too-much-memory", the limit that was exceeded. */
  readonly bytesMax?: number | undefined;
};

/** Returns null unless the call has had to wait. */
export const waitOf = ({ waitedMs, timeout, bytesMax }: Call): Wait | null =>
  waitedMs === null ? null : { ms: waitedMs, timeout, bytesMax };

function explainTimeout({ timeout, bytesMax = backlogLimits.bytesMax }: Wait): string {
  if (timeout === "too-much-memory")
    return `which use more than the limit of ${formatBytes(bytesMax)}`;
  if (timeout === "too-long") return `and the limit is ${backlogLimits.waitMsMax / 60_000} minutes`;
  if (timeout === "guard-lost") return "and the client has lost a lock or job in the meantime";
  return "which counts toward the time limit that you have set";
}

/** Returns the text to append to the reason for a timeout. It is empty if the wait did not count. */
export function explainWait(wait: Wait | null): string {
  if (wait === null || wait.timeout === "default") return "";
  const duration = formatRoundedDuration(wait.ms);
  return `; the call waited for ${duration} behind this client's other calls, ${explainTimeout(wait)}`;
}
