/** The requests with which a call finds, changes or awaits one job. */
import { expect, test } from "bun:test";
import { getEventListeners } from "node:events";
import { TimeoutError } from "../../../../src/library/errors.ts";
import { rescheduleJob } from "../../../../src/library/recipes/queue/job-changes.ts";
import { findJob } from "../../../../src/library/recipes/queue/job-lookup.ts";
import { needsLevel3 } from "../../../../src/library/recipes/queue/jobs.ts";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
import { TxJobs } from "../../../../src/library/recipes/queue/tx-jobs.ts";
import {
  committed,
  entry,
  failure,
  job,
  keys,
  observe,
  page,
  readable,
  refused,
  runningKey,
  settle,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const [idKey, resultKey, failedKey] = [keys.id, keys.result, keys.failed].map(
  (prefix) => `${prefix}a`,
);
const record = { ...job, keepIdMs: 9 };
const pointer = entry(idKey, stamp(due));
const waiting = entry(keys.waiting + stamp(due), record);
const running = entry(runningKey(900, 1, due), record);
const completed = (key: string, revision = 5) => entry(key, { ...job, result: 7 }, revision);
const timeout = (code: string) => new TimeoutError(code, { code, applied: "no" });
const queue = () => new Queue(s.host, "q", undefined);
const lookups = () => s.sent("list").filter(([{ from }]) => from === idKey).length;
const deleted = { type: "delete", revision: 12 };

test.each([
  ["waits", [pointer, waiting], "queued", 3],
  ["was given back without a label", [pointer, entry(keys.waiting + stamp(0))], "queued", 3],
  [
    "has a rank",
    [entry(idKey, `${stamp(1)}-80000000`), entry(`${keys.ranked}later/${stamp(1)}-80000000`)],
    "queued",
    4,
  ],
  ["runs", [pointer, running, entry(runningKey(900, 2))], "running", 4],
  [
    "runs under another arrival",
    [pointer, entry(keys.running + stamp(9, 2)), entry(runningKey(900, 3, due))],
    "running",
    4,
  ],
  [
    "has left its key to another",
    [pointer, entry(waiting.key, { ...job, id: "b" })],
    "completed",
    3,
  ],
  ["is completed", [completed(idKey)], "completed", 0],
  ["is unknown", [entry(runningKey())], undefined, 1],
])("the reads for a job that %s are few, and of one revision", async (_, entries, place, gets) => {
  s.store(...entries);
  const found = await findJob(s.root, keys, "a", { timeoutMs: 7 });
  expect([found.job?.place, s.sent("get").length]).toEqual([place, gets]);
  for (const [range, options] of [...s.sent("get"), ...s.sent("list").slice(1)]) {
    const own = { [keys.anyRunning]: { keysOnly: true }, [keys.waiting]: { limit: 1000 } }[
      range.prefix
    ];
    expect(options).toEqual({ timeoutMs: 7, at: 9, ...own });
  }
});

test.each([
  [[], 1, null, null],
  [[], 1, {}, "failed"],
  [[], undefined, null, "failed"],
  [[pointer], 1, null, "failed"],
])(
  "only a failed job with a TTL and without an id key is read again (%#)",
  async (entries, expiresAt, present, place) => {
    s.store(...entries);
    s.replies.get = (key, { at }) => (at === 0 ? present : { ...entry(key), expiresAt });
    const found = await queue().get("a");
    expect(found?.state ?? null).toBe(place);
  },
);

test.each([
  ["a".repeat(24), 3],
  ["a".repeat(25), 1],
  ["g".repeat(24), 1],
])("only a random id is searched: %s", async (id, lists) => {
  s.store();
  expect([await queue().get(id), s.sent("list").length]).toEqual([null, lists]);
});

test.each([
  ["starts or ends a run", "pause the queue first", waiting, { revision: 5 }, 20, 20],
  [
    "has its lease renewed",
    "raise `ttlMs` of its worker, or call from nearer the cluster",
    running,
    { exists: true },
    1,
    22,
  ],
])(
  "`cancel` gives up on a job that %s 20 times",
  async (event, advice, found, condition, lookupCount, lists) => {
    s.store(pointer, found);
    s.replies.txn = () => refused();
    await expect(queue().cancel("a", { timeoutMs: 7 })).rejects.toThrow(
      `cancel: job "a" ${event} between each read and the change (attempts: 20): ${advice}`,
    );
    const told = { put: keys.signal, value: { cancelled: found === running ? ["a"] : [] } };
    expect(s.sent("txn").at(-1)).toEqual([
      {
        if: [{ key: found.key, ...condition }],
        do: [{ delete: found.key }, { delete: idKey }, told],
        else: [needsLevel3(keys)],
      },
      { timeoutMs: 7 },
    ]);
    expect([lookups(), s.sent("list").length, s.sent("list").at(-1)[1]]).toEqual([
      lookupCount,
      lists,
      { timeoutMs: 7, keysOnly: condition.exists },
    ]);
  },
);

test("`reschedule` waits three times for a running job, if it can wait and is not aborted", async () => {
  s.store(pointer, running);
  const result = observe(queue().reschedule("a", { delayMs: 1 }));
  await s.advance(300);
  expect([result, lookups()]).toEqual([{ value: false }, 4]);
  expect([await rescheduleJob(s.host, keys, "a", { delayMs: 1 }), lookups()]).toEqual([false, 5]);
  void queue().reschedule("a", { delayMs: 1, signal: s.signal });
  await s.abort();
  s.store();
  void queue().reschedule("a", { delayMs: 1 });
  await settle();
  expect(s.timers()).toEqual([]);
});

test.each([
  [{}, 0, { keepIdMs: 0, isRecent: true }, 0],
  [
    { keepIdMs: 9, trace: { traceparent: "t" } },
    5,
    { trace: { traceparent: "t", isLinked: true } },
    5,
  ],
  [{ keepIdMs: 9, overlap: "skip" }, 0, {}, 1],
  [{ keepIdMs: 9, overlap: "skip" }, 5, {}, 5],
])(
  "a job with %j that is rescheduled by %d ms gets %j, and waits %d ms",
  async (fields, delayMs, changes, waitMs) => {
    s.store(pointer, entry(waiting.key, { ...job, ...fields }));
    const result = observe(queue().reschedule("a", { delayMs }));
    const step = (await s.answer("txn", committed()))[0].do.at(-1);
    expect([result, step.value, step.delayMs]).toEqual([
      { value: true },
      { ...job, ...fields, ...changes },
      waitMs,
    ]);
  },
);

test.each([
  [
    "pause",
    [
      { put: keys.paused, value: "" },
      { put: keys.signal, value: { isPaused: true } },
    ],
  ],
  ["resume", [{ delete: keys.paused }]],
])("the transaction of `%s` needs level 3", async (call, steps) => {
  void queue()[call]();
  const guard = { take: keys.waiting, clock: keys.clock, into: keys.running, limit: 0, label: "" };
  expect(await s.answer("txn", committed())).toEqual([{ do: steps, else: [guard] }, {}]);
});

const stillWaits = "still waits";
const put = (one) => () => s.watchOf(one.key).emit({ type: "put", ...one });
const emit =
  (key, item, ...entries) =>
  () =>
    s.store(...entries) ?? s.watchOf(key).emit(item);
const readFails =
  (...errors) =>
  () => {
    s.replies.get = (key) => errors.shift() ?? (key === resultKey ? completed(key, 12) : null);
    return s.watchOf(idKey).emit(deleted);
  };
const compacted = failure("compacted");

test.each([
  ["the job is kept", put(completed(idKey)), 7],
  ["the result is announced", put(completed(resultKey)), 7],
  ["the job fails", put(entry(failedKey)), "job-failed"],
  ["the job waits again", put(pointer), stillWaits],
  ["an earlier result expires", emit(resultKey, deleted), stillWaits],
  ["an earlier failure is deleted", emit(failedKey, deleted), stillWaits],
  ["the id goes with a result", emit(idKey, deleted, completed(resultKey, 12)), 7],
  [
    "the id goes with a malformed result",
    emit(idKey, deleted, entry(resultKey, "", 12)),
    "job-cancelled",
  ],
  [
    "the id goes after an earlier result",
    emit(idKey, deleted, completed(resultKey)),
    "job-cancelled",
  ],
  ["the id goes with a failed job", emit(idKey, deleted, entry(failedKey)), "job-failed"],
  ["a read times out", readFails(timeout("no-answer")), 7],
  ["a read is refused", readFails(timeout("refused")), "refused"],
  ["a read is forbidden", readFails(failure("forbidden")), "forbidden"],
  ["a read is too late", readFails(failure("revision-unavailable")), "job-cancelled"],
  ["a watch fails", emit(idKey, failure("replaced")), "replaced"],
  [
    "a watch has a foreign error",
    emit(idKey, Object.assign(new Error(), { code: "compacted" })),
    "compacted",
  ],
  ["a compaction hides nothing", emit(idKey, compacted, pointer, waiting), stillWaits],
  ["a compaction hides the completion", emit(idKey, compacted, completed(idKey)), 7],
  ["a compaction hides the deletion", emit(idKey, compacted), "job-cancelled"],
  ["only the job's key shows its end", emit(waiting.key, deleted, pointer), "result-not-kept"],
  ["the job's key is written", emit(waiting.key, { type: "put" }, pointer), stillWaits],
  ["the watch of the id is behind", emit(waiting.key, deleted), stillWaits],
])("`result` if %s; it leaves no watch, timer or listener", async (_, happen, expected) => {
  s.store(pointer, waiting);
  const result = observe(queue().result("a", { signal: s.signal, timeoutMs: 9000 }));
  await settle();
  expect([...s.watches].map(({ options }) => options)).toMatchObject(
    [idKey, resultKey, failedKey, waiting.key].map((key) => ({ key, after: 9, atLeader: true })),
  );
  await happen();
  await s.advance(500);
  expect(result.value ?? result.error?.code ?? result.error ?? stillWaits).toBe(expected);
  if (expected === stillWaits) await s.abort();
  expect([s.watches.size, s.timers(), getEventListeners(s.host.closed, "abort")]).toEqual([
    0,
    [],
    [],
  ]);
});

test("`result` follows a job to its next key, with pauses that double up to 16 s", async () => {
  s.store(pointer, waiting);
  void observe(queue().result("a"));
  await settle();
  await emit(idKey, compacted, pointer, running)();
  let { key } = running;
  for (const ms of [500, 1000, 2000, 4000, 8000, 16_000, 16_000]) {
    await emit(key, deleted, pointer, entry(runningKey(ms)))();
    expect(s.timers()).toEqual([ms]);
    await s.advance(ms);
    key = runningKey(ms);
  }
  await emit(idKey, deleted)();
  expect([lookups(), ...s.sent("get").slice(-2)]).toMatchObject([
    9,
    [resultKey, { at: 12 }],
    [failedKey, { at: 11 }],
  ]);
});

test("the time of `result` also ends a lookup", async () => {
  s.store(pointer, waiting);
  const result = observe(queue().result("a", { timeoutMs: 50 }));
  await settle();
  s.replies.list = undefined;
  await s.watchOf(idKey).emit(compacted);
  await s.advance(50);
  const [, { signal }] = await s.answer("list", failure("aborted"));
  expect([signal.aborted, result.error.code]).toEqual([true, "job-pending"]);
});

test.each([
  ["queued", [{ key: "k", revision: 5 }], []],
  ["running", [{ key: "k", exists: true }], ["a"]],
  ["failed", [{ key: "k", revision: 5 }], null],
  ["completed", [], null],
])(
  "the conditions and steps of `tx.cancel` for a %s job, also if it is not awaited",
  async (place, conditions, cancelled) => {
    const reserved = [];
    const jobs = new TxJobs(s.host, {
      reserve: (steps, call) => reserved.push([call, steps.length]),
      find: () => settle().then(() => ({ place, entry: entry("k"), record })),
    });
    for (const id of "aab") jobs.add(queue(), 1, { id, onDuplicate: s.onError });
    const result = jobs.cancel(queue(), "a");
    await jobs.after();
    const added = { unique: `${keys.id}b` };
    expect(readable(jobs.steps())).toMatchObject(
      cancelled === null
        ? [added]
        : [
            needsLevel3(keys),
            { put: keys.signal, value: { cancelled } },
            added,
            { delete: "k" },
            { delete: idKey },
          ],
    );
    jobs.onCommitted([1, ...jobs.steps().map((step) => (step.unique ? { entries: [] } : 1))]);
    expect([await result, readable(jobs.conditions), s.errors, reserved.slice(2)]).toEqual([
      cancelled !== null,
      conditions,
      ["b"],
      [["tx.add", 1], ...(cancelled ? [["tx.cancel", 2]] : [])],
    ]);
  },
);

test("the error of a `tx.cancel` that is not awaited ends the transaction", async () => {
  const jobs = new TxJobs(s.host, { find: () => Promise.reject(failure("forbidden")) });
  void jobs.cancel(queue(), "a");
  await expect(jobs.after()).rejects.toThrow("forbidden");
  expect(() => jobs.add(queue(), 1, { id: "" })).toThrow("add: `id`");
  await settle();
});

test.each([
  ["completed", [false, false, false]],
  ["queued", [true, true, false]],
  [null, [true, true, false]],
])(
  "`tx.cancel` after `tx.add` returns true only if the id was free: %p",
  async (place, expected) => {
    const find = async () => place && { place, entry: waiting, record };
    const jobs = new TxJobs(s.host, { reserve: () => undefined, find });
    const cancel = () => jobs.cancel(queue(), "a");
    const addAndCancel = () => jobs.add(queue(), 1, { id: "a" }) && cancel();
    expect([await addAndCancel(), await addAndCancel(), await cancel()]).toEqual(expected);
  },
);

test("`tx.add` reads the name of a queue each time, and reports no job that was added", () => {
  const jobs = new TxJobs(s.host, { reserve: () => undefined });
  const renamed = { add: () => undefined };
  for (const name of "qr")
    jobs.add(Object.assign(renamed, { name }), 1, { id: name, onDuplicate: s.onError });
  jobs.onCommitted([{ entries: [1] }, { entries: [] }]);
  expect([jobs.steps().map(({ unique }) => unique), s.errors]).toEqual([
    ["queue/q/:id/q", "queue/r/:id/r"],
    ["r"],
  ]);
});

test("`cancel` does not follow another run, and leaves a job that has ended meanwhile", async () => {
  s.store(pointer, running);
  const result = observe(queue().cancel("a"));
  await settle();
  s.store(completed(idKey), entry(runningKey(900, 2)));
  await s.answer("txn", refused());
  expect(result).toEqual({ value: false });
});

test("the search ends at the page that has the job", async () => {
  s.store();
  const id = "a".repeat(24);
  const pages = [page(), page(), page([waiting], true), page([entry("k", { ...job, id })], true)];
  s.replies.list = () => pages.shift() ?? failure("one more read");
  expect((await findJob(s.root, keys, id, {})).job.entry.key).toBe("k");
  expect(
    s
      .sent("list")
      .slice(2)
      .map(([range]) => range),
  ).toEqual(
    ["", waiting.key].map((from) => ({
      prefix: keys.waiting,
      from,
      to: `${keys.waiting}010000000000`,
    })),
  );
});
