/**
 * Leadership transfer (dissertation 3.10). The leader stops accepting commands and waits until the
 * target has the entire log. It then sends TimeoutNow to the target.
 */
import { assert, must } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { addMs, indexAfter } from "../base/ids.ts";
import type { Leader, Progress, RaftState } from "./state.ts";
import { reportEvent, send } from "./state.ts";

/**
 * A voter that has not responded for this many heartbeat intervals is not eligible as a transfer
 * target.
 */
const responsiveHeartbeats = 3;

export type TransferResult =
  | "started"
  | "not-leader"
  | "not-a-voter"
  | "already-leader"
  /** Another transfer is in progress. */
  | "transferring-leadership";

/** Returns the reason why a transfer to `target` cannot start now, or null if it can. */
export function transferRefusal(
  { role, settings, membership }: RaftState,
  target: NodeId,
): Exclude<TransferResult, "started"> | null {
  if (role.kind !== "leader") return "not-leader";
  if (target === settings.me) return "already-leader";
  if (!membership.current.voters.includes(target)) return "not-a-voter";
  return role.transfer === null ? null : "transferring-leadership";
}

export function startTransfer(state: RaftState, target: NodeId): TransferResult {
  const { role, settings } = state;
  const refusal = transferRefusal(state, target);
  if (refusal !== null || role.kind !== "leader") return refusal ?? "not-leader";
  role.transfer = {
    target,
    deadline: addMs(state.now, settings.timing.electionMsMin),
    timeoutNowSentAt: null,
  };
  reportEvent(state, "transfer-started", `n${settings.me} transfers leadership to n${target}`);
  return "started";
}

function isSilent({ now, settings }: RaftState, role: Leader, progress: Progress): boolean {
  const silentMsMax = responsiveHeartbeats * settings.timing.heartbeatMs + role.pace.slackMs;
  return now > addMs(progress.lastContactAt, silentMsMax);
}

/**
 * Returns the reason why a leadership transfer to `target` would probably fail, or null if it is
 * likely to succeed. Writes are paused during a transfer, so a transfer that is bound to fail
 * should not be started.
 *
 * The target counts as "behind" if it still lacks an entry that was appended at least an election
 * timeout ago. Such a target is unlikely to catch up before the transfer's deadline.
 */
export function transferObstacle(state: RaftState, target: NodeId): "silent" | "behind" | null {
  const { role, log, settings } = state;
  assert(role.kind === "leader", "only a leader transfers its leadership");
  const progress = must(role.followers.get(target), "the target is a follower");
  if (isSilent(state, role, progress)) return "silent";
  if (progress.matchIndex === log.lastIndex) return null;
  if (progress.matchIndex < log.base.index) return "behind";
  const missingMs = role.clusterTime - log.entryAt(indexAfter(progress.matchIndex)).time;
  return missingMs >= settings.timing.electionMsMin ? "behind" : null;
}

/** Returns the responsive voter with the most up-to-date log, or null if there is none. */
export function bestTransferTarget(state: RaftState): NodeId | null {
  if (state.role.kind !== "leader") return null;
  let best: NodeId | null = null;
  let bestMatch = -1;
  for (const [id, progress] of state.role.followers) {
    if (!state.membership.current.voters.includes(id) || progress.matchIndex <= bestMatch) continue;
    if (isSilent(state, state.role, progress)) continue;
    best = id;
    bestMatch = progress.matchIndex;
  }
  return best;
}

/**
 * Advances a leadership transfer. Once the target has the entire log, the leader sends TimeoutNow
 * in every heartbeat interval. If the transfer has not finished by its deadline, the leader cancels
 * it. Called once per batch of inputs.
 */
export function continueTransfer(state: RaftState, role: Leader): void {
  const { transfer } = role;
  if (transfer === null) return;
  const { me, timing } = state.settings;
  if (state.now >= transfer.deadline) {
    reportEvent(
      state,
      "transfer-failed",
      `n${me} cancels the leadership transfer: n${transfer.target} was not elected in time`,
    );
    role.transfer = null;
    return;
  }
  if (role.followers.get(transfer.target)?.matchIndex !== state.log.lastIndex) return;
  if (
    transfer.timeoutNowSentAt !== null &&
    state.now < addMs(transfer.timeoutNowSentAt, timing.heartbeatMs)
  )
    return;
  transfer.timeoutNowSentAt = state.now;
  send(state, { kind: "timeout-now", from: me, to: transfer.target, term: state.term });
}
