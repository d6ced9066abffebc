/**
 * Tests a queue's `list` with jobs in every state, including boundary cases in both cluster time
 * and real time.
 */

import { beforeEach, expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import {
  cluster,
  everything,
  expectOneRevision,
  failed,
  open,
  queued,
  realTime,
} from "./queue-contents.ts";
import { entry, epoch, job, keys, runningKey, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const queue = () => new Queue(s.host, "q", undefined);
beforeEach(() => {
  Object.assign(s.replies, {
    readClock: () => cluster,
    readTime: () => ({ realTime, unixMs: epoch }),
  });
});

test.each(
  Object.entries({
    delayed: open.delayed,
    running: open.running,
    failed: [..."abvu"],
    completed: [..."hgfedc"],
  }),
)("%s jobs are listed in the correct order for any page size", async (state, ids) => {
  s.store(...everything);
  await queue().list({ state, timeoutMs: 7 });
  expectOneRevision(s);
  for (const limit of [1, 2, 3, 100]) {
    const pages = [];
    do pages.push(await queue().list({ state, limit, after: pages.at(-1)?.next }));
    while (pages.at(-1).next !== undefined && pages.length < 20);
    expect(pages.flat().map((one) => [one.id, one.state])).toEqual(ids.map((id) => [id, state]));
    expect(pages[0]).toHaveLength(Math.min(limit, ids.length));
  }
});

test("a page is still filled if a recorded job is missing, and a timestamped failed job is listed only once", async () => {
  s.store(
    entry(`${keys.recent}1`, [..."abcde"]),
    ...[..."abce"].map((id) => entry(keys.id + id, "")),
    ...failed("x", 1),
  );
  expect((await queue().list({ state: "completed", limit: 2 })).map(({ id }) => id)).toEqual([
    "e",
    "c",
  ]);
  expect((await queue().list({ state: "failed", limit: 1 })).next).toBeUndefined();
});

test("a delayed job that has become due is left out of the next page of delayed jobs", async () => {
  s.store(entry(queued(cluster)));
  expect(await queue().list({ state: "delayed", after: stamp(1) })).toEqual([]);
});

test.each([
  ["waiting", queued(0), { times: {} }],
  ["waiting", `${keys.ranked}ready/x`, { times: {} }],
  ["waiting", queued(2 ** 40), { times: { runAt: epoch - 100 } }],
  ["delayed", queued(cluster + 1), { times: { runAt: epoch + 1 } }],
  ["running", runningKey(), { times: { startedAt: 36 }, worker: "w" }],
])("the times of a %s job are derived from its key %s", async (state, key, shown) => {
  const stored = entry(key, { ...job, end: { finishedAt: 1 } });
  s.store(stored);
  s.replies.queryQueue = () => ({ items: [{ key, value: stored.bytes }], continueAfter: null });
  expect(await queue().list({ state })).toStrictEqual([
    { id: "a", state, data: 1, priority: 0, attempts: 0, errors: [], ...shown },
  ]);
});
