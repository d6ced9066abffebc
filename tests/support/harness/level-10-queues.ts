/**
 * Extends the sample data in application-data.ts with what level 10 changes in queues: a completed
 * job with a TTL, an ID that is used again, and a coalesced job that gets a new name and replaces a
 * failed job. Error details are dropped at a named key's quota.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const coalesce = "page/7";

export async function writeLevel10Queues(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-replacing`);
  const handler = ({ data }: { data: string }): void => {
    if (data === "fails") throw recordedError();
  };
  const worker = await queue.work(handler, { attempts: 1, onError: () => {} });
  const run = async (data: string, options: object): Promise<unknown> =>
    await queue.result((await queue.add(data, options)).id).catch(() => undefined);
  await run("kept", { id: "kept", keepIdMs: 25 * yearMs });
  await run("fails", { coalesce });
  await run("fails", { coalesce });
  const { revision } = await boat.put(`${part}/replacing`, "1");
  await run("expires", { id: "reused", keepIdMs: 300 });
  await worker.stop();
  const key = `queue/${queue.name}/:id/reused`;
  for await (const { type } of boat.watch({ key, after: revision })) if (type === "delete") break;
  expect(await queue.add("again", { id: "reused" })).toMatchObject({ added: true });
  await queue.add("old", { coalesce, name: "update" });
  await queue.add("new", { coalesce, name: "remove" });
  // Only a schedule whose runs may overlap has a plain trigger, and that is no longer the default.
  const schedule = { everyMs: 25 * yearMs, overlap: "allow" } as const;
  await boat.queue(`${part}-overlapping`).repeat("rare", "rare", schedule);
}

/** `named` must have a quota of `quotaBytes` on the queue, and no other data. */
export async function dropErrorsAtQuota(
  named: Boat,
  { queueName, quotaBytes }: { queueName: string; quotaBytes: number },
): Promise<void> {
  const queue = named.queue(queueName);
  const failedWith = { message: "m".repeat(200), stack: "s".repeat(0.45 * quotaBytes) };
  for (const id of ["a", "b"]) await queue.add(0, { id, failedWith });
  expect((await queue.get("a"))!.errors[0]!.stack).toBeUndefined();
}

export async function expectLevel10QueuesToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-replacing`);
  expect(await queue.add("again", { id: "kept" })).toMatchObject({ added: false });
  expect(await queue.counts()).toMatchObject({ waiting: 2, failed: 1 });
  const waiting = await queue.list({ state: "waiting" });
  const worker = await queue.work(({ name, data }) => `${name} ${data}`);
  expect(await queue.result(waiting.find((job) => job.coalesce)!.id)).toBe("remove new");
  await worker.stop();
  expect(await queue.failed()).toEqual([]);
}
