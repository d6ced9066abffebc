/**
 * Reports a schedule that keeps skipping runs because a job does not finish. The worker that records
 * a skipped run looks for that job, so a schedule that keeps up costs no request.
 */
import { groupOf } from "../../../operations/queues/job-record.ts";
import { parseRunning } from "../../../operations/queues/queue-keys.ts";
import { encodeKey, entryOf } from "../../entry.ts";
import { BoatError, quote } from "../../errors.ts";
import type { Host } from "../../host/host.ts";
import type { KeyCalls } from "../../key-calls.ts";
import { findJob } from "../job-lookup.ts";
import { dueOfQueued } from "../job-types.ts";
import { parseJob, type QueueKeys } from "../jobs.ts";
import { readPause } from "../pauses.ts";
import { msUntil, readQueueTime } from "../queue-time.ts";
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
export class StalledSchedules {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #onStalled: (error: BoatError) => void;
  readonly #firstSearchAt: number;
  /** For each schedule, its latest stall. `searchAt` is infinite once the stall has been reported. */
  readonly #stalls = new Map<string, { readonly lastAt: number; readonly searchAt: number }>();

  constructor(host: Host, keys: QueueKeys, onStalled: (error: BoatError) => void) {
    this.#host = host;
    this.#keys = keys;
    this.#onStalled = onStalled;
    this.#firstSearchAt = host.clock.now() + stallLimits.searchIntervalMs;
  }

  async onSkipped(root: KeyCalls, run: SkippedRun): Promise<void> {
    if (!isStalled(run)) return;
    const { name, lastAt = 0 } = run;
    const now = this.#host.clock.now();
    const known = this.#stalls.get(name);
    if (now < (known?.lastAt === lastAt ? known.searchAt : this.#firstSearchAt)) return;
    this.#stalls.set(name, { lastAt, searchAt: now + stallLimits.searchIntervalMs });
    const id = await findUnfinishedJob(root, this.#keys, run);
    if (id === undefined) return;
    this.#stalls.set(name, { lastAt, searchAt: Number.POSITIVE_INFINITY });
    const job = JSON.stringify(id);
    const text =
      `schedule ${quote(name)} in queue ${quote(this.#keys.name)} keeps skipping its runs, because job ${job} does not finish. ` +
      `To continue the schedule, call \`queue.cancel(${job})\`. To prevent this, pass \`runTimeoutMs\` to \`work\``;
    this.#onStalled(new BoatError(text, { code: "schedule-stalled", applied: "no" }));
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
 * Returns the ID of the job that holds up a schedule. That is an earlier run, or else another job
 * that keeps its slot. Returns undefined if the schedule's job only waits for a pause or a backlog.
 */
async function findUnfinishedJob(
  root: KeyCalls,
  keys: QueueKeys,
  { name, job, at, lastAt }: SkippedRun,
): Promise<string | undefined> {
  const group = groupOf(job);
  const pauses = [undefined, ...(job.group === undefined ? [] : [job.group])].map((one) =>
    readPause(root, keys, one, {}),
  );
  if ((await Promise.all(pauses)).some(({ isPaused }) => isPaused)) return undefined;
  const hasOwnGroup = job.overlap !== undefined;
  if (hasOwnGroup) {
    const query = { topic: "delayed", prefix: encodeKey(keys.all), limit: 1 } as const;
    const [retried] = (await root.queryQueue({ ...query, group: encodeKey(group!) }, {})).items;
    if (retried !== undefined) return parseJob(entryOf({ ...retried, value: retried.value! }))?.id;
  } else if (lastAt !== undefined) {
    // A schedule with `checksPrevious` waits only for its last job.
    const id = jobIdOf(name, lastAt);
    if (await isDelayed(root, keys, id)) return id;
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
  const isRetriedRun = hasOwnGroup && inGroup.length > 0 && record.failures > 0;
  const isStuck =
    isRetriedRun || candidates.every(({ startedAt }) => at - startedAt >= stallLimits.ms);
  return isStuck ? record.id : undefined;
}

async function isDelayed(root: KeyCalls, keys: QueueKeys, id: string): Promise<boolean> {
  const { job } = await findJob(root, keys, id, {});
  if (job?.place !== "queued") return false;
  return msUntil(dueOfQueued(keys, job.entry.key), await readQueueTime(root, keys, {})) > 0;
}
