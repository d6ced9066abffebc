/**
 * Tests replies that arrive after the client has given up, or that are stale by the time they
 * arrive.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";

let cluster: TestCluster;
let boat: Boat;
let other: Boat;

beforeEach(async () => {
  cluster = await testCluster({ nodes: 1 });
  [boat, other] = [await cluster.connect(), await cluster.connect()];
  // The first write opens each client's session.
  for (const client of [boat, other]) await client.put("first", "");
});

afterEach(() => cluster.close());

const outcomeOf = (call: Promise<unknown>) => call.catch((error: unknown) => error);

test("a late reply to a timed-out write is not mistaken for the next write's reply", async () => {
  cluster.pause(1);
  expect(await outcomeOf(boat.increment("n", 1, { timeoutMs: 500 }))).toMatchObject({
    applied: "unknown",
  });
  const next = boat.increment("n", 10);
  await cluster.advance("500ms");
  cluster.resume(1);
  expect(await next).toBe(11);
  expect((await other.get("n"))?.text()).toBe("11");
});

test("a late reply to an aborted read is not mistaken for a later read's reply", async () => {
  const aborter = new AbortController();
  const first = outcomeOf(boat.get("first", { signal: aborter.signal }));
  await cluster.advance(0);
  cluster.pause(boat);
  await cluster.advance("20ms");
  await other.put("first", "changed");
  aborter.abort();
  const second = boat.get("first");
  cluster.resume(boat);
  expect((await second)?.text()).toBe("changed");
  expect(await first).toBeInstanceOf(Error);
});

test("a lock that is granted after its caller has given up is released immediately", async () => {
  cluster.pause(1);
  const aborter = new AbortController();
  const wait = outcomeOf(boat.lock("job", { ttlMs: 60_000, signal: aborter.signal }));
  await cluster.advance("100ms");
  aborter.abort();
  await cluster.advance("100ms");
  cluster.resume(1);
  expect(await wait).toBeInstanceOf(Error);
  await cluster.advance("1s");
  expect((await other.lock("job", { waitMs: 0 })).signal.aborted).toBe(false);
});

test("a lease's TTL counts from the request, not from a late reply", async () => {
  const requestedAt = cluster.now;
  const granted = boat.lease({ ttlMs: 3000 });
  await cluster.advance(0);
  cluster.pause(boat);
  await cluster.advance("1500ms");
  cluster.partition([boat], [1]);
  cluster.resume(boat);
  const lease = await granted;
  await cluster.advance(requestedAt + 3000 - cluster.now);
  expect(lease.signal.aborted).toBe(true);
});

test("a lock's TTL counts from the request, not from a late reply", async () => {
  const held = await other.lock("job");
  const acquired = boat.lock("job", { ttlMs: 3000 });
  await cluster.advance("100ms");
  cluster.pause(boat);
  await held.release();
  // The paused client learns that it is first in line only after its lease has expired.
  const next = await other.lock("job");
  let isAcquired = false;
  void outcomeOf(acquired.then(() => (isAcquired = true)));
  cluster.resume(boat);
  await cluster.advance("1s");
  expect(isAcquired).toBe(false);
  await next.release();
  expect((await acquired).token).toBeGreaterThan(next.token);
});
