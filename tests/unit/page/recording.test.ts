/** Tests what the web UI computes from a recording of a simulated cluster. */

import { describe, expect, test } from "bun:test";
import { clusterAt, nodeAt } from "../../../src/page/model/cluster-view.ts";
import { journeyOf } from "../../../src/page/model/journey.ts";
import { explainElection, leaderships } from "../../../src/page/model/leaderships.ts";
import { logCell } from "../../../src/page/model/log-window.ts";
import { NodeTrack } from "../../../src/page/model/recording.ts";
import {
  type Action,
  defaultScenario,
  parseAction,
  Simulation,
} from "../../support/simulator/page/simulation.ts";
import { feedMessage } from "./hand-recording.ts";

function run(ms: number, ...actions: readonly (readonly [number, Action])[]): Simulation {
  const timed = actions.map(([at, action]) => ({ at, action }));
  const simulation = new Simulation({ ...defaultScenario, actions: timed });
  simulation.advanceTo(ms);
  return simulation;
}

const firstLeader = clusterAt(run(1000).recording, 1000).leader!.id;

describe("an election after the leader is killed", () => {
  const { recording } = run(4000, [2000, { kind: "kill", node: firstLeader }]);
  const [first, second] = leaderships(recording);
  const election = explainElection(recording, second!, first!)!;

  test("starts at the old leader's last message", () => {
    expect(first).toEqual({ node: firstLeader, term: 1, from: first!.from, to: 2000 });
    expect(election.startedAt).toBeLessThanOrEqual(2000);
    expect(election.parts[0]!.name).toBe("silence");
    expect(election.parts[0]!.ms).toBeGreaterThanOrEqual(600);
  });

  test("is split into contiguous phases that end when the new leader commits its first entry", () => {
    const sum = election.parts.reduce((total, { ms }) => total + ms, 0);
    expect(sum).toBeCloseTo(election.totalMs);
    expect(election.parts.at(-1)!.name).toBe("commit");
  });

  test("lists the voters, which form a majority", () => {
    expect(election.voters).not.toContain(firstLeader);
    expect(election.voters.length).toBeGreaterThanOrEqual(3);
  });
});

test("a node is shown as unrecorded before its restart if its recording starts at the restart [slow]", () => {
  const { recording } = run(
    4000,
    [1000, { kind: "kill", node: firstLeader }],
    [3000, { kind: "restart", node: firstLeader }],
  );
  const track = recording.tracks.get(firstLeader)!;
  const isRecordedAt = (at: number) => nodeAt(track, at).isRecorded;
  expect([isRecordedAt(900), isRecordedAt(3500)]).toEqual([true, true]);
  track.states.splice(
    0,
    track.states.findIndex(({ at }) => at >= 3000),
  );
  expect([isRecordedAt(900), isRecordedAt(3500)]).toEqual([false, true]);
});

test("a leader that is stopped gracefully transfers leadership before its process exits", () => {
  const { recording } = run(4000, [2000, { kind: "stop", node: firstLeader }]);
  const [first, second] = leaderships(recording);
  expect(second!.from).toBeLessThanOrEqual(first!.to!);
  expect(recording.tracks.get(firstLeader)!.availability.at(-1)!.error).toBe("stopped");
  const election = explainElection(recording, second!, first!)!;
  expect(election.isTransfer).toBe(true);
  expect(election.totalMs).toBeLessThan(100);
});

test("a write is committed once it is on a majority of disks, and is answered only after that", () => {
  const { recording, writes, now } = run(
    2000,
    [1000, { kind: "load", perSecond: 0 }],
    [1500, { kind: "put", key: "hello", value: "world" }],
  );
  const write = writes.find(({ key }) => key === "hello")!;
  const journey = journeyOf(recording, write.index!, { at: now(), writes })!;
  const leader = journey.nodes.find(({ isLeader }) => isLeader)!;
  expect(journey).toMatchObject({ key: "hello", operation: "put", start: 1500 });
  expect(journey.quorum.length).toBeGreaterThanOrEqual(3);
  expect(leader.committed).toBeLessThanOrEqual(write.answeredAt!);
  for (const { received, durable, committed } of journey.nodes) {
    expect(received!).toBeLessThan(durable!);
    expect(received!).toBeLessThanOrEqual(committed!);
  }
});

test("an overwritten log entry is shown with its old term until the time it was overwritten [slow]", () => {
  const others = [1, 2, 3, 4, 5].filter((id) => id !== firstLeader);
  const { recording, now } = run(
    8000,
    [2000, { kind: "partition", groups: [[firstLeader], others] }],
    [2100, { kind: "put", key: "lost", value: "" }],
    [6000, { kind: "heal" }],
  );
  const track = recording.tracks.get(firstLeader)!;
  const [index] = [...track.entries].find(([, versions]) => versions[0]!.removedAt !== null)!;
  const cellAt = (at: number) => {
    const node = clusterAt(recording, at).nodes.find(({ id }) => id === firstLeader)!;
    return logCell(track, node, { from: index, to: index }, at);
  };
  expect(cellAt(5000)).toEqual({ stage: "disk", term: 1, removedTerm: null });
  expect(cellAt(now())).toEqual({ stage: "applied", term: 2, removedTerm: 1 });
});

test("the link to a point in time reproduces the simulation run [slow]", () => {
  const original = run(1500);
  original.perform({ kind: "kill", node: firstLeader });
  original.perform({ kind: "put", key: "a key", value: "1 + 1" });
  original.advanceTo(4000);
  const parameters = new URLSearchParams(original.linkTo(4000).slice(1));
  const actions = parameters.getAll("do").map((text) => parseAction(text)!);
  expect(actions).toEqual(original.actions);
  const repeated = new Simulation({ ...defaultScenario, actions });
  repeated.advanceTo(4000);
  expect(clusterAt(repeated.recording, 4000)).toEqual(clusterAt(original.recording, 4000));
});

test("the recording stays bounded for a node whose availability keeps changing", () => {
  const track = new NodeTrack(1);
  for (let at = 0; at < 130_000; at++)
    track.add({ at, node: 1, address: "", activity: null, error: at % 2 ? "stopped" : "silent" });
  expect(track.availability.length).toBeLessThanOrEqual(60_000);
  expect(track.availability.at(-1)).toEqual({ at: 129_999, error: "stopped" });
});

test("the recording keeps only a bounded number of the newest log entries", () => {
  const track = new NodeTrack(1);
  const entries = Array.from({ length: 45_000 }, (_, at) => ({ index: at + 1, term: 1 }));
  track.add(feedMessage(1, 0, { entries }));
  expect(track.entries.size).toBeLessThanOrEqual(20_000);
  expect([track.entries.has(1), track.entries.has(45_000)]).toEqual([false, true]);
});
