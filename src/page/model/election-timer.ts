/** Computes how much time is left on a node's election timer. */
import { statusOf } from "../../client/status/cluster-activity.ts";
import { uptimeMs } from "../../diagnostics/diagnosis.ts";
import { lastAt, type NodeTrack } from "./recording.ts";

export type ElectionTimer = { readonly remainingMs: number; readonly maxMs: number };

/**
 * Returns the timer from the node's last report before `at`, or null if that report has no timer.
 * The value is not extrapolated, because a heartbeat may have reset the timer since the report.
 */
export function electionTimerAt({ messages }: NodeTrack, at: number): ElectionTimer | null {
  const message = lastAt(messages, at);
  const timer = message && statusOf(message)?.electionTimer;
  if (message === undefined || timer === undefined) return null;
  return { remainingMs: Math.max(0, timer.dueMs - uptimeMs(message)), maxMs: timer.maxMs };
}
