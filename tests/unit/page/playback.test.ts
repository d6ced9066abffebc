/**
 * Tests the web UI's playback controls: playing, pausing, stepping and returning to the present.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { jumpTo, pause, startFrames, step } from "../../../src/page/playback.ts";
import {
  chosenTime,
  isRunning,
  perform,
  revision,
  selectedIndex,
  showPresent,
  source,
} from "../../../src/page/state.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { feedMessage, recordingOf, stateMessage } from "./hand-recording.ts";

beforeEach(() => {
  const recording = recordingOf(
    stateMessage(1, 300, { role: "leader", term: 1 }),
    stateMessage(2, 100, { role: "follower", term: 1, leader: 1 }),
  );
  source.value = { recording, permissions: {}, now: () => 1000, control: async () => null };
  globalThis.document = { hidden: false };
});

afterEach(() => {
  restoreStubs();
  delete globalThis.document;
  [source.value, chosenTime.value, selectedIndex.value, isRunning.value] = [null, null, null, true];
});

/**
 * Starts the frame loop. Returns a function that renders the next frame `ms` later and returns the
 * playback time.
 */
function frames() {
  let now = 5000;
  stub(performance, "now", () => now);
  const interval = stub(globalThis, "setInterval", () => 0);
  startFrames();
  return (ms: number) => {
    now += ms;
    interval.mock.lastCall[0]();
    return chosenTime.value;
  };
}

test("each frame advances playback by the elapsed time, until it reaches the present", () => {
  const frame = frames();
  chosenTime.value = 800;
  expect([50, 60, 70, 50].map(frame)).toEqual([850, 910, 980, null]);
});

test("pausing freezes the playback time", () => {
  const frame = frames();
  chosenTime.value = 800;
  pause();
  expect([50, 50].map(frame)).toEqual([800, 800]);
});

test("a jump to an earlier time pauses there, and returning to the present ends the pause", () => {
  const frame = frames();
  jumpTo(300);
  expect([50, 50].map(frame)).toEqual([300, 300]);
  showPresent();
  expect([chosenTime.value, isRunning.value]).toEqual([null, true]);
});

test("stepping visits the events of all nodes in order, in both directions", () => {
  const visited = [-1, -1, -1, 1].map((direction) => step(direction) ?? chosenTime.value);
  expect(visited).toEqual([300, 100, 100, 300]);
});

test("a write jumps to the present and selects its log entry, but not later entries for the same key", async () => {
  const record = (index: number) => {
    source.value.recording.add(feedMessage(1, 900, { entries: [{ index, term: 1, key: "k" }] }));
    revision.value += 1;
    return selectedIndex.value;
  };
  chosenTime.value = 800;
  await perform({ kind: "put", key: "k", value: "v" });
  expect([chosenTime.value, record(5), record(6)]).toEqual([null, 5, 5]);
});
