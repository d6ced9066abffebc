/**
 * Extends the sample data in application-data.ts with the features of level 4: queue limits,
 * groups, non-overlapping schedules, and a job's trace context.
 */
import { expect } from "bun:test";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import type { Boat, JobMessage } from "../../../src/index.ts";
import { eventually } from "./real-cluster.ts";
import { recordedError } from "./recorded-error.ts";

const yearMs = 365 * 86_400_000;
const farFuture = Date.UTC(2060, 0, 1);
const limits = { running: 5, runningPerGroup: 1, rate: { jobs: 7, windowMs: 30 * yearMs } };
const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/**
 * One pattern for each kind of queue key that level 4 adds. The patterns match the text after
 * `queue/NAME/:`.
 */
export const level4QueueKeyKinds: readonly RegExp[] = [
  /^limits$/,
  /^limit\/0$/,
  /^moments$/,
  /^waiting_wake$/,
  /^waiting_grouped\/later\//,
  /^waiting_grouped\/ready\//,
  /^running_grouped\//,
  /^tick_grouped\//,
];

/** The keys that hold the index of the groups. From level 5 on, that index is in memory. */
export const groupIndexKeyKinds: readonly RegExp[] = [
  /^place\//,
  /^turn\/open\//,
  /^turn\/full\//,
  /^group\//,
  /^turn$/,
];

function listen(channel: "add" | "run", listener: (message: JobMessage) => void): Disposable {
  const name = `tracing:rusty-boat:${channel}:start`;
  subscribe(name, listener);
  return { [Symbol.dispose]: () => unsubscribe(name, listener) };
}

/**
 * Starts two grouped jobs, and then closes `boat` while a handler is still running, to simulate a
 * crash. This uses up two of the seven starts that the rate limit allows.
 */
async function startGroupedJobs(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-grouped`);
  await queue.setLimits(limits);
  await queue.add("broken", { id: "broken", group: "b", attempts: 1 });
  await queue.add("busy-1", { id: "busy-1", group: "busy" });
  await queue.add("busy-2", { id: "busy-2", group: "busy" });
  const started = Promise.withResolvers<void>();
  await queue.work(
    ({ data }) => {
      if (data === "broken") throw recordedError();
      return new Promise<void>(() => started.resolve());
    },
    { ttlMs: 3_600_000, prefetch: 0, onError: () => {} },
  );
  await started.promise;
  await queue.result("broken").catch(() => {});
  boat.close();
}

async function addWaitingJobs(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-grouped`);
  // This group's name needs escaping in a key.
  for (const id of ["a-1", "a-2"]) await queue.add(id, { id, group: "a~%/ü" });
  await queue.add("c-2", { id: "c-2", group: "c", priority: 1 });
  await queue.add("later", { id: "later", group: "c", runAt: farFuture });
  {
    using _ = listen("add", (message) => Object.assign(message, { trace: { traceparent } }));
    await queue.add("c-1", { id: "c-1", group: "c" });
  }
  // Write this key directly, because a worker only writes it after a clock correction, and only if
  // the queue is long.
  await boat.put(`queue/${part}-grouped/:moments`, "0");
}

async function continueGroupedQueue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-grouped`);
  expect(await queue.limits()).toEqual(limits);
  expect(await queue.counts()).toMatchObject({ waiting: 5, delayed: 1, running: 1, failed: 1 });
  expect(await queue.get("later")).toMatchObject({ group: "c", times: { runAt: farFuture } });

  const traces: Record<string, string | undefined> = {};
  using _ = listen("run", ({ attributes, trace }) => {
    traces[attributes["messaging.message.id"]!] = trace?.traceparent;
  });
  const started: string[] = [];
  const worker = await queue.work(({ data, group }) => started.push(`${group} ${data}`), {
    prefetch: 0,
  });
  await queue.result("c-2");
  // The groups take turns, and "busy" waits for the job that is still running.
  expect(started).toEqual(["a~%/ü a-1", "c c-1", "a~%/ü a-2", "c c-2"]);
  expect(traces["c-1"]).toBe(traceparent);

  await queue.cancel("busy-1");
  await queue.result("busy-2");
  await queue.retry("broken");
  await eventually("the rate is used up", async () =>
    (await queue.summary()).blockedBy === "rate" ? true : null,
  );
  await worker.stop();
  expect(started.slice(4)).toEqual(["busy busy-2"]);
  expect(await queue.get("broken")).toMatchObject({ state: "waiting", group: "b" });
}

async function writeSchedules(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-overlap`);
  await queue.repeat("grouped", "grouped", { cron: "* * * * *", group: "g" });
  await queue.repeat("skipping", "skipping", { cron: "* * * * *", overlap: "skip" });
}

async function continueSchedules(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-overlap`);
  expect(await queue.schedules()).toMatchObject([
    { name: "grouped" },
    { name: "skipping", overlap: "skip" },
  ]);
  const groups = new Map<string, string | undefined>();
  const worker = await queue.work(({ data, group }) => void groups.set(data, group));
  await eventually("both missed runs have started", () => groups.size === 2 || null);
  await worker.stop();
  expect(groups.get("grouped")).toBe("g");
}

/**
 * Writes the level 4 sample data. `open` must return a new client on each call. Only one client is
 * open at a time.
 */
export async function writeLevel4Data(open: () => Promise<Boat>, part: string): Promise<void> {
  await startGroupedJobs(await open(), part);
  await using boat = await open();
  await addWaitingJobs(boat, part);
  await writeSchedules(boat, part);
}

export async function expectLevel4DataToContinue(boat: Boat, part: string): Promise<void> {
  await Promise.all([continueGroupedQueue(boat, part), continueSchedules(boat, part)]);
}
