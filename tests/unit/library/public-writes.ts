/** Every public call that writes, for the tests of rules that hold for all of them. */
import { Boat } from "../../../src/index.ts";
import { Cache } from "../../../src/library/cache/cache.ts";
import { Queue } from "../../../src/library/queue/queue.ts";
import { times } from "./recipe-support.ts";

const rate = { limit: 5, windowMs: 1000 };
const large = "x".repeat(600_000);
/** Long keys, so that a few of them are too many for one range deletion. */
const longKeys = times(4, (at) => `many/${at}${"k".repeat(200_000)}`);

/** Each key is the name of a method, which may be followed by the name of a variant. */
const boatWrites: Record<string, (boat: Boat) => Promise<unknown>> = {
  put: (boat) => boat.put("key", 1),
  delete: (boat) => boat.delete("key"),
  "delete in parts": (boat) => boat.delete({ prefix: "many/" }, { inParts: true }),
  expire: (boat) => boat.expire("key", { ttlMs: 1000 }),
  increment: (boat) => boat.increment("key"),
  txn: (boat) => boat.txn({ do: [{ put: "key", value: 1 }] }),
  transact: (boat) => boat.transact(async (tx) => tx.put("key", `${await tx.get("key")}`)),
  publish: (boat) => boat.publish("channel", 1),
  rateLimit: (boat) => boat.rateLimit("rate", rate),
  refundRateLimit: (boat) => boat.refundRateLimit("rate", rate),
  resetRateLimit: (boat) => boat.resetRateLimit("rate"),
  incrementWindow: (boat) => boat.incrementWindow("rate", { windowMs: 1000 }),
  compact: (boat) => boat.compact(1),
  createKey: (boat) => boat.createKey("new", { write: "app/" }),
  revokeKey: (boat) => boat.revokeKey("old"),
};

const queueWrites: Record<string, (queue: Queue) => Promise<unknown>> = {
  add: (queue) => queue.add(1),
  "add as failed": (queue) => queue.add(1, { failedWith: new Error("no") }),
  addMany: (queue) => queue.addMany(times(3, () => ({ data: large }))),
  cancel: (queue) => queue.cancel("waiting"),
  "cancel by selector": (queue) => queue.cancel({ all: true }),
  remove: (queue) => queue.remove(),
  reschedule: (queue) => queue.reschedule("waiting", { delayMs: 1000 }),
  pause: (queue) => queue.pause({ forMs: 1000 }),
  resume: (queue) => queue.resume(),
  setLimits: (queue) => queue.setLimits({ running: 1 }),
  repeat: (queue) => queue.repeat("new", 1, { everyMs: 1000 }),
  removeSchedule: (queue) => queue.removeSchedule("old"),
  retry: (queue) => queue.retry("failed"),
  "retry by selector": (queue) => queue.retry({ all: true }),
  discard: (queue) => queue.discard("failed"),
  "discard by selector": (queue) => queue.discard({ all: true }),
};

const cacheWrites: Record<string, (cache: Cache) => Promise<unknown>> = {
  put: (cache) => cache.put("key", 1),
  delete: (cache) => cache.delete("key"),
  "put with tags": (cache) => cache.put("key", 1, { tags: ["tag"] }),
  invalidate: (cache) => cache.invalidate("tag"),
  clear: (cache) => cache.clear(),
};

export const kinds = [
  {
    type: Boat,
    writes: boatWrites,
    open: (boat) => boat,
    others: `get list pages count history ttl now readClock mirror subscribe cache queue queues
      namespace watch lock semaphore elect leader observe lease namedKeys childKey identity status
      metrics health close dispose putIfPresent readTime queryQueue sweepQueue sweepQueueIf txnEach
      removalRequests scope host within run report leaseWith origin`,
  },
  {
    type: Queue,
    writes: queueWrites,
    open: (boat) => boat.queue("q"),
    others:
      "work get list result limits schedules summary groups counts failed defaults startImport",
  },
  {
    type: Cache,
    writes: cacheWrites,
    open: (boat) => boat.cache("c"),
    others: "get getOrLoad lookUp clearPrefix entries",
  },
];

/** Stores the data that the write with this name works on. */
export async function prepare(boat: Boat, name: string): Promise<void> {
  const queue = boat.queue("q");
  // More failed jobs than one step changes.
  if (/^(retry|discard) by|^remove$/.test(name))
    await Promise.all(times(1100, () => queue.add(0, { failedWith: new Error("no") })));
  await Promise.all([
    boat.put("key", 0),
    boat.createKey("old", { write: "app/" }),
    queue.add(0, { id: "waiting" }),
    queue.add(0, { id: "failed", failedWith: new Error("no") }),
    queue.add(0, { id: "delayed", delayMs: 60_000 }),
    queue.repeat("old", 0, { everyMs: 1000 }),
    ...(name === "delete in parts" ? longKeys.map((key) => boat.put(key, 0)) : []),
    ...(name === "clear" ? longKeys.map((key) => boat.cache("c").put(key, 0)) : []),
  ]);
}
