/** Tests queue calls on records written by an earlier release or by another program. */
import { expect, test } from "bun:test";
import { PermanentError } from "../../../../src/index.ts";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { errorOf, times, useBench } from "../recipe-support.ts";
import { earlierRelease } from "./support.ts";

const t = useBench();
const keys = keysOfQueue("q");
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

test("a malformed job is listed with an error, but a completion record without its job is skipped", async () => {
  const q = t.boat.queue("q");
  const errors = [{ attempt: 0, name: "Error", message: "the value of the key is no job" }];
  const shown = { data: "text", priority: 0, attempts: 0, times: {}, errors };
  await t.boat.put(`${keys.failed}a`, "text");
  expect(await q.list({ state: "failed" })).toEqual([{ id: "a", state: "failed", ...shown }]);
  await t.boat.txn({ do: [{ schedule: keys.waiting, clock: keys.clock, value: "text" }] });
  const [{ key }] = await t.boat.list({ prefix: keys.waiting });
  expect(await q.list({ state: "waiting" })).toMatchObject([
    { id: key.slice(keys.waiting.length), state: "waiting", ...shown },
  ]);
  await t.boat.put(`${keys.recent}1`, ["gone", 5, "b", "gone too", "c"]);
  await t.boat.put(`${keys.recent}2`, "text");
  for (const id of ["b", "c", "5"]) await t.boat.put(keys.id + id, "");
  const first = await q.list({ state: "completed", limit: 1 });
  const second = await q.list({ state: "completed", limit: 1, after: first.next });
  expect([first, second].map((page) => page.map(({ id }) => id))).toEqual([["c"], ["b"]]);
  await t.boat.put(`${keys.repeat}text`, "text");
  await t.boat.put(`${keys.repeat}no-rules`, { timing: {} });
  await t.boat.put(`${keys.repeat}no-timing`, { rules: {} });
  expect(await q.schedules()).toEqual([]);
  expect(await q.removeSchedule("text")).toBe(true);
});

test("failed jobs from old and new releases are each listed once, even after the old release retries them", async () => {
  const q = t.boat.queue("q");
  for (const id of ["a", "b", "c"]) await q.add(1, { id });
  await q.work(() => Promise.reject(new PermanentError("no")), { onError: () => undefined });
  await t.cluster.advance(100);
  await t.boat.delete(`${keys.failed}b`);
  await t.boat.put(`${keys.failed}a`, record);
  expect((await q.list({ state: "failed" })).map(({ id }) => id)).toEqual(["c", "a"]);
});

test("a job without an ID key can be found, rescheduled and awaited until it is gone", async () => {
  const [q, id] = [t.boat.queue("q"), "a".repeat(24)];
  const old = earlierRelease(t.boat);
  await old.add(id, 1);
  const gone = errorOf(q.result(id));
  await t.cluster.advance(50);
  await t.boat.delete({ prefix: keys.waiting });
  await t.cluster.advance(600);
  expect((await gone).code).toBe("job-cancelled");
  await old.add(id, 1, 60_000);
  expect(await q.reschedule(id, { delayMs: 0 })).toBe(true);
  await q.work(() => 7);
  await t.cluster.advance(50);
  expect(await q.result(id)).toBe(7);
});

test("`get` finds a job from an earlier release beyond the first page", async () => {
  const ids = times(1001, (at) => `${at}`.padStart(24, "0"));
  const step = (id) => ({ schedule: keys.waiting, clock: keys.clock, value: { ...record, id } });
  await t.boat.txn({ do: ids.map(step) });
  expect((await t.boat.queue("q").get(ids.at(-1)!))?.state).toBe("waiting");
});
