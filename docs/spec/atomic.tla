------------------------------- MODULE atomic -------------------------------
(***************************************************************************)
(* A coarser version of raft.tla that allows larger models. Here a         *)
(* request, its handler, the disk write and the response form a single     *)
(* step. model.tla uses a separate step for each, which produces too many  *)
(* states to check elections, restarts and membership changes together.    *)
(*                                                                         *)
(* The steps use the handlers from raft.tla. Any combination of logs that  *)
(* is reachable in raft.tla is also reachable here, with at least the same *)
(* entries committed. Therefore any violation in raft.tla is also a        *)
(* violation here. The argument is as follows:                             *)
(*                                                                         *)
(* 1. Acknowledgements arrive immediately. A late one only delays commits, *)
(*    and anything that a leader can do before a commit it can also do     *)
(*    afterward.                                                           *)
(* 2. Votes arrive immediately. A candidate that is waiting for votes      *)
(*    changes nothing, and neither does a new leader that has not acted    *)
(*    yet.                                                                 *)
(* 3. Steps that only raise a term or use up a vote are omitted. These are *)
(*    election timeouts that win no vote, rejections and heartbeats. Such  *)
(*    a step can only restrict what a server does next. As a result, an    *)
(*    election starts with its first vote, and can skip terms.             *)
(* 4. Only leaders have a commit index. A follower's commit index only     *)
(*    disables steps: it prevents entries from being replaced, and a       *)
(*    removed voter from campaigning.                                      *)
(* 5. An append request contains the log starting from its first entry. If *)
(*    a server has the entry that precedes a shorter request, it also has  *)
(*    all earlier entries (LogMatching, RequestMatching).                  *)
(* 6. A leader can resend its requests for as long as it is the leader.    *)
(*    `messages` therefore holds only the last requests of former leaders, *)
(*    excluding any that the receiver would reject or has already applied. *)
(* 7. Disk writes complete immediately, except on a leader that is going   *)
(*    to crash and lose entries. Starting with the first such entry, that  *)
(*    leader's disk writes nothing, and it takes only steps that do not    *)
(*    wait for the disk. `RestartsMax` limits the number of these crashes. *)
(*    Any other crash loses only votes and knowledge of commits, so points *)
(*    3 and 4 cover any number of them.                                    *)
(* 8. Once no further election is possible in a term, that term's votes    *)
(*    and leader are discarded.                                            *)
(*                                                                         *)
(* Pre-votes and leadership transfers only affect when an election starts, *)
(* and here an election can start at any time. Reads and snapshots are     *)
(* checked in model.tla.                                                   *)
(***************************************************************************)
EXTENDS model

\* With two changes, a removed follower could be added back, and a delayed acknowledgement from
\* before its removal would count again.
ASSUME ChangesMax <= 1

IsLeader(s) == s.role.kind = "leader"

\* In this module, `s.durableIndex` tracks what is on disk, and the `disk` variable never changes.
HasFailedDisk(s) == s.durableIndex < LastIndex(s)

\* Points 4 and 7: the part of a server's state that is kept after a step.
Remaining(s) ==
    [s EXCEPT !.sent = {},
              !.confirmedIndex = 0,
              !.commitIndex = IF IsLeader(s) THEN @ ELSE 0,
              !.role = IF s.role.kind = "follower" THEN [kind |-> "follower", leader |-> None] ELSE @]

\* A leader can step down at any time.
AsFollower(s) == IF IsLeader(s) THEN Remaining(BecomeFollower(s, None)) ELSE s

\* Points 5 and 6.
AppendRequests(s) ==
    IF ~IsLeader(s) THEN {}
    ELSE {[AppendRequest(s, j, 1, LastIndex(s)) EXCEPT !.commitIndex = 0] : j \in DOMAIN s.role.followers}

IsObsolete(m, receiver) ==
    m.term < receiver.term \/ (m.term = receiver.term /\ IsPrefix(m.entries, receiver.log))

\* Point 8: TRUE if no server can still take part in the election for `term`.
IsDecided(term, servers) ==
    \A i \in Servers : servers[i].term > term \/ (servers[i].term = term /\ servers[i].role.kind # "candidate")

\* Finishes a step. `changed` contains the new states of one or two servers.
Finish(changed, startedChanges) ==
    LET CanFail(i) == /\ used.restarts < RestartsMax
                      /\ IsLeader(changed[i])
                      /\ ~HasFailedDisk(server[i])
                      /\ LastIndex(changed[i]) > LastIndex(server[i])
    IN \E failing \in {None} \cup {i \in DOMAIN changed : CanFail(i)} :
        LET DurableIndex(i) ==
                IF i = failing \/ HasFailedDisk(server[i]) THEN server[i].durableIndex ELSE LastIndex(changed[i])
            next == TLCEval([i \in Servers |->
                IF i \notin DOMAIN changed THEN server[i]
                ELSE Remaining(AdvanceCommitIndex([changed[i] EXCEPT !.durableIndex = DurableIndex(i)]))])
            CanSendAgain(m) ==
                IsLeader(next[m.from]) /\ next[m.from].term = m.term /\ m.to \in DOMAIN next[m.from].role.followers
            last == {m \in UNION {AppendRequests(server[i]) : i \in DOMAIN changed} : ~CanSendAgain(m)}
            leading == {i \in DOMAIN changed : IsLeader(next[i])}
            committing == {i \in leading : next[i].commitIndex > Len(committed) /\ IsPrefix(committed, next[i].log)}
        IN /\ server' = [i \in Servers |->
                  IF IsDecided(next[i].term, next) THEN [next[i] EXCEPT !.votedFor = None] ELSE next[i]]
           /\ messages' = {m \in messages \cup last : ~IsObsolete(m, next[m.to])}
           /\ leaders' = {one \in leaders \cup {[term |-> next[i].term, id |-> i] : i \in leading} :
                              ~IsDecided(one.term, next)}
           /\ committed' = IF committing = {} THEN committed
                           ELSE LET i == CHOOSE one \in committing : TRUE
                                IN SubSeq(next[i].log, 1, next[i].commitIndex)
           /\ used' = [used EXCEPT !.restarts = @ + IF failing = None THEN 0 ELSE 1,
                                   !.changes = @ + startedChanges]
           /\ UNCHANGED <<disk, waiting, staleReads>>

-----------------------------------------------------------------------------
(* Steps                                                                   *)

\* The receiver of the vote request `m` votes for `candidate`.
GrantVote(candidate, m) ==
    LET voter == TLCEval(OnMessage(AsFollower(server[m.to]), m, FALSE, FALSE))
        response == CHOOSE one \in voter.sent : TRUE
    IN /\ ~HasFailedDisk(server[m.to])
       /\ response.answer = "granted"
       /\ Finish(m.to :> voter @@ m.from :> OnMessage(candidate, response, FALSE, FALSE), 0)

CampaignIn(term, s) == OnElectionTimeout([s EXCEPT !.term = term - 1], FALSE)

\* Server `i` starts a campaign and receives its first vote, or wins immediately as the only voter.
StartElection(i) ==
    /\ ~HasFailedDisk(server[i])
    /\ CanCampaign(AsFollower(server[i]))
    /\ \E term \in (server[i].term + 1)..TermMax :
           LET candidate == TLCEval(CampaignIn(term, AsFollower(server[i])))
           IN IF IsLeader(candidate) THEN Finish(i :> candidate, 0)
              ELSE \E m \in candidate.sent : GrantVote(candidate, m)

\* A candidate collects another vote, which can be necessary in a joint configuration.
ContinueElection(i) ==
    /\ server[i].role.kind = "candidate"
    /\ \E m \in CampaignIn(server[i].term, server[i]).sent :
           m.to \notin DOMAIN server[i].role.votes /\ GrantVote(server[i], m)

\* The receiver of `m` appends the entries up to `to`. If the sender is still the leader, it
\* receives the acknowledgement in the same step.
Replicate(m, to) ==
    LET follower == TLCEval(OnMessage(server[m.to], [m EXCEPT !.entries = SubSeq(@, 1, to)], FALSE, FALSE))
        response == CHOOSE one \in follower.sent : TRUE
        sender == TLCEval(OnMessage(server[m.from], response, FALSE, FALSE))
    IN /\ ~HasFailedDisk(server[m.to])
       /\ response.answer = "accepted"
       /\ IF response.term = server[m.from].term /\ sender # server[m.from]
          THEN Finish(m.to :> follower @@ m.from :> sender, 0)
          ELSE follower.log # server[m.to].log /\ Finish(m.to :> follower, 0)

AppendCommand(i) == Finish(i :> AppendAsLeader(server[i], PlainEntry(server[i].term)), 0)

StartChange(i) ==
    /\ used.changes < ChangesMax
    /\ CanChangeMembership(server[i])
    /\ \E target \in Targets(Current(server[i])) \ {Current(server[i])} :
           Finish(i :> StartMembershipChange(server[i], target), 1)

FinishChange(i) ==
    LET next == ContinueMembershipChange(server[i], None)
    IN LastIndex(next) > LastIndex(server[i]) /\ Finish(i :> next, 0)

\* A leader loses the entries that its disk has not written.
LoseEntries(i) ==
    LET s == server[i]
        recovered == Persistent(ReplaceLog(s, s.durableIndex + 1, SubSeq(s.log, 1, s.durableIndex)))
    IN HasFailedDisk(s) /\ Finish(i :> StartedServer(i, recovered, 0), 0)

AtomicStep(i) ==
    \/ StartElection(i)
    \/ ContinueElection(i)
    \/ LoseEntries(i)
    \/ IsLeader(server[i]) /\ HasRoom(i) /\ (AppendCommand(i) \/ StartChange(i) \/ FinishChange(i))

AtomicNext ==
    \/ \E i \in Servers : AtomicStep(i)
    \/ \E m \in messages \cup UNION {AppendRequests(server[i]) : i \in Servers} :
           \E to \in 1..Len(m.entries) : Replicate(m, to)

AtomicSpec == ModelInit /\ [][AtomicNext]_<<vars, used>>

\* If a server and a request in the network have an entry with the same index and term, they are equal up to that entry.
RequestMatching ==
    \A m \in messages : \A i \in Servers : \A k \in 1..Min(Len(m.entries), LastIndex(server[i])) :
        m.entries[k].term = server[i].log[k].term => SubSeq(m.entries, 1, k) = SubSeq(server[i].log, 1, k)

=============================================================================
