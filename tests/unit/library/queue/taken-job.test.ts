/** The lease of a job, and each change of its key. */
import { expect, test } from "bun:test";
import { LongLeases } from "../../../../src/library/recipes/queue/worker/long-leases.ts";
import { TakenJob } from "../../../../src/library/recipes/queue/worker/taken-job.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  job,
  jobName,
  keys,
  observe,
  refused,
  runningKey,
  settle,
  stamp,
  untilAnswered,
  useScriptedHost,
  whole,
} from "./scripted-host.ts";

const s = useScriptedHost();
const key = runningKey();
const returned = keys.waiting + stamp(7);
const renewed = committed(1, { entries: [{ key: runningKey(1200) }] });
const lost = (reason: string) => [`job "a" may run elsewhere: ${reason}`, "job-lost", "no"];
const late = lost("its lease was not renewed in time");
const blocked = (ms: number) =>
  lost(
    `its lease of 900 ms has ended while the event loop was blocked or the process was suspended, for at least ${ms} ms. Raise \`ttlMs\`, or compute in a worker thread`,
  );
const take = (fields = {}) => new TakenJob(s.host, keys, entry(key, { ...job, ...fields }));
const stepsOf = async (reply) => (await s.answer("txn", reply))[0].do.slice(1);
const complete = (taken, conditions = [], isWhole = true) =>
  observe(taken.complete(conditions, [{ put: "k" }], { send: s.root.txn, isWhole }));

function hold(longLeases = new LongLeases()) {
  const taken = take();
  void taken.hold(900, 0, longLeases);
  return taken;
}

test("a lease is renewed a third of its time after the last request was sent", async () => {
  const taken = hold();
  await s.advance(350);
  expect(s.timers()).toEqual([550]);
  const renewal = {
    schedule: keys.running,
    arrival: key.slice(keys.running.length + 12),
    clock: keys.clock,
    delayMs: 900,
    value: job,
  };
  for (const reply of [failure("no-answer", "unknown"), renewed])
    expect(await s.answer("txn", reply)).toEqual([
      { if: [{ key, revision: 5 }], do: [{ delete: key }, renewal], else: [] },
      untilAnswered,
    ]);
  expect([s.timers(), taken.isLate(1199), taken.isLate(1200)]).toEqual([[250], false, true]);
  void taken.giveBack();
  expect((await s.answer("txn", committed()))[0].if).toEqual([
    { key: runningKey(1200), revision: 9 },
  ]);
  const completion = complete(taken);
  await settle();
  expect([completion, s.timers(), taken.loss]).toEqual([{ value: "left" }, [], null]);
});

test.each([
  [449, undefined, [], 0],
  [450, undefined, [900], 300],
  [0, 3000, [3000], 1000],
])(
  "a lease of the age %d, which must last %p, is first renewed for %j",
  async (ageMs, longMs, renewals, nextMs) => {
    s.replies.txn = () => renewed;
    s.block(ageMs);
    await take().hold(900, 0, { ttlMsOf: () => longMs });
    expect([s.sent("txn").map(([change]) => change.do[1].delayMs), s.timers()]).toEqual([
      renewals,
      [nextMs],
    ]);
  },
);

test.each([
  ["its lease could not be renewed", failure("forbidden")],
  ["its lease could not be renewed", Object.assign(new Error(), { applied: "unknown" })],
  ["its lease has ended, or it was cancelled", refused()],
])("a job leaves its worker if %s (%#)", async (reason, reply) => {
  const taken = hold();
  await s.advance(300);
  await s.answer("txn", reply);
  expect([whole(taken.signal.reason), taken.loss, s.timers()]).toEqual([lost(reason), "lost", []]);
});

test.each([
  [899, false],
  [900, true],
])(
  "if the process stops for %d ms at the reply to a renewal, the signal needs no timer",
  async (ms, isAborted) => {
    const taken = hold();
    await s.advance(300);
    s.block(ms);
    await s.answer("txn", renewed);
    expect(taken.signal.aborted).toBe(isAborted);
  },
);

test.each([
  [0, late, undefined],
  [89, late, undefined],
  [90, blocked(90), 1980],
])(
  "a lease timer shows a blocked event loop if it is a tenth late: %d ms",
  async (ms, reason, ttlMs) => {
    const longLeases = new LongLeases();
    const taken = hold(longLeases);
    await s.advance(300);
    s.block(600 + ms);
    await s.advance(5000);
    taken.abortIfLate();
    expect([whole(taken.signal.reason), longLeases.ttlMsOf(job)]).toEqual([reason, ttlMs]);
    expect(taken.blockError).toEqual(ttlMs ? taken.signal.reason : null);
  },
);

test("the timer of a job that has left shows no blocked event loop", () => {
  const taken = hold();
  taken.drop();
  s.block(5000);
  taken.abortIfLate();
  expect([taken.blockError, whole(taken.signal.reason)]).toEqual([null, late]);
});

test.each([renewed, refused()])(
  "a job that is cancelled during a renewal stays cancelled (%#)",
  async (reply) => {
    const taken = hold();
    await s.advance(300);
    taken.onCancelled();
    await s.answer("txn", reply);
    taken.abort("later");
    expect([whole(taken.signal.reason), taken.loss, s.timers()]).toEqual([
      [`${jobName} is cancelled`, "job-cancelled", "no"],
      "cancelled",
      [],
    ]);
  },
);

test("only the latest progress waits for a request; a renewal keeps it, and a return does not", async () => {
  const taken = hold();
  for (const progress of [1, 2, 3]) {
    void taken.setProgress(progress);
    await settle();
  }
  for (const progress of [1, 3])
    expect(await stepsOf(committed())).toEqual([{ put: key, value: { ...job, progress } }]);
  await s.advance(300);
  expect((await s.answer("txn", renewed))[0]).toMatchObject({
    if: [{ key, revision: 9 }],
    do: [{}, { delayMs: 900, value: { progress: 3 } }],
  });
  void taken.giveBack();
  expect(await stepsOf(committed())).toEqual([{ put: returned, value: job }]);
  const tooLong = await Promise.try(() => taken.setProgress("x".repeat(9999))).catch(whole);
  expect(tooLong).toEqual([
    "progress: `value` must be at most 10000 characters of JSON",
    "value-too-long",
    "no",
  ]);
});

test.each([
  [["result"], committed(1, "result"), false],
  ["conflict", refused({ revision: 5 }), false],
  ["left", refused({ revision: 5 }), true],
  ["left", refused({ revision: 6 }), false],
  ["left", refused(null), false],
])("a completion with a condition has the outcome %j (%#)", async (value, reply, isCancelled) => {
  const taken = hold();
  const completion = complete(taken, [{ key: "k" }]);
  await settle();
  if (isCancelled) taken.onCancelled();
  expect(await s.answer("txn", reply)).toEqual([
    {
      if: [{ key, revision: 5 }, { key: "k" }],
      do: [{ delete: key }, { put: "k" }],
      else: [{ get: key }],
    },
  ]);
  expect([completion, taken.isCompleted, s.timers()]).toEqual([
    { value },
    reply.succeeded,
    value === "conflict" ? [300] : [],
  ]);
});

test.each([
  ["it waits again", committed(1, "result"), ["result"]],
  ["it is taken meanwhile", refused(), "left"],
  ["it is taken", null, "left"],
])("after a blocked event loop, a job is completed in the queue: %s", async (_, reply, value) => {
  const taken = hold();
  s.block(1000);
  const completion = complete(taken, [{ key: "k" }]);
  const settled = observe(taken.settled);
  await s.answer("txn", refused(null));
  expect([whole(taken.blockError), settled]).toStrictEqual([blocked(700), {}]);
  expect(await s.answer("get", reply && { revision: 8 })).toEqual([returned, untilAnswered]);
  if (reply !== null)
    expect((await s.answer("txn", reply))[0]).toEqual({
      if: [{ key: returned, revision: 8 }, { key: "k" }],
      do: [{ delete: returned }, { put: "k" }],
    });
  expect(completion).toEqual({ value });
});

const error = { attempt: 2, message: "no" };

test("in a full store, a retry does not keep its error", async () => {
  void take({ progress: 1, errors: ["first"] }).retryAfter(50, error);
  const retry = (errors) => [
    {
      schedule: keys.waiting,
      clock: keys.clock,
      delayMs: 50,
      value: { ...job, failures: 2, errors },
    },
  ];
  expect(await stepsOf(failure("store-full"))).toEqual(retry(["first", error]));
  expect(await stepsOf(committed())).toEqual(retry(["first"]));
  void take({ failures: 2, errors: ["first"] }).retryAfter(50);
  expect(await stepsOf(committed())).toEqual(retry(["first"]));
});

test.each([
  [{ keepIdMs: 0 }, undefined, {}, []],
  [{}, 700, { ttlMs: 700 }, []],
  [
    { keepIdMs: 0, keepFailedMs: 200 },
    700,
    { ttlMs: 200 },
    [{ put: `${keys.id}a`, value: "", ttlMs: 200 }],
  ],
])(
  "the keys of a failed job with %j end together; a full store gets a bare record",
  async (fields, workerMs, expiry, idSteps) => {
    void take({ ...fields, expiries: 3, progress: 1 }).fail(error, workerMs);
    const [put, bare] = [`${keys.failed}a`, { ...job, ...fields, failures: 2 }];
    const end = { startedAt: 36, worker: "w", finishedAt: epoch };
    expect(await stepsOf(failure("store-full"))).toStrictEqual([
      { put, value: { ...bare, progress: 1, error: "no", errors: [error], end }, ...expiry },
      { put: `${keys.failure}${stamp(epoch).slice(0, 12)}-a`, value: "", ...expiry },
      ...idSteps,
    ]);
    expect(await stepsOf(committed())).toEqual([{ put, value: bare }]);
  },
);

test("each handler gets its own copy of the data, and a group only if there is one", () => {
  const taken = take({ data: [1] });
  taken.toJob({}).data.pop();
  expect({ ...taken.toJob({}) }).toStrictEqual({ id: "a", data: [1], attempt: 1 });
  expect(take({ group: "g" }).toJob({}).group).toBe("g");
  const malformed = new TakenJob(s.host, keys, entry(key, "x".repeat(100_001))).toJob({});
  expect([malformed.id, malformed.data.length]).toEqual([stamp(900), 100_000]);
});
