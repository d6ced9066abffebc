/** Recipes reject invalid arguments before they send a request. */
import { expect, test } from "bun:test";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

test("invalid arguments are rejected before anything is sent", async () => {
  const boat = t.boat;
  const [queue, work, rate] = [boat.queue("q"), () => undefined, { limit: 1, windowMs: 1000 }];
  const inTx = (call: (tx) => unknown) => () => boat.transact(call);
  const calls: [() => unknown, string][] = [
    [() => boat.transact(), "transact: `work` must be a function"],
    [() => boat.transact(work, { retries: 1 }), "`retries` is unknown"],
    [inTx((tx) => tx.get("")), "tx.get: `key` must be at least 1 byte"],
    [inTx((tx) => tx.put("a", undefined)), "tx.put: `value` is undefined"],
    [inTx((tx) => tx.put("a", "", { ifAbsent: true })), "`ifAbsent` is unknown"],
    [inTx((tx) => tx.list({}, { limit: 0 })), "tx.list: `limit`"],
    [inTx((tx) => tx.add("q", 1)), "tx.add: `queue` must be"],
    [inTx((tx) => times(10_001, (at) => tx.put(`${at}`, ""))), "at most 10000 writes"],
    [() => boat.mirror("c/"), "mirror: the options must be an object"],
    [() => boat.mirror({ schema: {} }), "`schema` must be a Standard Schema"],
    [() => boat.queue(""), "queue: `name` is empty"],
    [() => boat.queue("\ud800"), "without lone surrogates"],
    [() => boat.namespace("a/").queue(":b"), 'must be a string without "/:"'],
    [() => boat.queue("x".repeat(977)), "at most 976 bytes"],
    [() => queue.add(), "add: `data` is undefined"],
    [() => queue.add(1, { id: 7 }), "add: `id` must be a non-empty string"],
    [() => queue.add(1, { id: "x".repeat(1010) }), "add: `id` must be at most 1008 bytes"],
    [() => queue.add(1, { delayMs: Number.NaN }), "add: `delayMs` must be"],
    [() => queue.add(1, { keepIdMs: Number.NaN }), "add: `keepIdMs` must be"],
    [() => queue.work(work, { concurrency: 0 }), "work: `concurrency`"],
    [() => queue.work(work, { ttlMs: 1 }), "work: `ttlMs`"],
    [() => queue.discard(), "discard: `id` must be"],
    [() => boat.rateLimit("r", { windowMs: 1000 }), "rateLimit: `limit` is required"],
    [() => boat.rateLimit("r", { ...rate, windowMs: 1 }), "rateLimit: `windowMs`"],
    [() => boat.rateLimit("r", { ...rate, cost: 2 }), "`cost` must be an integer from 1 to 1"],
    [() => boat.namespace("a/").rateLimit(undefined, rate), "rateLimit: `name` must be a string"],
    [() => boat.namespace("a/").lock(""), "lock: `name` is empty"],
    [() => boat.namespace(""), "namespace: `prefix`"],
  ];
  const signal = AbortSignal.abort();
  for (const call of [
    () => boat.transact(work, { signal }),
    () => boat.mirror({ signal }),
    () => boat.queues({ signal }),
    () => boat.rateLimit("r", { ...rate, signal }),
    () => queue.add(1, { signal }),
    () => queue.work(work, { signal }),
    () => queue.counts({ signal }),
    () => queue.failed({ signal }),
    () => queue.retry({ all: true }, { signal }),
  ])
    calls.push([call, "the call was aborted"]);
  const requests = await requestsOf(async () => {
    for (const [call, text] of calls)
      expect(await errorOf(call), text).toMatchObject({
        applied: "no",
        message: expect.stringContaining(text),
      });
  });
  // "work" is the span around a worker's startup, not a request.
  expect(requests.filter((name) => name !== "work")).toEqual([]);
});
