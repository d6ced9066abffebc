/** Tests how the command line and the metrics show caches, on a simulated node. */

import { afterEach, expect, test } from "bun:test";
import { noColors } from "../../../src/cli/output/output.ts";
import { statusResult } from "../../../src/cli/output/status-table.ts";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { keysOfSecret } from "../../../src/internal.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";
import { client } from "./client-support.ts";

let close = (): void => undefined;
afterEach(() => close());

async function start(level?: number) {
  const { cluster, boat, target, servers } = await simulatedEtcd(1, level);
  close = () => cluster.close();
  servers[0].capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  cluster.kill(1);
  cluster.restart(1);
  await cluster.advance("5s");
  const { wait } = machineOf(target);
  async function run(words: readonly string[], { stdin = "", secret = "" } = {}) {
    const keys = secret === "" ? target.keys : keysOfSecret(secret);
    const nodes = await Client.open({ ...target, keys });
    const connection = { cluster: new Connection(nodes), nodes };
    return await wait(client(words, { connection, stdin }));
  }
  async function status() {
    const nodes = target.nodes.map((node) => ({ ...node, pid: null }));
    const query = { ...target, nodes, clusterId: target.cluster, lookupMs: 1000, limitMs: 1000 };
    const status = await wait(queryCluster(query, 1000));
    return statusResult({ status, clusterId: 1, colors: noColors });
  }
  return { cluster, boat, run, status };
}

test("`status` and the metrics show the caches' size and evictions, and no warning", async () => {
  const { boat, status } = await start();
  const lastLine = async () => (await status()).text().split("\n").at(-1);
  expect(await lastLine()).toStartWith("node1 ");
  const cache = boat.cache("c");
  await cache.put("first", "");
  expect(await lastLine()).toMatch(/^ {2}Caches \(evictable\): \d+ bytes in 1 entry, 0 evictions/);
  for (let at = 0; at < 20; at++) await cache.put(`${at}`, "x".repeat(10_000));
  const evictions = "7 evictions since node 1 last loaded the store";
  expect((await status()).text().split("\n").slice(-3)).toEqual([
    "The store holds 139 KiB of its quota of 195 KiB (71 %):",
    "  Ordinary data: 0 bytes",
    `  Caches (evictable): 139 KiB in 14 entries, ${evictions}`,
  ]);
  const { caches } = (await status()).json().space;
  expect(caches).toMatchObject({ entries: 14, evictions: 7 });
  expect((await boat.metrics()).match(/^rusty_boat_(cache_|quota_warning).*/gm)).toEqual([
    'rusty_boat_quota_warning{node="1"} 0',
    `rusty_boat_cache_bytes{node="1"} ${caches.bytes}`,
    'rusty_boat_cache_entries{node="1"} 14',
    'rusty_boat_cache_evictions_total{node="1"} 7',
  ]);
  await cache.clear();
  expect(await lastLine()).toBe(`  Caches (evictable): 0 bytes in 0 entries, ${evictions}`);
});

test("`status` and the metrics count the evictions of window counters, with no warning", async () => {
  const { boat, status } = await start();
  for (let at = 0; at < 150; at++) await boat.increment(windowKeyOf(`${at}`), 1, { ttlMs: 1e6 });
  const { bytes, counters, evictions } = (await status()).json().space.windowCounters;
  expect([counters, evictions]).toEqual([131, 19]);
  expect((await status()).text().split("\n").at(-1)).toBe(
    "  Limiters' windows (evictable): 38.9 KiB in 131 counters, 19 evictions since node 1 last loaded the store",
  );
  expect((await boat.metrics()).match(/^rusty_boat_window_.*/gm)).toEqual([
    `rusty_boat_window_counter_bytes{node="1"} ${bytes}`,
    'rusty_boat_window_counter_evictions_total{node="1"} 19',
  ]);
});

test.each([8, 9, 10])(
  "at level %d, `du` and the overhead add up to the total of `status`",
  async (level) => {
    const { cluster, boat, run, status } = await start(level);
    await boat.put("session", "a", { ttlMs: 1e6 });
    await boat.increment(windowKeyOf("visitor"), 1, { ttlMs: 1e6 });
    await boat.put("~boat-cache/c/:lasting", "");
    await boat.put("~boat-cache/c/:brief", "", { ttlMs: 1e6 });
    await boat.queue("mail").add("x".repeat(5000));
    const worker = await boat.queue("mail").work(() => undefined);
    await cluster.advance("1s");
    await worker.stop();
    await using _lock = await boat.lock("deploy");
    const { totalBytes, usedBytes, parts } = (await status()).json().space;
    const { bytes } = JSON.parse((await run(["du", "--json"])).stdout);
    // Below 75 % of the quota, the node's own sum includes every part.
    expect([bytes + parts.overhead, totalBytes]).toEqual([usedBytes, usedBytes]);
    expect(parts.overhead).toBeGreaterThanOrEqual(512);
    expect(parts.droppable).toBeWithin(5000, 5100);
    expect([parts.caches > 0, parts.windowCounters > 0]).toEqual([level >= 9, level >= 10]);
  },
);

test.each([
  ["keyv/", 'If these are cached values, use `new KeyvBoat(boat, { cache: "NAME" })`'],
  ["unstorage/", 'If these are cached values, use `boatDriver({ cache: "NAME" })`'],
  ["users/", "`rusty-boat client du"],
])("if %s fills the store, `status` advises: %s", async (prefix, advice) => {
  const { cluster, boat, status } = await start();
  await boat.put(`${prefix}k`, "x".repeat(180_000));
  await cluster.advance("5s");
  expect((await status()).text()).toContain(`"${prefix}", with 176 KiB. ${advice}`);
});

const input = '{"key":"a","value":"1"}\n{"key":"~boat-cache/c/:k","value":"1"}\n';

test("`import` renames the keys under the caches' prefix, and says so", async () => {
  const { boat, run } = await start();
  const { stdout, stderr } = await run(["import", "-", "--json"], { stdin: input });
  expect(JSON.parse(stdout)).toMatchObject({ keys: 2 });
  expect(stderr).toContain("~boat-cache_ replaces that prefix in 1 key");
  expect((await boat.list()).map(({ key }) => key)).toEqual(["a", "~boat-cache_c/:k"]);
  const stdin = `${input}{"key":"~boat-cache_c/:k","value":"2"}`;
  expect((await run(["import", "-"], { stdin })).stderr).toContain("error[reserved-keys]");
});

test("below feature level 9, there are no metrics for caches", async () => {
  const { boat } = await start(8);
  expect(await boat.metrics()).not.toMatch(/^rusty_boat_cache_/m);
});

test("below feature level 9, `import` keeps their names only if such keys hold back the level", async () => {
  const { boat, run } = await start(8);
  const keys = async () => (await boat.list({ prefix: "~" })).map(({ key }) => key);
  await run(["import", "-"], { stdin: input });
  expect(await keys()).toEqual(["~boat-cache_c/:k"]);
  await boat.put("~boat-cache/old", "");
  expect((await run(["import", "-"], { stdin: input })).stderr).toBe("");
  expect(await keys()).toEqual(["~boat-cache/c/:k", "~boat-cache/old", "~boat-cache_c/:k"]);
});

test.each([
  [9, true],
  [8, false],
])("at level %d, whether a named key lists its caches is %p", async (level, isListed) => {
  const { boat, run } = await start(level);
  const secret = await boat.createKey("app", { write: "app/" });
  for (const key of ["app/k", "~boat-cache/app/c/:k"]) await boat.put(key, "");
  for (const command of ["ls", "du"]) {
    const { exit, stdout } = await run([command], { secret });
    expect([exit, stdout.includes("~boat-cache/")]).toEqual([0, isListed]);
  }
});

test("a refused put says that the cache entry has lost its old value", async () => {
  const { boat, run } = await start();
  await boat.cache("c").put("k", "old");
  const put = async (key) => (await run(["put", key, "x".repeat(500_000)])).stderr;
  expect(await put("~boat-cache/c/:k")).toContain("a cache entry loses its old value");
  expect(await boat.cache("c").get("k")).toBeNull();
  expect(await put("k")).toContain("nothing was written");
});

test("`du --json` says whether its limit has left prefixes out", async () => {
  const { boat, run } = await start(11);
  for (const key of ["a/1", "b/1"]) await boat.put(key, "");
  const moreAt = async (limit) => JSON.parse((await run(["du", "--json", limit])).stdout).more;
  expect([await moreAt("--limit=1"), await moreAt("--limit=2")]).toEqual([true, false]);
});
