/** Computes how much time is left on a node's election timer. */

import { uptimeMs } from "../../diagnostics/diagnosis.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import type { NodeTrack } from "./recording.ts";

export type ElectionTimer = { readonly remainingMs: number; readonly maxMs: number };

/**
 * Returns the timer from the node's last report before `at`, or null if that report has no timer
 * or is outdated. The value is not extrapolated, because a heartbeat may have reset the timer.
 */
export function electionTimerAt(track: NodeTrack, at: number): ElectionTimer | null {
  const message = track.messageAt(at);
  const timer = message && statusOf(message)?.electionTimer;
  if (message === undefined || timer === undefined || track.hasChangedSince(message, at))
    return null;
  return { remainingMs: Math.max(0, timer.dueMs - uptimeMs(message)), maxMs: timer.maxMs };
}
