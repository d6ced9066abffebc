/** The invariants of a worker's state. */
import { expect, test } from "bun:test";
import {
  checkInvariants,
  setJobState,
} from "../../../../src/library/recipes/queue/worker/worker-state.ts";
import { step } from "../../../../src/library/recipes/queue/worker/worker-steps.ts";
import { paths, stateWith } from "./worker-states.ts";

test.each(
  Object.entries({
    absent: "prefetched",
    prefetched: "isolating running returning",
    isolating: "running",
    running: "committing waiting-for-space absent",
    committing: "waiting-for-space absent",
    "waiting-for-space": "absent",
    returning: "absent",
  }),
)("a job that is %s can only become: %s", (from, successors) => {
  for (const kind of Object.keys(paths)) {
    const { state, jobs } = stateWith([from]);
    const move = () => setJobState(state, jobs[0], kind === "absent" ? null : { kind });
    if (successors.includes(kind)) move();
    else expect(move).toThrow("a job moves to a successor of its state");
    expect(state.counts).not.toHaveProperty("absent");
  }
});

const besideAlone = "no job is taken beside one that runs alone";
const startsAlone = "a job that must run alone starts when the other jobs have ended";
const hasStopped = "a worker has stopped when its last request and its last job have ended";

test.each([
  ["at most `concurrency` jobs run", ["running", "isolating"], {}],
  ["the line has the prefetched jobs", ["prefetched"], { line: [] }],
  ["each job is counted once", ["running"], { jobs: new Map() }],
  ["no job waits beside a free place", ["prefetched"], {}],
  ["a worker that stops has no prefetched job", ["running", "prefetched"], { phase: "stopping" }],
  ["only a job that must run alone isolates", ["isolating"], {}],
  [besideAlone, ["running"], { alone: 0, take: {} }],
  [besideAlone, ["running", "prefetched"], { alone: 0 }],
  [startsAlone, ["isolating"], { alone: 0 }],
  [startsAlone, ["running", "committing"], { alone: 0 }],
  [hasStopped, [], { phase: "stopping" }],
  [hasStopped, [], { phase: "stopped", take: {} }],
  [hasStopped, ["running"], { phase: "stopped" }],
])("a violation is noticed: %s (%j)", (message, kinds, fields) => {
  const { state, jobs } = stateWith(kinds);
  expect(() => checkInvariants({ ...state, ...fields, alone: jobs[fields.alone] ?? null })).toThrow(
    message,
  );
});

test.each([
  ["a worker asks for jobs only if it has room for them", ["running"], "take-sent"],
  ["a reply follows a request", [], "taken"],
  ["the worker has the job", [], "ended"],
  ["the job that isolates is the one that runs alone", ["isolating"], "timer"],
  ["at most `concurrency` jobs run", ["running", "running"], "timer"],
  ["unreachable", [], "other"],
])("a step asserts: %s", (message, kinds, kind) => {
  expect(() => step(stateWith(kinds).state, { kind }, 0)).toThrow(message);
});

test("no job leaves the middle of the line", () => {
  const { state, jobs } = stateWith(Array(3).fill("prefetched"));
  expect(() => setJobState(state, jobs[1], { kind: "running" })).toThrow(
    "at its front or at its end",
  );
});
