/** Tests leaders and elections in a cluster whose terms and node IDs have reached two digits. */
import { expect, test } from "bun:test";
import { clusterAt } from "../../../src/page/model/cluster-view.ts";
import { explainElection, leaderships } from "../../../src/page/model/leaderships.ts";
import { feedMessage, recordingOf, stateMessage } from "./hand-recording.ts";

/**
 * Node 9 still believes that it is the leader of term 9, but nodes 2 and 11 have elected node 10.
 */
const recording = recordingOf(
  stateMessage(10, 200, { role: "leader", term: 10 }),
  stateMessage(9, 100, { role: "leader", term: 9 }),
  stateMessage(11, 200, { role: "follower", term: 10, leader: 10 }),
  stateMessage(2, 200, { role: "follower", term: 10, leader: 10 }),
);

test("leaderships are sorted numerically by term", () => {
  expect(leaderships(recording).map(({ term }) => term)).toEqual([9, 10]);
});

test("if two nodes claim to be the leader, the one with the higher term wins", () => {
  expect(clusterAt(recording, 300).leader.id).toBe(10);
});

test("nodes are sorted numerically by ID", () => {
  expect(clusterAt(recording, 300).nodes.map(({ id }) => id)).toEqual([2, 9, 10, 11]);
});

test("the voters are the nodes whose votes the winner counted, sorted numerically by ID", () => {
  const text = "n10 is leader of term 10, elected by n10, n2";
  const report = { kind: "report", at: 200, code: "leader-elected", text, entries: null };
  const voted = recordingOf(
    stateMessage(10, 200, { role: "leader", term: 10 }),
    feedMessage(10, 200, { events: [report] }),
    stateMessage(11, 900, { role: "follower", term: 10, leader: 10 }),
  );
  expect(explainElection(voted, leaderships(voted)[0], null).voters).toEqual([2, 10]);
});

test("a removed node leaves the view, but the nodes stay if all messages end", () => {
  const follower = { role: "follower", term: 1, leader: 1 };
  const shrunk = recordingOf(
    stateMessage(2, 0, follower),
    stateMessage(3, 0, follower),
    feedMessage(3, 20_000),
  );
  const idsAt = (at: number) => clusterAt(shrunk, at).nodes.map(({ id }) => id);
  expect([0, 20_000, 60_000].map(idsAt)).toEqual([[2, 3], [3], [3]]);
});
