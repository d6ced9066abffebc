/**
 * Tests that the Cluster view shows what was true at the displayed time, or says that it does not
 * know. The recordings come from simulated clusters.
 */
import { describe, expect, test } from "bun:test";
import { clusterAt } from "../../../src/page/model/cluster-view.ts";
import { electionTimerAt } from "../../../src/page/model/election-timer.ts";
import { healthAt } from "../../../src/page/model/health.ts";
import { readKeysAt, revisionAt } from "../../../src/page/model/keys-at.ts";
import { explainElection, leaderships, workingSpans } from "../../../src/page/model/leaderships.ts";
import { isIsolated, linkState } from "../../../src/page/model/link-state.ts";
import { describeLog, describeRole } from "../../../src/page/model/node-summary.ts";
import { ratesOf } from "../../../src/page/model/rates.ts";
import type { Recording } from "../../../src/page/model/recording.ts";
import {
  defaultScenario,
  parseAction,
  Simulation,
} from "../../support/simulator/page/simulation.ts";
import { feedMessage, recordingOf, stateMessage } from "./hand-recording.ts";

/** Runs three nodes without a load. In an action, node 0 stands for the leader. */
function run(ms: number, ...actions: readonly string[]) {
  const timed = ["0 load 0", ...actions].map((text) => parseAction(text));
  const simulation = new Simulation({ ...defaultScenario, nodes: 3, actions: timed });
  simulation.advanceTo(ms);
  const { recording, read } = simulation;
  return { recording, read, first: leaderships(recording)[0].node };
}

/** Returns what a tab knows that is opened at the end: the nodes' events and current entries. */
function reopened(recording: Recording): Recording {
  const messages = recording.nodes.map(({ id, states, progress, reports, entries, messages }) => {
    const last = messages.at(-1);
    const activity = {
      ...last.activity,
      events: [...reports, ...states, ...progress].sort((a, b) => a.at - b.at),
      entries: [...entries].map(([index, versions]) => ({ index, ...versions.at(-1) })),
    };
    return { ...last, node: id, activity };
  });
  return recordingOf(...messages);
}

const healthOf = (recording: Recording, at: number) =>
  healthAt(recording, clusterAt(recording, at));

function rowOf(recording: Recording, id: number, at: number): string {
  const cluster = clusterAt(recording, at);
  const node = cluster.nodes.find((one) => one.id === id);
  return `${describeRole(cluster, node)}, ${describeLog(recording, cluster, node)}`;
}

describe("a leader that is paused and later resumed", () => {
  const { recording, first } = run(4000, "1500 pause 0", "3500 resume 0");
  const [before, after] = leaderships(recording);

  test("is not among the voters of its successor", () => {
    expect(explainElection(recording, after, before).voters).toEqual(
      [1, 2, 3].filter((id) => id !== first),
    );
  });

  test("the headline names the same leader as the rows at every event", () => {
    for (let at = recording.nextEvent(0, 1); at !== null; at = recording.nextEvent(at, 1)) {
      const named = /^Node (\d) is the leader/.exec(healthOf(recording, at).text)?.[1];
      expect([at, named]).toEqual([at, clusterAt(recording, at).leader?.id.toString()]);
    }
  });

  test("a later tab shows the pause if the supervisor has recorded it", () => {
    const later = reopened(recording);
    later.faults = [
      { at: 1500, halted: [{ node: first, state: "paused" }], cutLinks: [] },
      { at: 3500, halted: [], cutLinks: [] },
    ];
    expect(healthOf(later, 1600)).toEqual({
      state: "broken",
      text: `No leader: node ${first} does not respond (paused).`,
    });
    expect(rowOf(later, first, 1600)).toStartWith("paused");
    expect(rowOf(later, first, 3900)).toBe(`follows node ${after.node}, up to date`);
    expect(leaderships(later)[0].to).toBe(1500);
  });

  test("a later tab names no leader that it cannot know, if a node has since restarted", () => {
    const later = reopened(recording);
    later.tracks.get(first).states.length = 0;
    expect(healthOf(later, 1400)).toEqual({
      state: "unknown",
      text: `Node ${first} has followers, but its own state was not recorded.`,
    });
  });

  test("the new leader's voter shows no timer from before its vote", () => {
    const voter = recording.nodes.find(({ id }) => id !== first && id !== after.node);
    const vote = voter.states.find(({ term }) => term === after.term);
    expect(electionTimerAt(voter, vote.at)).toBeNull();
  });

  test("without the supervisor's record, a later tab claims no health, and ends the leadership at the last heartbeat", () => {
    const later = reopened(recording);
    expect(healthOf(later, 1600).state).toBe("unknown");
    expect(linkState(later, { from: 1, to: 2 }, 1600).about).toBe("not recorded");
    expect(leaderships(later)[0].to).toBeWithin(1350, 1520);
  });
});

test("a pause that causes no election interrupts a leadership without ending it", () => {
  const { recording } = run(2000, "1500 pause 0", "1600 resume 0");
  expect(leaderships(recording).flatMap((one) => workingSpans(recording, one))).toMatchObject([
    { to: 1500 },
    { from: 1600, to: null },
  ]);
});

describe("an isolated leader that has accepted a write", () => {
  const { recording, first } = run(5000, "1500 partition 0", "1500 put color red", "4000 heal");
  const { last } = clusterAt(recording, 3900).nodes.find(({ id }) => id === first);

  test("has conflicting entries until it rejoins", () => {
    expect(rowOf(recording, first, 3900)).toMatch(/, (entry \d+ conflicts|\d entries conflict)$/);
    expect(rowOf(recording, first, 5000)).toEndWith("up to date");
  });

  test("is isolated from the cut until the heal", () => {
    const isolated = [1499, 1500, 3999, 4000].map((at) =>
      isIsolated(first, [1, 2, 3], recording.cutLinksAt(at)),
    );
    expect(isolated).toEqual([false, true, true, false]);
    expect(healthOf(recording, 1550)).toEqual({
      state: "degraded",
      text: `Node ${first} is the leader, but node ${first} is isolated.`,
    });
  });

  test("a later tab does not show the replacing entry before it has arrived", () => {
    const later = reopened(recording);
    const track = later.tracks.get(first);
    expect([track.termAt(last, 3900), track.termAt(last, 5000)]).toEqual([null, 2]);
    expect(rowOf(later, first, 3900)).not.toContain("up to date");
  });
});

test("an earlier time shows the keys as they were then, or says that they are not recorded", async () => {
  const { recording, read } = run(3000, "1500 put color blue", "2200 put color red");
  const colorAt = async (at: number) => {
    const { revision } = revisionAt(recording, at);
    const { items } = await readKeysAt(read, revision, { prefix: "color", limit: 1 });
    return items.map(({ value }) => Buffer.from(value).toString());
  };
  expect(await Promise.all([100, 1400, 2100, 3000].map(colorAt))).toEqual([
    [],
    [],
    ["blue"],
    ["red"],
  ]);
  expect((await readKeysAt(read, 0, { prefix: "", limit: 1 })).items).toEqual([]);
  expect(recording.lastWriteOf("color", 1400)).toBeNull();
  expect(recording.lastWriteOf("color", 2100)).toBeLessThan(recording.lastWriteOf("color"));
  expect(revisionAt(reopened(recording), 1400)).toBeNull();
});

test("a later tab does not chart the nodes' whole past as one second", () => {
  const later = reopened(run(2000, "1200 put color blue").recording);
  const { medianMs, writesPerSecond } = ratesOf(later, { start: -1000, end: 2000 });
  expect(medianMs).toEqual([null, null, null, null]);
  expect(writesPerSecond.slice(0, 2)).toEqual([null, null]);
});

test("a node is no longer shown in its last role once its messages have ended", () => {
  const recording = recordingOf(stateMessage(1, 0, { role: "leader", term: 1 }));
  expect(rowOf(recording, 1, 1000)).toBe("leads, log not recorded");
  expect(rowOf(recording, 1, 60_000)).toStartWith("not recorded");
  expect(healthOf(recording, 60_000).state).toBe("unknown");
});

test("a halt explains a node's silence, and lasts until the node responds", () => {
  const silent = { node: 1, at: 200, activity: null, error: "silent for 1000 ms" };
  const recording = recordingOf(feedMessage(1, 0), silent, feedMessage(1, 400));
  recording.faults = [
    { at: 100, halted: [{ node: 1, state: "paused" }], cutLinks: [] },
    { at: 300, halted: [], cutLinks: [] },
  ];
  expect(recording.tracks.get(1).availability).toEqual([
    { at: 0, error: null },
    { at: 100, error: "paused" },
    { at: 400, error: null },
  ]);
});
