/**
 * Tests the library's watches on a simulated cluster: where they start, how they end, and many
 * watches at the same time.
 */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import type { Boat, Watch, WatchedChange } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";
import { sampled } from "../../support/harness/sweep.ts";

let cluster: TestCluster;
let boat: Boat;
let other: Boat;

beforeEach(async () => {
  cluster = await testCluster();
  [boat, other] = [await cluster.connect(), await cluster.connect()];
});

afterEach(() => cluster.close());

async function take(watch: Watch, count: number): Promise<WatchedChange[]> {
  const changes: WatchedChange[] = [];
  while (changes.length < count) changes.push((await watch.next()).value!);
  return changes;
}

const keysOf = (changes: readonly WatchedChange[]) => changes.map(({ key }) => key);
const putAll = (...keys: string[]) => other.txn({ do: keys.map((put) => ({ put, value: "1" })) });

test("after `ready`, a watch misses no write from another client, even if its first datagrams were lost", async () => {
  await putAll("x");
  for (let round = 0; round < 10; round++) {
    cluster.partition([boat], [1, 2, 3]);
    const watch = boat.watch({ prefix: `${round}/` });
    await cluster.advance(round);
    cluster.heal();
    await watch.ready;
    await putAll(`${round}/a`);
    await putAll(`${round}/b`);
    expect(keysOf(await take(watch, 1))).toEqual([`${round}/a`]);
  }
});

test("while no node responds, `ready` rejects but the watch keeps waiting and reports `connected` [slow]", async () => {
  const { revision: after } = await putAll("x");
  cluster.partition([boat], [1, 2, 3]);
  const watch = boat.watch({ after });
  const first = take(watch, 1);
  await expect(watch.ready).rejects.toMatchObject({ name: "TimeoutError", code: "unreachable" });
  expect(watch.connected).toBe(false);
  cluster.heal();
  await cluster.advance("1s");
  await watch.ready;
  for (let second = 0; second < 25; second++) {
    expect(watch.connected).toBe(true);
    await cluster.advance("1s");
  }
  await putAll("y");
  expect(keysOf(await first)).toEqual(["y"]);
  // The one remaining node cannot know whether it has all changes.
  for (const node of [1, 2]) cluster.kill(node);
  await cluster.advance("4s");
  expect(watch.connected).toBe(false);
});

test("a client warns once if no node has served its watches for 30 s, and they resume afterwards [slow]", async () => {
  using warning = spyOn(process, "emitWarning").mockImplementation(() => {});
  const watches = [boat.watch({ key: "a" }), boat.watch({ key: "b" })];
  await Promise.all(watches.map(({ ready }) => ready));
  cluster.partition([boat], [1, 2, 3]);
  await cluster.advance("29s");
  expect(warning.mock.calls).toEqual([]);
  await cluster.advance("60s");
  expect(warning.mock.calls).toMatchObject([
    [expect.stringContaining("0 of 3 nodes answered"), { code: "watch-unserved" }],
  ]);
  cluster.heal();
  await cluster.advance("1s");
  expect(watches.map(({ connected }) => connected)).toEqual([true, true]);
});

test.each([
  ["return", (watch: Watch) => watch.return()],
  ["throw", (watch: Watch) => watch.throw(new Error("mine")).catch(() => undefined)],
  ["disposal", (watch: Watch) => watch[Symbol.asyncDispose]()],
])("%s ends a waiting watch, even before the cluster has responded", async (_, end) => {
  const quiet = boat.watch();
  await quiet.ready;
  for (const node of [1, 2, 3]) cluster.kill(node);
  const began = cluster.now;
  for (const watch of [quiet, boat.watch()]) {
    const pending = watch.next();
    await end(watch);
    expect(await pending).toEqual({ done: true, value: undefined });
    expect(watch.connected).toBe(false);
  }
  expect(cluster.now).toBe(began);
});

test("an up-to-date watch survives the compaction of changes that have not been sent to it yet", async () => {
  const [mine, unrelated] = [boat.watch({ prefix: "big/" }), boat.watch({ prefix: "other/" })];
  await Promise.all([mine.ready, unrelated.ready]);
  const values = Array.from({ length: 4 }, (_, at) => new Uint8Array(900_000).fill(at));
  for (const value of values) await other.compact((await other.put("big/k", value)).revision);
  await Promise.all([
    other.delete({ prefix: "big/" }),
    other.compact((await putAll("x")).revision),
  ]);
  await putAll("other/a");
  const changes = await take(mine, 5);
  expect(changes.map((change) => change.type === "put" && change.bytes.at(-1))).toEqual([
    0,
    1,
    2,
    3,
    false,
  ]);
  expect(keysOf(await take(unrelated, 1))).toEqual(["other/a"]);
});

test("when watches start together, only those with a compacted or future revision fail", async () => {
  await putAll("a");
  const { revision } = await putAll("b");
  await other.compact(revision);
  await cluster.advance("1s");
  const watches = [1, revision, revision + 50].map((after) => boat.watch({ after }));
  const firsts = watches.map((watch) =>
    watch.next().then(
      ({ value }) => value!.key,
      ({ code }) => code,
    ),
  );
  await putAll("c");
  await cluster.advance("10s");
  expect(await Promise.all(firsts)).toEqual(["compacted", "c", "replaced"]);
});

test("each of 3,000 watches receives its change while every node restarts in turn [slow]", async () => {
  const keys = Array.from({ length: 3000 }, (_, at) => `w/${at}`);
  const watches = keys.map((key) => boat.watch({ key }));
  await Promise.all(watches.map(({ ready }) => ready));
  for (const node of [1, 2, 3]) {
    cluster.restart(node);
    for (let at = (node - 1) * 1000; at < node * 1000; at += 500)
      await putAll(...keys.slice(at, at + 500));
  }
  const firsts = await Promise.all(watches.map((watch) => take(watch, 1)));
  expect(keysOf(firsts.flat())).toEqual(keys);
});

test.each(
  sampled(
    [
      [{ prefix: "a", key: "b" }, "`prefix` and `key`"],
      [{ key: 5 }, "`key`"],
      [{ prefix: null }, "`prefix`"],
      [{ after: "7.x" }, "`after`"],
      [{ after: null }, "`after`"],
      [{ previous: "yes" }, "`previous`"],
      [{ from: 1 }, "`from`"],
    ],
    5,
  ),
)("watch(%j) throws immediately", (options, field) => {
  expect(() => boat.watch(options as never)).toThrow(`watch: ${field}`);
});
