/** Computes the delay before a job's next attempt from the `backoffMs` option. */
import { checkDelay } from "../../../arguments.ts";
import { type Host, sleep } from "../../host.ts";
import type { Reports } from "./job-reports.ts";
import { backoffMsDefault, type Settings } from "./work-options.ts";

const backoffMsMax = 3_600_000;
/** The backoff value that means "do not retry", as in BullMQ. */
const noRetry = -1;
/**
 * The time to wait before calling a `backoffMs` function a second time, to confirm a result of -1.
 * If the function computes its result from the current time, the result will have changed after
 * this delay.
 */
const recheckMs = 2;
/**
 * The maximum number of clock reads while busy-waiting for `recheckMs`. The limit prevents an
 * endless loop if a test has frozen the system clock. With a running clock, `recheckMs` elapses
 * before the limit is reached.
 */
const clockReadsMax = 500_000;

type Worker = {
  readonly host: Host;
  readonly settings: Pick<Settings, "backoffMs">;
  readonly reports: Pick<Reports, "onError">;
};

/**
 * @internal Returns the delay before the next attempt, or null if the job must not be retried. If
 * the `backoffMs` function throws or returns an invalid value, the error is reported and the
 * default backoff is used.
 */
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

/**
 * Returns whether a backoff function returned -1 ("do not retry") by accident. An expression such
 * as `retryAt - Date.now()` happens to equal -1 exactly one millisecond after `retryAt`. That
 * result should mean "retry immediately", like any other negative delay. To detect this case, we
 * wait briefly and check whether the backoff function's result has changed.
 */
async function changesWithTime(host: Host, ask: () => number): Promise<boolean> {
  const recheckAt = Date.now() + recheckMs;
  await host.wait(sleep(host, recheckMs, {}));
  // In `testCluster`, the sleep is simulated and takes no real time. However, the backoff function
  // may read the system clock, so busy-wait until that clock has advanced too.
  for (let reads = 0; reads < clockReadsMax && Date.now() < recheckAt; reads++);
  try {
    const delayMs = ask();
    return Number.isFinite(delayMs) && delayMs !== noRetry;
  } catch {
    return false;
  }
}
