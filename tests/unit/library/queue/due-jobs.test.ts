/** Tests how an idle worker finds out that a job is due. */
import { beforeEach, expect, test } from "bun:test";
import { DueJobs } from "../../../../src/library/queue/worker/due-jobs.ts";
import { failure, keys, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const added = { type: "put", key: keys.waiting + stamp(1) };
const resumed = { type: "delete", key: keys.paused };
const emit = (revision, ...changes) => s.watchOf(keys.anyWaiting).emit({ revision, changes });
const empty = { revision: 5, entries: [], nextMs: null };
let due: DueJobs;
let wakes: number;
beforeEach(() => {
  wakes = 0;
  due = new DueJobs(s.host, { keys, signal: s.signal, onError: s.onError, onDue: () => wakes++ });
});

test.each([
  [0, 10, 0],
  [500, 510, 1],
  [70_000, 60_010, 1],
  [null, Infinity, 1],
])(
  "if the next job is due in %p ms, a worker asks again at time %p and has %d watch(es) open",
  (nextMs, dueAt, count) => {
    s.block(10);
    for (const revision of [5, 6]) {
      due.onTaken({ ...empty, revision, nextMs });
      expect(due.dueAt).toBe(dueAt);
    }
    expect([...s.watches].map((watch) => watch.options)).toMatchObject(
      Array(count).fill({ after: 5, atLeader: true }),
    );
  },
);

test.each([
  ["a new job", true, added, 6, "running"],
  ["a job that the take has already seen", false, added, 5, undefined],
  ["a deleted job", false, { ...added, type: "delete" }, 6, undefined],
  ["a new job that is blocked by a rate limit", false, added, 6, "rate"],
  ["resuming the queue", true, resumed, 6, "rate"],
  ["a freed slot", true, { type: "put", key: keys.wake }, 6, "rate"],
])(
  "whether %s wakes a worker, even before the reply to its take arrives: %p",
  async (_, isNews, change, revision, blockedBy) => {
    due.onTaken({ ...empty, blockedBy });
    await emit(revision, change);
    const expected = isNews ? [0, 1] : [Infinity, 0];
    expect([due.dueAt, wakes]).toEqual(expected);
    due.onTaken({ ...empty, blockedBy });
    expect([due.dueAt, wakes]).toEqual(expected);
  },
);

test("after a time jump wakes a worker, the next empty reply is ignored", () => {
  due.wake();
  due.onTaken(empty);
  expect([due.dueAt, wakes]).toEqual([0, 1]);
  due.onTaken(empty);
  expect(due.dueAt).toBe(Infinity);
});

test("the watch closes after 200 changes without the queue running empty, unless the worker is rate limited", async () => {
  for (const [blockedBy, count] of [
    ["rate", 201],
    [undefined, 200],
    [undefined, 200],
  ]) {
    due.onTaken({ ...empty, blockedBy });
    await emit(5, ...Array(count).fill(added));
    expect([s.watches.size, wakes]).toEqual([1, 0]);
  }
  due.onTaken({ ...empty, nextMs: 0 });
  await emit(5, added);
  expect([s.watches.size, wakes]).toEqual([0, 1]);
});

test.each([
  ["a compaction", failure("compacted"), false],
  ["a replaced store", failure("replaced"), true],
  ["an error from outside the library", Object.assign(new Error(), { code: "compacted" }), true],
])(
  "after a watch fails with %s, the next watch starts without the old revisions",
  async (_, error, isReported) => {
    due.onTaken({ ...empty, revision: 8 });
    await emit(8, added, resumed);
    await s.watchOf(keys.anyWaiting).emit(error);
    expect([s.errors, s.timers(), wakes]).toEqual(isReported ? [[error], [1000], 0] : [[], [], 1]);
    await s.advance(1000);
    due.onTaken(empty);
    expect([wakes, due.dueAt]).toEqual([1, Infinity]);
    await s.watchOf(keys.anyWaiting).emit(error);
    await s.abort();
    expect(s.timers()).toEqual([]);
  },
);
