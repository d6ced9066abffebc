/**
 * Tests that what one caller does to a result never reaches another caller: an object that two results
 * share must be immutable. tests/support/harness/result-buffers.ts checks the buffers of results.
 */
import { describe, expect, test } from "bun:test";
import { gate, useBench } from "./recipe-support.ts";

const t = useBench();
const stored = { limit: 10, hosts: [{ name: "a" }] };

function objectsIn(value: unknown, found = new Set<object>()): Set<object> {
  if (typeof value !== "object" || value === null || found.has(value)) return found;
  found.add(value);
  if (ArrayBuffer.isView(value)) return objectsIn(value.buffer, found);
  for (const item of Object.values(value)) objectsIn(item, found);
  return found;
}

function expectNothingShared(results: unknown[]): void {
  const seen = new Set<object>();
  for (const result of results) {
    const objects = [...objectsIn(result)];
    expect(objects).not.toEqual([]);
    expect(objects.filter((one) => seen.has(one) && !Object.isFrozen(one))).toEqual([]);
    for (const one of objects) seen.add(one);
  }
}

const schemaOf = (validate) => ({ "~standard": { validate } });

/** Each function prepares a call, which the test then makes several times. */
const calls: Record<string, () => Promise<() => unknown>> = {
  get: async () => () => t.boat.get("k"),
  list: async () => () => t.boat.list(),
  "an empty list": async () => () => t.boat.list({ prefix: "none/" }),
  history: async () => () => t.boat.history("k"),
  put: async () => () => t.boat.put("k", stored),
  txn: async () => () => t.boat.txn({ do: [{ get: "k" }, { delete: "none" }] }),
  "an empty txn": async () => () => t.boat.txn({ do: [] }),
  transact: async () => () => t.boat.transact((tx) => tx.get("k")),
  rateLimit: async () => () => t.boat.rateLimit("r", { limit: 1, windowMs: 60_000 }),
  identity: async () => () => t.boat.identity(),
  status: async () => () => t.boat.status(),
  health: async () => () => t.boat.health(),
  getOrLoad: async () => () => t.boat.cache("c").getOrLoad("k", () => stored, { ttlMs: 60_000 }),
  async "cache.get"() {
    await t.boat.cache("c").put("k", stored);
    return () => t.boat.cache("c").get("k");
  },
  async "mirror.get"() {
    const mirror = await t.boat.mirror();
    return () => mirror.get("k");
  },
  async "mirror.list"() {
    const mirror = await t.boat.mirror({ schema: schemaOf((value) => ({ value })) });
    return () => mirror.list();
  },
  async "mirror.get, for an invalid value"() {
    const issues = [{ message: "no", path: ["a"] }];
    const mirror = await t.boat.mirror({ schema: schemaOf(() => ({ issues })) });
    return () => mirror.get("k");
  },
  async "queue.result"() {
    const queue = t.boat.queue("q");
    const done = gate();
    await queue.add(stored, { id: "id", keepIdMs: 60_000 });
    await queue.work(() => done.opened.then(() => stored));
    void t.cluster.advance("1s").then(() => done.open());
    return () => queue.result("id");
  },
  ...Object.fromEntries(
    Object.entries({
      ...{ get: ["id"], list: [{ state: "waiting" }], failed: [], counts: [], summary: [] },
      ...{ groups: [], limits: [], schedules: [], add: [stored, { id: "id" }] },
    }).map(([method, args]) => [
      `queue.${method}`,
      async () => {
        const queue = t.boat.queue("q");
        await queue.add(stored, { id: "id", group: "g" });
        await queue.repeat("s", stored, { everyMs: 60_000 });
        return () => queue[method](...args);
      },
    ]),
  ),
};

test.each(Object.keys(calls))("the callers of %s share no mutable object", async (name) => {
  await t.boat.put("k", stored);
  const call = await calls[name]();
  expectNothingShared([...(await Promise.all([call(), call()])), await call(), await call()]);
});

test("watches and listeners share no mutable object", async () => {
  const mirror = await t.boat.mirror({ prefix: "k" });
  const results: unknown[] = [];
  for (const _ of [1, 2]) {
    const watch = t.boat.watch({ key: "k" });
    await watch.ready;
    void watch.next().then(({ value }) => results.push(value));
    mirror.onChange((update) => results.push(update));
    await t.boat.subscribe("news", (message) => results.push(message));
  }
  await Promise.all([t.boat.put("k", stored), t.boat.publish("news", stored)]);
  await t.cluster.advance("1s");
  expect(results).toHaveLength(6);
  expectNothingShared([...results, mirror.get("k")]);
});

describe("a mirror", () => {
  const outputOf = async (value: unknown) => {
    await t.boat.put("k", stored);
    return (await t.boat.mirror({ schema: schemaOf(() => ({ value })) })).get("k").value;
  };

  test("keeps its entry if a caller changes or detaches the bytes", async () => {
    await t.boat.put("k", stored);
    const mirror = await t.boat.mirror();
    mirror.get("k").bytes.fill(0).buffer.transfer();
    const entry = mirror.get("k");
    const fromBytes = JSON.parse(new TextDecoder().decode({ ...entry }.bytes));
    expect([fromBytes, entry.json(), entry.value]).toEqual([stored, stored, stored]);
    expect(Object.isFrozen(entry.json())).toBe(false);
  });

  test("freezes the Maps, Sets and Dates of a schema", async () => {
    const output = { map: new Map([["a", [1]]]), set: new Set([{}]), date: new Date(5) };
    const { map, set, date } = await outputOf(output);
    for (const change of [
      ...[() => map.set("b", []), () => map.delete("a"), () => map.get("a").push(2)],
      ...[() => set.add(1), () => set.clear(), () => Object.assign([...set][0], { a: 1 })],
      ...[() => date.setTime(0), () => date.setUTCHours(1)],
    ])
      expect(change).toThrow(TypeError);
    expect(structuredClone({ map, set, date })).toEqual(output);
  });

  test("does not freeze the application's objects, and keeps instances of classes", async () => {
    const defaults = { hosts: ["a"], pattern: /a/g, self: {} };
    defaults.self = defaults;
    const value = await outputOf(defaults);
    defaults.hosts.push("b");
    expect([value.hosts, value.self === value, value.pattern.test("a")]).toEqual([
      ["a"],
      true,
      true,
    ]);
  });

  test("freezes a deeply nested value, and a field named `__proto__`", async () => {
    await t.boat.put("deep", "[".repeat(20_000) + "]".repeat(20_000));
    await t.boat.put("proto", '{"__proto__":{"a":1}}');
    const mirror = await t.boat.mirror();
    let frozen = 0;
    for (let at = mirror.get("deep").value; at && Object.isFrozen(at); at = at[0]) frozen += 1;
    const { value } = mirror.get("proto");
    expect([frozen, value.a, Object.values(value).map(Object.isFrozen)]).toEqual([
      20_000,
      undefined,
      [true],
    ]);
  });
});
