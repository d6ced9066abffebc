------------------------------- MODULE model --------------------------------
(* Bounds raft.tla, so that TLC can visit all states. tests/spec/models.ts sets the bounds. *)
EXTENDS raft

CONSTANTS
    PreVote,
    DisksAreLate,
    HasLeader,         \* Whether the model begins with a leader of term 1, whose first entry all servers have.
    LogsConflict,      \* Whether the model begins as in Fig. 8 (b) of the paper.
    TermMax,
    LogLengthMax,      \* Clients and membership changes append no entry beyond this length.
    RestartsMax,
    ChangesMax,        \* Membership changes.
    RoundsMax,         \* Heartbeat rounds of each leader.
    ReadsMax,
    StepDownsMax,
    HintsMax,          \* Reports, true or forged, that the port of the leader is closed.
    TransfersMax,
    SnapshotsMax

VARIABLE used  \* How often each limited action has occurred.

Uses(name, max) == used[name] < max /\ used' = [used EXCEPT ![name] = @ + 1]

\* Rejections only make a server give up or send other entries. The network loses them, which is always possible.
IsUseful(m) ==
    m.kind \in {"vote-response", "pre-vote-response", "append-response"} => m.answer \in {"granted", "accepted"}

\* A leader sends everything that it can send at once. The network can delay it, so no behaviour is lost, and there are
\* no states that differ only in what was sent.
SentAtOnce(s) ==
    {m \in s.sent : IsUseful(m)} \cup
    (IF s.role.kind # "leader" THEN {}
     ELSE {AppendRequest(s, range[1], range[2], range[3]) :
               range \in {one \in (DOMAIN s.role.followers) \X (1..LastIndex(s)) \X (1..LastIndex(s)) :
                              one[2] <= one[3] /\ CanSendAppend(s, one[1], one[2], one[3])}})

\* If a follower or a candidate crashes before its disk has the result of a step, nothing of that step remains: its
\* messages waited for the disk. So only the leader needs a disk that is behind its memory. With `DisksAreLate`, all have
\* one; this finds messages that do not wait.
HasFastDisk(s) == used.restarts = RestartsMax \/ (s.role.kind # "leader" /\ ~DisksAreLate)

\* Most messages change nothing when they are delivered again.
ChangesSomething(s) ==
    ~(/\ [s EXCEPT !.sent = {}] = server[s.me]
      /\ \A m \in s.sent : IsUseful(m) => m \in messages)

HasRoom(i) == LastIndex(server[i]) < LogLengthMax

\* All groups of voters without learners, and the present voters with a learner.
Targets(current) ==
    {NewConfiguration(voters, {}, {}) : voters \in SUBSET Servers \ {{}}} \cup
    {NewConfiguration(current.voters, {}, {learner}) : learner \in Servers \ current.voters}

LimitedStep(i) ==
    \/ Restart(i, disk[i], disk[i].baseIndex) /\ Uses("restarts", RestartsMax)
    \/ HasRoom(i) /\ Uses("changes", ChangesMax) /\
           \E target \in Targets(Current(server[i])) : ChangeMembership(i, target)
    \/ RequestRead(i, used.reads) /\ Uses("reads", ReadsMax)
    \/ RequestReadIndex(i, used.reads, {used.reads}) /\ Uses("reads", ReadsMax)
    \/ ForgetLeader(i) /\ Uses("hints", HintsMax)
    \/ StepDown(i) /\ Uses("stepDowns", StepDownsMax)
    \/ Uses("transfers", TransfersMax) /\ \E j \in Servers : StartTransfer(i, j)
    \/ Uses("snapshots", SnapshotsMax) /\ \E index \in 1..LogLengthMax : Compact(i, index)

UnlimitedStep(i) ==
    \/ \E m \in {one \in messages : one.to = i} :
           ReceiveMessage(i, m, server[i].role.kind = "leader", FALSE)
    \/ server[i].term < TermMax /\ ElectionTimeout(i, PreVote)
    \/ HasRoom(i) /\ Propose(i, 1)
    \/ HasRoom(i) /\ ContinueChange(i, None)
    \/ server[i].role.kind = "leader" /\ server[i].role.round < RoundsMax /\
           \E attachesReads \in BOOLEAN : SendHeartbeats(i, attachesReads)
    \/ server[i].term < TermMax /\ SendTimeoutNow(i)
    \/ \E j \in Servers : SnapshotsMax > 0 /\ server[i].role.kind = "leader" /\ server[i].baseIndex > 0 /\
           SendSnapshot(i, j, server[i].baseIndex)
    \/ \E m \in messages : m.kind = "snapshot-request" /\ Install(i, m.snapshot)
    \/ disk[i] # Persistent(server[i]) /\ Persisted(i, Persistent(server[i]), waiting[i])
    \/ server[i].role.kind = "leader" /\ server[i].durableIndex < Len(disk[i].log) /\
           Durable(i, [index |-> Len(disk[i].log), term |-> TermOf(disk[i].log, Len(disk[i].log))])

\* Paper Fig. 8 (b): `a` led term 1, `b` led term 2, and each has an entry that no other server has.
ConflictInit ==
    \E a, b \in Servers :
        /\ a # b
        /\ disk = [i \in Servers |-> [EmptyDisk(i) EXCEPT !.term = 2, !.votedFor = b,
               !.log = IF i = a THEN <<PlainEntry(1)>> ELSE IF i = b THEN <<PlainEntry(2)>> ELSE <<>>]]
        /\ server = [i \in Servers |-> StartedServer(i, disk[i], 0)]
        /\ leaders = {[term |-> 1, id |-> a], [term |-> 2, id |-> b]}
        /\ waiting = [i \in Servers |-> {}]
        /\ messages = {}
        /\ committed = <<>>
        /\ staleReads = {}

LeaderInit ==
    \E a \in InitialVoters :
        LET log == <<PlainEntry(1)>>
            role == [kind |-> "leader", firstIndexOfTerm |-> 1, round |-> 0, pending |-> {}, confirming |-> None,
                     transfer |-> None,
                     followers |-> [j \in InitialVoters \ {a} |-> [InitialProgress EXCEPT !.matchIndex = 1]]]
            Started(i) == StartedServer(i, disk[i], 1)
        IN /\ disk = [i \in Servers |-> [EmptyDisk(i) EXCEPT !.term = 1, !.votedFor = a, !.log = log]]
           /\ server = [i \in Servers |-> IF i = a THEN [Started(i) EXCEPT !.role = role] ELSE Started(i)]
           /\ leaders = {[term |-> 1, id |-> a]}
           /\ waiting = [i \in Servers |-> {}]
           /\ messages = {}
           /\ committed = log
           /\ staleReads = {}

ModelInit ==
    /\ IF LogsConflict THEN ConflictInit ELSE IF HasLeader THEN LeaderInit ELSE Init
    /\ used = [restarts |-> 0, changes |-> 0, reads |-> 0, stepDowns |-> 0, hints |-> 0,
               transfers |-> 0, snapshots |-> 0]

ModelNext == \E i \in Servers : LimitedStep(i) \/ (UnlimitedStep(i) /\ UNCHANGED used)

ModelSpec == ModelInit /\ [][ModelNext]_<<vars, used>>

Symmetry == Permutations(InitialVoters) \cup Permutations(Servers \ InitialVoters)

\* tests/spec/main.ts uses this as an invariant, to compare the logs that are possible here and in atomic.tla.
PrintLogs ==
    \A count \in 0..Len(committed) :
        PrintT(ToString(<<"logs", [i \in Servers |-> server[i].log], SubSeq(committed, 1, count)>>))

=============================================================================
