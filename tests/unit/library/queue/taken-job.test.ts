/** Tests a claimed job's lease and every change that a worker makes to the job's key. */

import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { Completions } from "../../../../src/library/queue/worker/completions.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import { LongLeases } from "../../../../src/library/queue/worker/long-leases.ts";
import { TakenJob } from "../../../../src/library/queue/worker/taken-job.ts";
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
const renewed = committed(1, { entries: [{ key: runningKey(1200) }] });
const lost = (reason: string) => [`job "a" may be running elsewhere: ${reason}`, "job-lost", "no"];
const late = lost("its lease was not renewed in time");
const blocked = (ms: number) =>
  lost(
    `its lease of 900 ms expired while the event loop was blocked or the process was suspended for at least ${ms} ms. Raise \`ttlMs\`, or move the computation to a worker thread`,
  );
const take = (fields = {}) => new TakenJob(s.host, keys, entry(key, { ...job, ...fields }));

function hold(longLeases = new LongLeases()) {
  const taken = take();
  void taken.hold(900, 0, longLeases);
  return taken;
}

const queue = () => new Queue(s.host, "q", undefined);
const takeNext = async () =>
  (await takeJobs({ host: s.host, keys, count: 1, ttlMs: 900 })).entries[0];

/**
 * Adds job "a" to a real store, with `fields` merged into its record, and claims it with a 900 ms
 * lease.
 */
async function takeStored(fields = {}) {
  const store = s.useStore();
  await queue().add(1, { id: "a" });
  const [{ key: waiting }] = await store.calls.list({ prefix: keys.waiting });
  await store.put(waiting, { ...job, ...fields });
  const taken = new TakenJob(s.host, keys, await takeNext());
  return { store, taken };
}

async function holdStored() {
  const stored = await takeStored();
  await stored.taken.hold(900, 0, new LongLeases());
  return stored;
}

/**
 * Requeues a job whose lease has expired, as another worker would. Returns true if there was such a
 * job.
 */
async function returnIfExpired(store): Promise<boolean> {
  const step = { take: keys.running, clock: keys.clock, into: keys.running, label: "" };
  const [{ entries }] = (await store.calls.txn({ do: [step] })).results;
  for (const one of entries) await new TakenJob(s.host, keys, one).giveBack();
  return entries.length > 0;
}

/** Completes the job and writes the key "k", on the condition that "k" does not exist yet. */
const complete = (taken) =>
  taken.complete([{ key: "k", exists: false }], [{ increment: "k" }], {
    send: s.root.txn,
    isWhole: true,
    txSteps: [{ increment: "k" }],
  });

test("a lease is renewed a third of its TTL after the previous request was sent", async () => {
  const taken = hold();
  await s.advance(350);
  expect(s.timers()).toEqual([550]);
  for (const reply of [failure("no-answer", "unknown"), renewed])
    expect((await s.answer("txn", reply))[1]).toEqual(untilAnswered);
  expect([s.timers(), taken.isLate(1199), taken.isLate(1200)]).toEqual([[250], false, true]);
});

test("each renewal extends the lease by the full TTL, and the job can still be looked up", async () => {
  const { store, taken } = await holdStored();
  await s.advance(1200);
  taken.drop();
  expect(await queue().get("a")).toMatchObject({ state: "running", data: 1, worker: "w" });
  s.block(899);
  expect(await returnIfExpired(store)).toBe(false);
  s.block(1);
  expect(await returnIfExpired(store)).toBe(true);
});

test("a job that is released after renewals keeps its position in the queue, and cannot be completed", async () => {
  const { store, taken } = await holdStored();
  await queue().add(2);
  await s.advance(600);
  await taken.giveBack();
  expect([await complete(taken), s.timers(), taken.loss]).toEqual(["left", [], null]);
  expect(await store.names(keys.running)).toEqual([]);
  expect((await takeNext()).json()).toEqual(job);
});

test.each([
  [449, undefined, [], 0],
  [450, undefined, [900], 300],
  [0, 3000, [3000], 1000],
])(
  "a lease that is %d ms old and must last %p gets the initial renewals %j",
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
  ["its lease expired, or it was cancelled", refused()],
])("a worker loses a job if %s (case %#)", async (reason, reply) => {
  const taken = hold();
  await s.advance(300);
  await s.answer("txn", reply);
  expect([whole(taken.signal.reason), taken.loss, s.timers()]).toEqual([lost(reason), "lost", []]);
});

test.each([
  [899, false],
  [900, true],
])(
  "after a %d ms stall at a renewal's reply, the signal is up to date without waiting for a timer",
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
  "a lease timer that is late by a tenth of the TTL indicates a blocked event loop: %d ms",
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

test("a job that the worker has dropped does not report a blocked event loop", () => {
  const taken = hold();
  taken.drop();
  s.block(5000);
  taken.abortIfLate();
  expect([taken.blockError, whole(taken.signal.reason)]).toEqual([null, late]);
});

test.each([renewed, refused()])(
  "a job that is cancelled during a renewal stays cancelled (case %#)",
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

test("progress updates are coalesced, survive a renewal, and are cleared when the job is released", async () => {
  const { store, taken } = await holdStored();
  const [slow, before] = [Promise.withResolvers(), s.sent("txn").length];
  const batches = new Completions(s.root, keys, { keepsOrder: false });
  s.beforeTxn(() => slow.promise);
  for (const progress of [1, 2, 3]) {
    void taken.setProgress(progress, batches);
    await settle();
  }
  slow.resolve();
  await settle();
  expect(s.sent("txn")).toHaveLength(before + 2);
  expect((await queue().get("a")).progress).toBe(3);
  await taken.setProgress(4, batches);
  await s.advance(300);
  expect(await store.values(keys.running)).toEqual([{ ...job, progress: 4 }]);
  await taken.giveBack();
  expect(await store.values(keys.waiting)).toEqual([job]);
});

test("a renewal does not wait for another job's progress", async () => {
  const { store, taken } = await holdStored();
  const batches = new Completions(s.root, keys, { keepsOrder: false });
  s.beforeTxn(() => new Promise(() => {}));
  void batches.send({ do: [] });
  await settle();
  void taken.setProgress(1, batches);
  await s.advance(299);
  expect(await store.values(keys.running)).toEqual([job]);
  await s.advance(1000);
  expect([taken.loss, await store.values(keys.running)]).toEqual([null, [{ ...job, progress: 1 }]]);
});

test("a progress update that waits for an earlier one is not sent if the run ends first", async () => {
  const { taken } = await holdStored();
  const [slow, before] = [Promise.withResolvers(), s.sent("txn").length];
  const batches = new Completions(s.root, keys, { keepsOrder: false });
  s.beforeTxn(() => slow.promise);
  void taken.setProgress(1, batches);
  await settle();
  const second = taken.setProgress(2, batches);
  await settle();
  const ended = taken.giveBack();
  slow.resolve();
  await Promise.all([second, ended]);
  expect(s.sent("txn")).toHaveLength(before + 2);
});

test("a progress value that is too long is rejected", async () => {
  const tooLong = await Promise.try(() => take().setProgress("x".repeat(9999))).catch(whole);
  expect(tooLong).toEqual([
    "progress: `value` must be at most 10000 characters of JSON",
    "value-too-long",
    "no",
  ]);
});

test("a completion applies its steps and removes the job", async () => {
  const { store, taken } = await holdStored();
  expect(await complete(taken)).toEqual([1]);
  expect([taken.isCompleted, s.timers(), await store.names(keys.running)]).toEqual([true, [], []]);
});

const runningJob = async (store) => (await store.calls.list({ prefix: keys.running }))[0].key;
const writeK = (store) => store.put("k", "other");

test.each([
  ["its condition fails", "conflict", writeK],
  [
    "its condition fails and it is cancelled",
    "left",
    (store, taken) => writeK(store).then(() => taken.onCancelled()),
  ],
  ["its key was rewritten", "left", async (store) => store.put(await runningJob(store), job)],
  [
    "its key is gone",
    "left",
    async (store) => store.calls.txn({ do: [{ delete: await runningJob(store) }] }),
  ],
])("if %s, a completion changes nothing and returns %j", async (_, outcome, interfere) => {
  const { store, taken } = await holdStored();
  s.beforeTxn(() => interfere(store, taken));
  expect([await complete(taken), taken.isCompleted]).toEqual([outcome, false]);
  expect((await store.calls.get("k"))?.text()).not.toBe("1");
  expect(s.timers()).toEqual(outcome === "conflict" ? [300] : []);
});

test.each([
  ["it is still waiting", true, () => undefined],
  ["another worker has claimed it", false, takeNext],
  ["its condition fails", false, writeK],
  [
    "another worker claims it between the read and the commit",
    false,
    (store) => {
      s.replies.get = (key) => store.calls.get(key).finally(takeNext);
    },
  ],
])(
  "whether a job requeued during a blocked event loop can still complete if %s: %p",
  async (_, isCompleted, interfere) => {
    const { store, taken } = await holdStored();
    s.block(1000);
    await returnIfExpired(store);
    await interfere(store);
    const completion = observe(complete(taken));
    await taken.settled;
    expect(whole(taken.blockError)).toEqual(blocked(700));
    expect(completion.value).toEqual(isCompleted ? [1] : "left");
    expect((await store.calls.get("k"))?.text() === "1").toBe(isCompleted);
    if (isCompleted) expect(await store.names(keys.waiting)).toEqual([]);
    for (const [, options] of s.sent("get")) expect(options).toEqual(untilAnswered);
  },
);

const error = { attempt: 2, message: "no" };

test.each([
  ["keeps its error", {}, error, 0, ["first", error]],
  ["does not keep its error if the store is full", {}, error, 1, ["first"]],
  ["does not use up an attempt if it has no error", { failures: 2 }, undefined, 0, ["first"]],
])("a retried job %s", async (_, fields, given, refusals, errors) => {
  const { store, taken } = await takeStored({ ...fields, progress: 1, errors: ["first"] });
  s.beforeTxn(() => failure("store-full"), refusals);
  await taken.retryAfter(50, given);
  expect(await store.values(keys.waiting)).toEqual([{ ...job, failures: 2, errors }]);
  s.block(49);
  expect(await takeNext()).toBeUndefined();
  s.block(1);
  expect(await takeNext()).toBeDefined();
});

test.each([
  [{ keepIdMs: 0 }, undefined, undefined, undefined],
  [{}, 700, epoch + 700, undefined],
  [{ keepIdMs: 0, keepFailedMs: 200 }, 700, epoch + 200, epoch + 200],
])(
  "with job fields %j and worker `keepFailedMs` %p, a failed job's keys expire together",
  async (fields, workerMs, expiresAt, idExpiresAt) => {
    const { store, taken } = await takeStored({ ...fields, expiries: 3, progress: 1 });
    await taken.fail(error, workerMs);
    const end = { startedAt: epoch, worker: "w", finishedAt: epoch };
    expect(await store.values(keys.failed)).toEqual([
      { ...job, ...fields, failures: 2, progress: 1, error: "no", errors: [error], end },
    ]);
    const expiryOf = async (prefix) =>
      (await store.calls.list({ prefix })).map((one) => one.expiresAt);
    expect(await Promise.all([keys.failed, keys.failure, keys.id].map(expiryOf))).toEqual([
      [expiresAt],
      [expiresAt],
      [idExpiresAt],
    ]);
  },
);

test("a job that fails in a full store gets a minimal record", async () => {
  const { store, taken } = await takeStored({ expiries: 3, progress: 1 });
  s.beforeTxn(() => failure("store-full"));
  await taken.fail(error, 700);
  expect(await store.values(keys.failed)).toEqual([
    { ...job, failures: 2, failedAt: expect.any(Number) },
  ]);
  expect(await store.names(keys.running)).toEqual([]);
});

test("each handler gets its own copy of the data, and `group` is present only if the job has one", () => {
  const taken = take({ data: [1] });
  taken.toJob({}).data.pop();
  expect({ ...taken.toJob({ isLastAttempt: true }) }).toStrictEqual({
    id: "a",
    data: [1],
    attempt: 1,
    isLastAttempt: true,
    snoozes: 0,
  });
  expect(take({ group: "g" }).toJob({}).group).toBe("g");
  const malformed = new TakenJob(s.host, keys, entry(key, "x".repeat(100_001))).toJob({});
  expect([malformed.id, malformed.data.length]).toEqual([stamp(900), 100_000]);
});
