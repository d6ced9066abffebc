/** Watches and mirrors, including how they recover from a compaction. */
import { expect } from "bun:test";
import type { StandardSchema, Watch, WatchedChange } from "../../../src/index.ts";
import type { Context } from "../context.ts";
import { errorOf, keysOf, test } from "../suite.ts";

async function take(watch: Watch, count: number): Promise<WatchedChange[]> {
  const changes: WatchedChange[] = [];
  while (changes.length < count) changes.push((await watch.next()).value!);
  return changes;
}

const putAll = (t: Context, ...keys: string[]) =>
  t.other.txn({ do: keys.map((put) => ({ put, value: "1" })) });

test("a watch can resume from the cursor of any change, even repeatedly within one transaction", async (t) => {
  const keys = ["t/c", "t/a", "t/b", "t/z"];
  let after: number | string = (await putAll(t, "t/c", "x", "t/a", "t/b")).revision - 1;
  await putAll(t, "t/z");
  for (const key of keys) {
    const watch = t.boat.watch({ prefix: "t/", after });
    const [change] = await take(watch, 1);
    expect(change!.key).toBe(key);
    after = change!.cursor;
    await watch.return();
  }
});

test("resuming from the cursor of a watch on other keys replays that transaction, so nothing is skipped", async (t) => {
  const { revision } = await putAll(t, "a/1", "b/1", "a/2", "b/2");
  const [change] = await take(t.boat.watch({ prefix: "a/", after: revision - 1 }), 1);
  const changes = await take(t.boat.watch({ prefix: "b/", after: change!.cursor }), 1);
  expect(keysOf(changes)).toEqual(["b/1"]);
});

test.alone(
  "the cursor of a revision's last change is still valid after compacting up to that revision",
  async (t) => {
    const { revision } = await putAll(t, "a", "b");
    const [, last] = await take(t.boat.watch({ after: revision - 1 }), 2);
    await t.other.compact(revision);
    await putAll(t, "c");
    expect(keysOf(await take(t.boat.watch({ after: last!.cursor }), 1))).toEqual(["c"]);
  },
);

test("each batch contains one whole revision", async (t) => {
  const watch = t.boat.watch({ prefix: "t/" });
  await watch.ready;
  const many = Array.from({ length: 500 }, (_, at) => `t/${"k".repeat(200)}${at}`);
  const revisions = [(await putAll(t, ...many)).revision, (await putAll(t, "t/a", "x")).revision];
  const seen = [];
  for await (const { revision, changes } of watch.batches())
    if (seen.push({ revision, keys: keysOf(changes) }) === 2) break;
  expect(seen).toEqual([
    { revision: revisions[0]!, keys: many },
    { revision: revisions[1]!, keys: ["t/a"] },
  ]);
  expect(await watch.next()).toEqual({ done: true, value: undefined });
});

test("a watch on a single key reports only that key, along with its previous entries", async (t) => {
  const { revision: after } = await t.other.put("k", "0");
  const watch = t.boat.watch({ key: "k", after, previous: true });
  await t.other.put("k", "1");
  await t.other.put("k2", "other");
  await t.other.delete("k");
  await t.other.put("k", "2");
  const changes = await take(watch, 3);
  expect(
    changes.map(({ type, previous }) => [type, previous === null ? null : previous!.text()]),
  ).toEqual([
    ["put", "0"],
    ["delete", "1"],
    ["put", null],
  ]);
  expect(changes[0]!.previous!.revision).toBe(after);
});

test("`return` ends a `batches` iterator that is waiting", async (t) => {
  const watch = t.boat.watch();
  await watch.ready;
  const batches = watch.batches();
  const pending = batches.next();
  await batches.return();
  expect((await pending).done).toBe(true);
});

test("a watch reports nothing after an abort, even if more changes have already arrived", async (t) => {
  const { revision: after } = await t.boat.put("k", "");
  await t.boat.txn({ do: ["1", "2"].map((value) => ({ put: value, value })) });
  const stop = new AbortController();
  const seen: string[] = [];
  for await (const { key } of t.boat.watch({ after, signal: stop.signal })) {
    seen.push(key);
    stop.abort();
  }
  expect(seen).toEqual(["1"]);
});

test("a watch in a namespace reports only its keys, including their previous values", async (t) => {
  const app = t.boat.namespace("app/");
  await app.put("a", "old");
  const watch = app.watch({ previous: true });
  for (const key of ["a", "app/", "app/a"]) await t.boat.put(key, "new");
  const { value: change } = await watch.next();
  expect([change?.key, change?.previous?.key, change?.previous?.text()]).toEqual(["a", "a", "old"]);
});

test("a watch ends when its signal is aborted or the client is closed", async (t) => {
  const boat = await t.connect();
  const stop = new AbortController();
  const aborted = boat.watch({ signal: stop.signal }).next();
  const closed = boat.watch().next();
  await boat.get("k");
  stop.abort();
  expect(await aborted).toEqual({ done: true, value: undefined });
  boat.close();
  expect(await closed).toEqual({ done: true, value: undefined });
});

test.alone("a watch that needs compacted changes fails, and can restart from a list", async (t) => {
  const { revision: after } = await putAll(t, "a");
  await putAll(t, "b");
  await t.other.compact((await putAll(t, "c")).revision);
  // A follower still has the changes until it applies the compaction.
  await t.within(1000, async () => {
    const watch = t.boat.watch({ after });
    const error = await errorOf(watch.next()).finally(() => watch.return());
    expect(error).toMatchObject({ code: "compacted", applied: "no" });
  });
  const watch = t.boat.watch({ after: (await t.boat.list()).revision });
  await putAll(t, "d");
  expect(keysOf(await take(watch, 1))).toEqual(["d"]);
});

test.alone("a mirror that falls behind a compaction catches up", async (t) => {
  await t.other.put("k", "old");
  // The schema runs between the mirror's list and the start of its watch.
  const validate = async (value: unknown) => {
    if (value === "old") {
      await t.other.put("k", "new");
      await t.other.compact((await putAll(t, "later")).revision);
    }
    return { value };
  };
  await using mirror = await t.boat.mirror({ schema: { "~standard": { validate } } });
  await t.within(1000, () => expect(mirror.get("k")?.value).toBe("new"));
  await t.other.delete("later");
  await t.within(1000, () =>
    expect([keysOf(mirror.list()), mirror.isCurrent, mirror.error]).toEqual([["k"], true, null]),
  );
});

test.simulated(
  "a mirror is current when it reports the last change of an interruption",
  async (t) => {
    const mirror = await t.boat.mirror({ prefix: "c/" });
    const applied: string[] = [];
    mirror.onChange(({ changes }) => mirror.isCurrent && applied.push(...keysOf(changes)));
    await t.sleep(2000);
    t.cluster.pause(t.boat);
    await t.other.put("c/mode", "new");
    await t.sleep(3000);
    t.cluster.resume(t.boat);
    await t.within(1000, () => expect(applied).toEqual(["c/mode"]));
  },
);

test("a mirror follows its prefix, and reports each transaction as one update", async (t) => {
  await putAll(t, "c/a", "d");
  const mirror = await t.boat.mirror({ prefix: "c/" });
  const updates: string[][] = [];
  mirror.onChange(({ changes }) => updates.push(changes.map(({ type, key }) => `${type} ${key}`)));
  await t.other.txn({ do: [{ delete: "c/a" }, { put: "c/b", value: { on: true } }] });
  await t.within(300, () => expect(updates).toEqual([["delete c/a", "put c/b"]]));
  mirror.close();
  expect([mirror.size, mirror.get("c/b")?.value, mirror.isCurrent]).toEqual([
    1,
    { on: true },
    false,
  ]);
});

test("a schema receives JSON or text, and an invalid value causes an error only for its own key", async (t) => {
  const text: StandardSchema<string> = {
    "~standard": {
      validate: (value) =>
        typeof value === "string" && value.length < 5
          ? { value }
          : { issues: [{ message: "too long", path: [{ key: "a" }, 0] }] },
    },
  };
  for (const [key, value] of Object.entries({ a: "blue", b: "42", c: '"red"', d: "purple" }))
    await t.boat.put(key, value);
  const mirror = await t.boat.mirror({ schema: text });
  expect(["a", "b", "c"].map((key) => mirror.get(key)?.value)).toEqual(["blue", "42", "red"]);
  expect(mirror.get("d")?.issues).toHaveLength(1);
  expect(await errorOf(() => mirror.get("d")?.value)).toMatchObject({
    code: "invalid-value",
    message: t.wording('the value of "d" is invalid: a.0: too long'),
  });
});
