/**
 * Extends the sample data in application-data.ts with what level 8 adds: a coalescing job that has
 * been claimed, and its successor.
 */
import { expect } from "bun:test";
import { type Boat, SnoozeError } from "../../../src/index.ts";

const yearMs = 365 * 86_400_000;
const coalesce = "page/7";

export async function writeLevel8Data(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue(`${part}-coalescing`);
  const began = Promise.withResolvers<void>();
  await queue.add("snoozed", { coalesce });
  const worker = await queue.work(() => {
    began.resolve();
    throw new SnoozeError({ delayMs: 25 * yearMs });
  });
  await began.promise;
  await worker.stop();
  await queue.add("added", { coalesce, delayMs: yearMs });
  await queue.add("restarted", { coalesce, delayMs: 0, restartDelay: true });
  await queue.add("replaced", { coalesce });
}

export async function expectLevel8DataToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue(`${part}-coalescing`);
  const [successor] = await queue.list({ state: "waiting" });
  expect(successor).toMatchObject({ data: "replaced", coalesce });
  expect(await queue.add("newest", { coalesce })).toEqual({ id: successor!.id, added: false });
  expect([...(await queue.list({ state: "delayed" }))]).toMatchObject([{ data: "snoozed" }]);
}
