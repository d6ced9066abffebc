/**
 * Tests the specification in docs/spec/raft.tla. A small model must violate no invariant, and
 * simulated runs must be valid behaviors of the specification. The tests are skipped if Java is
 * missing or TLC cannot be downloaded.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { Message } from "../../../src/raft/message.ts";
import { type RaftInput, step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming, type RaftState, send } from "../../../src/raft/state.ts";
import { RecordedCluster } from "../../simulation/recorded-cluster.ts";
import { lacks } from "../../support/harness/skip.ts";
import { runSeed } from "../../support/simulator/run.ts";
import { runOfModel, smallestModel } from "../../support/spec/models.ts";
import { RaftRecorder, type RaftTrace } from "../../support/spec/raft-recorder.ts";
import { prepareTlc, runTlc, shortRunFlags } from "../../support/spec/tlc.ts";
import { checkTraces } from "../../support/spec/traces.ts";

const tlc = await prepareTlc();
const specTest = test.skipIf(tlc.kind === "unavailable" && lacks(`TLC (${tlc.reason})`, false));

function recordRun(seed: number): RaftTrace {
  let recorder: RaftRecorder | null = null;
  const observe = (world: ConstructorParameters<typeof RaftRecorder>[0]) => {
    recorder = new RaftRecorder(world);
  };
  expect(runSeed(seed, { steps: 400, observe }).failure).toBeNull();
  return must<RaftRecorder>(recorder, "the run was observed").trace;
}

specTest("a small model violates no invariant", async () => {
  const { output } = await runTlc({ ...runOfModel(smallestModel), javaFlags: shortRunFlags });
  expect(output).toContain("No error has been found");
});

specTest("ten runs are behaviours of the specification", async () => {
  const traces = Array.from({ length: 10 }, (_, at) => recordRun(at + 1));
  expect(await checkTraces(traces)).toEqual(traces.map(() => null));
});

specTest("a step with another result is rejected [soak]", async () => {
  const trace = recordRun(3);
  const at = trace.lines.findIndex(({ action }) => action === "Propose");
  const lines = trace.lines.map((line, index) =>
    index === at ? { ...line, arguments: String(Number(line.arguments) + 1) } : line,
  );
  const [description] = await checkTraces([{ ...trace, lines }]);
  expect(description).toContain(`line ${at + 1} of ${lines.length}: Propose`);
  expect(description).toContain("log in the specification, then in the run");
});

type Removal = {
  /** The servers whose reads wait for a heartbeat round that n2 never answers. */
  readonly waiting: readonly number[];
  /** Any other input that the leader receives in the turn in which it appends C-new. */
  readonly arriving: "nothing" | "read" | "repeated-request";
  /**
   * Whether a learner remains. Without a learner, the leader has no followers left and sends no
   * heartbeats.
   */
  readonly keepsLearner: boolean;
  readonly isHeartbeatDue: boolean;
};

/**
 * Records a run in which n1 removes the other voter, n2. The flush that appends C-new completes all
 * reads.
 */
function recordRemoval({ waiting, arriving, keepsLearner, isHeartbeatDue }: Removal): RaftTrace {
  const cluster = new RecordedCluster({ voters: 2, servers: 3 });
  cluster.electFirstServer();
  const learners = keepsLearner ? [3] : [];
  if (keepsLearner) cluster.turn(1, [changeTo([1, 2], learners)]);
  cluster.exchange();
  cluster.turn(1, [changeTo([1], learners)]);
  cluster.turn(2, cluster.take(2, "append-request"));
  if (waiting.includes(2)) cluster.turn(2, [{ kind: "read", readId: 1 }]);
  const requests = cluster.take(1, "read-index-request");
  const reads: RaftInput[] = waiting.includes(1) ? [{ kind: "read", readId: 2 }] : [];
  cluster.turn(1, [...requests, ...reads]);
  expect(cluster.take(2, "read-index-response")).toEqual([]);

  if (isHeartbeatDue) cluster.wait(defaultRaftTiming.heartbeatMs);
  const others: Record<Removal["arriving"], readonly RaftInput[]> = {
    nothing: [],
    read: [{ kind: "read", readId: 3 }],
    "repeated-request": requests,
  };
  const { readsReady } = cluster.turn(1, [
    ...cluster.take(1, "append-response"),
    ...others[arriving],
  ]);
  expect(readsReady.length + cluster.take(2, "read-index-response").length).toBe(
    waiting.length + others[arriving].length,
  );
  return cluster.trace;
}

const changeTo = (voters: readonly number[], learners: readonly number[]): RaftInput => ({
  kind: "change-membership",
  target: { voters: voters.map(nodeId), outgoing: [], learners: learners.map(nodeId) },
  leaving: [],
});

specTest("reads that a membership change completes are accepted", async () => {
  const removals: Removal[] = [];
  for (const waiting of [[], [1], [2], [1, 2]])
    for (const arriving of ["nothing", "read", "repeated-request"] as const)
      for (const keepsLearner of [false, true])
        for (const isHeartbeatDue of [false, true])
          removals.push({ waiting, arriving, keepsLearner, isHeartbeatDue });
  const rejections = await checkTraces(removals.map(recordRemoval));
  const results = removals.map((removal, at) => ({ ...removal, rejection: rejections[at] }));
  expect(results.filter(({ rejection }) => rejection !== null)).toEqual([]);
});

specTest("an effect that belongs to no action is rejected [soak]", async () => {
  const [from, to] = [nodeId(1), nodeId(2)];
  const mistakes: Record<string, (state: RaftState) => void> = {
    messages: (state) => {
      const index = state.commitIndex;
      send(state, { kind: "read-index-response", from, to, term: state.term, id: 1, index });
    },
    reads: (state) => {
      state.effects.readsReady.push({ readId: 1, index: state.commitIndex });
    },
    confirmedIndex: (state) => {
      state.confirmedIndex = state.commitIndex;
    },
  };
  const traces = Object.values(mistakes).map((mistake) => {
    let isWrong = false;
    const cluster = new RecordedCluster({
      ...{ voters: 2, servers: 2 },
      step: (state, now, input) => {
        step(state, now, input);
        if (isWrong) mistake(state);
      },
    });
    cluster.electFirstServer();
    isWrong = true;
    cluster.turn(1, []);
    return cluster.trace;
  });
  expect(await checkTraces(traces)).toEqual(
    Object.keys(mistakes).map((name) => expect.stringContaining(`${name} in the specification`)),
  );
});

specTest("only a non-member may be heard after it is wiped [soak]", async () => {
  const envelope = { from: nodeId(2), to: nodeId(1), term: term(2) };
  const [lastEntry, index] = [zeroEntryId, logIndex(1)];
  const messages: readonly Message[] = [
    { ...envelope, kind: "pre-vote-request", lastEntry },
    { ...envelope, kind: "pre-vote-response", answer: "stale-term" },
    { ...envelope, kind: "vote-request", lastEntry, reason: "timeout" },
    { ...envelope, kind: "vote-request", lastEntry, reason: "transfer" },
    { ...envelope, kind: "vote-response", answer: "granted" },
    { ...envelope, kind: "append-response", answer: { kind: "accepted", index } },
    { ...envelope, kind: "heartbeat-response", round: 1, matchIndex: index },
    { ...envelope, kind: "read-index-request", id: 1 },
  ];
  const record = (message: Message, sender: "member" | "removed" | "removed-not-wiped") => {
    const cluster = new RecordedCluster({ voters: 1, servers: 2 });
    cluster.electFirstServer();
    cluster.turn(1, [changeTo([1], [2])]);
    if (sender !== "removed-not-wiped") cluster.markAsWiped(2);
    if (sender !== "member") cluster.turn(1, [changeTo([1], [])]);
    cluster.turn(1, [{ kind: "message", message }]);
    return cluster.trace;
  };
  const allowed = messages.map((message) => record(message, "removed"));
  const forbidden = [
    ...messages.map((message) => record(message, "member")),
    ...messages.map((message) => record(message, "removed-not-wiped")),
    record({ ...envelope, kind: "timeout-now" }, "removed"),
  ];
  expect(await checkTraces([...allowed, ...forbidden])).toEqual([
    ...allowed.map(() => null),
    ...forbidden.map(() => expect.stringContaining("messages that can be received")),
  ]);
});

specTest("a step with thousands of entries is checked [soak]", async () => {
  const cluster = new RecordedCluster({ voters: 1, servers: 1 });
  cluster.electFirstServer();
  const commands = Array.from({ length: 3000 }, () => new Uint8Array(1));
  cluster.turn(1, [{ kind: "propose", commands }]);
  expect(await checkTraces([cluster.trace])).toEqual([null]);
});

specTest("a sync in the same turn releases what waits only for the term [soak]", async () => {
  const record = (kind: Message["kind"], syncs: readonly "sync"[]): RaftTrace => {
    const cluster = new RecordedCluster({ voters: 3, servers: 3 });
    cluster.slowDisks.add(2);
    cluster.wait(defaultRaftTiming.electionMsMax);
    cluster.turn(1, [{ kind: "tick" }]);
    for (const id of [2, 3]) cluster.turn(id, cluster.take(id, "vote-request"));
    cluster.turn(1, cluster.take(1, "vote-response"));
    // The sync covers n2's term and vote, but not the new entry.
    const received = [...cluster.take(2, "heartbeat"), ...cluster.take(2, "append-request")];
    const { messages } = cluster.turn(2, [...received, ...syncs]);
    const message = must(
      messages.find((m) => m.kind === kind),
      "n2 has responded",
    );
    cluster.turn(1, [{ kind: "message", message }]);
    return cluster.trace;
  };
  const tooEarly = expect.stringContaining("messages that can be received");
  expect(
    await checkTraces([
      record("heartbeat-response", ["sync"]),
      record("heartbeat-response", []),
      record("append-response", ["sync"]),
    ]),
  ).toEqual([null, tooEarly, tooEarly]);
});
