------------------------------- MODULE trace --------------------------------
(***************************************************************************)
(* Checks that recorded runs of src/raft are valid behaviors of raft.tla.  *)
(*                                                                         *)
(* The `recorded` module is generated for each check. It extends `raft`    *)
(* and defines `Traces`, the runs captured by tests/support/spec/raft-recorder.ts. *)
(* Each line of a run contains an action from raft.tla, its arguments, the *)
(* messages that the server sent, and the server's resulting state. The    *)
(* action must be enabled, and must produce exactly that result. Otherwise *)
(* TLC prints the difference and stops checking that run.                  *)
(***************************************************************************)
EXTENDS recorded

VARIABLES
    trace,   \* Index of the current run.
    at,      \* Index of the next line in that run.
    written  \* Each server's unsynced writes, oldest first, as [state, waiting].

Run == Traces[trace]
Line == Run.lines[at]
Server == Line[1]
Action == Line[2]
Arguments == Line[3]
SentMessages == Line[4]  \* Each is <<summary, whether a server will receive it>>.
After == Line[5]         \* The resulting state, or <<>> if the step continues on the next line.

\* The fields of a message that the recorder writes.
Summary(m) ==
    CASE m.kind \in {"pre-vote-request", "vote-request"} ->
             <<m.kind, m.to, m.term, m.lastEntry.index, m.lastEntry.term>>
      [] m.kind \in {"pre-vote-response", "vote-response"} -> <<m.kind, m.to, m.term, m.answer>>
      [] m.kind = "append-request" ->
             <<m.kind, m.to, m.term, m.previous.index, m.previous.term, Len(m.entries), m.commitIndex>>
      [] m.kind = "append-response" -> <<m.kind, m.to, m.term, m.answer, m.index>>
      [] m.kind = "heartbeat" -> <<m.kind, m.to, m.term, m.round, m.commitIndex>>
      [] m.kind = "heartbeat-response" -> <<m.kind, m.to, m.term, m.round, m.matchIndex>>
      [] m.kind \in {"timeout-now", "snapshot-response"} -> <<m.kind, m.to, m.term>>
      [] m.kind = "read-index-request" -> <<m.kind, m.to, m.term, m.id>>
      [] m.kind = "read-index-response" -> <<m.kind, m.to, m.term, m.id, m.index>>

\* Compares a value from the specification with the recorded one, and prints both if they differ.
IsEqual(name, specification, code) ==
    IF specification = code THEN TRUE ELSE PrintT(<<"difference", trace, at, name, specification, code>>) /\ FALSE

RoleOf(s) ==
    CASE s.role.kind = "follower" -> <<"follower", s.role.leader>>
      [] s.role.kind = "leader" -> <<"leader", s.role.round>>
      [] OTHER -> <<s.role.kind, Cardinality(Granting(s))>>

Followers(s) ==
    IF s.role.kind # "leader" THEN {}
    ELSE {<<j, s.role.followers[j].matchIndex, s.role.followers[j].acknowledgedRound>> : j \in DOMAIN s.role.followers}

HasRecordedState(s) ==
    /\ IsEqual("term", s.term, After[1])
    /\ IsEqual("votedFor", s.votedFor, After[2])
    /\ IsEqual("role", RoleOf(s), After[3])
    /\ IsEqual("log", <<s.baseIndex, LastIndex(s), TermOf(s.log, LastIndex(s))>>, After[4])
    /\ IsEqual("commitIndex", s.commitIndex, After[5])
    /\ IsEqual("confirmedIndex", s.confirmedIndex, After[6])
    /\ IsEqual("durableIndex", s.durableIndex, After[7])
    /\ IsEqual("followers", Followers(s), After[8])
    /\ IsEqual("configuration", <<Current(s).voters, Current(s).outgoing, Current(s).learners>>, After[9])

\* Overrides IsRelevant in raft.tla, so that a step is allowed only if it matches the recording.
IsRecorded(s) ==
    /\ IsEqual("messages", {Summary(m) : m \in s.sent}, {sent[1] : sent \in SentMessages})
    /\ IF After = <<>> THEN TRUE ELSE HasRecordedState(s)
    /\ IsEqual("reads", {<<r.read.id, r.index>> : r \in s.readsReady}, Line[6])

\* Overrides Sent in raft.tla. Messages that no server will receive are dropped immediately.
ReceivedLater(s) == {m \in s.sent : <<Summary(m), TRUE>> \in SentMessages}

\* These operators reconstruct the snapshot message that a line describes. The replica sends
\* snapshots outside of src/raft, so sending them is not recorded.
Snapshot(index) == SubSeq(committed, 1, index)
IsSnapshotMessage == Arguments.message[1] \in {"snapshot-request", "snapshot-response"}
SnapshotMessage ==
    [kind |-> Arguments.message[1], from |-> Arguments.from, to |-> Server, term |-> Arguments.message[3],
     snapshot |-> IF Arguments.message[1] = "snapshot-response" THEN None
                  ELSE [log |-> Snapshot(Arguments.message[4]), configuration |-> None]]

\* Overrides AfterReceipt in raft.tla. A message is dropped after its last delivery.
StillReceivedLater(m) == IF Arguments.isLast THEN messages \ {m} ELSE messages

\* The steps of a wiped server are not recorded, so the line contains the whole message.
ReceiveFromWiped(i) ==
    /\ Arguments.hasRecentLeader \in HasRecentLeader(server[i])
    /\ Complete(i, OnMessage(server[i], Arguments.fromWiped, Arguments.hasRecentLeader, Arguments.resetsProgress), messages)

Receive(i) ==
    IF IsSnapshotMessage
    THEN /\ Arguments.message[1] = "snapshot-request" =>
                [term |-> Arguments.message[3], id |-> Arguments.from] \in leaders
         /\ Complete(i, OnMessage(server[i], SnapshotMessage, FALSE, FALSE), messages)
    ELSE LET sent == {m \in messages : m.from = Arguments.from /\ Summary(m) = Arguments.message}
         IN IF sent # {}
            THEN ReceiveMessage(i, CHOOSE m \in sent : TRUE, Arguments.hasRecentLeader, Arguments.resetsProgress)
            ELSE IF "fromWiped" \in DOMAIN Arguments THEN ReceiveFromWiped(i)
            ELSE IsEqual("messages that can be received from this server",
                         {Summary(m) : m \in {one \in messages : one.from = Arguments.from /\ one.to = i}},
                         {Arguments.message})

\* The states that a crash can leave during a write that changes the disk from `old` to `new`. The
\* term and vote are written first, followed by the entries in order.
PartlyWritten(old, new, lastIndex) ==
    LET first == IF IsPrefix(old.log, new.log) THEN Len(old.log) + 1
                 ELSE CHOOSE k \in 1..Len(new.log) : ~IsPrefix(SubSeq(new.log, 1, k), old.log) /\
                                                     IsPrefix(SubSeq(new.log, 1, k - 1), old.log)
    IN {old, [new EXCEPT !.log = old.log, !.membership = old.membership]} \cup
       (IF lastIndex \notin first..Len(new.log) THEN {}
        ELSE {[new EXCEPT !.log = SubSeq(@, 1, lastIndex),
                          !.membership = SelectSeq(@, LAMBDA item : item.index <= lastIndex)]})

Recoverable(i, lastIndex) ==
    LET states == <<disk[i]>> \o [k \in 1..Len(written[i]) |-> written[i][k].state]
    IN {disk[i]} \cup UNION {PartlyWritten(states[k], states[k + 1], lastIndex) : k \in 1..(Len(states) - 1)}

IsRecovered(state) ==
    /\ state.term = Arguments.term
    /\ state.votedFor = Arguments.votedFor
    /\ Len(state.log) = Arguments.last.index
    /\ TermOf(state.log, Len(state.log)) = Arguments.last.term

\* A server starts from a state that a crash could have left. `Replace` covers a disk that was
\* replaced or has lost synced data.
Start(i) ==
    LET candidates == {state \in Recoverable(i, Arguments.last.index) : IsRecovered(state)}
    IN IF candidates = {} THEN IsEqual("recovered state", {disk[i]}, {Arguments})
       ELSE Restart(i, [(CHOOSE state \in candidates : TRUE) EXCEPT !.baseIndex = Arguments.baseIndex],
                    Arguments.commitIndex)

\* The disk was repaired from other servers, or has lost synced data. The specification does not
\* constrain its contents in that case, so the recorded state is used.
Replace(i) ==
    LET Groups(g) == NewConfiguration(g[1], g[2], g[3])
        Entry(e) == IF e[2] = <<>> THEN PlainEntry(e[1]) ELSE ConfigurationEntry(e[1], Groups(e[2]))
        base == Arguments.baseIndex
        log == Snapshot(base) \o [k \in 1..Len(Arguments.entries) |-> Entry(Arguments.entries[k])]
        membership == <<[index |-> base, configuration |-> Groups(Arguments.configuration)]>>
    IN Restart(i, [term |-> Arguments.term, votedFor |-> Arguments.votedFor, log |-> log, baseIndex |-> base,
                   membership |-> membership \o ConfigurationsIn(log, base + 1, Len(log))], Arguments.commitIndex)

\* Completes the newest pending write that matches the disk's recorded state.
Synced(i) ==
    LET matching == {k \in 1..Len(written[i]) : IsRecovered(written[i][k].state)}
        k == MaxOf(matching)
    IN IF matching = {}
       THEN IsRecovered(disk[i]) /\ UNCHANGED <<vars, written>>
       ELSE /\ Persisted(i, written[i][k].state, written[i][k].waiting)
            /\ written' = [written EXCEPT ![i] = SubSeq(@, k + 1, Len(@))]

RaftStep(i) ==
    CASE Action = "ReceiveMessage" -> Receive(i)
      [] Action = "ElectionTimeout" -> ElectionTimeout(i, Run.preVote)
      [] Action = "ForgetLeader" -> ForgetLeader(i)
      [] Action = "StepDown" -> StepDown(i)
      [] Action = "Propose" -> Propose(i, Arguments)
      [] Action = "SendAppends" -> SendAppends(i, Arguments)
      [] Action = "SendHeartbeats" -> SendHeartbeats(i, Arguments)
      [] Action = "RequestRead" -> RequestRead(i, Arguments)
      [] Action = "RequestReadIndex" -> RequestReadIndex(i, Arguments[1], Arguments[2])
      [] Action = "FailReads" -> FailReads(i)
      [] Action = "ChangeMembership" ->
             ChangeMembership(i, NewConfiguration(Arguments[1], Arguments[2], Arguments[3]))
      [] Action = "ContinueChange" -> ContinueChange(i, Arguments)
      [] Action = "StartTransfer" -> StartTransfer(i, Arguments)
      [] Action = "SendTimeoutNow" -> SendTimeoutNow(i)
      [] Action = "CancelTransfer" -> CancelTransfer(i)
      [] Action = "Compact" -> Compact(i, Arguments)
      [] Action = "Durable" -> Durable(i, Arguments)
      \* The recorder could not map these effects to an action. Comparing them with a no-op reports
      \* them as a difference.
      [] Action = "NoAction" -> Complete(i, server[i], messages)
      [] Action = "Install" ->
             Complete(i, InstallSnapshot(server[i], [log |-> Snapshot(Arguments.index),
                 configuration |-> NewConfiguration(Arguments.configuration[1], Arguments.configuration[2],
                                                    Arguments.configuration[3])]), messages)

DiskStep(i) ==
    CASE Action = "Write" ->
             /\ written' = [written EXCEPT ![i] = Append(@, [state |-> Persistent(server[i]), waiting |-> waiting[i]])]
             /\ UNCHANGED vars
      [] Action = "Synced" -> Synced(i)
      [] Action = "Replace" -> Replace(i) /\ written' = [written EXCEPT ![i] = <<>>]
      [] Action = "Restart" -> Start(i) /\ written' = [written EXCEPT ![i] = <<>>]

TraceInit ==
    /\ trace \in 1..Len(Traces)
    /\ TLCSet(trace, 0)
    /\ at = 1
    /\ written = [i \in Servers |-> <<>>]
    /\ disk = [i \in Servers |-> IF i \in Run.voters THEN Run.start ELSE EmptyDisk(i)]
    /\ server = [i \in Servers |-> StartedServer(i, disk[i], disk[i].baseIndex)]
    /\ waiting = [i \in Servers |-> {}]
    /\ messages = {}
    /\ leaders = {}
    /\ committed = Run.start.log
    /\ staleReads = {}

NextLine ==
    /\ IF Action \in {"Write", "Synced", "Replace", "Restart"}
       THEN DiskStep(Server)
       ELSE RaftStep(Server) /\ UNCHANGED written
    /\ at' = at + 1
    /\ UNCHANGED trace
    /\ TLCSet(trace, at)
    /\ at = Len(Run.lines) => PrintT(<<"accepted", trace>>)

\* TLC evaluates this after NextLine, which stores the line number only if the line was valid.
IsRejected == TLCGet(trace) < at /\ PrintT(<<"rejected", trace, at>>)

TraceNext == at <= Len(Run.lines) /\ (NextLine \/ (IsRejected /\ FALSE /\ UNCHANGED <<vars, trace, at, written>>))

TraceSpec == TraceInit /\ [][TraceNext]_<<vars, trace, at, written>>

\* Each line has at most one successor state, so the position identifies the state.
Position == <<trace, at>>

=============================================================================
