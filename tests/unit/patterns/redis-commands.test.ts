/** Runs the calls and the transactions that replace commands in docs/guides/redis.md. */
import { expect, test } from "bun:test";
import { blocksIn, sectionOf } from "../../../scripts/shared/manual.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { evaluate } from "./support.ts";

const t = useBench();
const rows = sectionOf("guides/redis.md#Commands").matchAll(/^\| `(.+?)`[^|]*\| `(.+?)`/gm);
const calls = new Map([...rows].map(([, command, code]) => [command, code]));

test("every call in the table does what its Redis command does", async () => {
  const untested = new Set(calls.keys());
  const run = async (command: string) => {
    untested.delete(command);
    return evaluate(`return ${calls.get(command)}`, { boat: t.boat, entry: await t.boat.get("k") });
  };
  expect((await errorOf(run("SET KEEPTTL"))).code).toBe("condition-failed");
  await run("SETNX");
  expect((await errorOf(run("SETNX"))).code).toBe("condition-failed");
  const secondsLeft = {
    SETEX: 60,
    "SET KEEPTTL": 60,
    PERSIST: Infinity,
    EXPIRE: 90,
    SET: Infinity,
  };
  for (const [command, seconds] of Object.entries(secondsLeft)) {
    await run(command);
    expect([await run("GET"), Math.round((await run("PTTL")) / 1000)]).toEqual(["v", seconds]);
  }
  expect([await run("EXISTS"), await run("DEL"), await run("EXISTS")]).toEqual([true, 1, false]);
  await run("SET");
  expect([(await run("GETDEL")).text(), await run("GETDEL")]).toEqual(["v", null]);
  expect(await run("INCRBY")).toBe(-5);
  expect(await Promise.all(times(2, () => run("INCR")))).toEqual([1, 2]);
  await t.cluster.advance("10s");
  expect([await run("INCR"), Math.round((await t.boat.ttl("hits")) / 1000)]).toEqual([3, 50]);
  for (const command of ["HSET", "SADD", "SADD"]) await run(command);
  expect((await run("HGETALL")).map((entry) => entry.text())).toEqual(["Ada"]);
  expect(await run("SCARD")).toBe(1);
  expect([...untested]).toEqual([]);
});

/** Returns the guide's transactions for each of two clients. */
function loadTransactions() {
  const [code] = blocksIn("guides/redis.md#Commands", "js");
  const source = `${code}; return { spop, expireNx, pushCapped };`;
  return Promise.all([t.boat, t.other].map((boat) => evaluate(source, { boat })));
}

test("concurrent calls of `spop` get each member once", async () => {
  const clients = await loadTransactions();
  const members = times(10, (at) => `member-${at}`);
  const keys = [...members.map((member) => `set/${member}`), "settings"];
  await Promise.all(keys.map((key) => t.boat.put(key, "")));
  const popped = await Promise.all(times(12, (at) => clients[at % 2].spop("set/")));
  expect(popped.toSorted()).toEqual([...members, undefined, undefined]);
  expect((await t.boat.list()).map(({ key }) => key)).toEqual(["settings"]);
});

test("`expireNx` sets only the first TTL, and neither creates a key nor undoes a write", async () => {
  const [first, second] = await loadTransactions();
  await first.expireNx("n", 60_000);
  expect(await t.boat.get("n")).toBeNull();
  await t.boat.increment("n");
  const increments = times(5, () => t.other.increment("n"));
  await Promise.all([first.expireNx("n", 60_000), ...increments]);
  await second.expireNx("n", 600_000);
  expect((await t.boat.get("n")).json()).toBe(6);
  expect((await t.boat.ttl("n")) / 60_000).toBeCloseTo(1, 1);
});

test("concurrent calls of `pushCapped` lose no item, and the list keeps the newest", async () => {
  const clients = await loadTransactions();
  const read = async () => (await t.boat.get("list")).json();
  await Promise.all(times(10, (at) => clients[at % 2].pushCapped("list", at, 10)));
  const full = await read();
  expect(full.toSorted()).toEqual(times(10, (at) => at));
  await Promise.all(clients.map((client) => client.pushCapped("list", "new", 10)));
  expect(await read()).toEqual(["new", "new", ...full.slice(0, 8)]);
});
