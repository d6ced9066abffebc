/**
 * Checks the abort signals of lock holders and job handlers. By the time the next holder starts,
 * the previous holder's signal must be aborted. A holder that starts after it has already lost its
 * lock or job must also see an aborted signal.
 *
 * - A paused process runs no code, so its signal cannot be aborted until it resumes. The check
 *   waits until the timers that are then due have fired.
 * - The nodes' clocks must be accurate. A lock holder's clock may run up to a third slow, but a job
 *   handler's clock must not run slow at all.
 * - A job that has blocked its process must get a longer lease in that process. Otherwise it would
 *   never commit.
 * - If another writer changes a lock entry, the next holder does not wait. The previous holder is
 *   notified later, which application.ts checks.
 */
import { Violation } from "../simulator/checkers/invariants.ts";
import { hasClockFaults } from "../simulator/plan.ts";
import type { Process } from "./process.ts";
import type { Run } from "./run.ts";

export type Holder = {
  readonly process: Process;
  /** The name of the lock or job. */
  readonly name: string;
  readonly kind: "lock" | "job";
  readonly signal: AbortSignal;
  /** Returns whether the log shows that the holder has lost the lock or job. */
  readonly isOver: () => boolean;
  /** Returns the key written by the job's latest lease renewal. Only set for jobs. */
  readonly leaseKey?: () => string | undefined;
  /** Returns the duration of the job's lease. Only set for jobs. */
  readonly leaseMs?: () => number;
  /** Whether an earlier run of the job blocked this process for longer than its lease. */
  readonly hasBlocked?: boolean;
  /**
   * Returns whether the checks do not apply, for example because a fault removed the holder's entry
   * or replaced its store.
   */
  readonly isExempt: () => boolean;
};

const clockRatesMin = { lock: 2 / 3, job: 1 } as const;

export class Holders {
  readonly #run: Run;
  readonly #running = new Set<Holder>();

  constructor(run: Run) {
    this.#run = run;
  }

  /**
   * Registers a new holder and checks it against the existing ones. Up to `limit` holders may run
   * concurrently.
   */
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
   * Polls a job's lease and checks that the signal is aborted by the time the lease expires.
   * Another worker could claim the job from then on, even if none happens to be ready. `key` was
   * written at or before `seenAt`.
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
