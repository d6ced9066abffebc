/**
 * Formats Raft state as s-expressions for status output and traces. Equal states always produce the
 * same text.
 */
import { formatAddress } from "../base/address.ts";
import type { NodeId } from "../base/ids.ts";
import { list, type SexpInput, type SexpList, symbol, tagged } from "../base/sexpr.ts";
import { isJoint, memberIds } from "./membership.ts";
import { knownLeader, type Progress, type RaftState, type Role } from "./state.ts";
import type { Configuration, MemberInfo } from "./types.ts";

const none = symbol("none");

/** Returns the Raft fields of a node's status: `(role leader) (term 3) …`. */
export function describeState(state: RaftState): readonly SexpList[] {
  const { log } = state;
  return [
    tagged("role", symbol(state.role.kind)),
    tagged("term", state.term),
    tagged("voted-for", state.votedFor ?? none),
    tagged("leader", knownLeader(state) ?? none),
    tagged("commit", state.commitIndex),
    tagged("durable", state.durableIndex),
    tagged("log", tagged("first", log.firstIndex), tagged("last", log.lastIndex)),
    tagged("members", ...describeConfiguration(state.membership.current)),
    ...describePendingChange(state),
    ...describeFollowers(state.role),
  ];
}

/**
 * Returns the fields that describe a configuration, such as `(voters 1 2 3)`. Empty groups are
 * omitted.
 */
export function describeConfiguration(configuration: Configuration): readonly SexpList[] {
  const { voters, outgoing, learners } = configuration;
  const groups = [tagged("voters", ...voters)];
  if (outgoing.length > 0) groups.push(tagged("outgoing", ...outgoing));
  if (learners.length > 0) groups.push(tagged("learners", ...learners));
  const members = memberIds(configuration);
  const isMember = ({ id }: MemberInfo): boolean => members.includes(id);
  const { memberInfo = [] } = configuration;
  const current = memberInfo.filter(isMember);
  const former = memberInfo.filter((member) => !isMember(member));
  if (current.length > 0) groups.push(tagged("member-info", ...current.map(memberInfoToSexp)));
  if (former.length > 0) groups.push(tagged("former", ...former.map(({ id }) => id)));
  return groups;
}

/**
 * Formats a member as `(4 "127.0.0.1:7104" "00000000abcd")`, using `none` for an unknown address or
 * incarnation.
 */
const memberInfoToSexp = ({ id, address, incarnation }: MemberInfo): SexpList =>
  list(
    id,
    address === null ? none : formatAddress(address),
    incarnation === null ? none : incarnation.toString(16).padStart(12, "0"),
  );

/**
 * Returns a field such as `(changing (index 17))` while a membership change is in progress. `index`
 * is the log index of the current configuration.
 */
function describePendingChange({ membership, commitIndex }: RaftState): readonly SexpList[] {
  const { configurationIndex, current } = membership;
  if (configurationIndex <= commitIndex && !isJoint(current)) return [];
  return [tagged("changing", tagged("index", configurationIndex))];
}

function describeFollowers(role: Role): readonly SexpList[] {
  if (role.kind !== "leader") return [];
  const rows = [...role.followers]
    .sort(([a], [b]) => a - b)
    .map(([id, p]) => progressToSexp(id, p));
  return [tagged("followers", ...rows)];
}

const progressToSexp = (id: NodeId, progress: Progress): SexpInput => ({
  kind: "list",
  items: [
    { kind: "integer", value: id },
    tagged("match", progress.matchIndex),
    tagged("next", progress.nextIndex),
    tagged("mode", symbol(progress.mode)),
    tagged("in-flight", progress.inflight.length),
  ],
});
