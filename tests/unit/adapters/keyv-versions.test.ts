/** Tests the Keyv adapter and the manual's advice with the real Keyv 5 and 6, on a simulated cluster. */
import { describe, expect, onTestFinished, setSystemTime, test } from "bun:test";
import Keyv6 from "keyv";
import Keyv5 from "keyv-5";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { errorOf, useBench } from "../library/recipe-support.ts";
import { evaluate } from "../patterns/support.ts";

const t = useBench();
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
  const store = new KeyvBoat(t.boat);
  const throwing = [new Keyv6({ store }), new Keyv5({ store, throwOnErrors: true })];
  const silent = [new Keyv6({ store }).on("error", () => {}), new Keyv5({ store })];
  t.cluster.partition([t.boat], [1]);
  const errors = await Promise.all(throwing.map((keyv) => errorOf(keyv.get("k"))));
  for (const error of errors) expect(error.message).toContain("no node answered");
  expect(await Promise.all(silent.map((keyv) => keyv.get("k")))).toEqual([undefined, undefined]);
});

test("Keyv 6 misses the keys of Keyv 5, and clears every namespace if it has none", async () => {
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
  expect(await keys()).toEqual(["outside"]);
});
