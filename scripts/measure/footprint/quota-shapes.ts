/** The kinds of data with which quota.ts fills a store. */

import { createHash, randomBytes } from "node:crypto";
import type { connect } from "../../../src/index.ts";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";

export type Boat = Awaited<ReturnType<typeof connect>>;

export const callOptions = { timeoutMs: 120_000 };

export type Shape = {
  readonly name: string;
  /** Number of keys or jobs in one batch. */
  readonly batchSize: number;
  /** Number of batches in flight. */
  readonly writers: number;
  /** Adds the batch with this number. */
  readonly add: (boat: Boat, batch: number) => Promise<unknown>;
  /**
   * How the data is replaced:
   *
   * - "overwrite": `add` is called again for a stored batch.
   * - "work": a worker completes jobs of `queueName`, and new batches fill the space.
   * - a function: it deletes a batch, and new batches fill the space.
   */
  readonly turnover: "overwrite" | "work" | ((boat: Boat, batch: number) => Promise<unknown>);
  /**
   * Set for a cache, which is never full: the approximate size of one batch. Filling it means
   * writing as much as the quota.
   */
  readonly cacheBatchBytes?: number;
};

export const queueName = "hooks";

export const tinyKey = (at: number): string => at.toString(36).padStart(5, "0");

const longKey = (at: number): string =>
  createHash("sha256").update(`${at}`).digest("hex").padEnd(1000, "k");

const numbersOf = (batch: number, batchSize: number): readonly number[] =>
  Array.from({ length: batchSize }, (_, at) => batch * batchSize + at);

/** Transactions are faster than single puts, and replace more versions per byte of log. */
function keys(
  name: string,
  { keyOf, batchSize, ...expiry }: { keyOf: typeof tinyKey; batchSize: number; ttlMs?: number },
): Shape {
  const value = randomBytes(1);
  const add: Shape["add"] = (boat, batch) => {
    const steps = numbersOf(batch, batchSize).map((at) => ({ put: keyOf(at), value, ...expiry }));
    return boat.txn({ do: steps }, callOptions);
  };
  return { name, batchSize, writers: 16, add, turnover: "overwrite" };
}

/** A webhook job with about 100 bytes of data. */
export const jobData = (at: number): object => ({
  tenant: `tenant-${at % 50}`,
  url: "https://example.org/hooks/orders",
  body: { order: at, event: "order.paid" },
});

const jobsPerBatch = 250;

function jobs(name: string, rulesOf: (at: number) => object): Shape {
  const add: Shape["add"] = (boat, batch) => {
    const added = numbersOf(batch, jobsPerBatch).map((at) => ({
      data: jobData(at),
      ...rulesOf(at),
    }));
    return boat.queue(queueName).addMany(added, callOptions);
  };
  return { name, batchSize: jobsPerBatch, writers: 8, add, turnover: "work" };
}

/** A cache whose entries are only ever evicted. Other data takes the part of the quota that it leaves. */
function cache(
  name: string,
  { valueBytes, batchSize }: Record<"valueBytes" | "batchSize", number>,
): Shape {
  const value = randomBytes(valueBytes);
  const add: Shape["add"] = (boat, batch) => {
    const steps = numbersOf(batch, batchSize).map((at) => ({
      put: cachePrefixOf("pages") + tinyKey(at),
      value,
      ttlMs: 24 * 3_600_000,
    }));
    return boat.txn({ do: steps }, callOptions);
  };
  const cacheBatchBytes = batchSize * (valueBytes + 290);
  return { name, batchSize, writers: 16, add, turnover: async () => {}, cacheBatchBytes };
}

const largeValue = randomBytes(2 ** 20);

export const shapes: readonly Shape[] = [
  keys("tiny keys", { keyOf: tinyKey, batchSize: 500 }),
  keys("long keys", { keyOf: longKey, batchSize: 100 }),
  {
    name: "values of 1 MiB",
    batchSize: 1,
    writers: 16,
    add: (boat, batch) => boat.put(tinyKey(batch), largeValue, callOptions),
    turnover: "overwrite",
  },
  keys("keys with TTLs", { keyOf: tinyKey, batchSize: 500, ttlMs: 24 * 3_600_000 }),
  jobs("plain jobs", () => ({})),
  jobs("a group per job", (at) => ({ group: `user-${at}` })),
  jobs("a coalescing key per job", (at) => ({ coalesce: `page/${at}`, delayMs: 3000 })),
  {
    name: "a queue per job",
    batchSize: jobsPerBatch,
    writers: 8,
    add: (boat, batch) =>
      boat.transact((tx) => {
        for (const at of numbersOf(batch, jobsPerBatch))
          tx.add(boat.queue(`user-${batch}-${at}`), at, { attempts: 5 });
      }, callOptions),
    turnover: (boat, batch) => boat.delete({ prefix: `queue/user-${batch}-` }, callOptions),
  },
  jobs("delayed jobs with many priorities", (at) => ({ delayMs: 3000, priority: at % 1_000_000 })),
  cache("a cache of tiny entries", { valueBytes: 1, batchSize: 500 }),
  cache("a cache of 10 kB entries", { valueBytes: 10_000, batchSize: 10 }),
  cache("a cache of 1 MiB entries", { valueBytes: 2 ** 20, batchSize: 1 }),
];
