/** Tests a single job attempt: what it writes and reports for each possible outcome. */
import { expect, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { Completions } from "../../../../src/library/queue/worker/completions.ts";
import { FullStore } from "../../../../src/library/queue/worker/full-store.ts";
import { Reports } from "../../../../src/library/queue/worker/job-reports.ts";
import { LongLeases } from "../../../../src/library/queue/worker/long-leases.ts";
import { JobRun } from "../../../../src/library/queue/worker/run-job.ts";
import { TakenJob } from "../../../../src/library/queue/worker/taken-job.ts";
import { checkWorkOptions } from "../../../../src/library/queue/worker/work-options.ts";
import { useWarnings } from "../jobs/support.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  job,
  jobName,
  keys,
  observe,
  page,
  refused,
  runningKey,
  settle,
  useScriptedHost,
  whole,
} from "./scripted-host.ts";

const s = useScriptedHost();
const warnings = useWarnings();
const warned = () => warnings.map(({ code, text }) => `${code}: ${text}`);
const full = failure("store-full");
const conflict = refused({ revision: 5 });
const recent = { keepIdMs: 0, isRecent: true };
const thrown = new Error("no");
const fail = () => Promise.reject(thrown);
const returned = "put waiting";

/**
 * Summarizes each transaction's steps, leaving out the first step, which deletes the running job.
 */
const writes = () =>
  s.sent("txn").map(([change]) =>
    change.do
      .slice(1)
      .map((step) => Object.entries(step)[0].join(" ").replace(keys.all, "").split("/")[0])
      .join(", "),
  );

/** Runs one attempt of a job. `handler` receives the job context and the `TakenJob`. */
async function run(
  handler,
  { fields = {}, fullStore = new FullStore(s.host, s.signal), waitedMs = 0, ...options } = {},
) {
  const { host } = s;
  const { settings } = checkWorkOptions(options);
  const taken = new TakenJob(host, keys, entry(runningKey(), { ...job, ...fields }));
  const [handled, keptBytes] = [[], []];
  const runner = {
    host,
    keys,
    settings,
    fullStore,
    handler: (_, context) => handler(context, taken),
    completions: new Completions(s.root, keys, { keepsOrder: true }),
    updates: new Completions(s.root, keys, { keepsOrder: false }),
    reports: new Reports(host, keys, settings),
    onKept() {},
    onKeptRecent: (bytes) => keptBytes.push(bytes),
  };
  s.replies.list = () => page();
  await taken.hold(30_000, 0, new LongLeases());
  s.block(waitedMs);
  const outcome = observe(new JobRun(runner, taken, (waits) => handled.push(waits)).run());
  await settle();
  return { taken, handled, keptBytes, outcome, fullStore };
}

test.each([
  [{}, "put result", ""],
  [{ keepIdMs: 0 }, "delete id, put result", "delete id"],
  // The last attempt replaces the record with a note of the job's finish time.
  [{ keepIdMs: 9 }, "put id, schedule done", "put id, schedule done"],
  [recent, "put id, schedule recent", "delete id"],
])(
  "in a full store, the completion of %j is retried twice with less data",
  async (fields, steps, smallest) => {
    const { handled, keptBytes, taken } = await run(() => 7, { fields, onError: s.onError });
    for (const reply of [full, full, committed()]) await s.answer("txn", reply);
    expect(writes()).toEqual([steps, steps, smallest]);
    expect([handled, keptBytes, taken.isCompleted, s.errors]).toEqual([[false], [], true, []]);
  },
);

test.each([recent, { keepIdMs: 9 }])(
  "a completed job's size is tracked only if it is kept as a recent job: %j",
  async (fields) => {
    const { keptBytes } = await run(() => 7, { fields });
    const { value } = (await s.answer("txn", committed()))[0].do[1];
    expect([value.result, keptBytes]).toEqual([
      7,
      fields.isRecent ? [JSON.stringify(value).length] : [],
    ]);
  },
);

test.each([
  ["a", "delete id, schedule waiting, put result", [1, 1, { entries: [] }, 1]],
  ["b", "schedule waiting, put id, schedule recent", [1, { entries: [] }, 1, { entries: [1] }]],
])(
  "`onDuplicate` is called if the handler of job a adds job %s and it is a duplicate",
  async (id, steps, results) => {
    await run(({ tx }) => tx.add({ name: "q", add: fail }, 1, { id, onDuplicate: s.onError }), {
      fields: recent,
    });
    await s.answer("txn", committed(...results));
    expect([writes(), s.errors]).toEqual([[steps], [id]]);
  },
);

test.each([
  ["has space", () => s.answer("txn", committed()), []],
  ["reports a conflict", () => s.answer("txn", conflict), [returned]],
  ["is still full when the worker stops", () => s.answer("txn", full).then(s.abort), [returned]],
])(
  "a job waits for space without rerunning its handler, until the store %s",
  async (_, end, last) => {
    let runs = 0;
    const { handled, fullStore, outcome } = await run(({ tx }) => tx.get(`${runs++}`));
    for (let count = 0; count < 4; count++) await s.answer("txn", full);
    expect([handled, fullStore.count, s.timers()[0]]).toEqual([[true], 1, 1000]);
    await s.advance(1000);
    s.replies.txn = () => committed();
    await end();
    expect([writes().slice(4), runs, fullStore.count, outcome]).toStrictEqual([
      ["put result", ...last],
      1,
      0,
      { value: undefined },
    ]);
    expect(warned()).toEqual([
      `store-full: ${jobName} and other jobs that need to write are waiting until the store has space: store-full`,
    ]);
  },
);

test("when several jobs wait for space, only the first one warns and keeps sending requests", async () => {
  s.replies.txn = () => full;
  const { fullStore } = await run(() => 1);
  await run(() => 1, { fullStore });
  expect([warnings.length, writes().length, fullStore.count]).toEqual([1, 4 + 3, 2]);
});

test("a completion that is rejected for any other reason uses up an attempt", async () => {
  await run(() => 1);
  await s.answer("txn", failure("forbidden"));
  expect([writes(), warned()]).toEqual([["put result", "schedule waiting"], []]);
});

const cut = (taken) => Object.assign(taken, { isCut: true }).abort("stopped");
const block = (taken) => s.block(30_000) ?? taken.abortIfLate();
const events = {
  cut,
  block,
  cancel: (taken) => taken.onCancelled(),
  loss: (taken) => taken.abort("late"),
};

test.each([
  ["cut", "returns", [returned], [], "job-lost"],
  ["cut", "throws", [returned], [], "Error"],
  ["cancel", "returns", [], [], "job-cancelled"],
  ["cancel", "throws", [], [], "Error"],
  ["loss", "returns", ["put result"], ["completed"], undefined],
  ["loss", "throws", [returned], [["no", false]], "Error"],
  ["block", "returns", ["put result"], ["completed"], undefined],
  ["block", "throws", [returned], [["job-lost", false]], "Error"],
])(
  "after a %s event, a handler that %s causes the expected writes, reports and trace",
  async (event, end, steps, reports, errorType) => {
    s.replies.txn = () => committed();
    const types = [];
    const channel = tracingChannel("rusty-boat:run");
    const subscribers = { asyncEnd: ({ attributes }) => types.push(attributes["error.type"]) };
    channel.subscribe(subscribers);
    await run((_, taken) => events[event](taken) ?? (end === "throws" && fail()), {
      onError: (error, { isLastAttempt }) =>
        s.onError([error.code ?? error.message, isLastAttempt]),
      onCompleted: () => s.onError("completed"),
    }).finally(() => channel.unsubscribe(subscribers));
    expect([writes(), s.errors, types]).toStrictEqual([steps, reports, [errorType]]);
  },
);

test.each([
  ["ran, but was not marked as completed", "its lease expired, or", () => 1, 0, [false]],
  [
    "ran, but was not marked as completed",
    "its lease of 30000 ms",
    (_, taken) => block(taken),
    1,
    [],
  ],
  [
    "ran, but was not marked as completed",
    "its lease of 30000 ms",
    ({ signal }) => s.block(30_000) ?? signal.aborted,
    1,
    [],
  ],
  [
    "ran, but was not marked as completed",
    "its lease of 30000 ms",
    ({ signal }, taken) => block(taken) ?? signal.aborted,
    0,
    [],
  ],
  [
    "was aborted and will run again",
    "its lease of 30000 ms",
    (_, taken) => block(taken) ?? fail(),
    0,
    [],
  ],
])(
  "a job whose key is gone %s, and is looked up only if its handler saw no abort (case %#)",
  async (consequence, reason, handler, reads, shared) => {
    Object.assign(s.replies, { txn: () => refused(), get: () => null });
    const { handled } = await run(handler);
    expect([warned(), s.sent("get").length, handled]).toEqual([
      [
        expect.stringContaining(
          `job-lost: ${jobName} ${consequence}: job "a" may be running elsewhere: ${reason}`,
        ),
      ],
      reads,
      shared,
    ]);
  },
);

test.each([
  ["is interrupted", cut],
  ["loses its client", () => s.close()],
])(
  "a job that %s while its completion is in flight causes no warning from the run",
  async (_, end) => {
    await end((await run(() => 1)).taken);
    await s.answer("txn", refused());
    expect(warned()).toEqual([]);
  },
);

test.each([
  [
    "whose lease has expired is requeued, even before its timer fires",
    { waitedMs: 30_000 },
    returned,
  ],
  ["that is malformed is marked as failed", { fields: { id: 5 } }, "put failed, put failure"],
])("the handler is not called, and a job %s", async (_, options, steps) => {
  await run(s.onError, options);
  await s.answer("txn", committed());
  expect([writes(), s.errors]).toEqual([[steps], []]);
});

test("the backoff after a conflict doubles up to one second, and the tenth conflict fails the attempt", async () => {
  await run(({ tx }) => tx.get("k"), { onError: s.onError });
  for (const ms of [4, 8, 16, 32, 64, 128, 256, 512, 1000]) {
    await s.answer("txn", conflict);
    // Half of the backoff is random jitter, and this host always picks the midpoint.
    expect(s.timers()[0]).toBe(0.75 * ms);
    await s.advance(ms);
  }
  await s.answer("txn", conflict);
  expect([whole(s.errors[9]), writes()[10]]).toEqual([
    [`10 runs could not commit; in the last one, ${s.errors[8].message}`, "conflict", "no"],
    "schedule waiting",
  ]);
});

test.each([
  ["abort", events.loss],
  ["block", () => s.block(30_000) ?? s.advance(0)],
])("a job is requeued if its backoff after a conflict is interrupted: %s", async (_, end) => {
  const { taken } = await run(({ tx }) => tx.get("k"));
  await s.answer("txn", conflict);
  await end(taken);
  await settle();
  expect(writes()).toEqual(["put result", returned]);
  expect(warned()[0]).toStartWith(`conflict: ${jobName} will run again after a conflict: `);
});

test.each([
  [100, 0, 100],
  [100, 3, 800],
  [100, 20, 3_600_000],
  [5e6, 3, 5e6],
  [0, 2000, 0],
  [-1, 0, undefined],
  [-2, 0, -2],
  [() => -2, 0, 0],
  [(attempt, error) => error === thrown && attempt, 3, 4],
  [() => "wrong", 2, 4000],
])(
  "backoffMs %p after %d earlier failures gives a delay of %p",
  async (backoffMs, failures, delayMs) => {
    await run(fail, { backoffMs, attempts: Infinity, fields: { failures } });
    const [, step] = (await s.answer("txn", committed()))[0].do;
    expect([step.delayMs, step.value.failures]).toEqual([delayMs, failures + 1]);
    expect(warned().includes(`job-failed: ${jobName} has failed: no`)).toBe(delayMs === undefined);
  },
);

test("`runTimeoutMs` aborts a handler that hangs, and its timer is cleared if the handler returns", async () => {
  const options = { runTimeoutMs: 50, onError: s.onError };
  await run(() => 7, options);
  expect([(await s.answer("txn", committed()))[0].do[1].value.result, s.timers()]).toEqual([7, []]);
  const { taken } = await run(() => new Promise(() => undefined), options);
  await s.advance(50);
  const error = ["the handler has not returned within `runTimeoutMs`, 50 ms", "job-timeout", "no"];
  expect([...s.errors, taken.signal.reason].map(whole)).toEqual([error, error]);
});

test("a `progress` error is reported as a worker error, and the job still completes with its timings", async () => {
  await run(({ progress }) => progress(1).then(() => s.block(30) ?? 7), {
    attempts: 1,
    waitedMs: 20,
    fields: { addedAt: epoch },
    onError: (...given) => s.onError(given),
    onCompleted: ({ isLastAttempt }, completion) => s.onError([isLastAttempt, completion]),
  });
  await s.answer("txn", full);
  s.block(5);
  await s.answer("txn", committed());
  expect(s.errors).toEqual([
    [full, undefined],
    [true, { result: 7, waitedMs: 20, ranMs: 30 }],
  ]);
});

test("a job frees its slot only once if its completion is rejected and it is retried", async () => {
  const { handled } = await run(() => {}, { onError() {} });
  await s.answer("txn", failure("not-permitted"));
  await s.answer("txn", committed());
  expect(handled).toEqual([false]);
});
