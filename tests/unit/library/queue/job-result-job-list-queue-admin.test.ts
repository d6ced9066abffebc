/** The calls that read and resolve jobs: their whole errors, foreign keys, and requests that fail. */
import { expect, spyOn, test } from "bun:test";
import { BoatError, PermanentError, TimeoutError } from "../../../../src/index.ts";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
import { queueNames, resolveFailed } from "../../../../src/library/recipes/queue/queue-admin.ts";
import { earlierRelease, useWarnings } from "../jobs/support.ts";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const keys = keysOfQueue("q");
const whole = ({ message, code, applied }) => [message, code, applied];
const name = 'job "a" of the queue "q"';
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

test("`result` ends with its time, its signal, a cancellation and its client", async () => {
  const q = t.boat.queue("q");
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `result: there is no ${name}; it was never added, was cancelled, or is completed and no longer kept, which \`keepIdMs\` of \`add\` prevents`,
    "job-unknown",
    "no",
  ]);
  await q.add(1, { id: "a" });
  const abort = new AbortController();
  const [late, aborted, closed, gone] = [
    q.result("a", { timeoutMs: 100 }),
    q.result("a", { signal: abort.signal }),
    t.other.queue("q").result("a"),
    q.result("a"),
  ].map(errorOf);
  await t.cluster.advance(200);
  expect(whole(await late)).toEqual([
    `result: ${name} has not ended within 100 ms. It stays in the queue`,
    "job-pending",
    "no",
  ]);
  abort.abort();
  expect((await aborted).code).toBe("aborted");
  t.other.close();
  expect((await closed).code).toBe("closed");
  await q.cancel("a");
  expect(whole(await gone)).toEqual([
    `result: ${name} is gone: it was cancelled or deleted, or completed without being kept`,
    "job-cancelled",
    "no",
  ]);
});

test("`result` says what is not kept", async () => {
  const q = t.boat.queue("q");
  await t.boat.put(`${keys.id}a`, "");
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `result: ${name} is completed, but its result is not kept: its worker has an earlier release, or the store was full`,
    "result-not-kept",
    "no",
  ]);
  await t.boat.put(`${keys.failed}a`, record);
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `${name} has failed: the error is not kept`,
    "job-failed",
    "no",
  ]);
  expect(await q.failed()).toEqual([{ id: "a", data: 1, attempts: 1, error: "" }]);
  await t.boat.put(`${keys.failed}a`, { ...record, error: "old" });
  const { cause } = await errorOf(q.result("a"));
  expect([cause.message, cause.name, cause.attempt]).toEqual(["old", "Error", 1]);
});

test("a value that is no job is shown as one, and a note without its job is not", async () => {
  const q = t.boat.queue("q");
  const errors = [{ attempt: 0, name: "Error", message: "the value of the key is no job" }];
  const shown = { data: "text", priority: 0, attempts: 0, times: {}, errors };
  await t.boat.put(`${keys.failed}a`, "text");
  expect(await q.list({ state: "failed" })).toEqual([{ id: "a", state: "failed", ...shown }]);
  await t.boat.txn({ do: [{ schedule: keys.waiting, clock: keys.clock, value: "text" }] });
  const [{ key }] = await t.boat.list({ prefix: keys.waiting });
  expect(await q.list({ state: "waiting" })).toMatchObject([
    { id: key.slice(keys.waiting.length), state: "waiting", ...shown },
  ]);
  await t.boat.put(`${keys.recent}1`, ["gone", 5, "b", "gone too", "c"]);
  await t.boat.put(`${keys.recent}2`, "text");
  for (const id of ["b", "c", "5"]) await t.boat.put(keys.id + id, "");
  const first = await q.list({ state: "completed", limit: 1 });
  const second = await q.list({ state: "completed", limit: 1, after: first.next });
  expect([first, second].map((page) => page.map(({ id }) => id))).toEqual([["c"], ["b"]]);
  await t.boat.put(`${keys.repeat}text`, "text");
  await t.boat.put(`${keys.repeat}no-rules`, { timing: {} });
  await t.boat.put(`${keys.repeat}no-timing`, { rules: {} });
  expect(await q.schedules()).toEqual([]);
  expect(await q.removeSchedule("text")).toBe(true);
});

test("failed jobs of both releases are listed once, also after a retry by the earlier one", async () => {
  const q = t.boat.queue("q");
  for (const id of ["a", "b", "c"]) await q.add(1, { id });
  await q.work(() => Promise.reject(new PermanentError("no")), { onError: () => undefined });
  await t.cluster.advance(100);
  await t.boat.delete(`${keys.failed}b`);
  await t.boat.put(`${keys.failed}a`, record);
  expect((await q.list({ state: "failed" })).map(({ id }) => id)).toEqual(["c", "a"]);
});

test("a job without a key for its id is found, rescheduled, and followed until it is gone", async () => {
  const [q, id] = [t.boat.queue("q"), "a".repeat(24)];
  const old = earlierRelease(t.boat);
  await old.add(id, 1);
  const gone = errorOf(q.result(id));
  await t.cluster.advance(50);
  await t.boat.delete({ prefix: keys.waiting });
  await t.cluster.advance(600);
  expect((await gone).code).toBe("job-cancelled");
  await old.add(id, 1, 60_000);
  expect(await q.reschedule(id, { delayMs: 0 })).toBe(true);
  await q.work(() => 7);
  await t.cluster.advance(50);
  expect(await q.result(id)).toBe(7);
});

test("a cancellation tells the workers of each queue only of its running jobs", async () => {
  const [q, r] = [t.boat.queue("q"), t.boat.queue("r")];
  const done = gate();
  for (const queue of [q, r]) {
    await queue.addMany(["a", "b", "c"].map((id) => ({ id: queue.name + id, data: 1 })));
    await queue.work(() => done.opened);
  }
  await t.cluster.advance(50);
  const signalOf = async ({ name }) => (await t.boat.get(keysOfQueue(name).signal))!.json();
  await q.cancel("qc");
  expect(await signalOf(q)).toEqual({ cancelled: [] });
  await t.boat.transact((tx) =>
    Promise.all([tx.cancel(q, "qa"), tx.cancel(q, "qb"), tx.cancel(r, "ra")]),
  );
  expect([await signalOf(q), await signalOf(r)]).toEqual([
    { cancelled: ["qa"] },
    { cancelled: ["ra"] },
  ]);
  done.open();
});

test("`tx.cancel` leaves a failed job and its id", async () => {
  const q = t.boat.queue("q");
  await t.boat.put(`${keys.failed}a`, record);
  const cancelled = await t.boat.transact(async (tx) => {
    tx.add(q, 1, { id: "a" });
    return [await tx.cancel(q, "a"), await tx.cancel(q, "a")];
  });
  expect([cancelled, await t.boat.count({ prefix: "queue/" })]).toEqual([[false, false], 1]);
});

test("the warnings for calls that are probably mistakes", async () => {
  const q = t.boat.queue("mistakes", { attempts: 2 });
  await q.add("send", { id: "a" }, {});
  await q.add(Buffer.from("a"));
  await t.boat.transact((tx) => tx.add(q, 1, { id: "a" }));
  for (const cron of ["7 3 * *", "7 3 1-31 * 2", "*/61 3 * * *"]) await q.repeat("s", 1, { cron });
  await q.repeat("s", 1, { cron: "7 3 * * *", timeZone: "est" });
  expect(warnings.map(({ code, text }) => `${code}: ${text}`)).toEqual([
    'queue-options: queue("mistakes", options) ignores all options but `defaults`: pass them in `defaults`, or to `work` or `add`',
    'job-name: add(string, object) of the queue "mistakes": the string is the data of the job, and the object its options. Jobs have no name as in BullMQ: call add({ name, ...data })',
    'buffer-in-job: a job of the queue "mistakes" contains a Buffer. Jobs are JSON, so the handler gets { type: "Buffer", data: [numbers] }: pass buffer.toString("base64") instead',
    'job-not-added: tx.add has added no job to the queue "mistakes", which knows the id. If that is intended, pass `onDuplicate`',
    'cron-fields: repeat: in `cron`, "7 3 * *" means "* 7 3 * *", because it has fewer than five fields',
    'cron-days: repeat: in `cron`, "7 3 1-31 * 2" means "7 3 * * 2", because a field with all days is "*"',
    'cron-step: repeat: in `cron`, "*/61" means "0", because a step ends with its field. For such an interval, pass `everyMs`',
    expect.stringMatching(
      /^ambiguous-time-zone: repeat: `timeZone` "est" is ambiguous, and is taken for (America\/Panama|EST without daylight saving time)\. Write the name of the zone, such as "America\/New_York"$/,
    ),
  ]);
});

test.each([
  [{}, "is still running"],
  [{ isPaused: true }, "still waits"],
])("a schedule whose jobs pile up warns once: %j", async ({ isPaused }, state) => {
  const [q, done] = [t.boat.queue("q"), gate()];
  if (isPaused) await q.pause();
  await q.repeat("s", 1, { everyMs: 200 });
  await q.work(() => done.opened);
  await t.cluster.advance(900);
  expect(warnings.map(({ code, text }) => [code, text])).toEqual([
    [
      "schedule-overlap",
      `the schedule "s" of the queue "q" has added a job while its previous one ${state}, so its jobs can pile up or run beside each other. To prevent that, pass \`overlap: "skip"\` or \`"wait"\` to \`repeat\``,
    ],
  ]);
  done.open();
});

test("a wrong result of `backoffMs` is reported, and the default applies", async () => {
  const q = t.boat.queue("q");
  await q.add(1, { id: "a" });
  const handler = spyOn({ run: () => Promise.reject(new Error("no")) }, "run");
  await q.work(handler, { backoffMs: () => "1" });
  await t.cluster.advance(950);
  expect(handler).toHaveBeenCalledTimes(1);
  expect(warnings.map(({ code, text }) => [code, text])).toEqual([
    [
      "worker-error",
      'a worker of the queue "q" continues after an error: work: `backoffMs()` must be milliseconds, at most 100 years, not "1"',
    ],
  ]);
  await t.cluster.advance(200);
  expect(handler).toHaveBeenCalledTimes(2);
});

test("a handler that meets a full store runs again after ten seconds, as the same attempt", async () => {
  const [q, attempts] = [t.boat.queue("q"), []];
  await q.add(1, { id: "a" });
  await q.work(({ attempt }) => {
    if (attempts.push(attempt) === 1)
      throw new BoatError("full", { code: "store-full", applied: "no" });
  });
  await t.cluster.advance(9900);
  expect([attempts, warnings.map(({ code, text }) => [code, text])]).toEqual([
    [1],
    [["store-full", `${name} is delayed, and keeps its attempt: full`]],
  ]);
  await t.cluster.advance(300);
  expect(attempts).toEqual([1, 1]);
});

/** Discards pages of failed jobs. Each letter is a job, and `outcomes` has the reply to its commit. */
function discard(pages: string[], outcomes: object) {
  const [progress, starts] = [[], []];
  const boat = {
    async list({ from }) {
      starts.push(from.slice(keys.failed.length));
      const entries = [...pages.shift()!].map((id) => ({
        key: keys.failed + id,
        json: () => ({ ...record, id }),
      }));
      return Object.assign(entries, { hasMore: pages.length > 0 });
    },
    async txn({ if: [{ key }] }) {
      const outcome = outcomes[key.at(-1)] ?? true;
      if (outcome instanceof Error) throw outcome;
      return { succeeded: outcome };
    },
  };
  const options = { onProgress: (count) => progress.push(count) };
  const result = resolveFailed(boat, keys, { call: "discard", id: null }, options);
  return { result, progress, starts };
}

test("`discard` counts each job once, and its error says whether some are done", async () => {
  const { result, progress, starts } = discard(["abc", "cd"], { b: false });
  expect([await result, progress, starts]).toEqual([3, [2, 3], ["", "c"]]);
  const [refused, unknown] = ["no", "unknown"].map(
    (applied) => new TimeoutError("late", { code: "no-answer", applied }),
  );
  const other = new Error("other");
  expect(await errorOf(discard(["ab"], { a: false, b: refused }).result)).toBe(refused);
  expect(await errorOf(discard(["ab"], { b: other }).result)).toBe(other);
  for (const [outcomes, count] of [
    [{ a: refused }, 1],
    [{ a: refused, b: unknown }, 0],
  ]) {
    const error = await errorOf(discard(["ab"], outcomes).result);
    expect([...whole(error), error.cause, error.constructor]).toEqual([
      `discard: at least ${count} jobs are done, and a new call does the rest: late`,
      "no-answer",
      "unknown",
      refused,
      TimeoutError,
    ]);
  }
});

test("`queues` ends at a key after which no range can begin", async () => {
  const page = ["queue/b/:clock", "queue/a/:clock", "queue/x"].map((key) => ({ key }));
  const starts = [];
  const list = async ({ from }) => {
    starts.push(from);
    return Object.assign(page, { hasMore: true });
  };
  expect([await queueNames({ list }, "", {}), starts]).toEqual([
    ["a", "b"],
    ["", "queue/x\0"],
  ]);
});

test("a job of the earlier release is found beyond the first page", async () => {
  const ids = times(1001, (at) => `${at}`.padStart(24, "0"));
  const step = (id) => ({ schedule: keys.waiting, clock: keys.clock, value: { ...record, id } });
  await t.boat.txn({ do: ids.map(step) });
  expect((await t.boat.queue("q").get(ids.at(-1)!))?.state).toBe("waiting");
});
