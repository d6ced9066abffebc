/** Tests how job keys are renamed when they are written to another store. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { realTimeMin } from "../../../src/operations/clock-operations.ts";
import { firstLevelLimits } from "../../../src/operations/command.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { formatDue } from "../../../src/operations/queues/timed-steps.ts";
import { create } from "./scripted-destination.ts";

const queue = queueKeysOf("q");
const stamp = (time) => `${formatDue(time)}-000000000001-0000`;
const waiting = (time) => queue.waiting + stamp(time);
const running = (end, due) => `${queue.running}${stamp(end)}~${formatDue(due)}~label`;
const change = (key, text = "") => ({ key, value: text === null ? null : encodeUtf8(text) });
const real = (ms) => realTimeMin + ms;

test.each([
  ["a waiting job", [waiting(real(0))], 2000, [waiting(real(3000))]],
  ["a job from before real time started", [waiting(real(1))], 9000, [waiting(real(0))]],
  ["a running job", [running(real(0), real(1))], 0, [running(real(5000), real(5001))]],
  ["a lease in cluster time", [running(9, 7)], 0, [running(0, 7)]],
  ["a lease with its clock", [queue.clock, running(9, 7)], 0, []],
  ["other keys", ["plain", queue.signal, waiting(real(-1))], 0, []],
])("renames job keys where needed, given %s", async (_, keys, leadMs, expected) => {
  const { names } = await create().jobs.correct(
    keys.map((key) => change(key)),
    leadMs,
  );
  expect([...names.values()]).toEqual(expected);
});

test("only the values of job ID pointers are rewritten, and a deleted job is not renamed", async () => {
  const { jobs, sent } = create();
  const pointer = (ms) => change(`${queue.id}a`, `${stamp(real(ms))}-00000001~group`);
  const others = [
    change(`${queue.id}b`, "{}"),
    change(queue.signal, stamp(real(0))),
    change(waiting(real(0)), null),
  ];
  others.push(change(`${queue.id}c`, `${stamp(real(0))}-00000001~${"x".repeat(9999)}`));
  expect(await jobs.correct([...others, pointer(0), pointer(1)], 0)).toEqual({
    changes: [...others, pointer(5000), pointer(5001)],
    names: new Map(),
  });
  expect(sent()).toHaveLength(1);
});

const always = { kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [] };

test.each([
  ["waiting", false],
  ["running", true],
  ["trigger", true],
  ["limits", true],
  ["pausedGroup", false],
  ["grouped", false],
  ["groupedRunning", true],
  ["groupedTrigger", true],
])("whether writing a %s key wakes the workers: %p", async (kind, wakes) => {
  const signals = ["put", "delete"].map((kind) => ({
    ...always,
    success: [{ kind, key: queue.restored }],
  }));
  const { jobs, sent } = create();
  jobs.onWritten([change("plain"), change(queue.groupedRunning, null), change(queue[kind])]);
  await jobs.wakeWorkers();
  expect(sent()).toMatchObject(wakes ? signals : []);
});

test.each(["limits", "pausedGroup"])("deleting a %s key wakes the workers", async (kind) => {
  const { jobs, sent } = create();
  jobs.onWritten([change(queue[kind], null)]);
  await jobs.wakeWorkers();
  expect(sent().map(({ success }) => success[0].key)).toEqual([queue.restored, queue.restored]);
});

test("the wake-up signals for many queues are split into several transactions", async () => {
  const { jobs, sent } = create();
  const most = firstLevelLimits.txnOperationsMax;
  jobs.onWritten(Array.from({ length: most + 1 }, (_, at) => change(queueKeysOf(`${at}`).running)));
  await jobs.wakeWorkers();
  expect(sent().map(({ success }) => success.length)).toEqual([most, most, 1, 1]);
});

test("only grouped jobs mark the groups as changed, even when they are deleted", () => {
  const changing = Object.keys(queue).filter((kind) => {
    const { jobs } = create();
    jobs.onWritten([change(queue[kind], null)]);
    return jobs.hasChangedGroups;
  });
  expect(changing).toEqual(["grouped", "groupedRunning"]);
});
