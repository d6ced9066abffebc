/** Runs the calls in the table of docs/guides/redis.md. */
import { expect, test } from "bun:test";
import { sectionOf } from "../../../scripts/shared/manual.ts";
import { errorOf, useBench } from "../library/recipe-support.ts";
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
  for (const command of ["HSET", "SADD", "SADD"]) await run(command);
  expect((await run("HGETALL")).map((entry) => entry.text())).toEqual(["Ada"]);
  expect(await run("SCARD")).toBe(1);
  expect([...untested]).toEqual([]);
});
