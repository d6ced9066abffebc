/** Which completions share a transaction; and the trigger of a schedule, between whose read and write another process acts. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
import { runTrigger } from "../../../../src/library/recipes/queue/schedules.ts";
import { Completions } from "../../../../src/library/recipes/queue/worker/completions.ts";
import { times, useBench } from "../recipe-support.ts";

const t = useBench();
const keys = keysOfQueue("q");

/** The number of steps of each transaction, for completions that wait while an earlier one is sent. */
async function batchesOf(...waiting: object[][]): Promise<number[]> {
  const sizes: number[] = [];
  const txn = async (change) => {
    sizes.push(change.do.length);
    return { succeeded: true, results: change.do };
  };
  const completions = new Completions({ txn }, keys, { keepsOrder: true });
  const sent = await Promise.all([[], ...waiting].map((steps) => completions.send({ do: steps })));
  expect(sent.slice(1).map(({ results }) => results)).toEqual(waiting);
  return sizes.slice(1);
}

const deletes = (prefix: string, count: number) => times(count, (at) => ({ delete: prefix + at }));
const put = (key: string, bytes = 0) => ({ put: key, value: new Uint8Array(bytes) });

test.each([
  ["2,000 steps", [deletes("a", 1999), deletes("b", 1), deletes("c", 2)], [2000, 2]],
  ["256 KiB", [[put("a", 255 << 10)], [put("b", 1 << 10)], [put("c", 1)]], [2, 1]],
  ["one that is larger", [[put("a", 257 << 10)], [put("b")]], [1, 1]],
  ["a key that is written twice", [[put("a")], [put("b")], [{ delete: "a" }]], [2, 1]],
  ["a counter that is written", [[{ increment: "a" }], [{ increment: "a" }], [put("a")]], [2, 1]],
  ["a key that is raised", [[put("a")], [{ increment: "b" }], [{ increment: "a" }]], [2, 1]],
])("a batch ends at %s", async (_, waiting, sizes) => {
  expect(await batchesOf(...waiting)).toEqual(sizes);
});

test.each([
  ["another worker runs it", 1, 1],
  ["the schedule is removed", 0, 0],
])("if %s after a worker has read a trigger, it has %d jobs", async (_, jobs, schedules) => {
  const queue = t.boat.queue("q");
  const { nextAt } = await queue.repeat("r", "", { everyMs: 1000 });
  const [{ key }] = await t.boat.list({ prefix: keys.trigger });
  const trigger = { key, now: nextAt };
  const get = async (name: string) => {
    const entry = await t.boat.get(name);
    await (jobs === 1 ? runTrigger(t.other, keys, trigger) : queue.removeSchedule("r"));
    return entry;
  };
  await runTrigger({ get, txn: (change) => t.boat.txn(change) }, keys, trigger);
  expect(await queue.list({ state: "waiting" })).toHaveLength(jobs);
  expect(await queue.schedules()).toHaveLength(schedules);
});
