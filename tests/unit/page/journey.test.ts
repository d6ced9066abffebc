/** Tests how the web UI shows a log entry's path through the cluster. */
import { expect, test } from "bun:test";
import { inCausalOrder, journeyOf } from "../../../src/page/model/journey.ts";
import { feedMessage, recordingOf, stateMessage } from "./hand-recording.ts";

test("a node in a commit's quorum is shown as durable no later than the commit, despite clock skew", () => {
  const steps = (
    node: number,
    [received, durable, committed]: readonly [number, number, number],
  ) => ({
    ...{ node, isLeader: node === 2, received, durable, committed, applied: committed },
  });
  const recorded = [steps(1, [1, 9, 12]), steps(2, [0, 5, 6.7]), steps(3, [-1, 7.2, 6])];
  const { nodes, quorum } = inCausalOrder(recorded, [3]);
  expect(quorum).toEqual([2, 3]);
  expect(nodes).toEqual([recorded[0]!, recorded[1]!, steps(3, [0, 6.7, 6.7])]);
});

test("a single node is shown as the leader in an entry's path, even though it has no followers", () => {
  const events = [0, 1].map((n) => ({
    ...{ kind: "progress", at: n, last: n, durable: n, commit: n, applied: n, followers: [] },
  }));
  const recording = recordingOf(feedMessage(1, 1, { events }));
  expect(journeyOf(recording, 1, { at: 1, writes: [] }).nodes).toMatchObject([
    { isLeader: true, committed: 1 },
  ]);
});

test("an isolated leader's entry is not shown as committed when another entry takes its index", () => {
  const progress = (at: number, last: number, commit: number, followers = []) => ({
    ...{ kind: "progress", at, last, durable: last, commit, applied: commit, followers },
  });
  const put = { index: 1, term: 1, operation: "put", key: "color" };
  const noop = { index: 1, term: 2, operation: "noop", key: null };
  const truncated = { kind: "report", at: 30, entries: { from: 1, to: 1 } };
  const acknowledged = [{ node: 3, sent: 1, acknowledged: 1 }];
  const recording = recordingOf(
    stateMessage(1, 0, { role: "leader", term: 1 }),
    feedMessage(1, 10, { events: [progress(0, 0, 0), progress(10, 1, 0)], entries: [put] }),
    feedMessage(2, 21, {
      events: [progress(0, 0, 0), progress(20, 1, 0), progress(21, 1, 1, acknowledged)],
      entries: [noop],
    }),
    feedMessage(1, 31, { events: [truncated, progress(30, 0, 0), progress(31, 1, 1)] }),
  );
  const journeyAt = (at: number) => journeyOf(recording, 1, { at, writes: [] });
  expect(journeyAt(15)).toMatchObject({ operation: "put", conflicting: null, quorum: [] });
  expect(journeyAt(15).nodes).toMatchObject([
    { isLeader: true, received: 10 },
    { isLeader: false, received: null },
  ]);
  for (const [at, received] of [
    [25, null],
    [35, 31],
  ])
    expect(journeyAt(at)).toMatchObject({
      operation: "noop",
      conflicting: { operation: "put", term: 1 },
      nodes: [{ received }, { committed: 21 }],
    });
});
