/**
 * The leader of an idle cluster sends fewer heartbeats. No message announces that: the interval grows slowly, and each follower
 * expects the next one to be a little longer than the last. All timeouts grow by as much as the interval, so a stall or an outage that a
 * busy cluster survives causes no election in an idle one. An entry, a read or a missing response restores the usual interval.
 */
import { addMs, minTime } from "../base/ids.ts";
import type { Leader, RaftState, RaftTiming } from "./state.ts";

const pace = {
  /** The interval begins to grow after this many heartbeat intervals without work. */
  idleAfterHeartbeats: 16,
  growth: 1.25,
  heartbeatsMax: 3,
} as const;

const grown = ({ heartbeatMs, electionMsMin }: RaftTiming, intervalMs: number): number =>
  Math.max(
    heartbeatMs,
    Math.min(pace.growth * intervalMs, pace.heartbeatsMax * heartbeatMs, electionMsMin / 3),
  );

/** Called in each turn of the leader, before it sends heartbeats. */
export function noteWork(state: RaftState, role: Leader, mayIdle: boolean): void {
  const { heartbeatMs } = state.settings.timing;
  const isIdle = mayIdle && role.reads.pending.length === 0 && role.transfer === null;
  if (isIdle && role.pace.lastIndex === state.log.lastIndex) return;
  role.pace.lastIndex = state.log.lastIndex;
  role.pace.workedAt = state.now;
  role.pace.intervalMs = heartbeatMs;
  role.nextHeartbeatAt = minTime(role.nextHeartbeatAt, addMs(state.now, heartbeatMs));
}

/** Called before a heartbeat round begins. Returns the time until the next one. */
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
  // The silence of a follower may have begun in a long interval.
  if (haveAllAnswered || state.now >= addMs(role.pace.slowedAt, timing.electionMsMax))
    role.pace.slackMs = role.pace.intervalMs - heartbeatMs;
  if (role.pace.intervalMs > heartbeatMs) role.pace.slowedAt = state.now;
  return role.pace.intervalMs;
}

/** On a follower, before it notes a heartbeat: by how much the next one may be later than a heartbeat interval. */
export function leaderSlackAfter(state: RaftState): number {
  const { timing, idles } = state.settings;
  if (idles !== true || state.role.kind !== "follower") return 0;
  if (state.role.leader === null) return 0;
  const intervalMs = state.now - state.lastLeaderContactAt;
  // A heartbeat that was delayed shortens the following interval.
  return Math.max(
    grown(timing, intervalMs) - timing.heartbeatMs,
    state.leaderSlackMs / pace.growth,
  );
}
