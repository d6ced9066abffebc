/** Raft steps: a follower that receives a batch, and a leader from commands to their commit. */
import { logIndex, millis, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { AppendRequest, AppendResponse, Message } from "../../../src/raft/message.ts";
import { drainEffects, step } from "../../../src/raft/raft.ts";
import { createRaftState, defaultRaftTiming, type RaftState } from "../../../src/raft/state.ts";
import { firstTerm, Puts, type PutsOptions } from "../puts.ts";
import { type Bench, type Case, microCase } from "./case.ts";

/** Batch size under 64 clients. */
export const batchEntries = 37;
/** Batches per run: the window of a leader. */
const batches = 64;
/** Log length at which the log is compacted, as after a snapshot. */
const logEntriesMax = 100_000;
const puts: PutsOptions = { keys: 10_000, valueBytes: 64, order: "chance" };
const now = millis(1000);
const [me, other, third] = [nodeId(1), nodeId(2), nodeId(3)];

export const raftCases = (): readonly Case[] => [
  microCase({
    name: `raft: a follower appends a batch of ${batchEntries}`,
    times: batches,
    make: followerAppends,
  }),
  microCase({
    name: `raft: a leader proposes ${batchEntries} commands and sends them to two`,
    times: batches,
    make: leaderProposes,
  }),
  microCase({
    name: "raft: a leader receives a response and commits a batch",
    times: batches,
    make: leaderReceives,
  }),
];

function followerAppends(): Bench<readonly AppendRequest[]> {
  const state = newState();
  const source = new Puts(puts);
  return {
    prepare: () => {
      compact(state);
      return Array.from({ length: batches }, () => appendRequest(source));
    },
    work: (requests) => {
      for (const message of requests) {
        step(state, now, { kind: "message", message });
        state.log.drainUnrecorded();
        drainEffects(state);
      }
    },
  };
}

function leaderProposes(): Bench<readonly (readonly Uint8Array[])[]> {
  const leading = leaderAfterElection();
  return {
    prepare: () => newBatches(leading),
    work: (all) => {
      for (const batch of all) propose(leading, batch);
    },
  };
}

function leaderReceives(): Bench<readonly Message[]> {
  const leading = leaderAfterElection();
  return {
    prepare: () => answersToBatches(leading),
    work: (answers) => {
      for (const message of answers) {
        step(leading.state, now, { kind: "message", message });
        drainEffects(leading.state);
      }
    },
  };
}

function appendRequest(source: Puts): AppendRequest {
  const before = source.next - 1;
  const previous = before === 0 ? zeroEntryId : { index: logIndex(before), term: firstTerm };
  const entries = source.entries(batchEntries);
  const commit = previous.index;
  const ends = { from: other, to: me };
  return {
    kind: "append-request",
    ...ends,
    term: firstTerm,
    previous,
    entries,
    commitIndex: commit,
  };
}

type Leading = { readonly state: RaftState; readonly source: Puts };

/** A leader whose first entry is committed. */
function leaderAfterElection(): Leading {
  const state = newState();
  step(state, now, { kind: "start" });
  step(state, state.electionDeadline, { kind: "tick" });
  const ends = { from: other, to: me, term: state.term } as const;
  step(state, now, {
    kind: "message",
    message: { kind: "vote-response", ...ends, answer: "granted" },
  });
  step(state, now, { kind: "flush" });
  settle({ state, source: new Puts(puts) });
  return { state, source: new Puts(puts) };
}

/** Marks all entries as durable on all nodes, and compacts the log. */
function settle({ state }: Leading): void {
  step(state, now, { kind: "durable", last: state.log.last });
  for (const message of [answerOf(other, state), answerOf(third, state)]) {
    step(state, now, { kind: "message", message });
  }
  drainEffects(state);
  compact(state);
}

const answerOf = (from: typeof other, state: RaftState): AppendResponse => {
  const answer = { kind: "accepted", index: state.log.lastIndex } as const;
  return { kind: "append-response", from, to: me, term: state.term, answer };
};

function newBatches(leading: Leading): readonly (readonly Uint8Array[])[] {
  settle(leading);
  const body = (): Uint8Array => leading.source.entry().body as Uint8Array;
  return Array.from({ length: batches }, () => Array.from({ length: batchEntries }, body));
}

function propose({ state }: Leading, commands: readonly Uint8Array[]): void {
  step(state, now, { kind: "propose", commands });
  step(state, now, { kind: "flush" });
  state.log.drainUnrecorded();
  drainEffects(state);
}

/**
 * One follower's response for each batch of a full window: together with the leader, that is a
 * majority.
 */
function answersToBatches(leading: Leading): readonly Message[] {
  const { state } = leading;
  const answers = newBatches(leading).map((batch) => {
    propose(leading, batch);
    return answerOf(other, state);
  });
  step(state, now, { kind: "durable", last: state.log.last });
  drainEffects(state);
  return answers;
}

function newState(): RaftState {
  const voters = [me, other, third];
  return createRaftState(
    { me, timing: defaultRaftTiming, appendBytesMax: 59_000, preVote: false },
    {
      hardState: { term: firstTerm, votedFor: null },
      ...{ base: zeroEntryId, entries: [], commitIndex: logIndex(0) },
      configuration: { voters, outgoing: [], learners: [] },
    },
    seededRandom(1),
  );
}

function compact(state: RaftState): void {
  if (state.log.lastIndex - state.log.base.index < logEntriesMax) return;
  state.log.drainUnrecorded();
  step(state, now, { kind: "compact-log", compactIndex: state.commitIndex });
}
