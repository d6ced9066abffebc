/** One client's calls on a key take effect in the order in which it made them. */
import { expect } from "bun:test";
import type { Context } from "../context.ts";
import { test, times } from "../suite.ts";

const large = "x".repeat(200_000);

const unordered = [
  "33629a68",
  "ea85b51c",
  "f4ce60a5",
  "b07268c6",
  "d64cebbd",
  "8238368c",
  "af227e35",
] as const;

const wasUnordered = (t: Context, reason: string): void => t.wrongResult(unordered, reason);

test("calls on one key take effect in order, even if they are not awaited", async (t) => {
  wasUnordered(t, "Small writes and reads overtook a large write.");
  const boat = t.boat.namespace("app/");
  const read = () => boat.get("k").then((entry) => entry?.text().slice(0, 5) ?? null);
  const write = (call: Promise<unknown>) => call.then(() => "ok");
  // If a release lacks `expire`, throwing at once would leave the earlier calls without a handler.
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
  wasUnordered(t, "A get overtook the writes in flight.");
  const pairs = times(100, () => Promise.all([t.boat.increment("n"), t.boat.get("n")]));
  const seen = (await Promise.all(pairs)).map(([count, entry]) => [count, entry?.json()]);
  expect(seen).toEqual(times(100, (at) => [at + 1, at + 1]));
});

test("`ttl` sees a write that has not been awaited", async (t) => {
  t.wrongResult([...unordered, "5338acee"], "`ttl` overtook the write.");
  const [, ms] = await Promise.all([t.boat.put("k", large, { ttlMs: 600_000 }), t.boat.ttl("k")]);
  expect(ms).toBeWithin(500_000, 600_001);
});
