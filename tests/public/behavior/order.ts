/** One client's calls on a key take effect in the order in which it made them. */
import { expect } from "bun:test";
import { test, times } from "../suite.ts";

const large = "x".repeat(200_000);

test("calls on one key take effect in order, even if they are not awaited", async (t) => {
  const boat = t.boat.namespace("app/");
  const read = () => boat.get("k").then((entry) => entry?.text().slice(0, 5) ?? null);
  const write = (call: Promise<unknown>) => call.then(() => "ok");
  const expire = async () => boat.expire("k", { ttlMs: 600_000 });
  const results = await Promise.all([
    read(),
    write(boat.put("k", large)),
    read(),
    write(t.boat.delete({ prefix: "app/" })),
    read(),
    write(boat.txn({ do: [{ put: "k", value: "1" }] })),
    boat.increment("k"),
    read(),
    boat.put("k", "other", { ifAbsent: true }).catch(({ code }) => code),
    read(),
    expire(),
    boat.delete("k"),
    read(),
  ]);
  expect(results).toEqual([
    ...[null, "ok", "xxxxx", "ok", null],
    ...["ok", 2, "2", "condition-failed", "2"],
    ...[true, 1, null],
  ]);
});

test("a get between increments sees exactly the earlier ones", async (t) => {
  const pairs = times(100, () => Promise.all([t.boat.increment("n"), t.boat.get("n")]));
  const seen = (await Promise.all(pairs)).map(([count, entry]) => [count, entry?.json()]);
  expect(seen).toEqual(times(100, (at) => [at + 1, at + 1]));
});

test("`ttl` sees a write that has not been awaited", async (t) => {
  const [, ms] = await Promise.all([t.boat.put("k", large, { ttlMs: 600_000 }), t.boat.ttl("k")]);
  expect(ms).toBeWithin(500_000, 600_001);
});
