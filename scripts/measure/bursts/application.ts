/**
 * The application of `measure bursts`, which runs on Node.js or Bun. Its argument is a `Plan`, and
 * it prints a `Report`, both as JSON.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { quantile } from "../statistics.ts";
import { openClient } from "./clients.ts";
import type { Plan, Report } from "./plan.ts";

const visitIntervalMs = 20;
const warmUpVisits = 200;

const plan: Plan = JSON.parse(process.argv[2]!);
const client = await openClient(plan);
const failureCounts = new Map<string, number>();
let isBurstRunning = true;

function countFailure(what: "call" | "visit", error: NodeJS.ErrnoException): void {
  const failure = `${what} failed (${error.code ?? error.name})`;
  failureCounts.set(failure, (failureCounts.get(failure) ?? 0) + 1);
}

/** Starts all calls at once, and returns the time at which the last one has finished. */
async function runBurst(): Promise<number> {
  const call = client.calls[plan.burst];
  const onError = (error: Error): void => countFailure("call", error);
  await Promise.all(Array.from({ length: plan.calls }, (_, at) => call(at).catch(onError)));
  isBurstRunning = false;
  return performance.now();
}

/** The latency counts from the visitor's arrival, so it includes the wait for the event loop. */
async function timeVisit(arrivedAt: number): Promise<number> {
  await client.visit().catch((error) => countFailure("visit", error));
  return performance.now() - arrivedAt;
}

/** Serves visitors at a fixed rate until the burst has finished, and returns their latencies. */
async function serveVisitors(since: number): Promise<number[]> {
  const visits = [timeVisit(since)];
  while (isBurstRunning) {
    const arrivesAt = since + visits.length * visitIntervalMs;
    const waitMs = arrivesAt - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    // A timer can fire slightly early.
    visits.push(timeVisit(Math.min(arrivesAt, performance.now())));
  }
  return Promise.all(visits);
}

for (let done = 0; done < warmUpVisits; done++) await client.visit();
const startedAt = performance.now();
const burst = runBurst();
// No client can serve a visitor while the calls are being started, so that time is reported apart.
await sleep(0);
const unblockedAt = performance.now();
const [finishedAt, latenciesMs] = await Promise.all([burst, serveVisitors(unblockedAt)]);
const report: Report = {
  seconds: (finishedAt - startedAt) / 1000,
  blockedMs: unblockedAt - startedAt,
  visitP50Ms: quantile(latenciesMs, 0.5),
  visitP99Ms: quantile(latenciesMs, 0.99),
  peakMiB: process.resourceUsage().maxRSS / 1024,
  failures: [
    ...[...failureCounts].map(([failure, count]) => `${count} × ${failure}`),
    ...(client.hasLostLock() ? ["lock lost"] : []),
  ],
};
process.stdout.write(JSON.stringify(report), () => process.exit(0));
