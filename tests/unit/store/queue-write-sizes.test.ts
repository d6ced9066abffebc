/**
 * Tests that the writes that the store generates for a queue stay within the size limits for keys,
 * values and pages.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import { dropPayloads } from "../../../src/store/old-levels/level-5-payloads.ts";
import { keys, Queue, times } from "./queue-store.ts";

const stamp = (at: number) => `${"0".repeat(12)}-${`${at}`.padStart(12, "0")}-0000`;
const putJob = (key: string, fields: object) =>
  putOperation(key, encodeUtf8(JSON.stringify({ id: "a", failures: 0, expiries: 0, ...fields })));
const sweep = (action: string, state: string, after = "") => {
  return { kind: "sweep", prefix: keys.all, action, state, after };
};

test("the signal for many canceled jobs with long IDs fits in a single value", () => {
  const queue = new Queue();
  for (let at = 0; at < 900; at++)
    queue.write(putJob(keys.running + stamp(at), { id: `${at}`.padEnd(1000, '"') }));
  let jobs = 0;
  for (let after = ""; after !== null;) {
    const [reply] = queue.run(sweep("delete", "running", after));
    expect(queue.store.keys.peek(keys.signal).value.length).toBeLessThan(storeLimits.valueBytesMax);
    jobs += reply.jobs;
    after = reply.continueAfter;
  }
  queue.restart();
  expect(jobs).toBe(900);
});

test("a retry is rejected if the job's new key would be too long [slow]", () => {
  const queue = new Queue();
  queue.write(putJob(`${keys.failed}a`, { group: "%".repeat(storeLimits.keyBytesMax / 2) }));
  expect(queue.write(sweep("retry", "failed")).kind).toBe("range-too-large");
  queue.restart();
  expect(queue.keysBelow(keys.all)).toEqual([`${keys.failed}a`]);
});

test("a take is rejected if the job's new key would be too long", () => {
  const queue = new Queue();
  const keyOf = (group: string) => `${keys.grouped}ready/${group}~80000000-${stamp(0)}`;
  queue.write(putJob(keyOf("g".repeat(storeLimits.keyBytesMax - keyOf("").length)), {}));
  const step = { ...queue.takeStep(1), label: "0~".padEnd(100, "w") };
  expect(queue.write(step).kind).toBe("range-too-large");
});

test("a retry skips a job record that the store cannot edit without losing its data", () => {
  const queue = new Queue();
  const value = encodeUtf8('{"id": "a", "failures": 1, "expiries": 0, "data": 7}');
  queue.write(putOperation(`${keys.failed}a`, value));
  expect(queue.run(sweep("retry", "failed"))).toMatchObject([{ jobs: 0 }]);
  expect(queue.keysBelow(keys.all)).toEqual([`${keys.failed}a`]);
});

test("at level 5, one step rewrites at most one page of completed jobs, however large their results are", () => {
  const queue = new Queue(5);
  const fields = { result: "r".repeat(200_000), data: "d".repeat(300) };
  for (const at of times(20, String)) queue.write(putJob(keys.id + at, fields));
  const { store } = queue;
  const before = store.keys.changesEnd;
  store.quota = { memoryBytes: 1000, diskBytes: 1e12, historyBytes: 1 << 20 };
  dropPayloads(store, store.keys.revision + 1);
  expect(store.keys.changesEnd - before).toBe(Math.ceil(storeLimits.listBytesMax / 200_000));
});
