/** Tests the Keyv adapter and the manual's advice with the real Keyv 5 and 6, on a simulated cluster. */
import { describe, expect, onTestFinished, setSystemTime, test } from "bun:test";
import Keyv6 from "keyv";
import Keyv5 from "keyv-5";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { evaluate } from "../patterns/support.ts";

const t = useBench();
const warnings = useWarnings();
const [example] = blocksIn("reference/adapters.md#Keyv", "ts");
const storeOptions = [{}, { cache: "profiles" }];
const versions = [
  [5, Keyv5],
  [6, Keyv6],
] as const;

describe.each(versions)("Keyv %d", (_, Keyv) => {
  const open = (options: object, keyvOptions: object) =>
    new Keyv({ store: new KeyvBoat(t.boat, options), ...keyvOptions });

  test.each(storeOptions)("with %j, namespaces are read and cleared apart", async (options) => {
    const [keyv, other] = ["a", "ab"].map((namespace) => open(options, { namespace }));
    const value = { bytes: Buffer.from([0, 255]), text: ":é" };
    await keyv.setMany(["1", "2", "3"].map((key) => ({ key, value })));
    await other.set("1", "other");
    expect(await keyv.getMany(["1", "missing"])).toEqual([value, undefined]);
    expect([await keyv.delete("2"), await keyv.delete("2")]).toEqual([true, false]);
    expect(await keyv.hasMany(["1", "2"])).toEqual([true, false]);
    const entries = Object.fromEntries(await Array.fromAsync(keyv.iterator()));
    expect(entries).toEqual({ 1: value, 3: value });
    await keyv.clear();
    expect([await t.boat.count(), await other.get("1")]).toEqual([1, "other"]);
  });

  test.each(storeOptions)("with %j, values expire, even before 100 ms", async (options) => {
    const start = Date.now();
    setSystemTime(start);
    onTestFinished(() => void setSystemTime());
    const keyv = open(options, {});
    expect([await keyv.set("short", 1, 20), await keyv.set("long", 2, 2000)]).toEqual([true, true]);
    expect(await keyv.get("short")).toBe(1);
    setSystemTime(start + 21);
    expect(await keyv.get("short")).toBeUndefined();
    await t.cluster.advance("1s");
    expect(await keyv.get("long")).toBe(2);
    await t.cluster.advance("2s");
    expect(await t.boat.count()).toBe(0);
  });

  test.each(storeOptions)("with %j, keys without a namespace are kept apart", async (options) => {
    const keyv = open(options, { namespace: undefined });
    const others = versions.map(
      ([, Other]) => new Other({ store: new KeyvBoat(t.boat, options), namespace: "user" }),
    );
    for (const other of others) await other.set("1", "other");
    for (const key of ["plain", "user:2"]) await keyv.set(key, key);
    const values = await Array.fromAsync(keyv.iterator(), ([, value]) => value);
    expect(values).toEqual(["plain", "user:2"]);
    await keyv.clear();
    expect(await keyv.getMany(values)).toEqual([undefined, undefined]);
    expect(await Promise.all(others.map((other) => other.get("1")))).toEqual(["other", "other"]);
  });

  test.each(["a", undefined])(
    "the namespace %j is written, read and cleared in bulk",
    async (namespace) => {
      const keyv = open({ cache: "profiles" }, { namespace });
      const keys = times(1100, (at) => `key:${at}`);
      const startedAt = t.cluster.now;
      await keyv.setMany(
        [...keys, ...keys.map((key) => `${key}!`)].map((key) => ({ key, value: key })),
      );
      await keyv.deleteMany(keys.map((key) => `${key}!`));
      expect(await keyv.getMany(keys)).toEqual(keys);
      expect(await Array.fromAsync(keyv.iterator())).toHaveLength(keys.length);
      const { revision } = await t.boat.list({}, { limit: 1 });
      await keyv.clear();
      const after = await t.boat.list();
      expect([after.length, after.revision - revision < 5]).toEqual([0, true]);
      expect(t.cluster.now - startedAt).toBeLessThan(400);
    },
  );

  test("the example's `clear` leaves other namespaces intact", async () => {
    const other = open({ cache: "profiles" }, { namespace: "other" });
    await other.set("42", "kept");
    const printed = [];
    const console = { log: (value) => printed.push(value) };
    const code = `${example.replace(/^import .*/gm, "")}; await keyv.clear();`;
    await evaluate(code, { Keyv, KeyvBoat, connect: () => t.boat, console });
    expect(printed).toEqual([{ user: "Ada" }]);
    expect([await t.boat.count(), await other.get("42")]).toEqual([1, "kept"]);
  });
});

test("an outage throws in Keyv 6 without a listener, and in Keyv 5 with `throwOnErrors`", async () => {
  const open = (Keyv, options = {}) => new Keyv({ store: new KeyvBoat(t.boat), ...options });
  const throwing = [open(Keyv6), open(Keyv5, { throwOnErrors: true })];
  const silent = [open(Keyv6).on("error", () => {}), open(Keyv5)];
  t.cluster.partition([t.boat], [1]);
  const errors = await Promise.all(throwing.map((keyv) => errorOf(keyv.get("k"))));
  for (const error of errors) expect(error.message).toContain("no node answered");
  expect(await Promise.all(silent.map((keyv) => keyv.get("k")))).toEqual([undefined, undefined]);
  expect(await silent[1].getMany(["k"])).toEqual([undefined]);
});

test("Keyv 5's `hasMany` applies a custom serializer's expiry, and `throwOnErrors`", async () => {
  const start = Date.now();
  setSystemTime(start);
  onTestFinished(() => void setSystemTime());
  const keyv = new Keyv5({
    store: new KeyvBoat(t.boat),
    serialize: (data) => btoa(JSON.stringify(data)),
    deserialize: (text) => JSON.parse(atob(text)),
    throwOnErrors: true,
  });
  await Promise.all([keyv.set("short", 1, 20), keyv.set("lasting", 2)]);
  setSystemTime(start + 21);
  expect([await keyv.hasMany(["short", "lasting"]), await t.boat.count()]).toEqual([
    [false, true],
    2,
  ]);
  t.cluster.partition([t.boat], [1]);
  expect((await errorOf(keyv.hasMany(["lasting"]))).name).toBe("TimeoutError");
});

test("Keyv 6 misses the keys of Keyv 5, and leaves all namespaces if it has none", async () => {
  const [older, newer] = versions.map(
    ([, Keyv]) => new Keyv({ store: new KeyvBoat(t.boat), namespace: "a" }),
  );
  await older.set("k", "v");
  expect(await newer.get("k")).toBeUndefined();
  await newer.set("k", "v");
  await t.boat.put("outside", "");
  const keys = async () => (await t.boat.list()).map(({ key }) => key);
  expect(await keys()).toEqual(["keyv/a::k", "keyv/a:k", "outside"]);
  await new Keyv6({ store: new KeyvBoat(t.boat) }).clear();
  expect(await keys()).toEqual(["keyv/a::k", "keyv/a:k", "outside"]);
});

test("an old key with a colon stays readable, and is cleared once it has been written again", async () => {
  const stored = JSON.stringify({ value: "old" });
  for (const key of ["plain", "user:1", "user:2"]) await t.boat.put(`keyv/${key}`, stored);
  const keyv = new Keyv6({ store: new KeyvBoat(t.boat) });
  await keyv.set("user:2", "new");
  // An instance of an earlier release passes the stored text to Keyv unchanged.
  expect((await t.boat.get("keyv/user:2")).json()).toEqual({ value: "new" });
  await keyv.clear();
  expect(await keyv.getMany(["plain", "user:1", "user:2"])).toEqual([undefined, "old", undefined]);
});

const namespaces = ["a", "b", undefined];
test.each(namespaces.flatMap((first) => namespaces.map((second) => [first, second])))(
  "Keyv 6 with the namespace %j shares its store with %j only if they are the same",
  async (first, second) => {
    const store = new KeyvBoat(t.boat);
    const keyv = new Keyv6({ store, namespace: first });
    await keyv.set("k", 1);
    const create = () => new Keyv6({ store, namespace: second });
    if (first === second) {
      expect(await create().get("k")).toBe(1);
      expect(() => (keyv.namespace = "c")).toThrow("its own `new KeyvBoat");
    } else {
      expect(create).toThrow("its own `new KeyvBoat");
      const own = new Keyv6({ store: new KeyvBoat(t.boat), namespace: second });
      expect(await own.get("k")).toBeUndefined();
      await own.clear();
    }
    expect(await store.has("k")).toBe(true);
  },
);

test("without Keyv 6, a TTL of 0 is refused, and deletes nothing", async () => {
  const store = new KeyvBoat(t.boat);
  await store.set("k", "old");
  expect((await errorOf(store.set("k", "new", 0))).code).toBe("ttl-out-of-range");
  expect(await store.get("k")).toBe("old");
});

test("a sole Keyv 6 can change its namespace", async () => {
  const keyv = new Keyv6({ store: new KeyvBoat(t.boat).on("error", () => {}) });
  for (const namespace of ["a", "b"]) {
    keyv.namespace = namespace;
    await keyv.set("k", 1);
  }
  expect((await t.boat.list()).map(({ key }) => key)).toEqual(["keyv/a::k", "keyv/b::k"]);
});

test("Keyv 6's `setMany` keeps each expiry, and reports a partial change", async () => {
  const keyv = new Keyv6({ store: new KeyvBoat(t.boat), namespace: "a" });
  await keyv.set("past", 1);
  const entry = (key, expires?) => ({ key, value: "1", expires });
  await keyv.store.setMany([
    entry("past", 1),
    entry("hour", Date.now() + 3_600_000),
    entry("ever"),
  ]);
  const minutes = async (key) => Math.round((await t.boat.ttl(`keyv/a::${key}`)) / 60_000);
  expect([await t.boat.count(), await minutes("hour"), await minutes("ever")]).toEqual([
    2,
    60,
    Infinity,
  ]);
  const tooLong = entry("k".repeat(2_000_000));
  expect((await errorOf(keyv.store.setMany([tooLong]))).applied).toBe("no");
  expect(await errorOf(keyv.store.setMany([entry("new"), tooLong]))).toMatchObject({
    applied: "unknown",
    message: expect.stringContaining("1 of 2 keys are done"),
  });
});

test.each(["::", ":", "/"])(
  "with the separator %j, Keyv 6 lists and clears its own keys",
  async (separator) => {
    const [keyv, other] = ["a", "ab"].map((namespace) => {
      const keyv = new Keyv6({ store: new KeyvBoat(t.boat), namespace });
      keyv.store.namespaceSeparator = separator;
      return keyv;
    });
    for (const one of [keyv, other]) await one.set("k", "v");
    // Keyv 6.1 passes on every pair that its bridge yields, even one without a value.
    expect(await Array.fromAsync(keyv.store.iterator(), ([key]) => key)).toEqual(["k"]);
    await keyv.clear();
    expect([await t.boat.count(), await other.get("k")]).toEqual([1, "v"]);
  },
);

test("Keyv 5 and 6 cannot share a store, whichever comes first", () => {
  const [before, after, ofKeyv5] = times(3, () => new KeyvBoat(t.boat));
  before.namespace = "a";
  new Keyv6({ store: after });
  new Keyv5({ store: ofKeyv5 });
  for (const store of [before, ofKeyv5])
    expect(() => new Keyv6({ store })).toThrow("pass `namespace` to `new Keyv`");
  for (const namespace of ["a", undefined])
    expect(() => new Keyv5({ store: after, namespace })).toThrow("do not share the store");
});

test("a store that Keyv 5 shares between namespaces refuses `clear`", async () => {
  const store = new KeyvBoat(t.boat);
  const pages = new Keyv5({ store, namespace: "pages", throwOnErrors: true });
  const tokens = new Keyv5({ store, namespace: "tokens" });
  for (const keyv of [pages, tokens]) await keyv.set("k", "v");
  expect((await errorOf(pages.clear())).message).toContain("its own `new KeyvBoat");
  expect([await t.boat.count(), warnings.length]).toEqual([2, 1]);
});

test("an error listener on the store does not keep Keyv 5 from clearing", async () => {
  const keyv = new Keyv5({ store: new KeyvBoat(t.boat).on("error", () => {}) });
  await keyv.set("k", "v");
  await keyv.clear();
  expect(await t.boat.count()).toBe(0);
});

test.each(storeOptions)(
  "with %j, `clear` deletes a value that is still being set",
  async (options) => {
    const store = new KeyvBoat(t.boat, options);
    await Promise.all([store.set("k", "x".repeat(500_000)), store.clear()]);
    expect(await store.get("k")).toBeUndefined();
  },
);

test("Keyv 5 can change its namespace, and share a store within one namespace", async () => {
  const [store, shared] = [new KeyvBoat(t.boat), new KeyvBoat(t.boat)];
  const [renamed, first] = [store, shared, shared].map((store) => new Keyv5({ store }));
  renamed.namespace = "renamed";
  for (const keyv of [renamed, first]) await keyv.set("k", "v");
  for (const keyv of [renamed, first]) await keyv.clear();
  expect(await t.boat.count()).toBe(0);
});
