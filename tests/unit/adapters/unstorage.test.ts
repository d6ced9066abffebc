/** Tests the unstorage driver on a simulated cluster, without the unstorage package. */
import { expect, spyOn, test } from "bun:test";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { Boat, BoatError } from "../../../src/index.ts";
import { testCluster } from "../../../src/testing.ts";
import { useWarnings } from "../library/jobs/support.ts";

const warnings = useWarnings();

test("unstorage: a watch reports other clients' writes and expired keys", async () => {
  await using cluster = await testCluster();
  const [boat, other] = [await cluster.connect(), await cluster.connect()];
  const driver = boatDriver({ boat });
  const events: string[] = [];
  const unwatch = await driver.watch((event, key) => events.push(`${event} ${key}`));
  await other.put("unstorage/a", "");
  await other.put("elsewhere", "");
  await driver.setItem("b", "", { ttl: 2 });
  await cluster.advance("5s");
  unwatch();
  await other.put("unstorage/c", "");
  expect(events).toEqual(["update a", "update b", "remove b"]);
});

test("unstorage: disposing of the driver stops its watch but leaves the client open", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  const driver = boatDriver({ boat });
  const keys: string[] = [];
  await driver.watch((_, key) => keys.push(key));
  await driver.setItem("a", "");
  await cluster.advance("1s");
  await driver.dispose();
  await driver.setItem("b", "");
  await cluster.advance("1s");
  expect(keys).toEqual(["a"]);
});

test("unstorage: after a compaction, a watch reports every key as updated and then continues", async () => {
  const compacted = new BoatError("compacted", { code: "compacted", applied: "no" });
  let watches = 0;
  const boat = {
    list: async () => Object.assign([{ key: "p/a" }, { key: "p/b" }], { revision: watches }),
    async *watch({ after }: { after: number }) {
      watches += 1;
      yield { type: "delete", key: `p/after-${after}` };
      if (watches === 1) throw compacted;
    },
  };
  const events: string[] = [];
  const driver = boatDriver({ boat: boat as unknown as Boat, prefix: "p/" });
  const all = Promise.withResolvers<void>();
  await driver.watch((event, key) => {
    if (events.push(`${event} ${key}`) === 4) all.resolve();
  });
  await all.promise;
  expect(events).toEqual(["remove after-0", "update a", "update b", "remove after-1"]);
});

test("unstorage: a watch ends with a warning if its named key is revoked", async () => {
  await using cluster = await testCluster();
  const operator = await cluster.connect();
  const secret = await operator.createKey("app", { write: ["unstorage/"] });
  const boat = await cluster.connect({ secret });
  await boatDriver({ boat }).watch(() => undefined);
  const list = spyOn(boat, "list");
  await operator.revokeKey("app");
  await cluster.advance("2s");
  expect([list.mock.calls.length, warnings.map(({ code }) => code)]).toEqual([
    0,
    ["not-permitted"],
  ]);
});

test("unstorage: an error thrown by the callback is reported and does not stop the watch", async () => {
  await using cluster = await testCluster();
  const driver = boatDriver({ boat: await cluster.connect() });
  const uncaught: unknown[] = [];
  using _ = spyOn(globalThis, "queueMicrotask").mockImplementation((task) => {
    Promise.resolve()
      .then(task)
      .catch((error) => uncaught.push(error));
  });
  await driver.watch((_event, key) => {
    throw key;
  });
  for (const key of ["a", "b"]) await driver.setItem(key, "");
  await cluster.advance("1s");
  expect(uncaught).toEqual(["a", "b"]);
  await driver.dispose();
});

test("unstorage: the driver's `ttl` applies unless an item has its own", async () => {
  await using cluster = await testCluster();
  const driver = boatDriver({ boat: await cluster.connect(), ttl: 2 });
  await driver.setItem("default", "", {});
  for (const ttl of [0, 0.01, 60]) await driver.setItem(`own:${ttl}`, "", { ttl });
  await cluster.advance("1s");
  expect(await driver.getKeys()).toEqual(["default", "own:0", "own:60"]);
  await cluster.advance("2s");
  expect(await driver.getKeys()).toEqual(["own:0", "own:60"]);
});

test("unstorage: a client that is undefined does not make the driver connect by itself", () => {
  expect(() => boatDriver({ boat: undefined })).toThrow("`boat` is undefined");
});

test("unstorage: `base` and an invalid `ttl` are refused", () => {
  expect(() => boatDriver({ base: "sessions" })).toThrow("its own `prefix`");
  for (const ttl of [-1, "1h", Number.NaN, {}]) expect(() => boatDriver({ ttl })).toThrow("`ttl`");
  for (const ttl of [0, "60", null]) expect(boatDriver({ ttl, base: "" }).name).toBe("rusty-boat");
});

test("unstorage: a driver with its own client sends earlier writes before it is disposed of", async () => {
  await using cluster = await testCluster();
  const [own, other] = [await cluster.connect(), await cluster.connect()];
  using _ = spyOn(Boat, "open").mockResolvedValue(own);
  const driver = boatDriver({ nodes: "127.0.0.1:7101" });
  const written = driver.setItem("a", "1");
  await Promise.all([written, driver.dispose()]);
  expect((await other.get("unstorage/a"))?.text()).toBe("1");
  await expect(own.get("a")).rejects.toMatchObject({ code: "closed" });
});
