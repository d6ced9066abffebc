/**
 * Tests a worker's decisions one event at a time. See jobs/worker-steps.test.ts for tests with
 * random events.
 */
import { expect, test } from "bun:test";
import { setJobState, stateOf } from "../../../../src/library/queue/worker/worker-state.ts";
import {
  hasOutrunTake,
  jobsToTake,
  prefetchDeadline,
  step,
} from "../../../../src/library/queue/worker/worker-steps.ts";
import { stateWith } from "./worker-states.ts";

test.each([
  [600, 0, [], 500],
  [2, 0, ["committing", "committing", "committing", "waiting-for-space"], 1],
  [1, 4, ["running", "prefetched"], 3],
  [1, 4, ["running", "prefetched", "prefetched"], 0],
])(
  "a worker with %d slots, a prefetch count of %d and the jobs %j requests %d more",
  (concurrency, ahead, kinds, count) => {
    expect(jobsToTake(stateWith(kinds, concurrency, ahead).state)).toBe(count);
  },
);

/**
 * Simulates a take request that lasts 12 ms and returns one job for each item of `expiries`.
 * Returns the resulting effects as strings.
 */
function take(state, expiries: number[], fields = {}) {
  step(state, { kind: "take-sent" }, 50);
  const jobs = expiries.map((count, at) => ({
    id: "abc"[at],
    expiries: count,
    isSuspect: count >= 2,
  }));
  const taken = {
    kind: "taken",
    jobs,
    hasBacklog: true,
    unsentCount: 0,
    ...fields,
  };
  return step(state, taken, 62).map((effect) => `${effect.kind} ${effect.job.id}`);
}

test.each([
  [{}, 6],
  [{ hasRate: true }, 0],
  [{ hasBacklog: false }, 0],
  [{ unsentCount: 10 }, 4],
])("after a 2 ms job and a reply with %j, the prefetch count is %d", (fields, count) => {
  const { state, jobs } = stateWith(["running"], 1, 8);
  step(state, { kind: "handled", job: jobs[0] }, 4);
  step(state, { kind: "ended", job: jobs[0] }, 50);
  take(state, [], fields);
  expect(state.prefetch.count).toBe(count);
});

test.each([
  [[], [0, 2, 0], {}, ["run a", "return c"]],
  [[], [2, 0], {}, ["run a", "return b"]],
  [[], [0, 0], { hasRate: true }, ["run a", "return b"]],
  [[], [1, 0], {}, ["run a"]],
  [[], [0, 0, 1], {}, ["run a", "return b", "return c"]],
])(
  "a worker with the jobs %j correctly runs or releases new jobs with the expiry counts %j",
  (kinds, expiries, fields, effects) => {
    const { state } = stateWith(kinds, 1, 8);
    expect([take(state, expiries, fields), state.prefetch.count]).toEqual([
      effects,
      `${effects}`.includes("return") ? 0 : 8,
    ]);
  },
);

test.each([
  [6, "prefetched"],
  [7, "returning"],
])("after a pause at revision %d, the last job, claimed at revision 7, is %s", (revision, kind) => {
  const { state, jobs } = stateWith(["running", "prefetched", "prefetched"]);
  step(state, { kind: "signal", signal: { isPaused: true }, revision }, 0);
  expect(stateOf(state, jobs[2]).kind).toBe(kind);
});

test("a suspect job that waits for space lets the next suspect be claimed, and a worker stops only once", () => {
  const { state } = stateWith([]);
  take(state, [2]);
  const { suspect } = state;
  expect(
    [false, true].map((waitsForSpace) =>
      step(state, { kind: "handled", job: suspect, waitsForSpace }, 0),
    ),
  ).toEqual([[], [{ kind: "ask-again" }]]);
  expect(["ended", "stop", "stop"].map((kind) => step(state, { kind, job: suspect }, 0))).toEqual([
    [],
    [{ kind: "stopped" }],
    [],
  ]);
});

test("a worker has outrun its request only when the last of its handlers returns during it", () => {
  const { state, jobs } = stateWith(["committing", "running", "running"], 3);
  step(state, { kind: "take-sent" }, 0);
  const answers = jobs.slice(1).map((job) => {
    step(state, { kind: "handled", job, waitsForSpace: false }, 1);
    return hasOutrunTake(state);
  });
  expect(answers).toEqual([false, true]);
  step(state, { kind: "take-failed" }, 2);
  step(state, { kind: "take-sent" }, 3);
  expect(hasOutrunTake(state)).toBe(false);
});

test.each([
  [50, ["run a", "run b"], 8],
  [51, ["run a", "run b"], 0],
  [100, ["return b", "return c", "run a"], 0],
])(
  "under a rate, a reply after %d ms to a request with one free slot causes %j",
  (requestMs, effects, prefetchCount) => {
    const { state, jobs: held } = stateWith(["running"], 2, 8);
    step(state, { kind: "take-sent" }, 0);
    setJobState(state, held[0], null);
    const jobs = [..."abc"].map((id) => ({ id, expiries: 0 }));
    const rate = { hasRate: true, freeSlots: 1 };
    const taken = { kind: "taken", jobs, hasBacklog: true, unsentCount: 0, ...rate };
    const caused = step(state, taken, requestMs).map(({ kind, job }) => `${kind} ${job.id}`);
    expect([caused, state.prefetch.count]).toEqual([effects, prefetchCount]);
    expect(prefetchDeadline(state)).toBe(requestMs < 100 ? 100 : Number.POSITIVE_INFINITY);
  },
);
