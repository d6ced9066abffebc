/**
 * Tests that a take skips jobs that have crashed their workers, whether or not the queue has an
 * index.
 */
import { expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { keys, Queue } from "./queue-store.ts";

test.each([
  ["without", []],
  ["with", [{ id: 0, group: "a", delayMs: 1e9 }]],
])("a take starts at most `suspectsMax` suspect jobs in a queue %s groups", (_, groupedJobs) => {
  const queue = new Queue();
  queue.add(groupedJobs);
  for (const [id, expiries] of [2, 1, 3, 0, 2, 0].entries()) {
    const value = encodeUtf8(JSON.stringify({ id, expiries }));
    const step = { kind: "schedule", prefix: keys.waiting, clock: keys.clock, unique: "" };
    queue.run({ ...step, delayMs: 0, value });
  }
  expect(queue.store.queues.indexOf("q") !== null).toBe(groupedJobs.length > 0);
  const take = (limit, suspectsMax) => {
    const fields = { ranked: keys.ranked, label: "0~w", withGroups: true, suspectCrashes: 2 };
    const { items } = queue.take(limit, { ...fields, suspectsMax });
    return items.map(({ value }) => JSON.parse(decodeUtf8(value)).id);
  };
  expect(take(1, 0)).toEqual([1]);
  expect(take(9, 1)).toEqual([0, 3, 5]);
  expect(take(9, 0)).toEqual([]);
  expect(take(9, 2)).toEqual([2, 4]);
});
