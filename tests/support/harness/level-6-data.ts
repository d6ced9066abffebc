/**
 * Extends the sample data in application-data.ts with the features of level 6: `bytesPerGroup`,
 * pauses with an end, snoozed, interrupted and crashed jobs, data that was dropped for a write, and
 * jobs that ended in a full store.
 */
import { expect } from "bun:test";
import { type Boat, SnoozeError } from "../../../src/index.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const limits = { bytesPerGroup: 3000 };
const quiet = { prefetch: 0, onError: () => {} };

export async function writeLevel6Data(boat: Boat, part: string): Promise<void> {
  const sized = boat.queue<string>(`${part}-sized`);
  await sized.setLimits(limits);
  await sized.add("x".repeat(2000), { id: "large", group: "full", delayMs: 25 * yearMs });

  await sized.pause({ forMs: 26 * yearMs });
  await sized.pause({ group: "full", forMs: 27 * yearMs });

  // Claim a job with a lease that has already expired, as if its worker had crashed.
  const crashed = boat.queue<string>(`${part}-crashed`);
  await crashed.add("crashed", { id: "crashed", keepIdMs: 24 * yearMs });
  const prefix = `queue/${part}-crashed/:`;
  const take = { take: `${prefix}waiting/`, into: `${prefix}running/`, clock: `${prefix}clock` };
  await boat.txn({ do: [take] });
  const rescuer = await crashed.work(() => "rescued", quiet);
  await crashed.result("crashed");
  await rescuer.stop();

  const later = boat.queue<string>(`${part}-later`);
  for (const id of ["snoozed", "interrupted"]) await later.add(id, { id });
  const began = Promise.withResolvers<void>();
  const worker = await later.work(async ({ id }, { signal }) => {
    if (id === "snoozed") throw new SnoozeError({ delayMs: 25 * yearMs });
    began.resolve();
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    signal.throwIfAborted();
  }, quiet);
  await began.promise;
  await worker.stop({ timeoutMs: 1 });
}

/**
 * Writes the data that only a used-up quota leaves behind. `named` must have a quota of
 * `quotaBytes` on the queue, and `boat` must have none.
 */
export async function finishJobsBeyondQuota(
  { boat, named }: { boat: Boat; named: Boat },
  { queueName, quotaBytes }: { queueName: string; quotaBytes: number },
): Promise<void> {
  const queue = named.queue<string, string>(queueName);
  const keepIdMs = 24 * yearMs;
  const handler = ({ id }: { id: string }): string => {
    if (id === "failed") throw recordedError();
    return id.startsWith("large") ? `result of ${id}` : "r".repeat(2000);
  };
  const worker = await queue.work(handler, { attempts: 1, ...quiet });
  // Eight of these jobs exceed the quota, so the last ones drop the data of the first ones.
  for (let index = 0; index < 10; index++) {
    const id = `large-${index}`;
    await queue.add("x".repeat(quotaBytes / 8), { id, keepIdMs });
    await queue.result(id);
  }
  // This key also uses up the reserve. A completed job with a long ID then keeps only an end note.
  const filler = `queue/${queueName}/filler`;
  await boat.put(filler, new Uint8Array(quotaBytes + (256 << 10)));
  for (const id of ["failed", "bare", "note".padEnd(200, ".")]) {
    await boat.queue(queueName).add("", { id, keepIdMs, group: "late" });
    await queue.result(id).catch(() => undefined);
  }
  await boat.delete(filler);
  await worker.stop();
}

export async function expectLevel6DataToContinue(boat: Boat, part: string): Promise<void> {
  const sized = boat.queue<string>(`${part}-sized`);
  expect(await sized.limits()).toEqual(limits);
  const paused = { isPaused: true, pausedUntil: expect.any(Number) };
  expect([await sized.summary(), ...(await sized.groups())]).toMatchObject([paused, paused]);
  const adding = sized.add("x".repeat(1000), { group: "full" });
  expect(await adding.catch(({ code }) => code)).toBe("group-full");

  const later = boat.queue<string>(`${part}-later`);
  expect([await later.get("snoozed"), await later.get("interrupted")]).toMatchObject([
    { state: "delayed", attempts: 0 },
    { state: "waiting", attempts: 0, interruptions: 1 },
  ]);
}
