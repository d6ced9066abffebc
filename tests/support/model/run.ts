/** State shared by all processes in a run. */
import type { Process } from "./process.ts";
import type { Site } from "./site.ts";

/**
 * The names of a run's coverage counters. A counter that stays at zero across many runs indicates
 * an untested situation.
 */
export const countNames = [
  ...["commits", "unknownCommits", "audits", "reservations", "admissions", "mirrorUpdates"],
  ...["jobs", "retries", "expiries", "failed", "reusedIds", "jobsTakenOver", "runsAfterBlock"],
  ...[
    "cancelled",
    "cancelledRunning",
    "rescheduled",
    "heldByPause",
    "passedByPriority",
    "ticks",
    "limitedStarts",
  ],
  ...["holds", "leases", "locksTakenOver", "toldAfterPause", "displaced"],
  ...["backupsRead", "importsBesideLiveKeys", "prefixesRestored"],
  ...["installations", "refusedBackups", "interruptedRestores", "restores"],
  ...["messagesReceived", "messagesMissed", "resumes", "resumesAfterGap"],
  ...["pauses", "delays", "parts", "lostParts"],
] as const;

export type CountName = (typeof countNames)[number];

export class Run {
  readonly site: Site;
  /** All processes of the run, including those that were killed. */
  readonly processes: Process[] = [];
  /** Errors and invariant violations raised in async code. The first one fails the run. */
  readonly bugs: unknown[] = [];
  readonly counts = Object.fromEntries(countNames.map((name) => [name, 0])) as Record<
    CountName,
    number
  >;
  /** Once true, no new faults or random calls are started. */
  isFinishing = false;
  #lastId = 0;

  constructor(site: Site) {
    this.site = site;
  }

  /** The lease duration for locks and jobs. */
  get ttlMs(): number {
    return this.site.world.plan.leases.lockTtlMs;
  }

  /**
   * The maximum duration of a stall. It is long enough for a lease to expire and for another worker
   * to take over the stalled maintenance work.
   */
  get stallMsMax(): number {
    return 3 * this.ttlMs + 1500;
  }

  newId(): string {
    this.#lastId += 1;
    return `${this.#lastId}`;
  }

  count(name: CountName, count = 1): void {
    this.counts[name] += count;
  }
}
