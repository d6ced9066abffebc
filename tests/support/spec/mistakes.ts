/**
 * Seeded bugs for docs/spec/raft.tla, each of which breaks one rule of Raft.
 * `bun run verify spec --mistakes` expects TLC to find every one of them, which tests the models
 * and invariants themselves.
 */
import type { BoundedSpec } from "./models.ts";

/** A seeded bug, together with a model that is large enough to expose it. */
export type SpecMistake = BoundedSpec & {
  readonly name: string;
  /** The text to replace with `after`. It must occur exactly once in raft.tla. */
  readonly before: string;
  readonly after: string;
  /** The name of the invariant that TLC must report as violated. */
  readonly violates: string;
};

export const specMistakes: readonly SpecMistake[] = [
  {
    name: "two votes in a term",
    before: `ELSE IF s.votedFor \\notin {None, m.from} THEN "already-voted"`,
    after: "",
    violates: "ElectionSafety",
    bounds: { TermMax: 1 },
  },
  {
    name: "a restart forgets the vote",
    before: "votedFor |-> persistent.votedFor",
    after: "votedFor |-> None",
    violates: "ElectionSafety",
    bounds: { TermMax: 1, RestartsMax: 1 },
  },
  {
    name: "votes do not wait for the disk",
    before: `m.kind \\in {"vote-request", "vote-response", "append-response"} \\/ m.term > onDisk.term`,
    after: `m.kind = "append-response"`,
    violates: "ElectionSafety",
    bounds: { TermMax: 1, RestartsMax: 1, DisksAreLate: "TRUE" },
  },
  {
    name: "acknowledgements do not wait for the disk",
    before: `m.kind \\in {"vote-request", "vote-response", "append-response"}`,
    after: `m.kind \\in {"vote-request", "vote-response"}`,
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 1, RestartsMax: 1, DisksAreLate: "TRUE" },
  },
  {
    name: "a vote of an older term counts",
    before: `s.role.kind # "candidate" \\/ m.term < s.term THEN s`,
    after: `s.role.kind # "candidate" THEN s`,
    violates: "ElectionSafety",
    bounds: {},
  },
  {
    name: "a server votes for a shorter log",
    before: `ELSE IF IsLessUpToDate(m.lastEntry, LastEntry(s)) THEN "log-behind"
                  ELSE "granted"
    IN Send([s EXCEPT`,
    after: `ELSE "granted"
    IN Send([s EXCEPT`,
    violates: "LeaderCompleteness",
    bounds: {},
  },
  {
    name: "a leader commits entries of older terms by counting copies",
    before: "index > s.commitIndex /\\ TermOf(s.log, index) = s.term",
    after: "index > s.commitIndex",
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 3, LogsConflict: "TRUE" },
  },
  {
    name: "a leader counts its own copy before it is on disk",
    before: "IF j = s.me THEN s.durableIndex",
    after: "IF j = s.me THEN LastIndex(s)",
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 1, RestartsMax: 1 },
  },
  {
    name: "a follower does not compare the previous entry",
    before: "m.previous.index >= s.commitIndex /\\ ~HasEntry(s, m.previous)",
    after: "m.previous.index > LastIndex(s)",
    violates: "LogMatching",
    bounds: { TermMax: 3, LogsConflict: "TRUE" },
  },
  {
    name: "a follower keeps conflicting entries",
    before: "k > LastIndex(s) \\/ s.log[k].term # New(k).term",
    after: "k > LastIndex(s)",
    violates: "LogMatching",
    bounds: { TermMax: 3, LogsConflict: "TRUE" },
  },
  {
    name: "a follower acknowledges its whole log",
    before: `m, "accepted", lastNewIndex)`,
    after: `m, "accepted", LastIndex(appended))`,
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 4, LogsConflict: "TRUE" },
  },
  {
    name: "half of the voters are a majority",
    before: "2 * Cardinality(group \\cap ids) > Cardinality(group)",
    after: "2 * Cardinality(group \\cap ids) >= Cardinality(group)",
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 1, InitialVoters: "{n1, n2}" },
  },
  {
    name: "a second membership change begins before the first is committed",
    before: "/\\ Newest(s).index <= s.commitIndex",
    after: "",
    violates: "OneMembershipChange",
    bounds: { TermMax: 1, LogLengthMax: 3, ChangesMax: 2, InitialVoters: "{n1, n2}" },
  },
  {
    name: "a joint configuration needs only one majority",
    before: "IsMajority(configuration.voters, ids) /\\ IsMajority(configuration.outgoing, ids)",
    after: "IsMajority(configuration.voters, ids)",
    violates: "NoCommittedEntryLost",
    bounds: { TermMax: 1, LogLengthMax: 2, ChangesMax: 1 },
  },
  {
    name: "a configuration stays in force after its entry was lost or replaced",
    before: "item.index < from \\/ item = s.membership[1]",
    after: "TRUE",
    violates: "NoCommittedEntryLost",
    module: "atomic",
    bounds: { LogLengthMax: 3, RestartsMax: 1, ChangesMax: 1 },
  },
  {
    name: "a read does not wait for a quorum",
    before: "role.confirming = None \\/ ~IsQuorum(Current(s), answered)",
    after: "role.confirming = None",
    violates: "LinearizableReads",
    bounds: { HasLeader: "TRUE", RoundsMax: 1, ReadsMax: 1 },
  },
];
