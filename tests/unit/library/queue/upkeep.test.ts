/** A worker's maintenance of its queue: expired leases and old completed jobs. */
import { expect, test } from "bun:test";
import { Upkeep } from "../../../../src/library/recipes/queue/worker/upkeep.ts";
import { itemBytes } from "../../../../src/store/operations/limits.ts";
import {
  committed,
  entry,
  epoch,
  failure,
  job,
  keys,
  page,
  refused,
  runningKey,
  settle,
  stamp,
  untilAnswered,
  useScriptedHost,
  whole,
} from "./scripted-host.ts";

const s = useScriptedHost();
const parts = ["running", "groupedRunning", "done", "recent"];
const answerTake = (due = {}) =>
  s.answer("txn", committed(...parts.map((part) => ({ entries: [], nextMs: null, ...due[part] }))));
const note = (name: string, count: number) => entry(keys.recent + name, Array(count).fill(name));

function start(awaitLateJobs = async () => undefined) {
  s.replies.readTime ??= () => ({});
  const reports = { onError: s.onError, onFailed: (error) => s.onError(whole(error)) };
  const upkeep = new Upkeep(s.host, keys, {
    ttlMs: 900,
    keepFailedMs: 700,
    signal: s.signal,
    reports,
    awaitLateJobs,
  });
  void upkeep.run();
  return upkeep;
}

test("the due keys get a new lease, after the late jobs of the worker", async () => {
  const late = Promise.withResolvers();
  start(() => late.promise);
  await settle();
  expect(s.open()).toEqual([]);
  late.resolve();
  const fields = { clock: keys.clock, delayMs: 900, limit: 250, label: "" };
  expect(await answerTake()).toEqual([
    { do: parts.map((part) => ({ take: keys[part], into: keys[part], ...fields })) },
    untilAnswered,
  ]);
  expect([s.timers(), s.open(), s.errors]).toEqual([[], [], []]);
});

test.each([
  [{ running: { nextMs: 50 }, groupedRunning: { nextMs: 70 } }, [50]],
  [{ running: { nextMs: 70 }, groupedRunning: { nextMs: 50 } }, [50]],
  [{ done: { nextMs: 50 } }, [1050]],
  [{ recent: { nextMs: 1e9 } }, [3_600_000]],
  [{ recent: { nextMs: 0 } }, ["txn"]],
])("after %j, the next look is %j", async (due, next) => {
  start();
  await answerTake(due);
  expect([...s.timers(), ...s.open()]).toEqual(next);
});

test("a look follows a lease after each take, and reads the time every 30 s or when woken", async () => {
  const upkeep = start();
  await answerTake();
  for (const [idleMs, reads] of [
    [28_200, 1],
    [0, 2],
    [0, 2],
  ]) {
    await s.advance(idleMs);
    upkeep.onTake();
    await s.advance(900);
    await answerTake();
    expect(s.sent("readTime")).toHaveLength(reads);
  }
  upkeep.wake();
  await answerTake();
  expect(s.sent("readTime")).toEqual(Array(3).fill([{}, { withShifts: true }]));
});

test("an error is reported, and the look is repeated after a second", async () => {
  start();
  await answerTake({ groupedRunning: { entries: [entry(runningKey(), { ...job, expiries: 8 })] } });
  const [change] = await s.answer("txn", failure("forbidden"));
  expect(change.do[1]).toEqual({ put: keys.waiting + stamp(7), value: { ...job, expiries: 9 } });
  expect([s.errors, s.timers()]).toEqual([[failure("forbidden")], [1000]]);
});

test.each([true, false])(
  "the tenth expiry fails a job, and is reported if that is committed: %p",
  async (succeeded) => {
    start();
    await answerTake({ running: { entries: [entry(runningKey(), { ...job, expiries: 9 })] } });
    const [change] = await s.answer("txn", { succeeded, results: [] });
    const message =
      "its worker died or lost the lease 10 times: the handler may crash its process, or block the event loop for longer than `ttlMs`";
    const { put, ttlMs, value } = change.do[1];
    expect([put, ttlMs, value.errors]).toEqual([
      `${keys.failed}a`,
      700,
      [{ attempt: 0, at: epoch, name: "BoatError", code: "job-lost", message }],
    ]);
    expect(s.errors).toEqual(succeeded ? [[message, "job-lost", "no"]] : []);
  },
);

test("completed jobs are deleted 1,000 keys at a time, until another worker was first", async () => {
  start();
  const notes = [entry(`${keys.done}1`, "a"), note("b", 997), note("c", 999), note("d", 1)];
  await answerTake({ done: { entries: notes.slice(0, 1) }, recent: { entries: notes.slice(1) } });
  const [change] = await s.answer("txn", committed());
  expect(change.if).toEqual(notes.slice(0, 2).map(({ key }) => ({ key, revision: 5 })));
  expect(change.do.map((step) => step.delete)).toEqual([
    notes[0].key,
    `${keys.id}a`,
    notes[1].key,
    ...Array(997).fill(`${keys.id}b`),
  ]);
  await s.answer("txn", refused());
  expect([s.open(), s.errors]).toEqual([[], []]);
});

// A round has the limit of its read, the jobs in each note, the notes that are deleted, and the reply.
test.each([
  [0, []],
  [3, [[3, [1, 2, 1], 2, committed()]]],
  [3, [[3, [4], 0]]],
  [3, [[3, [], 0]]],
  [3, [[3, [1], 1, refused()]]],
  [
    102,
    [
      [100, [100], 1, committed()],
      [2, [2], 1, committed()],
    ],
  ],
])("of %d recent jobs beyond 4 MiB, the oldest are deleted (%#)", async (excess, rounds) => {
  const upkeep = start();
  await answerTake();
  // Two jobs take an eighth of the space, so 16 fit. Five further jobs are kept for their ids.
  const bytes = (256 << 10) - itemBytes(keys.recent.length + 32, 0);
  s.replies.count = ({ prefix }) => ({ [keys.id]: 21 + excess, [keys.done]: 5 })[prefix] ?? 0;
  for (const _ of ["first check", "second check"]) {
    upkeep.onKeptRecent(bytes);
    await settle();
    expect(s.open()).toEqual([]);
    upkeep.onKeptRecent(bytes);
    expect(await s.answer("list", page())).toEqual([{ prefix: keys.clock }, { limit: 1 }]);
    for (const [limit, counts, deleted, reply] of rounds) {
      const notes = counts.map((count, at) => note(`${at}`, count));
      expect(await s.answer("list", notes)).toEqual([{ prefix: keys.recent }, { limit }]);
      if (deleted > 0) expect((await s.answer("txn", reply))[0].if).toHaveLength(deleted);
    }
  }
  for (const [, options] of s.sent("count")) expect(options).toEqual({ at: 9 });
  expect([s.open(), s.errors]).toEqual([[], []]);
});
