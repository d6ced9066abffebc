-------------------------------- MODULE raft --------------------------------
(***************************************************************************)
(* The Raft algorithm as implemented in src/raft. "Paper" refers to the    *)
(* extended Raft paper (Ongaro, Ousterhout 2014), and "dissertation" to    *)
(* Ongaro 2014.                                                            *)
(*                                                                         *)
(* A server is a record with the fields of RaftState (src/raft/state.ts).  *)
(* Each handler is an operator named after its function in src/raft. It    *)
(* takes the state `s` and returns the next state, collecting outgoing     *)
(* messages in `s.sent` and completed reads in `s.readsReady`. The actions *)
(* at the end of this module apply the handlers to the servers.            *)
(*                                                                         *)
(* Time is not modeled, so a timeout can occur in any state. Neither is    *)
(* `nextIndex`, so a leader can send any part of its log after             *)
(* `matchIndex`. docs/internals/verification.md lists the differences between the    *)
(* paper, the model and the code.                                          *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS
    Servers,
    InitialVoters,  \* The members of a new cluster. The other servers can be added later.
    None

VARIABLES
    server,      \* Each server's in-memory state.
    disk,        \* Each server's durable state.
    waiting,     \* Messages held back until a sync (DurabilityGate in src/replica/persister.ts).
    messages,    \* Sent messages. Never removing any models loss, duplication, delay and reordering.
    leaders,     \* History: all leaders so far, [term, id].
    committed,   \* History: the longest log that was ever committed.
    staleReads   \* History: reads that missed a write committed before they began.

vars == <<server, disk, waiting, messages, leaders, committed, staleReads>>

Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
MaxOf(set) == CHOOSE a \in set : \A b \in set : a >= b

-----------------------------------------------------------------------------
(* Entries and logs (src/raft/log.ts)                                      *)
(*                                                                         *)
(* `s.log` retains the entries up to `s.baseIndex` even though a snapshot  *)
(* has replaced them. Only the invariants read those entries, and a leader *)
(* that sends them from its journal to a lagging follower.                 *)

\* A no-op or a command. The model does not distinguish them.
PlainEntry(term) == [term |-> term, configuration |-> None]
ConfigurationEntry(term, configuration) == [term |-> term, configuration |-> configuration]

LastIndex(s) == Len(s.log)
TermOf(log, index) == IF index = 0 THEN 0 ELSE log[index].term
EntryId(s, index) == [index |-> index, term |-> TermOf(s.log, index)]
LastEntry(s) == EntryId(s, LastIndex(s))

\* Whether the log contains the entry `id`. FALSE if the entry has been compacted.
HasEntry(s, id) ==
    id.index >= s.baseIndex /\ id.index <= LastIndex(s) /\ TermOf(s.log, id.index) = id.term

\* Paper 5.4.1.
IsLessUpToDate(last, other) ==
    last.term < other.term \/ (last.term = other.term /\ last.index < other.index)

IsPrefix(a, b) == Len(a) <= Len(b) /\ a = SubSeq(b, 1, Len(a))

-----------------------------------------------------------------------------
(* Configurations (src/raft/membership.ts, quorum.ts; dissertation 4.3)    *)

\* In a joint configuration, `voters` is the new set of voters and `outgoing` is the old set.
NewConfiguration(voters, outgoing, learners) ==
    [voters |-> voters, outgoing |-> outgoing, learners |-> learners]

\* `s.membership` lists the configurations that may still apply, oldest first. The latest one takes
\* effect as soon as it is appended (dissertation 4.1).
Newest(s) == s.membership[Len(s.membership)]
Current(s) == Newest(s).configuration

IsVoter(configuration, i) == i \in configuration.voters \cup configuration.outgoing
IsJoint(configuration) == configuration.outgoing # {}
MemberIds(configuration) == configuration.voters \cup configuration.outgoing \cup configuration.learners

IsMajority(group, ids) == group = {} \/ 2 * Cardinality(group \cap ids) > Cardinality(group)
IsQuorum(configuration, ids) ==
    IsMajority(configuration.voters, ids) /\ IsMajority(configuration.outgoing, ids)

\* TRUE if so many voters in one group have rejected the candidate that it cannot win a majority
\* there.
IsLost(configuration, rejecting) ==
    \E group \in {configuration.voters, configuration.outgoing} :
        group # {} /\ ~IsMajority(group, group \ rejecting)

\* The configurations in the log entries `from`..`to`. This avoids recursion, because a long log
\* would overflow TLC's stack.
ConfigurationsIn(log, from, to) ==
    LET Item(index) == [index |-> index, configuration |-> log[index].configuration]
    IN SelectSeq([k \in 1..(to - from + 1) |-> Item(from + k - 1)], LAMBDA item : item.configuration # None)

\* Replaces the log with `log`, which differs from `s.log` starting at index `from`.
ReplaceLog(s, from, log) ==
    LET IsKept(item) == item.index < from \/ item = s.membership[1]
    IN [s EXCEPT !.log = log,
                 !.membership = SelectSeq(@, IsKept) \o ConfigurationsIn(log, from, Len(log))]

-----------------------------------------------------------------------------
(* Role changes (src/raft/roles.ts)                                        *)

Send(s, new) == [s EXCEPT !.sent = @ \cup new]

BecomeFollower(s, leader) == [s EXCEPT !.role = [kind |-> "follower", leader |-> leader]]

\* Paper 5.1: a server adopts a higher term.
AdoptTerm(s, term) ==
    [BecomeFollower(s, None) EXCEPT !.term = term, !.votedFor = None, !.confirmedIndex = 0]

InitialProgress == [matchIndex |-> 0, acknowledgedRound |-> 0]

\* Reads can be served once a quorum has acknowledged a heartbeat round that started after they
\* arrived (dissertation 6.4).
ConfirmReadsOnQuorum(s) ==
    LET role == s.role
        round == role.confirming.round
        answered == {s.me} \cup {j \in DOMAIN role.followers : role.followers[j].acknowledgedRound >= round}
        local == {read \in role.confirming.reads : read.from = s.me}
        index == role.confirming.index
    IN IF role.confirming = None \/ ~IsQuorum(Current(s), answered) THEN s
       ELSE Send([s EXCEPT !.role.confirming = None,
                           !.readsReady = @ \cup {[read |-> read, index |-> index] : read \in local}],
                 {[kind |-> "read-index-response", from |-> s.me, to |-> read.from, term |-> s.term,
                   id |-> read.id, index |-> index] : read \in role.confirming.reads \ local})

\* Updates the leader's follower table. New members start at matchIndex 0, and removed members are
\* dropped.
UpdateFollowers(s) ==
    LET known == s.role.followers
        Progress(j) == IF j \in DOMAIN known THEN known[j] ELSE InitialProgress
        followers == [j \in MemberIds(Current(s)) \ {s.me} |-> Progress(j)]
    IN ConfirmReadsOnQuorum([s EXCEPT !.role.followers = followers])

AppendAsLeader(s, entry) ==
    LET appended == ReplaceLog(s, LastIndex(s) + 1, Append(s.log, entry))
    IN IF entry.configuration = None THEN appended ELSE UpdateFollowers(appended)

\* Paper section 8: a new leader appends a no-op entry.
BecomeLeader(s) ==
    LET role == [kind |-> "leader",
                 followers |-> <<>>,
                 firstIndexOfTerm |-> LastIndex(s) + 1,
                 round |-> 0,
                 pending |-> {},       \* Reads waiting for the next heartbeat round.
                 confirming |-> None,  \* Reads waiting for a quorum to acknowledge a round.
                 transfer |-> None]    \* Target of a leadership transfer.
    IN AppendAsLeader(UpdateFollowers([s EXCEPT !.role = role]), PlainEntry(s.term))

-----------------------------------------------------------------------------
(* Elections (src/raft/election.ts; paper 5.2 and 5.4.1)                   *)

\* `s.role.votes` maps each server that has answered to TRUE if it granted its vote.
Granting(s) == {j \in DOMAIN s.role.votes : s.role.votes[j]}
Rejecting(s) == {j \in DOMAIN s.role.votes : ~s.role.votes[j]}

CountVotes(s) ==
    IF IsQuorum(Current(s), Granting(s)) THEN BecomeLeader(s)
    ELSE IF IsLost(Current(s), Rejecting(s)) THEN BecomeFollower(s, None)
    ELSE s

OtherVoters(s) == {j \in MemberIds(Current(s)) \ {s.me} : IsVoter(Current(s), j)}

\* `reason` is "timeout" or "transfer".
Campaign(s, reason) ==
    LET candidate == [s EXCEPT !.term = @ + 1, !.votedFor = s.me, !.confirmedIndex = 0,
                               !.role = [kind |-> "candidate", votes |-> s.me :> TRUE]]
    IN CountVotes(Send(candidate,
           {[kind |-> "vote-request", from |-> s.me, to |-> j, term |-> s.term + 1,
             lastEntry |-> LastEntry(s), reason |-> reason] : j \in OtherVoters(s)}))

CountPreVotes(s) ==
    IF IsQuorum(Current(s), Granting(s)) THEN Campaign(s, "timeout")
    ELSE IF IsLost(Current(s), Rejecting(s)) THEN BecomeFollower(s, None)
    ELSE s

StartPreVote(s) ==
    CountPreVotes(Send([s EXCEPT !.role = [kind |-> "pre-candidate", votes |-> s.me :> TRUE]],
        {[kind |-> "pre-vote-request", from |-> s.me, to |-> j, term |-> s.term + 1,
          lastEntry |-> LastEntry(s)] : j \in OtherVoters(s)}))

\* A server can campaign if it is a voter, or if the configuration that removed it as a voter is not
\* yet committed (dissertation 4.2.2).
CanCampaign(s) ==
    \/ IsVoter(Current(s), s.me)
    \/ /\ Newest(s).index > s.commitIndex
       /\ Len(s.membership) > 1
       /\ IsVoter(s.membership[Len(s.membership) - 1].configuration, s.me)

\* With `preVote`, the server first asks the others whether an election would succeed (dissertation 9.6).
OnElectionTimeout(s, preVote) ==
    IF ~CanCampaign(s) THEN s ELSE IF preVote THEN StartPreVote(s) ELSE Campaign(s, "timeout")

\* The possible answers to whether the server is the leader or has heard from its term's leader
\* within the minimum election timeout. Time is not modeled, so both answers are possible for a
\* follower that knows the leader.
HasRecentLeader(s) ==
    IF s.role.kind = "leader" THEN {TRUE}
    ELSE IF s.role.kind = "follower" /\ s.role.leader # None THEN {TRUE, FALSE}
    ELSE {FALSE}

OnPreVoteRequest(s, m, hasRecentLeader) ==
    LET answer == IF m.term <= s.term THEN "stale-term"
                  ELSE IF hasRecentLeader THEN "leader-alive"
                  ELSE IF IsLessUpToDate(m.lastEntry, LastEntry(s)) THEN "log-behind"
                  ELSE "granted"
    IN Send(s, {[kind |-> "pre-vote-response", from |-> s.me, to |-> m.from, answer |-> answer,
                 term |-> IF answer = "granted" THEN m.term ELSE s.term]})

OnPreVoteResponse(s, m) ==
    IF s.role.kind # "pre-candidate" \/ (m.answer = "granted" /\ m.term # s.term + 1) THEN s
    ELSE CountPreVotes([s EXCEPT !.role.votes = m.from :> (m.answer = "granted") @@ @])

\* Paper Fig. 2, RequestVote RPC, receiver. If the request's term is still higher at this point, the
\* server did not adopt it because it has a live leader (dissertation 4.2.3).
OnVoteRequest(s, m) ==
    LET answer == IF m.term > s.term THEN "leader-alive"
                  ELSE IF m.term < s.term THEN "stale-term"
                  ELSE IF s.votedFor \notin {None, m.from} THEN "already-voted"
                  ELSE IF IsLessUpToDate(m.lastEntry, LastEntry(s)) THEN "log-behind"
                  ELSE "granted"
    IN Send([s EXCEPT !.votedFor = IF answer = "granted" THEN m.from ELSE @],
            {[kind |-> "vote-response", from |-> s.me, to |-> m.from, term |-> s.term, answer |-> answer]})

OnVoteResponse(s, m) ==
    IF s.role.kind # "candidate" \/ m.term < s.term THEN s
    ELSE CountVotes([s EXCEPT !.role.votes = m.from :> (m.answer = "granted") @@ @])

\* Dissertation 3.10.
OnTimeoutNow(s, m) ==
    IF m.term < s.term \/ s.role.kind = "leader" \/ ~CanCampaign(s) THEN s ELSE Campaign(s, "transfer")

-----------------------------------------------------------------------------
(* Replication (src/raft/replication.ts; paper 5.3 and 5.4.2)              *)

AppendResponse(s, m, answer, index) ==
    Send(s, {[kind |-> "append-response", from |-> s.me, to |-> m.from, term |-> s.term,
              answer |-> answer, index |-> index]})

\* Paper Fig. 2, AppendEntries RPC, receiver steps 3 and 4. `from` is the index of the first entry
\* that is missing from the log or conflicts with it.
AppendMissing(s, m, lastNewIndex) ==
    LET New(k) == m.entries[k - m.previous.index]
        missing == {k \in (Max(s.commitIndex, m.previous.index) + 1)..lastNewIndex :
                       k > LastIndex(s) \/ s.log[k].term # New(k).term}
        from == CHOOSE k \in missing : \A other \in missing : k <= other
    IN IF missing = {} THEN s
       ELSE [ReplaceLog(s, from, SubSeq(s.log, 1, from - 1) \o
                                 SubSeq(m.entries, from - m.previous.index, Len(m.entries)))
               EXCEPT !.durableIndex = Min(@, from - 1)]

TryAppend(s, m) ==
    LET lastNewIndex == m.previous.index + Len(m.entries)
        appended == AppendMissing(s, m, lastNewIndex)
    IN IF lastNewIndex <= s.commitIndex THEN AppendResponse(s, m, "accepted", s.commitIndex)
       ELSE IF m.previous.index >= s.commitIndex /\ ~HasEntry(s, m.previous)
            THEN AppendResponse(s, m, "rejected", m.previous.index)
       ELSE AppendResponse([appended EXCEPT !.confirmedIndex = Max(@, lastNewIndex),
                                            !.commitIndex = Max(@, Min(m.commitIndex, lastNewIndex))],
                           m, "accepted", lastNewIndex)

OnAppendRequest(s, m) ==
    IF m.term < s.term THEN AppendResponse(s, m, "rejected", m.previous.index)
    ELSE TryAppend(BecomeFollower(s, m.from), m)

\* A heartbeat commits only entries that an append from this leader has confirmed since the follower
\* started.
OnHeartbeat(s, m) ==
    LET follower == [BecomeFollower(s, m.from) EXCEPT !.commitIndex = Max(@, Min(m.commitIndex, s.confirmedIndex))]
        Response(round, matchIndex) ==
            {[kind |-> "heartbeat-response", from |-> s.me, to |-> m.from, term |-> s.term,
              round |-> round, matchIndex |-> matchIndex]}
    IN IF m.term < s.term THEN Send(s, Response(0, 0))
       ELSE Send(follower, Response(m.round, Max(follower.commitIndex, s.confirmedIndex)))

\* Highest index that a quorum has on disk. The leader's own copy counts only when it is on disk (dissertation 10.2.1).
QuorumMatchIndex(s) ==
    LET MatchIndexOf(j) == IF j = s.me THEN s.durableIndex
                           ELSE IF j \in DOMAIN s.role.followers THEN s.role.followers[j].matchIndex ELSE 0
        voters == Current(s).voters \cup Current(s).outgoing
        reached == {k \in {MatchIndexOf(j) : j \in voters} :
                       IsQuorum(Current(s), {j \in voters : MatchIndexOf(j) >= k})}
    IN IF reached = {} THEN 0 ELSE MaxOf(reached)

\* Paper 5.4.2: a leader commits by counting replicas only for entries from its current term.
AdvanceCommitIndex(s) ==
    IF s.role.kind # "leader" THEN s
    ELSE LET index == QuorumMatchIndex(s)
         IN IF index > s.commitIndex /\ TermOf(s.log, index) = s.term THEN [s EXCEPT !.commitIndex = index] ELSE s

IsFromFollower(s, m) == m.term = s.term /\ s.role.kind = "leader" /\ m.from \in DOMAIN s.role.followers

\* Rejections are ignored, because they only change `nextIndex`, which is not modeled.
OnAppendResponse(s, m) ==
    IF ~IsFromFollower(s, m) \/ m.answer = "rejected" \/ m.index <= s.role.followers[m.from].matchIndex THEN s
    ELSE AdvanceCommitIndex([s EXCEPT !.role.followers[m.from].matchIndex = m.index])

\* If a follower confirms fewer entries than before, it has restarted and may have lost some of
\* them. The leader may then reset its `matchIndex`.
OnHeartbeatResponse(s, m, resetsProgress) ==
    LET progress == s.role.followers[m.from]
        resets == resetsProgress /\ m.round = s.role.round /\ m.matchIndex < progress.matchIndex
        next == [matchIndex |-> IF resets THEN 0 ELSE progress.matchIndex,
                 acknowledgedRound |-> Max(progress.acknowledgedRound, m.round)]
    IN IF ~IsFromFollower(s, m) THEN s ELSE ConfirmReadsOnQuorum([s EXCEPT !.role.followers[m.from] = next])

\* Records that the log is durable up to `last`. Does nothing if that entry has since been replaced.
OnDurable(s, last) ==
    IF ~HasEntry(s, last) THEN s
    ELSE AdvanceCommitIndex([s EXCEPT !.durableIndex = Max(@, last.index)])

-----------------------------------------------------------------------------
(* Reads (src/raft/reads.ts, follower-reads.ts; dissertation 6.4)          *)
(*                                                                         *)
(* `committedBefore` is the number of entries that were committed when the *)
(* read arrived. It is only used by the invariant, which requires the read *)
(* to be served at that index or later.                                    *)

\* A new request from a follower replaces its previous one.
OnReadIndexRequest(s, m) ==
    IF ~IsFromFollower(s, m) THEN s
    ELSE [s EXCEPT !.role.pending =
              {read \in @ : read.from # m.from} \cup {[from |-> m.from, id |-> m.id, committedBefore |-> 0]}]

\* `s.followerReads` holds the client reads waiting on a follower. A response completes the reads
\* covered by its own request or by an earlier one.
OnReadIndexResponse(s, m) ==
    LET covered == {read \in s.followerReads : read.requestId <= m.id /\ read.term = m.term}
    IN [s EXCEPT !.followerReads = @ \ covered,
                 !.readsReady = @ \cup {[read |-> read, index |-> m.index] : read \in covered}]

-----------------------------------------------------------------------------
(* Snapshots (src/raft/snapshot.ts; paper section 7)                       *)
(*                                                                         *)
(* A snapshot consists of the committed log up to its last entry, and the  *)
(* configuration at that entry. The model sends it as a single message.    *)

OnSnapshotRequest(s, m) ==
    IF m.term < s.term
    THEN Send(s, {[kind |-> "snapshot-response", from |-> s.me, to |-> m.from, term |-> s.term]})
    ELSE LET follower == BecomeFollower(s, m.from)
         IN IF Len(m.snapshot.log) > s.commitIndex THEN follower
            ELSE AppendResponse(follower, m, "accepted", s.commitIndex)

\* Paper Fig. 13, receiver steps 6 to 8. If the log contains the snapshot's last entry, the entries
\* after it are kept.
InstallSnapshot(s, snapshot) ==
    LET index == Len(snapshot.log)
        last == [index |-> index, term |-> TermOf(snapshot.log, index)]
        base == <<[index |-> index, configuration |-> snapshot.configuration]>>
        installed == IF HasEntry(s, last) THEN [s EXCEPT !.commitIndex = index]
                     ELSE [s EXCEPT !.log = snapshot.log, !.baseIndex = index, !.membership = base,
                                    !.durableIndex = Min(@, s.commitIndex), !.commitIndex = index]
        leader == IF s.role.kind = "follower" THEN s.role.leader ELSE None
    IN IF index <= s.commitIndex \/ s.role.kind = "leader" THEN s
       ELSE IF leader = None THEN installed
       ELSE AppendResponse(installed, [from |-> leader], "accepted", index)

\* Compacts the log once a snapshot on disk covers the entries up to `index`.
CompactLog(s, index) ==
    LET IsOld(at) == at < Len(s.membership) /\ s.membership[at + 1].index <= index
        first == CHOOSE at \in 1..Len(s.membership) : ~IsOld(at) /\ \A k \in 1..(at - 1) : IsOld(k)
    IN IF index <= s.baseIndex THEN s
       ELSE [s EXCEPT !.baseIndex = index, !.membership = SubSeq(@, first, Len(@))]

ConfigurationAt(s, index) ==
    LET known == {at \in 1..Len(s.membership) : s.membership[at].index <= index}
    IN s.membership[MaxOf(known)].configuration

-----------------------------------------------------------------------------
(* Membership changes (src/raft/membership-change.ts; dissertation 4.3)    *)

\* A change starts only if no other is in progress and the leader has committed an entry of the current term.
CanChangeMembership(s) ==
    /\ s.role.kind = "leader"
    /\ s.role.transfer = None
    /\ Newest(s).index <= s.commitIndex
    /\ ~IsJoint(Current(s))
    /\ s.commitIndex >= s.role.firstIndexOfTerm

\* A joint configuration is needed only if the set of voters changes.
StartMembershipChange(s, target) ==
    LET current == Current(s)
        next == IF current.voters = target.voters THEN target
                ELSE NewConfiguration(target.voters, current.voters, target.learners)
    IN AppendAsLeader(s, ConfigurationEntry(s.term, next))

\* Appends C-new once the joint configuration is committed. If the leader is not a voter in C-new,
\* it steps down once C-new is committed. `successor` is the server that it asks to campaign, or
\* None.
ContinueMembershipChange(s, successor) ==
    LET current == Current(s)
        timeoutNow == {[kind |-> "timeout-now", from |-> s.me, to |-> j, term |-> s.term] : j \in {successor} \ {None}}
    IN IF Newest(s).index > s.commitIndex \/ s.commitIndex < s.role.firstIndexOfTerm THEN s
       ELSE IF IsJoint(current)
            THEN AppendAsLeader(s, ConfigurationEntry(s.term, NewConfiguration(current.voters, {}, current.learners)))
       ELSE IF IsVoter(current, s.me) THEN s
       ELSE BecomeFollower(Send(s, timeoutNow), None)

-----------------------------------------------------------------------------
(* Messages (src/raft/raft.ts)                                             *)

\* A pre-vote only proposes a term, and a server with a live leader ignores the vote requests of other candidates.
ShouldAdoptTerm(m, hasRecentLeader) ==
    CASE m.kind = "pre-vote-request" -> FALSE
      [] m.kind = "pre-vote-response" -> m.answer # "granted"
      [] m.kind = "vote-request" -> m.reason = "transfer" \/ ~hasRecentLeader
      [] OTHER -> TRUE

OnMessage(state, m, hasRecentLeader, resetsProgress) ==
    LET s == IF m.term > state.term /\ ShouldAdoptTerm(m, hasRecentLeader) THEN AdoptTerm(state, m.term) ELSE state
    IN CASE m.kind = "pre-vote-request" -> OnPreVoteRequest(s, m, hasRecentLeader)
         [] m.kind = "pre-vote-response" -> OnPreVoteResponse(s, m)
         [] m.kind = "vote-request" -> OnVoteRequest(s, m)
         [] m.kind = "vote-response" -> OnVoteResponse(s, m)
         [] m.kind = "append-request" -> OnAppendRequest(s, m)
         [] m.kind = "append-response" -> OnAppendResponse(s, m)
         [] m.kind = "heartbeat" -> OnHeartbeat(s, m)
         [] m.kind = "heartbeat-response" -> OnHeartbeatResponse(s, m, resetsProgress)
         [] m.kind = "snapshot-request" -> OnSnapshotRequest(s, m)
         [] m.kind = "snapshot-response" -> s
         [] m.kind = "timeout-now" -> OnTimeoutNow(s, m)
         [] m.kind = "read-index-request" -> OnReadIndexRequest(s, m)
         [] m.kind = "read-index-response" -> OnReadIndexResponse(s, m)

-----------------------------------------------------------------------------
(* Disk (src/replica/persister.ts)                                         *)

Persistent(s) ==
    [term |-> s.term, votedFor |-> s.votedFor, log |-> s.log, baseIndex |-> s.baseIndex, membership |-> s.membership]

\* TRUE if the server's term, vote and log are all on disk.
IsPersisted(onDisk, s) == onDisk.term = s.term /\ onDisk.votedFor = s.votedFor /\ onDisk.log = s.log

\* Votes and acknowledgements wait for the disk, and every message waits until its term is on disk.
MustWait(onDisk, m) ==
    m.kind \in {"vote-request", "vote-response", "append-response"} \/ m.term > onDisk.term

\* model.tla and trace.tla override the following operators.
\*
\* Whether TLC should explore the step that led to `s`.
IsRelevant(s) == TRUE
\* The messages that remain deliverable after `m` has been received.
AfterReceipt(m) == messages
\* The messages sent in a step that the network can deliver.
Sent(s) == s.sent
\* Whether the new state becomes durable, and the server learns of that, within the same step.
PersistsAtOnce(s) == FALSE

\* Finishes a step of server `i`. `new` is its new state, and `network` is the set of messages that
\* were already in flight.
Complete(i, new, network) ==
    LET persists == PersistsAtOnce(new)
        s == TLCEval(IF persists THEN OnDurable(new, LastEntry(new)) ELSE new)
        sent == Sent(s)
        isPersisted == persists \/ IsPersisted(disk[i], s)
        held == IF isPersisted THEN {} ELSE {m \in sent : MustWait(disk[i], m)}
        extendsCommitted == s.commitIndex > Len(committed) /\ IsPrefix(committed, s.log)
    IN /\ IsRelevant(s)
       /\ server' = [server EXCEPT ![i] = [s EXCEPT !.sent = {}, !.readsReady = {}]]
       /\ disk' = IF persists THEN [disk EXCEPT ![i] = Persistent(s)] ELSE disk
       /\ waiting' = [waiting EXCEPT ![i] = IF isPersisted THEN {} ELSE @ \cup held]
       /\ messages' = network \cup (sent \ held) \cup (IF isPersisted THEN waiting[i] ELSE {})
       /\ leaders' = leaders \cup (IF s.role.kind = "leader" THEN {[term |-> s.term, id |-> i]} ELSE {})
       /\ committed' = IF extendsCommitted THEN SubSeq(s.log, 1, s.commitIndex) ELSE committed
       /\ staleReads' = staleReads \cup {r \in s.readsReady : r.index < r.read.committedBefore}

-----------------------------------------------------------------------------
(* Actions                                                                 *)

StartedServer(i, persistent, commitIndex) ==
    [me |-> i,
     term |-> persistent.term,
     votedFor |-> persistent.votedFor,
     role |-> [kind |-> "follower", leader |-> None],
     log |-> persistent.log,
     baseIndex |-> persistent.baseIndex,
     membership |-> persistent.membership,
     commitIndex |-> commitIndex,
     confirmedIndex |-> 0,
     durableIndex |-> Len(persistent.log),
     followerReads |-> {},
     sent |-> {},
     readsReady |-> {}]

\* A server that is not an initial voter starts with no members, and waits for a leader to contact
\* it.
EmptyDisk(i) ==
    [term |-> 0, votedFor |-> None, log |-> <<>>, baseIndex |-> 0,
     membership |-> <<[index |-> 0,
         configuration |-> NewConfiguration(IF i \in InitialVoters THEN InitialVoters ELSE {}, {}, {})]>>]

Init ==
    /\ disk = [i \in Servers |-> EmptyDisk(i)]
    /\ server = [i \in Servers |-> StartedServer(i, disk[i], 0)]
    /\ waiting = [i \in Servers |-> {}]
    /\ messages = {}
    /\ leaders = {}
    /\ committed = <<>>
    /\ staleReads = {}

\* Server `i` handles a message.
ReceiveMessage(i, m, hasRecentLeader, resetsProgress) ==
    /\ m \in messages
    /\ m.to = i
    /\ hasRecentLeader \in HasRecentLeader(server[i])
    /\ Complete(i, OnMessage(server[i], m, hasRecentLeader, resetsProgress), AfterReceipt(m))

ElectionTimeout(i, preVote) ==
    /\ server[i].role.kind # "leader"
    /\ Complete(i, OnElectionTimeout(server[i], preVote), messages)

\* The server forgets its leader. This happens when the leader's port is reported as closed
\* (src/raft/closed-port.ts), when a pre-candidate backs off, or when the disk is full. A
\* closed-port report can be forged, so this action does not depend on the leader's state.
ForgetLeader(i) ==
    /\ server[i].role.kind # "leader"
    /\ Complete(i, BecomeFollower(server[i], None), messages)

\* The leader steps down because of check-quorum (dissertation 6.2), a stalled disk or a slow link.
StepDown(i) ==
    /\ server[i].role.kind = "leader"
    /\ Complete(i, BecomeFollower(server[i], None), messages)

\* The leader appends `count` client commands.
Propose(i, count) ==
    LET s == server[i]
        entries == [at \in 1..count |-> PlainEntry(s.term)]
    IN /\ s.role.kind = "leader"
       /\ s.role.transfer = None
       /\ Complete(i, ReplaceLog(s, LastIndex(s) + 1, s.log \o entries), messages)

\* A request that sends the entries `from`..`to` to server `j`. If `to` is `from` - 1, it is an
\* empty probe.
AppendRequest(s, j, from, to) ==
    [kind |-> "append-request", from |-> s.me, to |-> j, term |-> s.term, previous |-> EntryId(s, from - 1),
     entries |-> SubSeq(s.log, from, to), commitIndex |-> Min(s.commitIndex, to)]

CanSendAppend(s, j, from, to) ==
    /\ j \in DOMAIN s.role.followers
    /\ from > s.role.followers[j].matchIndex
    /\ to \in (from - 1)..LastIndex(s)

\* The leader sends several append requests. `ranges` is a set of <<j, from, to>> tuples.
SendAppends(i, ranges) ==
    LET s == server[i]
    IN /\ s.role.kind = "leader"
       /\ \A range \in ranges : CanSendAppend(s, range[1], range[2], range[3])
       /\ Complete(i, Send(s, {AppendRequest(s, range[1], range[2], range[3]) : range \in ranges}), messages)

\* Starts a heartbeat round. If `attachesReads` is TRUE, the round is used to confirm the pending
\* reads. A new leader cannot do that until it has committed an entry from its own term, because it
\* does not know the cluster's commit index before then (paper section 8).
SendHeartbeats(i, attachesReads) ==
    LET s == server[i]
        round == s.role.round + 1
        began == Send([s EXCEPT !.role.round = round],
            {[kind |-> "heartbeat", from |-> i, to |-> j, term |-> s.term, round |-> round,
              commitIndex |-> Min(s.role.followers[j].matchIndex, s.commitIndex)] : j \in DOMAIN s.role.followers})
        attached == [began EXCEPT !.role.pending = {},
            !.role.confirming = [round |-> round, index |-> s.commitIndex, reads |-> s.role.pending]]
    IN /\ s.role.kind = "leader"
       /\ attachesReads =>
              s.role.pending # {} /\ s.role.confirming = None /\ s.commitIndex >= s.role.firstIndexOfTerm
       /\ Complete(i, IF attachesReads THEN ConfirmReadsOnQuorum(attached) ELSE began, messages)

\* A client requests a linearizable read from the leader.
RequestRead(i, id) ==
    /\ server[i].role.kind = "leader"
    /\ Complete(i, [server[i] EXCEPT !.role.pending = @ \cup
           {[from |-> i, id |-> id, committedBefore |-> Len(committed)]}], messages)

\* A follower requests a read index from the leader. The request covers the new reads `ids` and all earlier ones.
RequestReadIndex(i, requestId, ids) ==
    LET s == server[i]
        request == [kind |-> "read-index-request", from |-> i, to |-> s.role.leader, term |-> s.term, id |-> requestId]
        reads == {[id |-> id, requestId |-> requestId, term |-> s.term, committedBefore |-> Len(committed)] : id \in ids}
    IN /\ s.role.kind = "follower"
       /\ s.role.leader # None
       /\ Complete(i, Send([s EXCEPT !.followerReads = @ \cup reads], {request}), messages)

\* A follower's reads fail because the leader has changed or is not responding. Clients can retry
\* them.
FailReads(i) == Complete(i, [server[i] EXCEPT !.followerReads = {}], messages)

ChangeMembership(i, target) ==
    /\ CanChangeMembership(server[i])
    /\ target # Current(server[i])
    /\ Complete(i, StartMembershipChange(server[i], target), messages)

ContinueChange(i, successor) ==
    /\ server[i].role.kind = "leader"
    /\ successor \in {None} \cup (DOMAIN server[i].role.followers \cap Current(server[i]).voters)
    /\ Complete(i, ContinueMembershipChange(server[i], successor), messages)

\* Dissertation 3.10. The leader accepts no commands during a leadership transfer. A graceful
\* shutdown is modeled as a transfer, which may fail, followed by a `Restart`.
StartTransfer(i, target) ==
    /\ server[i].role.kind = "leader"
    /\ server[i].role.transfer = None
    /\ target \in Current(server[i]).voters \ {i}
    /\ Complete(i, [server[i] EXCEPT !.role.transfer = target], messages)

SendTimeoutNow(i) ==
    LET s == server[i]
    IN /\ s.role.kind = "leader"
       /\ s.role.transfer \in DOMAIN s.role.followers
       /\ s.role.followers[s.role.transfer].matchIndex = LastIndex(s)
       /\ Complete(i, Send(s, {[kind |-> "timeout-now", from |-> i, to |-> s.role.transfer, term |-> s.term]}), messages)

CancelTransfer(i) ==
    /\ server[i].role.kind = "leader"
    /\ server[i].role.transfer # None
    /\ Complete(i, [server[i] EXCEPT !.role.transfer = None], messages)

\* The leader sends a snapshot that ends at `index`. It is assumed to have a snapshot for every
\* index that it could compact to.
SendSnapshot(i, j, index) ==
    LET s == server[i]
    IN /\ s.role.kind = "leader"
       /\ j \in DOMAIN s.role.followers
       /\ index \in s.baseIndex..s.commitIndex
       /\ Complete(i, Send(s, {[kind |-> "snapshot-request", from |-> i, to |-> j, term |-> s.term,
              snapshot |-> [log |-> SubSeq(s.log, 1, index), configuration |-> ConfigurationAt(s, index)]]}), messages)

\* Server `i` installs a snapshot that it has fully received from a leader of any term.
Install(i, snapshot) ==
    /\ \E m \in messages : m.kind = "snapshot-request" /\ m.to = i /\ m.snapshot = snapshot
    /\ Complete(i, InstallSnapshot(server[i], snapshot), messages)

Compact(i, index) ==
    /\ index \in 1..server[i].commitIndex
    /\ Complete(i, CompactLog(server[i], index), messages)

\* A disk write on server `i` completes. `written` is the new durable state, and `earlier` is the
\* set of messages that were waiting for this write. Later messages that were only waiting for their
\* term are released too, because the implementation decides which messages must wait at the end of
\* a replica turn.
Persisted(i, written, earlier) ==
    LET released == earlier \cup {m \in waiting[i] : ~MustWait(written, m)}
    IN /\ disk' = [disk EXCEPT ![i] = written]
       /\ waiting' = [waiting EXCEPT ![i] = @ \ released]
       /\ messages' = messages \cup released
       /\ UNCHANGED <<server, leaders, committed, staleReads>>

\* The server learns that its log is on disk up to `last`.
Durable(i, last) ==
    /\ HasEntry([log |-> disk[i].log, baseIndex |-> 0], last)
    /\ Complete(i, OnDurable(server[i], last), messages)

\* The server crashes and restarts, losing its memory and any messages that were waiting for its
\* disk. `recovered` is the state found on disk. The entries up to `commitIndex` are known to be
\* committed.
Restart(i, recovered, commitIndex) ==
    /\ commitIndex \in recovered.baseIndex..Min(Len(recovered.log), Len(committed))
    /\ SubSeq(recovered.log, 1, commitIndex) = SubSeq(committed, 1, commitIndex)
    /\ server' = [server EXCEPT ![i] = StartedServer(i, recovered, commitIndex)]
    /\ disk' = [disk EXCEPT ![i] = recovered]
    /\ waiting' = [waiting EXCEPT ![i] = {}]
    /\ UNCHANGED <<messages, leaders, committed, staleReads>>

\* All possible steps of server `i`. model.tla restricts them so that the state space is finite.
Step(i) ==
    \/ \E m \in messages, hasRecentLeader, resetsProgress \in BOOLEAN :
           ReceiveMessage(i, m, hasRecentLeader, resetsProgress)
    \/ \E preVote \in BOOLEAN : ElectionTimeout(i, preVote)
    \/ ForgetLeader(i)
    \/ StepDown(i)
    \/ \E count \in Nat : Propose(i, count)
    \/ \E ranges \in SUBSET (Servers \X Nat \X Nat) : SendAppends(i, ranges)
    \/ \E attachesReads \in BOOLEAN : SendHeartbeats(i, attachesReads)
    \/ \E id \in Nat : RequestRead(i, id)
    \/ \E requestId \in Nat, ids \in SUBSET Nat : RequestReadIndex(i, requestId, ids)
    \/ FailReads(i)
    \/ \E voters, learners \in SUBSET Servers : ChangeMembership(i, NewConfiguration(voters, {}, learners))
    \/ \E successor \in Servers \cup {None} : ContinueChange(i, successor)
    \/ \E target \in Servers : StartTransfer(i, target)
    \/ SendTimeoutNow(i)
    \/ CancelTransfer(i)
    \/ \E j \in Servers, index \in Nat : SendSnapshot(i, j, index)
    \/ \E m \in messages : m.kind = "snapshot-request" /\ Install(i, m.snapshot)
    \/ \E index \in Nat : Compact(i, index)
    \/ Persisted(i, Persistent(server[i]), waiting[i])
    \/ \E index \in 0..Len(disk[i].log) : Durable(i, [index |-> index, term |-> TermOf(disk[i].log, index)])
    \/ \E commitIndex \in 0..Len(committed) : Restart(i, disk[i], commitIndex)

Spec == Init /\ [][\E i \in Servers : Step(i)]_vars

-----------------------------------------------------------------------------
(* Invariants                                                              *)

\* Paper Fig. 3: at most one leader per term.
ElectionSafety == \A a, b \in leaders : a.term = b.term => a.id = b.id

\* Paper Fig. 3: if two logs have an entry with the same index and term, they are equal up to that entry.
LogMatching ==
    \A i, j \in Servers : \A k \in 1..Min(LastIndex(server[i]), LastIndex(server[j])) :
        server[i].log[k].term = server[j].log[k].term => SubSeq(server[i].log, 1, k) = SubSeq(server[j].log, 1, k)

\* Paper Fig. 3: the newest leader has all committed entries, even after servers have crashed.
LeaderCompleteness ==
    \A i \in Servers :
        (server[i].role.kind = "leader" /\ \A other \in leaders : other.term <= server[i].term)
            => IsPrefix(committed, server[i].log)

\* Every server that could win an election now has all committed entries. This detects a lost entry
\* before the election takes place.
NoCommittedEntryLost ==
    \A i \in Servers :
        LET s == server[i]
            supporters == {j \in Servers : ~IsLessUpToDate(LastEntry(s), LastEntry(server[j]))}
        IN (CanCampaign(s) /\ IsQuorum(Current(s), supporters)) => IsPrefix(committed, s.log)

\* Paper Fig. 3: no two servers commit different entries at the same index.
StateMachineSafety ==
    \A i \in Servers : server[i].commitIndex <= Len(committed) /\
        SubSeq(server[i].log, 1, server[i].commitIndex) = SubSeq(committed, 1, server[i].commitIndex)

\* A leader's log contains at most one uncommitted configuration.
OneMembershipChange ==
    \A i \in Servers : server[i].role.kind = "leader" =>
        Cardinality({at \in 1..Len(server[i].membership) : server[i].membership[at].index > Len(committed)}) <= 1

\* Dissertation 6.4: a read returns the effect of every write that was committed before the read began.
LinearizableReads == staleReads = {}

=============================================================================
