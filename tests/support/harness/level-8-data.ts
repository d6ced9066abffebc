/**
 * Extends the sample data in application-data.ts with what level 8 adds: coalescing jobs that are
 * snoozed, failed or delayed, their successors, and new data for a job while the quota is used up.
 */
import { expect } from "bun:test";
import { type Boat, SnoozeError } from "../../../src/index.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const coalesce = "page/7";

export async function writeLevel8Data(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue(`${part}-coalescing`);
  const began = Promise.withResolvers<void>();
  await queue.addMany([
    { data: "snoozed", coalesce },
    { data: "failed", coalesce: "page/8", attempts: 1 },
  ]);
  let left = 2;
  const handler = ({ data }: { data: unknown }): never => {
    if (--left === 0) began.resolve();
    throw data === "snoozed" ? new SnoozeError({ delayMs: 25 * yearMs }) : recordedError();
  };
  const worker = await queue.work(handler, { prefetch: 0, onError: () => {} });
  await began.promise;
  await worker.stop();
  await queue.add("added", { coalesce, delayMs: yearMs });
  await queue.add("restarted", { coalesce, delayMs: 0, restartDelay: true });
  await queue.add("replaced", { coalesce });
  await queue.addMany([
    { data: "replaced in the same commit", coalesce: "page/8", priority: 1 },
    { data: "after the failure", coalesce: "page/8" },
    { data: "postponed", coalesce: "page/9", priority: 2 },
  ]);
  const runAt = Date.now() + 26 * yearMs;
  await boat.transact((tx) =>
    tx.add(queue, "debounced", { coalesce: "page/9", runAt, restartDelay: true }),
  );
}

/**
 * Restarts a job's delay while the quota is used up, which succeeds only if its data does not grow.
 * `named` must have a quota of `quotaBytes` on the queue, and `boat` must have none.
 */
export async function coalesceBeyondQuota(
  { boat, named }: { boat: Boat; named: Boat },
  { queueName, quotaBytes }: { queueName: string; quotaBytes: number },
): Promise<void> {
  const options = { coalesce, delayMs: 25 * yearMs, restartDelay: true };
  await boat.queue(queueName).add("old", options);
  const filler = `queue/${queueName}/filler`;
  await boat.put(filler, new Uint8Array(quotaBytes));
  const queue = named.queue(queueName);
  await queue.add("new", options);
  await expect(queue.add("much longer", options)).rejects.toMatchObject({ code: "store-full" });
  await boat.delete(filler);
}

export async function expectLevel8DataToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue(`${part}-coalescing`);
  const waiting = await queue.list({ state: "waiting" });
  const successor = waiting.find((job) => job.coalesce === coalesce)!;
  expect(successor.data).toBe("replaced");
  expect(await queue.add("newest", { coalesce })).toEqual({ id: successor.id, added: false });
  const delayed = await queue.list({ state: "delayed" });
  expect(delayed.map(({ data }) => data).sort()).toEqual(["debounced", "snoozed"]);
  const debounced = await queue.add("still debounced", { coalesce: "page/9" });
  expect(await queue.get(debounced.id)).toMatchObject({ state: "delayed", priority: 2 });

  // Each successor must wait for the earlier job with its key, whether it is retried or snoozed.
  const [failed] = await queue.failed();
  await queue.retry(failed!.id);
  const started: unknown[] = [];
  const bothBegan = Promise.withResolvers<void>();
  const worker = await queue.work(({ data }) => {
    if (started.push(data) === 2) bothBegan.resolve();
  });
  await bothBegan.promise;
  await worker.stop();
  expect(started).toEqual(["failed", "after the failure"]);
  expect(await queue.get(successor.id)).toMatchObject({ state: "waiting", data: "newest" });
}
