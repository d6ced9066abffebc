/** Checks the appends that a leader has in flight to one follower (I24). */
import { type Progress, replicationLimits } from "../../../../src/raft/state.ts";

/**
 * Returns true if each append was sent while the window had space for it. An append with entries
 * needs only one free byte, so it can overshoot `bytesMax`. An empty append announces a commit. It
 * needs no bytes, and may therefore follow such an append.
 */
export function isWithinWindow(
  { inflight, inflightBytes }: Pick<Progress, "inflight" | "inflightBytes">,
  bytesMax: number,
): boolean {
  const lastBytes = inflight.findLast(({ bytes }) => bytes > 0)?.bytes ?? 0;
  return (
    inflight.length <= replicationLimits.inflightMessagesMax && inflightBytes - lastBytes < bytesMax
  );
}
