/** Tests how the web UI shows a log entry's path through the cluster. */
import { expect, test } from "bun:test";
import { inCausalOrder, journeyOf } from "../../../src/page/model/journey.ts";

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
  const progress = [0, 1].map((n) => ({
    at: n,
    last: n,
    durable: n,
    commit: n,
    applied: n,
    followers: [],
  }));
  const recording = { nodes: [{ id: 1, progress, entries: new Map(), termOf: () => 1 }] };
  expect(journeyOf(recording, 1, { at: 1, writes: [] }).nodes).toMatchObject([
    { isLeader: true, committed: 1 },
  ]);
});
