/**
 * Extends the sample data in application-data.ts with the features of level 3: absolute expiry
 * times, rate limits with several windows, and the remaining kinds of queue key.
 *
 * At this level, downtime counts toward expiry. Each recorded timestamp is therefore either minutes
 * or decades after the recording, so that it is clearly in the past or in the future.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { eventually } from "./real-cluster.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const farMoment = Date.UTC(2060, 0, 1);
const shortWindow = { limit: 2, windowMs: 28 * yearMs };
const longWindow = { limit: 5, windowMs: 29 * yearMs };
const jobLimit = { jobs: 2, windowMs: 30 * yearMs };
const everyMinute = { cron: "* * * * *", timeZone: "Europe/Berlin" };

/** One pattern for each kind of queue key. The patterns match the text after `queue/NAME/:`. */
export const queueKeyKinds: readonly RegExp[] = [
  /^clock$/,
  /^waiting\/[0-9a-f]/,
  /^waiting\/!paused$/,
  /^waiting_ranked\//,
  /^running\//,
  /^failed\//,
  /^failure\//,
  /^id\//,
  /^done\//,
  /^recent\//,
  /^repeat\//,
  /^tick\//,
  /^reserved\//,
  /^limit\//,
  /^signal$/,
  /^signal\/restored$/,
  /^import$/,
];

async function writeRankedQueue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string, string>(`${part}-ranked`);
  await queue.add("kept", { id: "kept", keepIdMs: 24 * yearMs });
  await queue.add("broken", { id: "broken", attempts: 1, keepFailedMs: 24 * yearMs });
  const recent = await queue.add("recent");
  const worker = await queue.work(
    async ({ data }, { progress }) => {
      await progress(50);
      if (data === "broken") throw recordedError();
      return `result of ${data}`;
    },
    { onError: () => {} },
  );
  await Promise.allSettled(["kept", "broken", recent.id].map((id) => queue.result(id)));
  await worker.stop();
  await queue.pause();
  await queue.add("low", { id: "low", priority: 5 });
  await queue.add("plain", { id: "plain" });
  await queue.add("high", { id: "high", priority: -5 });
  await queue.add("later", { id: "later", priority: -9, runAt: farMoment });
}

async function continueRankedQueue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string, string>(`${part}-ranked`);
  expect(await queue.summary()).toMatchObject({ isPaused: true, waiting: 3, delayed: 1 });
  expect(await queue.result("kept")).toBe("result of kept");
  expect(await queue.get("kept")).toMatchObject({ state: "completed", progress: 50 });
  expect(await queue.list({ state: "failed" })).toMatchObject([{ id: "broken" }]);
  await expect(queue.result("broken")).rejects.toThrow("no such mailbox");
  expect((await queue.get("later"))!.times.runAt).toBe(farMoment);

  const started: string[] = [];
  const worker = await queue.work(({ data }) => started.push(data));
  await eventually("the job without an id is no longer kept", async () =>
    (await queue.list({ state: "completed" })).length === 1 ? true : null,
  );
  expect(started).toEqual([]);
  await queue.resume();
  await queue.result("low");
  await queue.reschedule("later", { delayMs: 0 });
  await queue.result("later");
  await worker.stop();
  expect(started).toEqual(["high", "plain", "low", "later"]);
  expect(await queue.discard("broken")).toBe(1);
}

async function writeLimitedQueue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-limited`);
  await queue.add("first", { id: "first" });
  const worker = await queue.work(() => {}, { limit: jobLimit });
  await queue.result("first");
  await worker.stop();
  for (const id of ["second", "third"]) await queue.add(id, { id });
}

async function continueLimitedQueue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-limited`);
  const started: string[] = [];
  const worker = await queue.work(({ data }) => started.push(data), {
    limit: jobLimit,
    concurrency: 2,
  });
  await queue.result("second");
  await worker.stop();
  expect(started).toEqual(["second"]);
}

async function writeSchedules(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-scheduled`);
  await queue.repeat("due", "due", { ...everyMinute, priority: 1 });
  await queue.repeat("held", "held", everyMinute);
  await queue.repeat("rare", "rare", { everyMs: 25 * yearMs });
  // These two keys normally exist only briefly. Write them directly, as if their writer had crashed
  // before deleting them.
  const start = `queue/${part}-scheduled/:`;
  await boat.put(`${start}reserved/held`, "host:1", { ttlMs: 20 * yearMs });
  await boat.put(`${start}signal/restored`, "");
}

async function continueSchedules(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-scheduled`);
  const [due, held, rare] = await queue.schedules();
  expect(due).toMatchObject({ name: "due", ...everyMinute });
  const started: string[] = [];
  const worker = await queue.work(({ id }) => started.push(id));
  const hasRun = (name: string, at: number | null) => () =>
    started.includes(`${name}@${new Date(at!).toISOString()}`) || null;
  await eventually("the missed moment has its job", hasRun("due", due!.nextAt));
  expect((await queue.schedules()).slice(1)).toEqual([held!, rare!]);
  await queue.repeat("held", "released", everyMinute);
  await eventually("the reservation has ended", hasRun("held", held!.nextAt));
  await worker.stop();
}

export async function writeLevel3Data(boat: Boat, part: string): Promise<void> {
  await boat.put(`${part}/moment`, "1", { expiresAt: farMoment });
  await boat.rateLimit(`${part}-windows`, shortWindow);
  await boat.rateLimit(`${part}-windows`, { ...longWindow, cost: 3 });
  await writeRankedQueue(boat, part);
  await writeLimitedQueue(boat, part);
  await writeSchedules(boat, part);
}

export async function expectLevel3DataToContinue(boat: Boat, part: string): Promise<void> {
  expect((await boat.get(`${part}/moment`))!.expiresAt).toBe(farMoment);
  expect((await boat.rateLimit(`${part}-windows`, shortWindow)).remaining).toBe(0);
  expect((await boat.rateLimit(`${part}-windows`, longWindow)).remaining).toBe(1);
  await Promise.all([
    continueRankedQueue(boat, part),
    continueLimitedQueue(boat, part),
    continueSchedules(boat, part),
  ]);
}
