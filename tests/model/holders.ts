/**
 * Checks the signals of all that hold a lock or run a job. When the next holder starts, the signal
 * of the previous one is aborted, and no holder starts with a quiet signal after its turn is over.
 *
 * - A paused process runs no code, so its signal is quiet until it continues. The signal is aborted
 *   when the timers that are then due have run.
 * - The clocks of the nodes must be exact. The holder's clock may be slow: by a third for a lock,
 *   but not at all for a job.
 * - A job that has blocked its process gets a longer lease there. Otherwise it would never commit.
 * - If another writer changes the entry of a lock, the next holder does not wait. The holder is
 *   told later (application.ts).
 */
import { Violation } from "../simulator/checkers/invariants.ts";
import { hasClockFaults } from "../simulator/plan.ts";
import type { Process } from "./process.ts";
import type { Run } from "./run.ts";

export type Holder = {
  readonly process: Process;
  /** The lock or the job. */
  readonly name: string;
  readonly kind: "lock" | "job";
  readonly signal: AbortSignal;
  /** Whether the log shows that its turn is over. */
  readonly isOver: () => boolean;
  /** Of a job: the key that its last renewal has written. */
  readonly leaseKey?: () => string | undefined;
  /** Of a job: the length of its lease. */
  readonly leaseMs?: () => number;
  /** An earlier run of the job has blocked this process beyond its lease. */
  readonly hasBlocked?: boolean;
  /** Whether a fault has taken its entry or its store. */
  readonly isExempt: () => boolean;
};

const clockRatesMin = { lock: 2 / 3, job: 1 } as const;

export class Holders {
  readonly #run: Run;
  readonly #running = new Set<Holder>();

  constructor(run: Run) {
    this.#run = run;
  }

  /** `limit` holders may run at a time. */
  onStart(holder: Holder, limit = 1): void {
    const rivals = [...this.#running].filter(({ name }) => name === holder.name);
    this.#running.add(holder);
    if (!this.#isRelying(holder)) return;
    const { kind, name } = holder;
    if (holder.isOver()) this.#fail(`${name} starts with a quiet signal after its turn`);
    if (holder.hasBlocked === true) {
      this.#run.count("runsAfterBlock");
      if (holder.leaseMs!() <= this.#run.ttlMs + 1)
        this.#fail(`${name} runs again with a lease that its handler outlasts`);
    }
    this.#followLease(holder, holder.leaseKey?.(), this.#run.site.now());
    const earlier = rivals.filter((rival) => limit === 1 || rival.isOver());
    if (rivals.filter((rival) => !rival.isOver() && !rival.isExempt()).length >= limit && limit > 1)
      this.#fail(`${name} has more than ${limit} holders`);
    for (const rival of earlier) {
      this.#run.count(kind === "lock" ? "locksTakenOver" : "jobsTakenOver");
      if (!rival.process.isAwake && this.#isRelying(rival)) this.#run.count("toldAfterPause");
      rival.process.whenAwake(() => {
        if (this.#isRelying(rival))
          this.#fail(`${name} has its next holder, but the signal of the last one is quiet`);
      });
    }
  }

  onEnd(holder: Holder): void {
    this.#running.delete(holder);
  }

  /**
   * The next holder can start at the end of the lease, whether one is ready or not. `key` was
   * written no later than `seenAt`.
   */
  #followLease(holder: Holder, key: string | undefined, seenAt: number): void {
    const { site, ttlMs } = this.#run;
    if (key === undefined || !this.#isRelying(holder)) return;
    const leaseMs = holder.process.hasPaused ? Math.max(ttlMs, holder.leaseMs!()) : ttlMs;
    if (site.now() > seenAt + leaseMs + 1 && holder.process.isAwake)
      return this.#fail(`the lease of ${holder.name} has ended, but its signal is quiet`);
    site.after(ttlMs / 20, () => {
      const current = holder.leaseKey!() ?? key;
      this.#followLease(holder, current, current === key ? seenAt : site.now());
    });
  }

  #isRelying(holder: Holder): boolean {
    const { process, kind, signal } = holder;
    const isClockSafe =
      process.clockRate >= clockRatesMin[kind] && !hasClockFaults(this.#run.site.world.plan);
    const isQuiet = this.#running.has(holder) && !signal.aborted && !process.isDead;
    return isClockSafe && isQuiet && !holder.isExempt();
  }

  #fail(problem: string): void {
    const at = Math.round(this.#run.site.now());
    this.#run.bugs.push(new Violation("I29", `at ${at} ms, ${problem}`));
  }
}
