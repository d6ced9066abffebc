/** Tests that `dispose` completes each kind of earlier write, or reports that it has given up. */
import { expect, test } from "bun:test";
import { Boat } from "../../../src/index.ts";
import { Cache } from "../../../src/library/cache/cache.ts";
import { Queue } from "../../../src/library/queue/queue.ts";
import { useWarnings } from "./jobs/support.ts";
import { gate, times, useBench } from "./recipe-support.ts";

const t = useBench();
const warnings = useWarnings();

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
  compact: (boat) => boat.compact(1),
  createKey: (boat) => boat.createKey("new", { write: "app/" }),
  revokeKey: (boat) => boat.revokeKey("old"),
};

const queueWrites: Record<string, (queue: Queue) => Promise<unknown>> = {
  add: (queue) => queue.add(1),
  "add as failed": (queue) => queue.add(1, { failedWith: new Error("no") }),
  addMany: (queue) => queue.addMany(times(3, () => ({ data: large }))),
  cancel: (queue) => queue.cancel("waiting"),
  "cancel by selector": (queue) => queue.cancel({ state: "waiting" }),
  remove: (queue) => queue.remove(),
  reschedule: (queue) => queue.reschedule("waiting", { delayMs: 1000 }),
  pause: (queue) => queue.pause({ forMs: 1000 }),
  resume: (queue) => queue.resume(),
  setLimits: (queue) => queue.setLimits({ running: 1 }),
  repeat: (queue) => queue.repeat("new", 1, { everyMs: 1000 }),
  removeSchedule: (queue) => queue.removeSchedule("old"),
  retry: (queue) => queue.retry("failed"),
  discard: (queue) => queue.discard("failed"),
};

const cacheWrites: Record<string, (cache: Cache) => Promise<unknown>> = {
  put: (cache) => cache.put("key", 1),
  delete: (cache) => cache.delete("key"),
  clear: (cache) => cache.clear(),
};

const kinds = [
  {
    type: Boat,
    writes: boatWrites,
    open: (boat) => boat,
    others: `get list pages count history ttl now readClock mirror subscribe cache queue queues
      namespace watch lock semaphore elect leader observe lease namedKeys childKey identity status
      metrics health close dispose putIfPresent readTime queryQueue sweepQueue sweepQueueIf txnEach
      removalRequests scope host`,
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
    others: "get getOrLoad clearPrefix entries",
  },
];

async function prepare(name: string): Promise<void> {
  const queue = t.other.queue("q");
  await Promise.all([
    t.other.put("key", 0),
    t.other.createKey("old", { write: "app/" }),
    queue.add(0, { id: "waiting" }),
    queue.add(0, { id: "failed", failedWith: new Error("no") }),
    queue.repeat("old", 0, { everyMs: 1000 }),
    ...(name === "delete in parts" ? longKeys.map((key) => t.other.put(key, 0)) : []),
    ...(name === "clear" ? longKeys.map((key) => t.other.cache("c").put(key, 0)) : []),
  ]);
}

for (const { type, writes, open, others } of kinds) {
  test(`each method of ${type.name} is tested, or is known not to be a public write`, () => {
    const known = ["constructor", ...Object.keys(writes), ...others.split(/\s+/)];
    const methods = Object.getOwnPropertyNames(type.prototype);
    expect(methods.filter((method) => !known.includes(method))).toEqual([]);
  });

  for (const [name, write] of Object.entries(writes)) {
    const startWrite = async () => {
      await prepare(name);
      const outcome = { text: "pending" };
      write(open(t.boat)).then(
        () => (outcome.text = "done"),
        () => (outcome.text = "failed"),
      );
      return outcome;
    };

    test(`${type.name}: ${name} completes before the client closes`, async () => {
      const outcome = await startWrite();
      await t.boat[Symbol.asyncDispose]();
      expect([outcome.text, warnings]).toEqual(["done", []]);
    });

    test(`${type.name}: ${name} completes if a lock's callback starts it after the abort`, async () => {
      await prepare(name);
      const [isHeld, written] = [gate(), Promise.withResolvers()];
      void t.boat
        .lock("l", async ({ signal }) => {
          isHeld.open();
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
          written.resolve(write(open(t.boat)).then(() => "done", String));
        })
        .catch(() => {});
      await t.cluster.advance(100);
      await isHeld.opened;
      await t.boat.dispose();
      expect([await written.promise, warnings]).toEqual(["done", []]);
    });

    test(`${type.name}: in an outage, ${name} has failed when \`dispose\` resolves`, async () => {
      const outcome = await startWrite();
      t.cluster.pause(1);
      await t.boat.dispose({ timeoutMs: 0 });
      expect([outcome.text, warnings]).toEqual(["failed", []]);
    });
  }
}

test("a transaction gets the whole timeout, and is reported once if its callback takes longer", async () => {
  const startedAt = t.cluster.now;
  for (const boat of [t.boat, t.boat.namespace("app/")]) void boat.transact(() => gate().opened);
  await Promise.all(times(2, () => t.boat.dispose({ timeoutMs: 20_000 })));
  expect(t.cluster.now - startedAt).toBeWithin(20_000, 21_000);
  expect(warnings).toMatchObject([
    { code: "write-unfinished", text: expect.stringContaining("2 calls of `transact`") },
  ]);
});
