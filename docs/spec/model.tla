------------------------------- MODULE model --------------------------------
(* A finite version of raft.tla that TLC can explore fully. tests/support/spec/models.ts sets the bounds. *)
EXTENDS raft

CONSTANTS
    PreVote,
    DisksAreLate,
    HasLeader,         \* Whether to start with a term 1 leader whose first entry is on all servers.
    LogsConflict,      \* Whether to start in the state of Fig. 8 (b) in the paper.
    TermMax,
    LogLengthMax,      \* Clients and membership changes cannot grow the log beyond this length.
    RestartsMax,
    ChangesMax,        \* Membership changes.
    RoundsMax,         \* Heartbeat rounds per leader.
    ReadsMax,
    StepDownsMax,
    HintsMax,          \* Reports, genuine or forged, that the leader's port is closed.
    TransfersMax,
    SnapshotsMax

VARIABLE used  \* The number of times that each bounded action has occurred.

Uses(name, max) == used[name] < max /\ used' = [used EXCEPT ![name] = @ + 1]

\* A rejection only makes a server give up or send different entries. The model drops all
\* rejections, which is valid because the network can lose any message.
IsUseful(m) ==
    m.kind \in {"vote-response", "pre-vote-response", "append-response"} => m.answer \in {"granted", "accepted"}

\* A leader immediately sends every request that it could send. No behavior is lost, because the
\* network can delay messages. This avoids states that differ only in which messages have been sent.
SentAtOnce(s) ==
    {m \in s.sent : IsUseful(m)} \cup
    (IF s.role.kind # "leader" THEN {}
     ELSE {AppendRequest(s, range[1], range[2], range[3]) :
               range \in {one \in (DOMAIN s.role.followers) \X (1..LastIndex(s)) \X (1..LastIndex(s)) :
                              one[2] <= one[3] /\ CanSendAppend(s, one[1], one[2], one[3])}})

\* If a follower or candidate crashes before a step's result is durable, the step leaves no trace,
\* because its messages were waiting for the disk. Therefore only the leader's disk needs to lag
\* behind its memory. `DisksAreLate` makes all disks lag, which detects messages that fail to wait.
HasFastDisk(s) == used.restarts = RestartsMax \/ (s.role.kind # "leader" /\ ~DisksAreLate)

\* Skips steps that have no effect, which is the case for most duplicate deliveries.
ChangesSomething(s) ==
    ~(/\ [s EXCEPT !.sent = {}] = server[s.me]
      /\ \A m \in s.sent : IsUseful(m) => m \in messages)

HasRoom(i) == LastIndex(server[i]) < LogLengthMax

\* The possible targets of a membership change: any set of voters without learners, or the current
\* voters plus one learner.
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

\* Paper Fig. 8 (b): `a` was the leader of term 1 and `b` was the leader of term 2. Each has an
\* entry that no other server has.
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

\* Prints the reachable logs. tests/support/spec/main.ts uses this as an invariant, to compare this model
\* with atomic.tla.
PrintLogs ==
    \A count \in 0..Len(committed) :
        PrintT(ToString(<<"logs", [i \in Servers |-> server[i].log], SubSeq(committed, 1, count)>>))

=============================================================================
