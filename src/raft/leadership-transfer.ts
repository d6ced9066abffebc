/**
 * Leadership transfer (dissertation 3.10): the leader accepts no new commands, waits until the target has the whole
 * log, and then sends it TimeoutNow.
 */
import type { NodeId } from "../base/ids.ts";
import { addMs } from "../base/ids.ts";
import type { Leader, RaftState } from "./state.ts";
import { reportEvent, send } from "./state.ts";

/** A voter that has not responded for this many heartbeat intervals is no transfer target. */
const responsiveHeartbeats = 3;

export type TransferResult =
  | "started"
  | "not-leader"
  | "not-a-voter"
  | "already-leader"
  /** Another transfer is in progress. */
  | "transferring-leadership";

/** Returns why a transfer to `target` cannot start now, or null. */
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

/** Returns the responsive voter with the most up-to-date log, or null. */
export function bestTransferTarget(state: RaftState): NodeId | null {
  if (state.role.kind !== "leader") return null;
  const { now, settings } = state;
  const silentMsMax = responsiveHeartbeats * settings.timing.heartbeatMs + state.role.pace.slackMs;
  let best: NodeId | null = null;
  let bestMatch = -1;
  for (const [id, progress] of state.role.followers) {
    if (!state.membership.current.voters.includes(id) || progress.matchIndex <= bestMatch) continue;
    if (now > addMs(progress.lastContactAt, silentMsMax)) continue;
    best = id;
    bestMatch = progress.matchIndex;
  }
  return best;
}

/**
 * Called once per batch of inputs. As soon as the target has the whole log, the leader sends TimeoutNow, and repeats it
 * in every heartbeat interval. At the deadline the leader cancels the transfer.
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
