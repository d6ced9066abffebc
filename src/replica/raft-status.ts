/** Reports Raft's state for a node's status. Equal states always produce the same values. */
import { formatAddress } from "../base/address.ts";
import { type Millis, noDeadline } from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import { formatItems, type ValueOf } from "../base/sexpr-syntax.ts";
import { configurationSyntax, type StatusFields, type StatusValues } from "../protocol/status.ts";
import { isJoint, isVoter, memberIds } from "../raft/membership.ts";
import { knownLeader, type RaftState } from "../raft/state.ts";
import type { Configuration } from "../raft/types.ts";

type RaftRow =
  | "role"
  | "term"
  | "votedFor"
  | "leader"
  | "commit"
  | "durable"
  | "log"
  | "configuration"
  | "changing"
  | "followers"
  | "silentFollowers";

export function describeState(state: RaftState): StatusValues<RaftRow> {
  const { role, log, commitIndex, now, settings } = state;
  const { configurationIndex, current } = state.membership;
  const isChanging = configurationIndex > commitIndex || isJoint(current);
  const followers =
    role.kind === "leader" ? [...role.followers].sort(([a], [b]) => a - b) : undefined;
  return {
    role: role.kind,
    term: state.term,
    votedFor: state.votedFor,
    leader: knownLeader(state),
    commit: commitIndex,
    durable: state.durableIndex,
    log: { first: log.firstIndex, last: log.lastIndex },
    configuration: configurationValues(current),
    changing: isChanging ? { index: configurationIndex } : undefined,
    followers: followers?.map(([id, { matchIndex, nextIndex, mode, inflight }]) => ({
      id,
      match: matchIndex,
      next: nextIndex,
      mode,
      inFlight: inflight.length,
    })),
    silentFollowers: followers
      ?.filter(([, { lastContactAt }]) => now - lastContactAt > settings.timing.electionMsMax)
      .map(([id]) => id),
  };
}

function configurationValues(configuration: Configuration): ValueOf<typeof configurationSyntax> {
  const { memberInfo = [] } = configuration;
  const members = memberIds(configuration);
  const current = memberInfo
    .filter(({ id }) => members.includes(id))
    .map((member) => ({ ...member, address: member.address && formatAddress(member.address) }));
  return {
    ...configuration,
    memberInfo: current.length === 0 ? undefined : current,
    former: memberInfo.map(({ id }) => id).filter((id) => !members.includes(id)),
  };
}

/** Formats a configuration as in the status, for example `(voters 1 2 3)`. Used by `inspect`. */
export const describeConfiguration = (configuration: Configuration): readonly Sexp[] =>
  formatItems(configurationSyntax, configurationValues(configuration));

/** Describes a voter's election timer, if it is running. */
export function describeElectionTimer(
  state: RaftState,
  startedAt: Millis,
): StatusFields["electionTimer"] {
  const { role, membership, settings, electionDeadline, leaderSlackMs } = state;
  if (role.kind === "leader" || electionDeadline === noDeadline) return undefined;
  if (!isVoter(membership.current, settings.me)) return undefined;
  return {
    dueMs: Math.max(0, Math.round(electionDeadline - startedAt)),
    maxMs: Math.round(settings.timing.electionMsMax + leaderSlackMs),
  };
}
