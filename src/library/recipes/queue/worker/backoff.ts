/** The delay before the next attempt of a job, from the option `backoffMs`. */
import { checkDelay } from "../../../arguments.ts";
import { type Host, sleep } from "../../host.ts";
import type { Reports } from "./job-reports.ts";
import { backoffMsDefault, type Settings } from "./work-options.ts";

const backoffMsMax = 3_600_000;
/** As in BullMQ, this backoff ends the attempts. */
const noRetry = -1;
/** After this time, a result that depends on a clock has changed by at least 1. */
const recheckMs = 2;
/** Enough reads of the system clock to outlast `recheckMs`. A test may have frozen that clock. */
const clockReadsMax = 500_000;

type Worker = {
  readonly host: Host;
  readonly settings: Pick<Settings, "backoffMs">;
  readonly reports: Pick<Reports, "onError">;
};

/** @internal null: the job has no further attempt. A function that fails is reported, and the default applies. */
export async function chooseBackoffMs(
  { host, settings: { backoffMs }, reports }: Worker,
  attempt: number,
  thrown: unknown,
): Promise<number | null> {
  const doubled = (firstMs: number): number =>
    Math.min(firstMs * 2 ** Math.min(attempt - 1, 32), Math.max(firstMs, backoffMsMax));
  if (typeof backoffMs === "number") return backoffMs === noRetry ? null : doubled(backoffMs);
  try {
    const delayMs = backoffMs(attempt, thrown);
    if (delayMs !== noRetry) return checkDelay(delayMs, { call: "work", name: "backoffMs()" });
  } catch (error) {
    reports.onError(error);
    return doubled(backoffMsDefault);
  }
  return (await changesWithTime(host, () => backoffMs(attempt, thrown))) ? 0 : null;
}

/** `retryAt - Date.now()` is -1 for one millisecond, and then means "at once" like any time that has passed. */
async function changesWithTime(host: Host, ask: () => number): Promise<boolean> {
  const recheckAt = Date.now() + recheckMs;
  await host.wait(sleep(host, recheckMs, {}));
  // In `testCluster`, the sleep takes no real time, but the function may read the system clock.
  for (let reads = 0; reads < clockReadsMax && Date.now() < recheckAt; reads++);
  try {
    const delayMs = ask();
    return Number.isFinite(delayMs) && delayMs !== noRetry;
  } catch {
    return false;
  }
}
