/** Tests that an outage costs a cache's readers one timeout, and not one for each read. */

import { expect, mock, test } from "bun:test";
import { KeyvBoat } from "../../../../src/adapters/keyv.ts";
import { boatDriver } from "../../../../src/adapters/unstorage.ts";
import { useWarnings } from "../jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
useWarnings();
const cache = () => t.boat.cache("c");
const read = (load: () => unknown, key = "k") => cache().getOrLoad(key, load, { ttlMs: 60_000 });
const isSent = async () =>
  (await requestsOf(() => errorOf(cache().get("k", { timeoutMs: 100 })))).length > 0;

async function beginOutage(): Promise<void> {
  await cache().put("k", '"old"', { tags: ["tag"] });
  await cache().get("k");
  t.cluster.kill(1);
  await errorOf(cache().get("missing"));
}

test("after one timeout, `getOrLoad` loads, and `get` and `put` fail, without a request", async () => {
  await beginOutage();
  const began = t.cluster.now;
  const requests = await requestsOf(async () => {
    expect(await read(() => "new")).toBe("new");
    for (const call of [() => cache().get("k"), () => cache().put("k", "1")])
      expect(await errorOf(call)).toMatchObject({
        name: "TimeoutError",
        code: "no-leader",
        applied: "no",
        message: expect.stringContaining("the call was not sent"),
      });
  });
  expect(requests).toEqual([]);
  expect(t.cluster.now - began).toBeLessThan(10);
});

test("the adapters' caches fail at once too", async () => {
  await beginOutage();
  const keyv = new KeyvBoat(t.boat.namespace("app/"), { cache: "c" });
  const driver = boatDriver({ boat: t.boat, cache: "c" });
  const calls = () => [keyv.get("k"), keyv.set("k", "1"), driver.getItem("k")];
  expect(await requestsOf(() => Promise.all(calls().map(errorOf)))).toEqual([]);
});

test.each([
  ["delete", () => cache().delete("k")],
  ["clear", () => cache().clear()],
  ["invalidation", () => cache().invalidate("tag")],
  ["put of a value that is too large", () => cache().put("k", "x".repeat(2 << 20))],
])("a %s still waits for the cluster", async (_, remove) => {
  await beginOutage();
  expect((await errorOf(remove())).name).toBe("TimeoutError");
  const removed = remove();
  await t.cluster.advance("1s");
  t.cluster.restart(1);
  await removed;
  expect(await cache().get("k")).toBeNull();
});

test("the timeout of any call begins an outage, even that of a write that was sent", async () => {
  await cache().put("k", "1");
  t.cluster.partition([t.boat], [1]);
  expect((await errorOf(t.boat.put("row", ""))).applied).toBe("unknown");
  expect(await errorOf(cache().get("k"))).toMatchObject({ code: "no-answer", applied: "no" });
  expect(await isSent()).toBe(false);
});

test("a short timeout begins an outage only after three seconds, even in an idle client", async () => {
  await cache().get("k");
  await t.cluster.advance("1m");
  t.cluster.kill(1);
  expect(await isSent()).toBe(true);
  await t.cluster.advance(2700);
  expect(await isSent()).toBe(true);
  await t.cluster.advance(200);
  expect(await isSent()).toBe(false);
});

test("the three seconds count from the leader's last answer, even if a call has waited longer", async () => {
  await cache().get("k");
  t.boat.host().window.holdWrites();
  const failed = errorOf(t.boat.put("row", "", { timeoutMs: 10_000 }));
  await t.cluster.advance("9s");
  await cache().get("k");
  t.cluster.kill(1);
  expect((await failed).name).toBe("TimeoutError");
  expect(await isSent()).toBe(true);
});

test("a timeout while the client's own process was blocked is no outage", async () => {
  await cache().put("k", "old");
  const failed = errorOf(cache().get("missing", { timeoutMs: 1000 }));
  const put = failed.then(() => cache().put("k", "new"));
  t.cluster.pause(t.boat);
  await t.cluster.advance("4s");
  t.cluster.resume(t.boat);
  expect([(await failed).name, await put]).toEqual(["TimeoutError", true]);
});

test("a failover is no outage", async () => {
  await t.restart({ nodes: 3 });
  await cache().put("k", "1");
  for (let round = 0; round < 2; round++) {
    const leader = await t.cluster.leader();
    t.cluster.kill(leader);
    await errorOf(cache().get("other", { timeoutMs: 20 }));
    expect(await read(expect.unreachable)).toBe(1);
    t.cluster.restart(leader);
    await t.cluster.advance("5s");
    expect(await read(expect.unreachable)).toBe(1);
  }
});

test("the client finds out by itself that the cluster is back, after each outage", async () => {
  for (const duration of ["1s", "2m"]) {
    await beginOutage();
    await t.cluster.advance(duration);
    expect(await isSent()).toBe(false);
    t.cluster.restart(1);
    await t.cluster.advance("2s");
    expect(await read(expect.unreachable)).toBe("old");
  }
});

test("a loop that retries at once does not keep the outage from ending", async () => {
  await beginOutage();
  t.cluster.restart(1);
  const hasFailed = () =>
    cache()
      .get("k")
      .then(
        () => false,
        () => true,
      );
  let attempts = 0;
  while (await hasFailed()) expect(++attempts).toBeLessThan(3000);
});

test("a key has one load at a time, and later callers share the next one", async () => {
  await beginOutage();
  const gates = times(2, gate);
  const load = mock(async () => {
    const number = load.mock.calls.length;
    await gates[number - 1].opened;
    if (number === 1) throw new Error("down");
    return number;
  });
  const first = errorOf(read(load));
  const later = [];
  for (let count = 0; count < 5; count++) {
    await t.cluster.advance(10);
    later.push(read(load));
  }
  expect(await read(() => "free", "other")).toBe("free");
  expect(load).toHaveBeenCalledTimes(1);
  for (const { open } of gates) open();
  expect([(await first).message, await Promise.all(later)]).toEqual(["down", [2, 2, 2, 2, 2]]);
});

test("a load that never ends holds up its key for 30 seconds", async () => {
  await beginOutage();
  void read(() => new Promise(() => {}));
  await t.cluster.advance(10);
  const load = mock(() => 1);
  const waiting = Promise.all(times(3, () => read(load)));
  await t.cluster.advance("31s");
  expect([await waiting, load.mock.calls.length]).toEqual([[1, 1, 1], 1]);
});

test("a load that ends during an outage is not written", async () => {
  const finished = gate();
  const result = read(() => finished.opened.then(() => 1), "slow");
  await beginOutage();
  finished.open();
  expect(await requestsOf(() => result)).toEqual([]);
});

test("during an outage, a closed client still says that it is closed", async () => {
  await beginOutage();
  t.boat.close();
  for (const call of [cache().get("k"), cache().put("k", "1"), read(() => 1)])
    expect((await errorOf(call)).code).toBe("closed");
});
