/** The path of a log entry through the cluster, as the web UI shows it. */
import { expect, test } from "bun:test";
import { inCausalOrder, journeyOf } from "../../../src/page/model/journey.ts";

test("a node that counted for a commit has the entry on its disk before it, whatever its clock says", () => {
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

test("the only node of a cluster is the leader in the way of an entry, although it has no followers", () => {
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
