/**
 * Reports a schedule that keeps skipping runs because a job does not finish. The worker that records
 * a skipped run looks for that job, so a schedule that keeps up costs no request.
 */
import { unreachable } from "../../../base/assert.ts";
import { groupOf } from "../../../operations/queues/job-record.ts";
import { parseRunning } from "../../../operations/queues/queue-keys.ts";
import { encodeKey, entryOf } from "../../entry.ts";
import { BoatError, quote } from "../../errors.ts";
import type { Host } from "../../host/host.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { describeJob } from "../job-types.ts";
import { parseJob, type QueueKeys } from "../jobs.ts";
import { readPause } from "../pauses.ts";
import { findJobWithTime } from "../questions.ts";
import { nextRun } from "../schedule-times.ts";
import { jobIdOf, type SkippedRun } from "../schedules.ts";

/** @internal */
export const stallLimits = {
  /** A schedule is stalled once it has added no job for this many runs, and for `ms`. */
  runs: 3,
  ms: 10 * 60_000,
  /**
   * The minimum time between two searches for a schedule's job. A new worker waits this long too,
   * because the jobs of a dead worker count as running until they have been requeued.
   */
  searchIntervalMs: 60_000,
} as const;

/** @internal */
export type StallOptions = {
  /** The worker's limit for a run, which may be infinite. */
  readonly runTimeoutMs: number;
  readonly onStalled: (error: BoatError) => void;
};

/** The job that holds up a schedule. */
type Blocker =
  | { readonly kind: "delayed" | "retried"; readonly id: string }
  | {
      /** An earlier run of the schedule, another job of its group, or a job that keeps a slot. */
      readonly kind: "own-run" | "same-group" | "other-job";
      readonly id: string;
      readonly runningMs: number;
    };

/** @internal */
export class StalledSchedules {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #options: StallOptions;
  readonly #firstSearchAt: number;
  /** For each schedule, its latest stall. `searchAt` is infinite once the stall has been reported. */
  readonly #stalls = new Map<string, { readonly lastAt: number; readonly searchAt: number }>();

  constructor(host: Host, keys: QueueKeys, options: StallOptions) {
    this.#host = host;
    this.#keys = keys;
    this.#options = options;
    this.#firstSearchAt = host.clock.now() + stallLimits.searchIntervalMs;
  }

  async onSkipped(root: KeyCalls, run: SkippedRun): Promise<void> {
    if (!isStalled(run)) return;
    const { name, lastAt = 0 } = run;
    const now = this.#host.clock.now();
    const known = this.#stalls.get(name);
    if (now < (known?.lastAt === lastAt ? known.searchAt : this.#firstSearchAt)) return;
    this.#stalls.set(name, { lastAt, searchAt: now + stallLimits.searchIntervalMs });
    const { runTimeoutMs, onStalled } = this.#options;
    const blocker = await findBlocker(root, this.#keys, run, runTimeoutMs);
    if (blocker === undefined) return;
    this.#stalls.set(name, { lastAt, searchAt: Number.POSITIVE_INFINITY });
    const text = `schedule ${quote(name)} in queue ${quote(this.#keys.name)} keeps skipping its runs, because ${explain(blocker)}`;
    onStalled(new BoatError(text, { code: "schedule-stalled", applied: "no" }));
  }
}

/** A long run looks the same as a hung one, so the advice that loses no work comes first. */
function explain(blocker: Blocker): string {
  const id = JSON.stringify(blocker.id);
  const running = (ms: number, advice: string): string =>
    `job ${id} has been running for ${Math.floor(ms / 60_000)} minutes. If the job needs this long, ${advice}. ` +
    `Only if it hangs, call \`queue.cancel(${id})\`, and give every worker a \`runTimeoutMs\``;
  switch (blocker.kind) {
    case "delayed":
      return `job ${id} is waiting for a retry or has been snoozed. The schedule continues when the job finishes. To start the job now, call \`queue.reschedule(${id}, { delayMs: 0 })\``;
    case "retried":
      return `job ${id} has failed and is running again. The schedule continues when the job succeeds or has no attempts left. To see its error, call \`queue.get(${id})\``;
    case "own-run":
      return running(
        blocker.runningMs,
        'wait for it, or raise `concurrency` and call `repeat` with `overlap: "allow"` and no `group`',
      );
    case "same-group":
      return running(
        blocker.runningMs,
        "wait for it, or raise `concurrency` and give the schedule another `group`",
      );
    case "other-job":
      return running(blocker.runningMs, "raise `concurrency` or add a worker");
    default:
      return unreachable(blocker);
  }
}

function isStalled({ timing, lastAt, at, skipped }: SkippedRun): boolean {
  // Even the first run is skipped if `client queue run` or a removed schedule has left a job.
  if (lastAt === undefined) return skipped >= stallLimits.runs;
  if (at - lastAt < stallLimits.ms) return false;
  let last = lastAt;
  for (let runs = 0; runs < stallLimits.runs; runs++) {
    const next = nextRun(timing, { last, now: last });
    if (next === null || next > at) return false;
    last = next;
  }
  return true;
}

/**
 * Returns the job that holds up a schedule. That is an earlier run, or else another job that keeps
 * its slot. Returns undefined if the schedule's job only waits for a pause, a backlog, or a run that
 * `runTimeoutMs` will end.
 */
async function findBlocker(
  root: KeyCalls,
  keys: QueueKeys,
  { name, job, at, lastAt }: SkippedRun,
  runTimeoutMs: number,
): Promise<Blocker | undefined> {
  const group = groupOf(job);
  const pauses = [undefined, ...(job.group === undefined ? [] : [job.group])].map((one) =>
    readPause(root, keys, one, {}),
  );
  if ((await Promise.all(pauses)).some(({ isPaused }) => isPaused)) return undefined;
  const hasOwnGroup = job.overlap !== undefined;
  const lastId = lastAt === undefined ? undefined : jobIdOf(name, lastAt);
  if (hasOwnGroup) {
    const query = { topic: "delayed", prefix: encodeKey(keys.all), limit: 1 } as const;
    const [retried] = (await root.queryQueue({ ...query, group: encodeKey(group!) }, {})).items;
    if (retried !== undefined) {
      const record = parseJob(entryOf({ ...retried, value: retried.value! }));
      return record ? { kind: "delayed", id: record.id } : undefined;
    }
  } else if (lastId !== undefined && (await isDelayed(root, keys, lastId))) {
    // A schedule with `checksPrevious` waits only for its last job.
    return { kind: "delayed", id: lastId };
  }
  const listed = await root.list({ prefix: keys.anyRunning }, { keysOnly: true });
  const running = listed.map(({ key }) => {
    const { group, start } = parseRunning(keys, key);
    return { key, group, startedAt: start.startedAt ?? at };
  });
  const inGroup = running.filter((one) => group !== undefined && one.group === group);
  const candidates = inGroup.length > 0 ? inGroup : running;
  const [oldest] = candidates.toSorted((a, b) => a.startedAt - b.startedAt);
  const entry = oldest && (await root.get(oldest.key, { at: listed.revision }));
  const record = entry && parseJob(entry);
  if (!record) return undefined;
  const { id, failures, schedule } = record;
  // A job that is still running well after this worker's limit belongs to a worker with another one.
  const stuckMs = Number.isFinite(runTimeoutMs)
    ? Math.max(stallLimits.ms, runTimeoutMs + stallLimits.searchIntervalMs)
    : stallLimits.ms;
  if (candidates.some(({ startedAt }) => at - startedAt < stuckMs))
    return hasOwnGroup && inGroup.length > 0 && failures > 0 ? { kind: "retried", id } : undefined;
  const kind = schedule === name ? "own-run" : inGroup.length > 0 ? "same-group" : "other-job";
  return { kind, id, runningMs: at - oldest.startedAt };
}

async function isDelayed(root: KeyCalls, keys: QueueKeys, id: string): Promise<boolean> {
  const { job, now } = await findJobWithTime(root, keys, id, {});
  return job !== null && describeJob(keys, job, now).state === "delayed";
}
