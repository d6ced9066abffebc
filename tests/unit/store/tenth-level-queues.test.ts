/** Tests what the library's calls cannot show about the rules for queues at feature level 10. */
import { expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { noLease, putOperation } from "../../../src/operations/command.ts";
import { droppableOf } from "../../../src/operations/queues/droppable-parts.ts";
import { RecordFields } from "../../../src/operations/queues/job-record.ts";
import { groupOfSchedule } from "../../../src/operations/queues/queue-keys.ts";
import { deletedRunsMax } from "../../../src/store/queues/failed-runs.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { hex, stamp } from "./job-keys.ts";
import { keys, plainRank, Queue, times } from "./queue-store.ts";
import { createKey, put } from "./session-store.ts";

const encode = (record: unknown) => encodeUtf8(JSON.stringify(record));
const putJob = (key: string, record: object) => putOperation(key, encode(record));
const errors = [{ stack: "s".repeat(500) }];
const rules = { dropsErrors: true };

test.each(["a", '"', "\u0001", "ü", "€", "😀"])(
  "a message of %j is cut between characters",
  (one) => {
    for (let start = 0; start < 6; start++) {
      const error = "-".repeat(start) + one.repeat(200);
      const value = encode({ id: "a", data: { errors }, error, errors });
      const { bytes, changes } = droppableOf(`${keys.failed}a`, value, rules);
      const rest = new RecordFields(value).with(changes);
      const record = JSON.parse(decodeUtf8(rest));
      expect(record).toEqual({ id: "a", data: { errors }, error: expect.stringMatching(/\.{3}$/) });
      expect(error.startsWith(record.error.slice(0, -3))).toBe(true);
      expect(encode(record.error).length).toBeWithin(115, 121);
      expect(bytes).toBe(value.length - rest.length);
    }
  },
);

test.each([
  ["a running job", keys.running + stamp(1), { errors }],
  ["an ID's pointer", `${keys.id}a`, [{ errors }]],
  ["errors in a job's data", `${keys.failed}a`, { data: { errors } }],
  ["errors that are smaller than their charge", `${keys.failed}a`, { data: errors, errors: [{}] }],
])("nothing is dropped from %s", (_, key, record) => {
  expect(droppableOf(key, encode(record), rules)).toBeNull();
});

test.each([
  [`${keys.ranked}ready/${hex(1, 8)}-${stamp(1)}`, { addedAt: 5 }, 5],
  [`${keys.failed}a`, { addedAt: 5, end: { finishedAt: 9 } }, 9],
  [`${keys.id}a`, { data: "d".repeat(500), end: { finishedAt: 9 } }, 9],
])("%s loses exactly the bytes that it offers, and is ordered by its age", (key, fields, since) => {
  const value = encode({ ...fields, errors });
  const droppable = droppableOf(key, value, rules);
  const rest = new RecordFields(value).with(droppable.changes);
  expect(droppable).toMatchObject({ since, bytes: value.length - rest.length });
  expect(droppableOf(key, rest, rules)).toBeNull();
});

test("errors that were stored at level 9 become droppable, as in a store that loads them", () => {
  const queue = new Queue(9);
  createKey(queue, "app", ["queue/"], 1e9);
  queue.run(
    putJob(`${keys.failed}a`, { errors }),
    putJob(keys.waiting + stamp(1), { errors }),
    putJob(`${keys.id}b`, { errors, data: "d".repeat(500) }),
  );
  const factsOf = ({ store }: Queue) => [
    store.queues.droppable.bytes,
    store.keys.sizes.droppableBytesIn(store.access.byName.get("app").quota.intervals),
    store.queues.indexBytes,
    [...store.queues.droppable.byAge.oldest()],
  ];
  const [dataBytes, errorBytes] = [510, encode({ errors }).length - 1];
  expect(factsOf(queue).slice(0, 2)).toEqual([dataBytes, dataBytes]);
  queue.setLevel(10);
  const raised = factsOf(queue);
  expect(raised.slice(0, 2)).toEqual(times(2, () => dataBytes + 3 * errorBytes));
  queue.restart();
  expect(factsOf(queue)).toEqual(raised);
});

test("a raise from level 5 to 10 that takes several slices counts the droppable errors once", () => {
  const queue = new Queue(5);
  createKey(queue, "app", ["queue/"], 1e9);
  for (const page of times(3, (page) => page))
    queue.run(...times(700, (at) => putJob(`${keys.failed}${page}-${at}`, { errors })));
  queue.setLevel(10);
  const { keys: table, access, queues, slices } = queue.store;
  while (slices.hasWork) slices.advance();
  expect(queues.droppable.bytes).toBeGreaterThan(0);
  const { intervals } = access.byName.get("app").quota;
  expect(table.sizes.droppableBytesIn(intervals)).toBe(queues.droppable.bytes);
});

test("a sweep that has begun still includes a job whose errors are then dropped", () => {
  const queue = new Queue();
  queue.run(putJob(`${keys.failed}a`, { failures: 1, errors }));
  const untilRevision = queue.store.keys.revision;
  const memoryBytes = usedBytes(queue.store);
  queue.apply({ kind: "quota", quota: { memoryBytes, diskBytes: 1e12, historyBytes: 1 << 20 } });
  queue.run(put("k", 1));
  expect(queue.store.queues.droppable.dropped.jobs).toBe(1);
  const step = { kind: "sweep", prefix: keys.all, action: "retry", state: "failed", after: "" };
  expect(queue.run({ ...step, untilRevision })).toMatchObject([{ jobs: 1 }]);
});

test("a successor starts only after all failed jobs of its key are deleted, page by page [slow]", () => {
  const queue = new Queue(9);
  const failed = { schedule: "s", overlap: "wait" };
  queue.run(...times(deletedRunsMax + 1, (at) => putJob(keys.failed + hex(at, 24), failed)));
  const position = { prefix: keys.grouped, rank: plainRank, group: groupOfSchedule("s") };
  const value = encode({ overlap: "successor" });
  queue.run({ kind: "schedule", clock: keys.clock, unique: "", delayMs: 0, value, ...position });
  queue.setLevel(10);
  queue.restart();
  expect(queue.take(1)).toMatchObject({ items: [], nextMs: 0 });
  expect(queue.keysBelow(keys.failed)).toHaveLength(1);
  expect([queue.take(1).items.length, queue.keysBelow(keys.failed)]).toEqual([1, []]);
  expect([...queue.store.queues.failedRuns.idsOf("q", position.group)]).toEqual([]);
});

/** Returns a queue with a failed job, and a waiting job of the same key with the given mark. */
function withFailedRun(overlap: string): Queue {
  const queue = new Queue();
  const position = { prefix: keys.grouped, rank: plainRank, group: groupOfSchedule("s") };
  const step = { kind: "schedule", clock: keys.clock, unique: "", delayMs: 0, ...position };
  queue.run(putJob(keys.failed + hex(1, 24), { schedule: "s", overlap: "wait" }), {
    ...step,
    value: encode({ overlap }),
  });
  return queue;
}

test("a retried job does not replace its key's other failed jobs, which may be newer", () => {
  const queue = withFailedRun("wait");
  expect([queue.take(1).items.length, queue.keysBelow(keys.failed).length]).toEqual([1, 1]);
});

test("a successor starts in a transaction that has already deleted the failed job", () => {
  const queue = withFailedRun("successor");
  const replies = queue.run({ kind: "delete", key: keys.failed + hex(1, 24) }, queue.takeStep(1));
  expect(replies[1].items).toHaveLength(1);
});

const noteStep = { kind: "schedule", prefix: keys.done, clock: "", unique: "", time: "real" };

function withClock(): Queue {
  const queue = new Queue();
  queue.apply({ kind: "time", unixMs: 2e12, doubtMs: 0 });
  return queue;
}

test("a note that a worker claims keeps the TTL of its job", () => {
  const queue = withClock();
  queue.run(putJob(`${keys.id}a`, {}), { ...noteStep, delayMs: 0, value: encodeUtf8("a") });
  const step = { kind: "take", prefix: keys.done, into: keys.done, clock: keys.clock };
  const [{ items }] = queue.run({ ...step, delayMs: 9000, limit: 1 });
  const [ofNote, ofJob] = [items[0].key, `${keys.id}a`].map((key) => queue.store.keys.leaseOf(key));
  expect([ofNote, ofNote === noLease]).toEqual([ofJob, false]);
});

test("a note gets no TTL unless its transaction writes the job", () => {
  const queue = withClock();
  queue.run(putJob(`${keys.id}a`, {}));
  queue.run({ ...noteStep, delayMs: 500, value: encodeUtf8("a") });
  expect(queue.store.leases.ttls.isEmpty).toBe(true);
});

test("a note gets no TTL before the store knows the time", () => {
  const queue = new Queue();
  queue.run(putJob(`${keys.id}a`, {}), { ...noteStep, delayMs: 500, value: encodeUtf8("a") });
  expect(queue.store.keys.leaseOf(`${keys.id}a`)).toBe(noLease);
});

test("a note with the longest delay gets a TTL that a snapshot can hold", () => {
  const queue = withClock();
  queue.run(putJob(`${keys.id}a`, {}), {
    ...noteStep,
    delayMs: 2 ** 48 - 1,
    value: encodeUtf8("a"),
  });
  const { hash } = queue.machine;
  queue.restart();
  expect([queue.machine.hash, queue.store.leases.ttls.size]).toEqual([hash, 2]);
});
