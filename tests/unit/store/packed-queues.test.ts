/** Tests that packing queues changes no result, and that loads and scans do little work. */
import { expect, spyOn, test } from "bun:test";
import { KeyTable } from "../../../src/store/keys/key-table.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import { JobIndex } from "../../../src/store/queues/job-index.ts";
import { EntryReader, unpackedMax } from "../../../src/store/queues/packed-entries.ts";
import { serializeTurns } from "../../../src/store/queues/turn-blocks.ts";
import { snapshotBlocks } from "../../support/harness/snapshot-blocks.ts";
import { jobs, putOf } from "./job-keys.ts";
import { keys, Queue, times } from "./queue-store.ts";
import { put } from "./session-store.ts";

const ask = ({ machine }: Queue, topic: string, prefix = keys.all) =>
  machine.query({ kind: "queue-query", topic, prefix, group: "", after: "", limit: 2 }, null);

const packAll = ({ store }: Queue) => [...store.queues.byName.inOrder()];

const addQueues = (count: number) =>
  times(count, (at) => putOf(jobs.grouped(0, `w${1000 + at}`, "g", 0)));

test("a queue that is packed before every step has the same results as one that never is", () => {
  const [packed, unpacked] = [true, false].map((packs) => {
    const queue = new Queue();
    queue.run(putOf(jobs.completed(0, "q", "a")), putOf(jobs.failed(0, "q", "b")));
    queue.write(putOf(jobs.paused(0, "q", "c")));
    const job = (id: number) => ({ id, group: "abc"[id % 4], priority: 1, delayMs: (id % 3) * 4 });
    const steps = (round: number) => [
      () => queue.setLimits({ runningPerGroup: [1, undefined, 200][round % 3] }),
      () => queue.add(times(7, (at) => job(7 * round + at))),
      () => queue.take(3),
      () => ask(queue, "groups"),
      () => ask(queue, "largest-groups"),
      () => queue.write({ kind: "delete", key: queue.keysBelow(keys.anyRunning).at(-1) }),
    ];
    const results = [];
    for (const step of times(9, steps).flat()) {
      if (packs) packAll(queue);
      results.push(step(), queue.store.queues.indexBytes);
    }
    return [results, ask(queue, "usage"), snapshotBlocks(queue.machine)];
  });
  expect(packed).toEqual(unpacked);
});

test("a group loses its turn even if the transaction that starts its job packs the queue", () => {
  const queue = new Queue();
  queue.add([..."aab"].map((group, id) => ({ id, group })));
  const index = queue.store.queues.indexOf("q")!;
  queue.run(queue.takeStep(1), ...addQueues(unpackedMax));
  expect(() => index.refresh()).toThrow("after it has been packed");
  expect(queue.take(2).ids).toEqual([2, 1]);
  queue.write({ kind: "delete-range", prefix: "queue/", from: "", to: "", isUnbounded: true });
  while (queue.store.slices.hasWork) queue.store.slices.advance();
  const { byName, indexBytes } = queue.store.queues;
  expect([packAll(queue), byName.size, indexBytes]).toEqual([[], 0, 0]);
});

test("a snapshot has the time of a take that started no job", () => {
  const queue = new Queue();
  queue.add([{ id: 0, group: "a", delayMs: 1000 }]);
  expect([...serializeTurns(queue.store)]).toHaveLength(0);
  expect(queue.take(1).ids).toEqual([]);
  expect([...serializeTurns(queue.store)]).toHaveLength(1);
});

test("adding or loading groups leaves no next job to be looked up", () => {
  const queue = new Queue();
  using lookups = spyOn(JobIndex.prototype, "dueJobs");
  queue.add(times(30, (id) => ({ id, group: `g${id % 10}`, priority: id === 15 ? -1 : 0 })));
  queue.add([{ id: 30, group: "delayed", delayMs: 1000 }]);
  expect(ask(queue, "groups").open).toBe(10);
  queue.restart();
  expect(ask(queue, "groups").open).toBe(10);
  expect(lookups).not.toHaveBeenCalled();
  expect(queue.take(3).ids).toEqual([15, 0, 1]);
});

test("loading a snapshot attaches the keys of a lease without visiting the other keys", () => {
  const queue = new Queue();
  const expiry = { kind: "lease", lease: 77 } as const;
  queue.write({ kind: "lease-grant", lease: 77, ttlMs: 9000 });
  queue.run(...["b", "a", "detached", "deleted"].map((key) => put(key, 1, { expiry })));
  queue.run(put("detached", 1), { kind: "delete", key: "deleted" }, put("plain", 1));
  using visits = spyOn(KeyTable.prototype, "leaseOf");
  queue.restart();
  expect(visits.mock.calls.flat()).toEqual(["a", "b"]);
  const reply = queue.machine.query({ kind: "lease-keys", lease: 77, after: "" }, null);
  expect(reply.keys).toEqual(["a", "b"]);
});

const namesOf = (topic: string, prefix?: string) => (queue: Queue) =>
  ask(queue, topic, prefix).items.map((item) => item.queue ?? item.group);

function fullGroupsWithNewLimit(queue: Queue): number {
  queue.setLimits({ runningPerGroup: 1 });
  return ask(queue, "groups").full;
}

test.each([
  ["the largest queues", namesOf("usage", "queue/"), ["q", "w1000"]],
  ["one queue's size", namesOf("usage", "queue/w1050/:"), ["w1050"]],
  ["the largest backlogs", namesOf("groups"), ["g190", "g100"]],
  ["the sizes of the largest backlogs", namesOf("sized-groups"), ["g190", "g100"]],
  ["the largest groups", namesOf("largest-groups"), ["g190", "g100"]],
  ["the groups that a new limit affects", fullGroupsWithNewLimit, 1],
  ["the round-robin state", ({ store }) => [...serializeTurns(store)].length, 1],
])("the scan for %s unpacks few entries, and reports its work", (_, scan, expected) => {
  const queue = new Queue();
  queue.run(...addQueues(100));
  queue.add([190, 190, ...times(100, (at) => 100 + at)].map((id) => ({ id, group: `g${id}` })));
  queue.take(1);
  const reports: number[] = [];
  new StoreMachine(queue.store, { onWork: (bytes) => reports.push(bytes) });
  // Unpacking a queue or a group reads up to three text fields, and a scan itself reads none.
  using reads = spyOn(EntryReader.prototype, "text");
  expect(scan(queue)).toEqual(expected);
  expect(reads.mock.calls.length).toBeWithin(1, 30);
  expect(reports.filter((bytes) => bytes > 0 && bytes < 100).length).toBeGreaterThanOrEqual(100);
});

test("the largest groups include their completed jobs, and are found without unpacking the others", () => {
  const queue = new Queue();
  queue.run(...times(200, (at) => putOf(jobs.grouped(at, "q", `g${100 + at}`, 1))));
  const completed = ["g100", "g250", "g250", "gone", "gone", "gone", "gone"];
  queue.run(...completed.map((group, at) => putOf(jobs.completed(1000 + at, "q", group))));
  const query = { kind: "queue-query", prefix: keys.all, group: "", after: "", limit: 3 };
  const largest = () =>
    queue.machine
      .query({ ...query, topic: "largest-groups" }, null)
      .items.map(({ group }) => group);
  using reads = spyOn(EntryReader.prototype, "text");
  expect(largest()).toEqual(["g250", "g100", "g101"]);
  expect(reads.mock.calls.length).toBeLessThan(50);
  queue.setLimits({ bytesPerGroup: 1 << 20 });
  expect(largest()).toEqual(["gone", "g250", "g100"]);
});
