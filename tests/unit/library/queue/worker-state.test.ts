/** Tests the invariants of a worker's state. */
import { expect, test } from "bun:test";
import { checkInvariants, setJobState } from "../../../../src/library/queue/worker/worker-state.ts";
import { step } from "../../../../src/library/queue/worker/worker-steps.ts";
import { paths, stateWith } from "./worker-states.ts";

const allStates = Object.keys(paths).filter((kind) => kind !== "absent");

/**
 * Returns true if a job can move from the state `from` to the state `to`. "absent" means that the
 * worker does not have the job.
 */
function canMove(from: string, to: string): boolean {
  const { state, jobs } = stateWith([from]);
  try {
    setJobState(state, jobs[0], to === "absent" ? null : { kind: to });
    return true;
  } catch (error) {
    expect(error.message).toContain("a job moves to a successor of its state");
    return false;
  }
}

test("a job never re-enters an earlier state, so its handler cannot start twice", () => {
  const visit = (path: string[]) => {
    for (const next of allStates.filter((kind) => canMove(path.at(-1), kind))) {
      expect(path).not.toContain(next);
      visit([...path, next]);
    }
  };
  visit(["absent"]);
});

test("a job cannot commit before its handler has started", () => {
  for (const from of ["absent", "prefetched"])
    for (const to of ["committing", "waiting-for-space"]) expect(canMove(from, to)).toBe(false);
  expect(canMove("returning", "committing")).toBe(false);
});

test("a prefetched job cannot be dropped without being run or returned to the queue", () => {
  expect(canMove("prefetched", "absent")).toBe(false);
});

test("a job whose handler has started is not returned as if it had not run", () => {
  for (const from of ["running", "committing", "waiting-for-space"])
    expect(canMove(from, "returning")).toBe(false);
  expect(canMove("returning", "running")).toBe(false);
});

test.each(["running", "committing", "waiting-for-space", "returning"])(
  "the counters return to zero when jobs in the state %s leave the worker",
  (kind) => {
    const { state, jobs } = stateWith([kind, kind]);
    for (const job of jobs) setJobState(state, job, null);
    expect(state).toEqual(stateWith([]).state);
  },
);

const hasStopped = "a worker has stopped when its last request and its last job have ended";

test.each([
  ["at most `concurrency` jobs run", ["running", "running"], {}],
  ["the line has the prefetched jobs", ["prefetched"], { line: [] }],
  ["each job is counted once", ["running"], { jobs: new Map() }],
  ["no job waits beside a free place", ["prefetched"], {}],
  ["a worker that stops has no prefetched job", ["running", "prefetched"], { phase: "stopping" }],
  ["the worker has its suspect", ["running"], { suspect: {} }],
  [hasStopped, [], { phase: "stopping" }],
  [hasStopped, [], { phase: "stopped", take: {} }],
  [hasStopped, ["running"], { phase: "stopped" }],
])("checkInvariants detects a violation of: %s (%j)", (message, kinds, fields) => {
  const { state } = stateWith(kinds);
  expect(() => checkInvariants({ ...state, ...fields })).toThrow(message);
});

test.each([
  ["a worker asks for jobs only if it has room for them", ["running"], "take-sent"],
  ["a reply follows a request", [], "taken"],
  ["the worker has the job", [], "ended"],
  ["at most `concurrency` jobs run", ["running", "running"], "timer"],
  ["unreachable", [], "other"],
])("step() throws if this assertion fails: %s", (message, kinds, kind) => {
  expect(() => step(stateWith(kinds).state, { kind }, 0)).toThrow(message);
});

test("a job cannot leave from the middle of the prefetch queue", () => {
  const { state, jobs } = stateWith(Array(3).fill("prefetched"));
  expect(() => setJobState(state, jobs[1], { kind: "running" })).toThrow(
    "at its front or at its end",
  );
});
