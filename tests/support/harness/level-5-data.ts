/**
 * Extends the sample data in application-data.ts with the features of level 5: paused groups,
 * `waitingPerGroup`, bulk changes, and completed jobs whose data was dropped because space was low.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";

const yearMs = 365 * 86_400_000;
const limits = { waitingPerGroup: 2 };

/**
 * One pattern for each kind of queue key that level 5 adds. The patterns match the text after
 * `queue/NAME/:`.
 */
export const level5QueueKeyKinds: readonly RegExp[] = [/^paused\//, /^totals$/];

export async function writeLevel5Data(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-tenants`);
  await queue.setLimits(limits);
  await queue.pause({ group: "held" });
  for (const group of ["held", "purged", "open"])
    for (const id of [`${group}-1`, `${group}-2`]) await queue.add(id, { id, group });
  await queue.cancel({ group: "purged" });

  const removed = boat.queue<string>(`${part}-removed`);
  await removed.add("waiting", { group: "g" });
  await removed.add("delayed", { delayMs: yearMs });
  await removed.remove();
}

/**
 * Completes jobs until they use more than 3/4 of a named key's quota, which is when level 5 drops
 * their data. `named` must have a quota of `quotaBytes`, and write access to the queue.
 */
export async function completeJobsNearQuota(
  named: Boat,
  { queueName, quotaBytes }: { queueName: string; quotaBytes: number },
): Promise<void> {
  const queue = named.queue<string, string>(queueName);
  const worker = await queue.work(({ id }) => `result of ${id}`);
  for (let index = 0; index < 7; index++) {
    const id = `large-${index}`;
    await queue.add("x".repeat(quotaBytes / 8), { id, keepIdMs: 24 * yearMs });
    await queue.result(id);
  }
  await worker.stop();
}

export async function expectLevel5DataToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-tenants`);
  expect(await queue.limits()).toEqual(limits);
  expect(await boat.queues()).not.toContain(`${part}-removed`);
  await expect(queue.add("third", { group: "held" })).rejects.toMatchObject({ code: "group-full" });

  const started: string[] = [];
  const worker = await queue.work(({ data }) => started.push(data), { prefetch: 0 });
  await queue.result("open-2");
  expect(started).toEqual(["open-1", "open-2"]);
  await queue.resume({ group: "held" });
  await queue.result("held-2");
  await worker.stop();
  expect(started.slice(2)).toEqual(["held-1", "held-2"]);
}
