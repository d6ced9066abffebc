/**
 * Manages a program's worker processes. Their handlers report events and block until the program
 * tells them to finish.
 */
import type { Boat, Job, JobContext, Worker } from "../../../../src/index.ts";
import {
  doneKey,
  type HandlerEvent,
  type JobData,
  successorOf,
  throwsIn,
  type WorkerOptions,
} from "../reference/calls.ts";
import { namespace } from "../reference/state.ts";
import { library, queueOf } from "./library.ts";
import { type Build, ownBuild, releasedBuild } from "./released.ts";
import { type Machine, type Testbed, upkeepMs } from "./testbed.ts";

/** The job lease duration, which is long enough to survive a failover. */
export const leaseMs = 7000;

export type WorkerProcess = {
  readonly machine: Machine;
  readonly boat: Boat;
  worker: Worker | null;
};

export class Crew {
  readonly processes = new Map<number, WorkerProcess>();
  /** Events reported by the handlers, with timestamps in simulation time. */
  readonly events: HandlerEvent[] = [];
  /** Errors passed to `onError`, and warnings emitted by the process. */
  readonly warnings: string[] = [];
  readonly #testbed: Testbed;
  readonly #secret: string | null;
  readonly #finishers = new Map<number, () => void>();
  /** The jobs that have been snoozed, by ID and mark. */
  readonly #snoozed = new Set<string>();
  #lastRun = 0;

  constructor(testbed: Testbed, secret: string | null) {
    this.#testbed = testbed;
    this.#secret = secret;
  }

  /**
   * Starts a worker. Reuses the process of a stopped worker with the same number, if there is one
   * and it runs the same build.
   */
  start(worker: number, { isQuick, isReleased, minusOne, ...options }: WorkerOptions): void {
    const build = isReleased ? releasedBuild() : ownBuild;
    if ((this.processes.get(worker)?.machine.build ?? build) !== build) this.kill(worker);
    const process = this.processes.get(worker) ?? this.#newProcess(build);
    this.processes.set(worker, process);
    const queue = queueOf(process.boat.namespace(namespace));
    const handler = async (job: Job<JobData>, context: JobContext): Promise<string> => {
      const { id, data, attempt } = job;
      const run = ++this.#lastRun;
      const report = (fields: object): void => {
        // A killed process must not report any events.
        if (this.processes.get(worker) === process)
          this.events.push({ at: this.#testbed.now, worker, run, ...fields } as HandlerEvent);
      };
      report({ kind: "start", id, mark: data.mark, attempt });
      if (data.writes) context.tx.increment(doneKey);
      if (data.next !== undefined) {
        const next = successorOf(id, data);
        context.tx.add(queue, next.data, { id: next.id!, onDuplicate() {} });
      }
      if (!isQuick) await this.#untilFinished(run, context.signal);
      const { aborted } = context.signal;
      const snoozeMs = aborted ? undefined : this.#snoozeOnce(job);
      report({ kind: aborted ? "abort" : "end", snoozeMs });
      context.signal.throwIfAborted();
      if (snoozeMs !== undefined) throw new build.library.SnoozeError({ delayMs: snoozeMs });
      if (throwsIn(attempt, data)) throw errorOf(data);
      return "r".repeat(data.resultBytes ?? 1);
    };
    const onError = (error: unknown): void => void this.warnings.push(`${error}`);
    // Prefetched jobs are shown as running. That is observable only with blocking handlers, so
    // those workers disable prefetching.
    const prefetch = isQuick ? {} : { prefetch: 0 };
    const backoffMs = minusOne === undefined ? options.backoffMs : this.#backoffOf(minusOne);
    const working = queue.work(handler, {
      ...options,
      ...prefetch,
      backoffMs,
      ttlMs: leaseMs,
      onError,
    });
    process.worker = this.#testbed.await(working);
    this.#testbed.advance(upkeepMs);
  }

  /** Returns the job's `snoozeMs`, unless the job has been snoozed before. */
  #snoozeOnce({ id, data }: Job<JobData>): number | undefined {
    const name = `${id} ${data.mark}`;
    if (this.#snoozed.has(name)) return undefined;
    this.#snoozed.add(name);
    return data.snoozeMs;
  }

  #backoffOf(minusOne: "constant" | "passed"): (attempt: number, error: unknown) => number {
    const retryTimes = new Map<unknown, number>();
    return (_, error) => {
      if (minusOne === "constant") return -1;
      const now = Math.floor(this.#testbed.now);
      if (!retryTimes.has(error)) retryTimes.set(error, now - 1);
      return retryTimes.get(error)! - now;
    };
  }

  #newProcess(build: Build): WorkerProcess {
    const machine = this.#testbed.addMachine(build);
    return { machine, boat: this.#testbed.connect(machine, this.#secret), worker: null };
  }

  #untilFinished(run: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      this.#finishers.set(run, resolve);
      signal.addEventListener("abort", () => resolve());
    });
  }

  finish(run: number): void {
    this.#finishers.get(run)!();
  }

  stop(worker: number): void {
    const process = this.processes.get(worker)!;
    this.#testbed.await(process.worker!.stop({ timeoutMs: 1 }));
    process.worker = null;
  }

  kill(worker: number): void {
    const { boat, machine } = this.processes.get(worker)!;
    this.processes.delete(worker);
    boat.close();
    machine.resume();
  }
}

/**
 * Creates the error that a handler throws, with a fixed stack trace. A real trace contains the
 * checkout's path, whose length would affect the run.
 */
function errorOf({ throws }: JobData): Error {
  const type = throws === "permanent" ? library.PermanentError : Error;
  return Object.assign(new type("the job fails"), { stack: "    at handler (/app/worker.ts:1:1)" });
}
