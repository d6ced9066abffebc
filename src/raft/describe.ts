/** Raft state and messages as s-expressions, for status output and traces. Equal states give equal text. */
import { formatAddress } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { list, type SexpInput, type SexpList, symbol, tagged } from "../base/sexpr.ts";
import { isJoint, memberIds } from "./membership.ts";
import type { AppendAnswer, Message } from "./message.ts";
import { knownLeader, type Progress, type RaftState, type Role } from "./state.ts";
import type { Configuration, EntryId, MemberInfo } from "./types.ts";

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

/** Omits empty groups. */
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

/** `(4 "127.0.0.1:7104" "00000000abcd")`, with `none` for an unknown address or incarnation. */
const memberInfoToSexp = ({ id, address, incarnation }: MemberInfo): SexpList =>
  list(
    id,
    address === null ? none : formatAddress(address),
    incarnation === null ? none : incarnation.toString(16).padStart(12, "0"),
  );

/** `(changing (index 17))` while a membership change is in progress; `index` is that of the current configuration. */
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

const entryIdToSexp = (name: string, id: EntryId): SexpList => tagged(name, id.index, id.term);

/** `(append-request (from 1) (to 2) (term 3) (previous 4 2) (entries 5 6) (commit 4))` */
export const describeMessage = (m: Message): SexpList =>
  tagged(
    m.kind,
    tagged("from", m.from),
    tagged("to", m.to),
    tagged("term", m.term),
    ...messageFields(m),
  );

function messageFields(m: Message): readonly SexpList[] {
  switch (m.kind) {
    case "pre-vote-request":
      return [entryIdToSexp("last", m.lastEntry)];
    case "vote-request":
      return [entryIdToSexp("last", m.lastEntry), tagged("reason", symbol(m.reason))];
    case "pre-vote-response":
    case "vote-response":
      return [tagged("answer", symbol(m.answer))];
    case "append-request":
      return [
        entryIdToSexp("previous", m.previous),
        tagged("entries", ...m.entries.map((entry) => entry.term)),
        tagged("commit", m.commitIndex),
      ];
    case "append-response":
      return [appendAnswerToSexp(m.answer)];
    case "heartbeat":
      return [
        tagged("commit", m.commitIndex),
        tagged("round", m.round),
        tagged("time", m.clusterTime),
      ];
    case "heartbeat-response":
      return [tagged("round", m.round), tagged("match", m.matchIndex)];
    case "snapshot-request":
      return [
        entryIdToSexp("snapshot", m.snapshot.last),
        tagged("bytes", m.snapshot.bytes),
        tagged("offset", m.offset),
        tagged("chunk", m.chunk.length),
      ];
    case "snapshot-response":
      return [entryIdToSexp("snapshot", m.snapshot.last), tagged("received", m.receivedBytes)];
    case "timeout-now":
      return [];
    case "read-index-request":
      return [tagged("id", m.id)];
    case "read-index-response":
      return [tagged("id", m.id), tagged("index", m.index)];
    default:
      return unreachable(m);
  }
}

const appendAnswerToSexp = (a: AppendAnswer): SexpList =>
  a.kind === "accepted"
    ? tagged("accepted", a.index)
    : tagged("rejected", tagged("previous", a.previous), entryIdToSexp("hint", a.hint));
