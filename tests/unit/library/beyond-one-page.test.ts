/**
 * Tests recipe calls that need more than one request, namespaces in nested transaction steps, and
 * closing a mirror.
 */
import { expect, test } from "bun:test";
import { none } from "./jobs/support.ts";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

test("`queues` reads only one page of a large queue and skips keys that belong to no queue", async () => {
  await Promise.all([
    ...times(450, (at) => t.boat.queue("a").add(at)),
    ...["a/b", "a0", "z"].map((name) => t.boat.queue(name).add("")),
    t.boat.txn({ do: times(250, (at) => ({ put: `queue/m${at}`, value: "" })) }),
  ]);
  let names = [];
  const requests = await requestsOf(async () => {
    names = await t.boat.queues();
  });
  expect([names, requests.length]).toEqual([["a", "a/b", "a0", "z"], 2]);
});

async function failJobs(count: number) {
  const queue = t.boat.queue("q");
  await Promise.all(times(count, (at) => queue.add(at)));
  const options = { attempts: 1, concurrency: count, onError() {} };
  const worker = await queue.work(() => Promise.reject(new Error("no")), options);
  await t.cluster.advance(500);
  await worker[Symbol.asyncDispose]();
  return queue;
}

test("retrying all failed jobs reports its progress if the cluster stops responding, and can be called again [slow]", async () => {
  const queue = await failJobs(520);
  const counts = [];
  const onProgress = (count: number) => counts.push(count) === 1 && t.cluster.pause(1);
  const error = await errorOf(queue.retry({ all: true }, { onProgress }));
  expect([counts, error.applied]).toEqual([[500], "unknown"]);
  expect(error.message).toStartWith(
    "retry: at least 500 jobs were processed; call again to process the",
  );
  t.cluster.resume(1);
  // The request that was in flight may have been applied by now.
  expect([0, 20]).toContain(await queue.retry({ all: true }));
  expect(await queue.counts()).toMatchObject({ ...none, waiting: 520 });
});

test("a namespace prefixes the keys in negated conditions and in schedule and take steps", async () => {
  const app = t.boat.namespace("app/");
  await t.boat.put("k", "outside");
  const { succeeded } = await app.txn({
    if: [{ key: "k", exists: false }],
    do: [{ schedule: "w/", clock: "c", value: "v", delayMs: 0 }],
  });
  await app.txn({ do: [{ take: "w/", clock: "c", into: "r/", delayMs: 1000, limit: 1 }] });
  const keys = (await t.boat.list()).map(({ key }) => key.slice(0, 6));
  expect([succeeded, keys]).toEqual([true, ["app/c", "app/r/", "k"]]);
});

test("a mirror stops calling removed listeners, rejects keys outside its prefix, and stays readable once closed", async () => {
  const mirror = await t.boat.mirror({ prefix: "c/" });
  const seen = [];
  const listener = ({ changes }) => seen.push(changes[0].key);
  const remove = mirror.onChange(listener);
  mirror.onChange(listener);
  const write = async (key: string) => {
    await t.other.put(key, 1);
    await t.cluster.advance(100);
  };
  await write("c/twice");
  remove();
  await write("c/once");
  await mirror[Symbol.asyncDispose]();
  await write("c/never");
  expect(seen).toEqual(["c/twice", "c/twice", "c/once"]);
  expect([mirror.size, mirror.get("c/never"), mirror.isCurrent]).toEqual([2, null, false]);
  for (const key of ["d/", 1])
    expect(() => mirror.get(key)).toThrow('mirror.get: `key` must begin with the prefix "c/"');
});
