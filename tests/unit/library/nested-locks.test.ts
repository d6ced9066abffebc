/** Tests the warning for a lock that is requested inside its own callback. */

import { expect, test } from "bun:test";
import { useWarnings } from "./jobs/support.ts";
import { errorOf, gate, times, useBench } from "./recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const patient = { waitMs: 5000 };
const reported = () => warnings.map(({ code, text }) => `${code}: ${text.split(". ")[0]}`);

test.each([
  ["directly", (inner) => inner()],
  ["after an await", (inner) => t.boat.get("k").then(inner)],
  ["from a timer", (inner) => new Promise((resolve) => setTimeout(() => resolve(inner())))],
  ["under another lock", (inner) => t.boat.lock("other", inner)],
  ["after a long time", (inner) => t.cluster.advance("1m").then(inner)],
])("a lock that is requested inside its own function warns: %s", async (name, nest) => {
  const inner = () => t.boat.namespace("n/").lock(name, patient);
  const error = await errorOf(t.boat.lock(`n/${name}`, () => nest(inner)));
  expect([error.code, reported()]).toEqual([
    "not-acquired",
    [
      `nested-lock: \`lock\` was called inside the function that already holds the lock "n/${name}"`,
    ],
  ]);
});

test("an election that is joined inside its own function warns", async () => {
  await errorOf(t.boat.elect("e", "a", () => t.boat.elect("e", "b", patient, () => {})));
  expect(reported()).toEqual([expect.stringContaining('already holds the leadership of "e"')]);
});

test("a semaphore warns only if all of its holders are waiting for another slot", async () => {
  const nest = () => t.boat.semaphore("s", 2, patient, () => {});
  const held = await t.other.semaphore("s", 2);
  await errorOf(t.boat.semaphore("s", 2, nest));
  await errorOf(t.boat.semaphore("s", 2, nest));
  await held.release();
  expect(warnings).toEqual([]);
  await Promise.allSettled(times(2, () => t.boat.semaphore("s", 2, nest)));
  expect(reported()).toEqual([expect.stringContaining('already holds the semaphore "s"')]);
});

test("concurrent callers that share a client do not warn", async () => {
  const done = gate();
  const first = t.boat.lock("shared", () => done.opened);
  await t.cluster.advance("1s");
  const others = times(2, () => t.boat.lock("shared", () => t.cluster.advance("3s")));
  await t.cluster.advance("5s");
  done.open();
  await Promise.all([first, ...others]);
  expect(warnings).toEqual([]);
});

test("a nested call does not warn if it is for another lock or client, or does not keep waiting", async () => {
  await t.other.lock("taken");
  await t.other.semaphore("own", 1);
  await t.boat.lock("own", async () => {
    await errorOf(t.boat.lock("taken", patient));
    await errorOf(t.boat.semaphore("own", 1, patient));
    await errorOf(t.other.lock("own", patient));
    await errorOf(t.boat.lock("own", { waitMs: 0 }));
    await t.cluster.advance("5s");
  });
  expect(warnings).toEqual([]);
});

test("a call that outlives the function that started it does not warn", async () => {
  const calls = [];
  await t.boat.lock("later", async () => {
    calls.push(t.other.lock("later", () => t.cluster.advance("3s")));
    await t.cluster.advance(100);
    calls.push(t.boat.lock("later", () => {}));
  });
  await Promise.all(calls);
  expect(warnings).toEqual([]);
});

test("a nested election is noticed however long the leader has been running", async () => {
  await t.boat.elect("long", "a", async () => {
    await t.cluster.advance("11s");
    await errorOf(t.boat.elect("long", "b", patient, () => {}));
  });
  expect(warnings).toMatchObject([{ code: "nested-lock" }]);
});
