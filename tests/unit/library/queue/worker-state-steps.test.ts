/** The invariants of a worker, and the numbers in its decisions. jobs/worker-steps.test.ts has random events. */
import { expect, test } from "bun:test";
import {
  checkInvariants,
  createWorkerState,
  setJobState,
  stateOf,
} from "../../../../src/library/recipes/queue/worker/worker-state.ts";
import { jobsToTake, step } from "../../../../src/library/recipes/queue/worker/worker-steps.ts";

/** The states through which a job reaches each state. */
const paths = {
  absent: [],
  prefetched: ["prefetched"],
  isolating: ["prefetched", "isolating"],
  running: ["prefetched", "running"],
  committing: ["prefetched", "running", "committing"],
  "waiting-for-space": ["prefetched", "running", "waiting-for-space"],
  returning: ["prefetched", "returning"],
};

function stateWith(kinds: string[], concurrency = 1, ahead = 0) {
  const state = createWorkerState({ concurrency, prefetch: 500 });
  state.prefetch.count = ahead;
  const jobs = kinds.map((last, at) => {
    const one = { id: `${at}`, revision: 5 + at, expiries: 0 };
    for (const kind of paths[last]) setJobState(state, one, { kind, startedAt: 2, arrivedAt: 0 });
    return one;
  });
  return { state, jobs };
}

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

test.each([
  [600, 0, [], 500],
  [2, 0, ["committing", "committing", "committing", "waiting-for-space"], 1],
  [1, 4, ["running", "prefetched"], 3],
  [1, 4, ["running", "prefetched", "prefetched"], 0],
])(
  "a worker with %d places, %d jobs ahead and %j asks for %d",
  (concurrency, ahead, kinds, count) => {
    expect(jobsToTake(stateWith(kinds, concurrency, ahead).state)).toBe(count);
  },
);

/** The request takes 12 ms. */
function take(state, expiries: number[], fields = {}) {
  step(state, { kind: "take-sent" }, 100);
  const jobs = expiries.map((count, at) => ({ id: "abc"[at], expiries: count }));
  const taken = {
    kind: "taken",
    jobs,
    admittedCount: jobs.length,
    hasBacklog: true,
    unsentCount: 0,
    ...fields,
  };
  return step(state, taken, 112).map((effect) => `${effect.kind} ${effect.job.id}`);
}

test.each([
  [{}, 6],
  [{ rateRoom: 1000 }, 6],
  [{ rateRoom: 999 }, 0],
  [{ hasBacklog: false }, 0],
  [{ unsentCount: 10 }, 4],
])("after a job of 2 ms and a reply with %j, %d jobs are taken ahead", (fields, count) => {
  const { state, jobs } = stateWith(["running"], 1, 8);
  step(state, { kind: "handled", job: jobs[0] }, 4);
  step(state, { kind: "ended", job: jobs[0] }, 50);
  take(state, [], fields);
  expect(state.prefetch.count).toBe(count);
});

test.each([
  [["running", "prefetched"], [0, 0], { admittedCount: 1 }, ["return b"]],
  [[], [0, 2, 0], {}, ["return b", "return c", "run a"]],
  [[], [1, 0], {}, ["run a"]],
  [[], [0, 0, 1], {}, ["run a", "return b", "return c"]],
])(
  "beside %j, the jobs with the expiries %j start or go back",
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
])("after a pause at revision %d, the jobs of the revisions 6 and 7 are %s", (revision, kind) => {
  const { state, jobs } = stateWith(["running", "prefetched", "prefetched"]);
  step(state, { kind: "signal", signal: { isPaused: true }, revision }, 0);
  expect(stateOf(state, jobs[2]).kind).toBe(kind);
});

test("a job that runs alone lets others be taken once it waits for space, and a worker stops once", () => {
  const { state } = stateWith([]);
  take(state, [2]);
  const { alone } = state;
  for (const waitsForSpace of [false, true]) {
    step(state, { kind: "handled", job: alone, waitsForSpace }, 0);
    expect(jobsToTake(state)).toBe(waitsForSpace ? 1 : 0);
  }
  expect(["ended", "stop", "stop"].map((kind) => step(state, { kind, job: alone }, 0))).toEqual([
    [],
    [{ kind: "stopped" }],
    [],
  ]);
});
