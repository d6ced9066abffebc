/**
 * Extends the sample data in application-data.ts with what the release of level 7 adds: the names of
 * jobs, their counts of snoozes, and jobs that changed their state although the quota was used up.
 * A store records how it began by itself.
 */
import { expect } from "bun:test";
import { type Boat, SnoozeError } from "../../../src/index.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const ids = ["snoozed", "retried", "failed"];

/** Runs the jobs that `ids` names once, so that each of them ends in the state that its ID says. */
async function moveJobs(boat: Boat, queueName: string): Promise<void> {
  const allBegan = Promise.withResolvers<void>();
  let left = ids.length;
  const handler = ({ id }: { id: string }): never => {
    if (--left === 0) allBegan.resolve();
    throw id.endsWith("snoozed") ? new SnoozeError({ delayMs: 25 * yearMs }) : recordedError();
  };
  const options = { backoffMs: () => 26 * yearMs, prefetch: 0, onError: () => {} };
  const worker = await boat.queue(queueName).work(handler, options);
  await allBegan.promise;
  await worker.stop();
}

async function addJobs(boat: Boat, queueName: string): Promise<void> {
  for (const id of ids) {
    const options = { id: `named-${id}`, name: `send-${id}`, group: id };
    await boat.queue(queueName).add("", { ...options, attempts: id === "failed" ? 1 : 2 });
  }
}

export async function writeLevel7Data(boat: Boat, part: string): Promise<void> {
  await addJobs(boat, `${part}-named`);
  await moveJobs(boat, `${part}-named`);
}

/**
 * Snoozes, retries and fails jobs while both the quota and the reserve are used up. `named` must have
 * a quota of `quotaBytes` on the queue, and `boat` must have none.
 */
export async function moveJobsBeyondQuota(
  { boat, named }: { boat: Boat; named: Boat },
  { queueName, quotaBytes }: { queueName: string; quotaBytes: number },
): Promise<void> {
  await addJobs(boat, queueName);
  const filler = `queue/${queueName}/filler`;
  await boat.put(filler, new Uint8Array(quotaBytes + (256 << 10)));
  await moveJobs(named, queueName);
  await boat.delete(filler);
}

export async function expectLevel7DataToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue(`${part}-named`);
  expect(await Promise.all(ids.map((id) => queue.get(`named-${id}`)))).toMatchObject([
    { name: "send-snoozed", state: "delayed", attempts: 0, snoozes: 1 },
    { name: "send-retried", state: "delayed", attempts: 1 },
    { name: "send-failed", state: "failed", attempts: 1 },
  ]);
}
