/** Prints the heap that the queues take as a share of their charges, for index-heap.test.ts. */
import { heapStats } from "bun:jsc";
import { rangeOf } from "../../../src/base/bytes.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { KeyTable } from "../../../src/store/keys/key-table.ts";
import { QueueTable } from "../../../src/store/queues/queue-table.ts";
import { hex, jobs, putOf, stamp } from "../../unit/store/job-keys.ts";
import { times } from "../../unit/store/queue-store.ts";

/** Returns the size of the heap. `heapSize` lacks the header that the runtime gives each string. */
async function heapBytes() {
  // Stale pointers on the stack would keep garbage alive.
  await new Promise(setImmediate);
  Bun.gc(true);
  const { heapSize, objectTypeCounts } = heapStats();
  return heapSize + 32 * objectTypeCounts.string;
}

/** Nothing is freed between the measurements, so that each one sees only its own growth. */
const kept = [];

const user = (at) => `user-${100_000 + ((at * 7919) % 10_000)}`;

const shapes = [
  ["a queue for each plain job", (at) => jobs.plain(at, user(at))],
  ["a queue for each ranked job", (at) => jobs.ranked(at, user(at), "", 1)],
  ["a queue for each grouped job", (at) => jobs.grouped(at, user(at), "g", 1)],
  ["a group for each delayed job", (at) => jobs.groupedDelayed(at, "q", user(at), 1)],
  ["a long group for each job", (at) => jobs.groupedDelayed(at, "q", user(at).padEnd(256), 1)],
  [
    "a coalescing key for each delayed job",
    (at) => [
      jobs.groupedDelayed(at, "q", `%schedule::coalesce:${user(at)}`, 1)[0],
      '{"overlap":"successor"}',
    ],
  ],
  ["a group for each failed job", (at) => jobs.failed(at, "q", user(at))],
  ["a group for each completed job", (at) => jobs.completed(at, "q", user(at))],
  ["a priority for each delayed job", (at) => jobs.delayed(at, "q", "", (at * 7919) % 10_000)],
];

function indexQueues(table, items) {
  const queues = new QueueTable(table);
  for (const { key, value } of items) queues.count(key, rangeOf(value), 1);
  for (const queue of [...queues.byName.inOrder()]) {
    const index = queues.indexOf(queue.name);
    index?.advance(hex(2e12), Number.POSITIVE_INFINITY);
    for (const { name } of [{ name: "" }, ...(index?.namedGroups() ?? [])])
      index?.onStarted(name, stamp(0));
    index?.refresh();
  }
  return queues;
}

async function measureShare(jobAt) {
  const table = new KeyTable(storeLimits);
  const added = times(10_000, jobAt);
  const items = added.map(putOf);
  for (const { key, value } of items) table.put(key, value, { revision: 2, lease: 0 });
  const before = await heapBytes();
  const queues = indexQueues(table, items);
  const share = ((await heapBytes()) - before) / queues.indexBytes;
  kept.push(added, items, queues);
  return share;
}

const shares = [];
for (const [name, jobAt] of shapes) shares.push([name, await measureShare(jobAt)]);
process.stdout.write(JSON.stringify(shares));
