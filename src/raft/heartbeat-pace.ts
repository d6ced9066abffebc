/**
 * Reduces the heartbeat rate while the cluster is idle.
 *
 * The leader does not tell its followers about the lower rate. Instead, it lengthens the heartbeat
 * interval gradually, and each follower expects the next interval to be slightly longer than the
 * previous one.
 *
 * All timeouts are extended by the same amount as the interval. An idle cluster therefore tolerates
 * the same stalls and outages as a busy cluster without starting an election. A new entry, a read
 * or a missed response restores the normal interval.
 */
import { addMs, minTime } from "../base/ids.ts";
import type { Leader, RaftState, RaftTiming } from "./state.ts";

const pace = {
  /**
   * The heartbeat interval starts to grow after the cluster has been idle for this many intervals.
   */
  idleAfterHeartbeats: 16,
  growth: 1.25,
  heartbeatsMax: 3,
} as const;

const grown = ({ heartbeatMs, electionMsMin }: RaftTiming, intervalMs: number): number =>
  Math.max(
    heartbeatMs,
    Math.min(pace.growth * intervalMs, pace.heartbeatsMax * heartbeatMs, electionMsMin / 3),
  );

/**
 * Restores the normal heartbeat interval if the leader is no longer idle. The leader calls this
 * function in each iteration of its event loop, before sending heartbeats.
 */
export function noteWork(state: RaftState, role: Leader, mayIdle: boolean): void {
  const { heartbeatMs } = state.settings.timing;
  const isIdle = mayIdle && role.reads.pending.length === 0 && role.transfer === null;
  if (isIdle && role.pace.lastIndex === state.log.lastIndex) return;
  role.pace.lastIndex = state.log.lastIndex;
  role.pace.workedAt = state.now;
  role.pace.intervalMs = heartbeatMs;
  role.nextHeartbeatAt = minTime(role.nextHeartbeatAt, addMs(state.now, heartbeatMs));
}

/**
 * Returns how long the leader should wait between the heartbeat round that is about to start and
 * the next round.
 */
export function nextHeartbeatInterval(state: RaftState, role: Leader): number {
  const { timing } = state.settings;
  const { heartbeatMs } = timing;
  let haveAllAnswered = true;
  let isIdle = state.now >= addMs(role.pace.workedAt, pace.idleAfterHeartbeats * heartbeatMs);
  for (const { acknowledgedRound, matchIndex } of role.followers.values()) {
    haveAllAnswered &&= acknowledgedRound === role.round;
    isIdle &&= matchIndex === state.log.lastIndex;
  }
  role.pace.intervalMs =
    isIdle && haveAllAnswered ? grown(timing, role.pace.intervalMs) : heartbeatMs;
  // During a long heartbeat interval, a follower can go silent without the leader noticing. So the
  // leader keeps adding `slackMs` to its timeouts even after the interval has returned to normal.
  // It recomputes `slackMs` only once all followers have responded or an election timeout has
  // passed.
  if (haveAllAnswered || state.now >= addMs(role.pace.slowedAt, timing.electionMsMax))
    role.pace.slackMs = role.pace.intervalMs - heartbeatMs;
  if (role.pace.intervalMs > heartbeatMs) role.pace.slowedAt = state.now;
  return role.pace.intervalMs;
}

/**
 * Returns the extra time, in milliseconds, to allow for the leader's next heartbeat beyond the
 * normal interval. A follower calls this on every heartbeat, before it updates
 * `lastLeaderContactAt`.
 */
export function leaderSlackAfter(state: RaftState): number {
  const { timing, idles } = state.settings;
  if (idles !== true || state.role.kind !== "follower") return 0;
  if (state.role.leader === null) return 0;
  const intervalMs = state.now - state.lastLeaderContactAt;
  // Reduce the allowed heartbeat delay only gradually. After one late heartbeat, the next interval
  // looks shorter than it really is.
  return Math.max(
    grown(timing, intervalMs) - timing.heartbeatMs,
    state.leaderSlackMs / pace.growth,
  );
}
