/** Computes the delay before a job's next attempt from the `backoffFor` and `backoffMs` options. */
import { checkDelay } from "../../arguments.ts";
import { type Host, sleep } from "../../host/host.ts";
import type { Reports } from "./job-reports.ts";
import type { TakenJob } from "./taken-job.ts";
import { backoffMsDefault, type Settings } from "./work-options.ts";

const backoffMsMax = 3_600_000;
/** The backoff value that means "do not retry", as in BullMQ. */
const noRetry = -1;
/**
 * The time to wait before calling a backoff function a second time, to confirm a result of -1.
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
  readonly settings: Pick<Settings, "backoffMs" | "backoffFor">;
  readonly reports: Pick<Reports, "onError">;
};

/**
 * @internal Returns the delay before the next attempt, or null if the job must not be retried. If
 * `backoffFor` gives no delay, `backoffMs` applies. If that gives none either, the default applies.
 */
export async function chooseBackoffMs(
  worker: Worker,
  taken: TakenJob,
  thrown: unknown,
): Promise<number | null> {
  const { backoffMs, backoffFor } = worker.settings;
  const attempt = taken.record.failures + 1;
  if (backoffFor !== undefined) {
    const job = taken.toJob({ isLastAttempt: false });
    const delayMs = await askForDelay(worker, "backoffFor", () => backoffFor(job, thrown));
    if (delayMs !== undefined) return delayMs;
  }
  const doubled = (firstMs: number): number =>
    Math.min(firstMs * 2 ** Math.min(attempt - 1, 32), Math.max(firstMs, backoffMsMax));
  if (typeof backoffMs === "number") return backoffMs === noRetry ? null : doubled(backoffMs);
  const delayMs = await askForDelay(worker, "backoffMs", () => backoffMs(attempt, thrown));
  return delayMs === undefined ? doubled(backoffMsDefault) : delayMs;
}

/**
 * Calls a backoff function, and returns its delay, or null if the job must not be retried. If the
 * function throws or returns an invalid value, reports the error and returns undefined. Only
 * `backoffFor` may itself return undefined.
 */
async function askForDelay(
  { host, reports }: Worker,
  option: "backoffMs" | "backoffFor",
  ask: () => number | undefined,
): Promise<number | null | undefined> {
  try {
    const delayMs = ask();
    if (delayMs === undefined && option === "backoffFor") return undefined;
    if (delayMs !== noRetry) return checkDelay(delayMs!, { call: "work", name: `${option}()` });
  } catch (error) {
    reports.onError(error);
    return undefined;
  }
  return (await changesWithTime(host, ask)) ? 0 : null;
}

/**
 * Returns whether a backoff function returned -1 ("do not retry") by accident. An expression such
 * as `retryAt - Date.now()` happens to equal -1 exactly one millisecond after `retryAt`. That
 * result should mean "retry immediately", like any other negative delay. To detect this case, we
 * wait briefly and check whether the backoff function's result has changed.
 */
async function changesWithTime(host: Host, ask: () => number | undefined): Promise<boolean> {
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
