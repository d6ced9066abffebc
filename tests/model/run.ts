/** What the processes of one run share. */
import type { Process } from "./process.ts";
import type { Site } from "./site.ts";

/**
 * What a run counts. A counter that stays zero in many runs shows a situation that is not tested.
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
  ...["pauses", "delays", "parts", "lostParts"],
] as const;

export type CountName = (typeof countNames)[number];

export class Run {
  readonly site: Site;
  /** Also the dead ones. */
  readonly processes: Process[] = [];
  /** Errors and violations inside promises. The first one fails the run. */
  readonly bugs: unknown[] = [];
  readonly counts = Object.fromEntries(countNames.map((name) => [name, 0])) as Record<
    CountName,
    number
  >;
  /** No more faults begin, and no more calls. */
  isFinishing = false;
  #lastId = 0;

  constructor(site: Site) {
    this.site = site;
  }

  /** The lease of locks and jobs. */
  get ttlMs(): number {
    return this.site.world.plan.leases.lockTtlMs;
  }

  /** Long enough for a lease to end, and for another worker to do the upkeep that has stalled. */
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
