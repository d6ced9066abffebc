/** Compares the charges for the queues' memory with the heap that it really takes. */
import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { KeyTable } from "../../../src/store/keys/key-table.ts";
import { storeLimits } from "../../../src/store/operations/command.ts";
import { QueueTable } from "../../../src/store/queues/queue-table.ts";
import { hex, jobs, putOf, stamp } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";

/** Returns the size of the heap. `heapSize` lacks the header that the runtime gives each string. */
function heapBytes() {
  Bun.gc(true);
  const { heapSize, objectTypeCounts } = heapStats();
  return heapSize + 32 * objectTypeCounts.string;
}

/** Nothing is freed between the measurements, so that each one sees only its own growth. */
const kept = [];

const user = (at) => `user-${100_000 + ((at * 7919) % 10_000)}`;

test.each([
  ["a queue for each plain job", (at) => jobs.plain(at, user(at))],
  ["a queue for each ranked job", (at) => jobs.ranked(at, user(at), "", 1)],
  ["a queue for each grouped job", (at) => jobs.grouped(at, user(at), "g", 1)],
  ["a group for each delayed job", (at) => jobs.groupedDelayed(at, "q", user(at), 1)],
  ["a long group for each job", (at) => jobs.groupedDelayed(at, "q", user(at).padEnd(256), 1)],
  ["a group for each failed job", (at) => jobs.failed(at, "q", user(at))],
  ["a group for each completed job", (at) => jobs.completed(at, "q", user(at))],
  ["a priority for each delayed job", (at) => jobs.delayed(at, "q", "", (at * 7919) % 10_000)],
])("the charges cover the heap with %s", (_, jobAt) => {
  const table = new KeyTable(storeLimits);
  const items = times(10_000, jobAt).map(putOf);
  for (const { key, value } of items) table.put(key, value, { revision: 2, lease: 0 });
  const before = heapBytes();
  const queues = new QueueTable(table);
  for (const { key, value } of items) queues.count(key, value, 1);
  for (const { index } of queues.byName.values()) {
    index?.advance(hex(2e12), Number.POSITIVE_INFINITY);
    for (const { name } of [{ name: "" }, ...(index?.namedGroups() ?? [])])
      index?.onStarted(name, stamp(0));
    index?.refresh();
  }
  const share = (heapBytes() - before) / queues.indexBytes;
  kept.push(items, queues);
  expect(share).toBeWithin(0.6, 1.1);
});
