/**
 * Collects the jobs that are added or canceled during one attempt of a transaction. The
 * corresponding steps are appended to the commit in the order in which the calls were made.
 */
import { checkFields, checkValue } from "../arguments.ts";
import { type Host, notify } from "../host/host.ts";
import { markAbsolute } from "../namespace.ts";
import type { AnyTxnResult, AnyTxnStep, Scheduled, TxnCondition } from "../transaction.ts";
import { warnOnce } from "../warnings.ts";
import { bullmqJobOptions } from "./bullmq-options.ts";
import { cancelSteps, signalStep } from "./job-changes.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import type { StoredJob } from "./job-types.ts";
import {
  type CheckedJob,
  checkJobId,
  coalesceKeyOf,
  type JobDefaults,
  type JobOptions,
  jobOptions,
  keysOfQueue,
  newJob,
  outcomeOfAdd,
  type QueueKeys,
} from "./jobs.ts";
import { ObservedRejection } from "./observed-rejection.ts";

/** Options for `tx.add`. */
export type TxJobOptions = JobOptions & {
  /**
   * Called after the commit if the job was skipped because the queue already has a job with the
   * same ID. By default, a warning is printed once per queue.
   *
   * With `coalesce`, it is called with the ID of the job that received the data, and there is no
   * warning. The ID that `tx.add` returned is then unused.
   */
  readonly onDuplicate?: (id: string) => void;
};

/**
 * The subset of `Queue` that `tx.add` and `tx.cancel` need. Pass a queue from `boat.queue(name)`.
 */
export type QueueOf<Data> = { readonly name: string; add(data: Data): unknown };

type Transaction = {
  /** Counts the steps toward the transaction's size limits. Throws if a limit is exceeded. */
  readonly reserve: (steps: readonly AnyTxnStep[], call: string) => void;
  /**
   * Looks up a job at the transaction's read revision. Any later change to the job's `id/ID` key
   * causes a conflict.
   */
  readonly find: (keys: QueueKeys, id: string) => Promise<StoredJob | null>;
};

/** One `add` or `cancel` call. A cancellation has no steps until its job has been found. */
type Part = { readonly keys: QueueKeys; readonly id: string; steps: AnyTxnStep[] } & (
  | {
      readonly kind: "add";
      readonly job: CheckedJob;
      readonly onDuplicate: TxJobOptions["onDuplicate"];
    }
  | { readonly kind: "cancel"; isRunning?: boolean }
);

/**
 * The result of looking up a job to cancel. "ended" means that the ID belongs to a completed or
 * failed job.
 */
type Cancellation = "cancelled" | "absent" | "ended";

/** @internal */
export class TxJobs {
  readonly conditions: TxnCondition[] = [];
  readonly #host: Host;
  readonly #transaction: Transaction;
  readonly #parts: Part[] = [];
  /** The pending `add` calls, keyed by each job's `id/ID` key. */
  readonly #added = new Map<string, Part[]>();
  readonly #cancelled = new Map<string, Promise<Cancellation>>();
  /** The lookups of the `cancel` calls that `after` has not waited for yet. */
  readonly #lookups: Promise<unknown>[] = [];
  /** The results of the `cancel` calls that had invalid arguments. */
  readonly #rejections: ObservedRejection[] = [];

  constructor(host: Host, transaction: Transaction) {
    this.#host = host;
    this.#transaction = transaction;
  }

  add(queue: QueueOf<never>, data: unknown, options: TxJobOptions): string {
    const call = "tx.add";
    const keys = keysOf(queue, call);
    checkFields(options, [...jobOptions, "onDuplicate"], call, "the options", bullmqJobOptions);
    const { onDuplicate } = options;
    checkValue(
      onDuplicate,
      onDuplicate === undefined || typeof onDuplicate === "function",
      "`onDuplicate` must be a function",
      call,
    );
    const { defaults = {} } = queue as { readonly defaults?: JobDefaults };
    const job = newJob({ host: this.#host, keys, defaults }, { data, call: "add" }, options);
    const { id, step } = job;
    this.#transaction.reserve([step], call);
    const part: Part = { kind: "add", keys, id, steps: [step], job, onDuplicate };
    void traceAdd({ keys, operation: "create", id, name: options.name }, async (trace) => {
      if (trace !== undefined) part.steps = [withTrace(step, trace)];
    });
    this.#parts.push(part);
    this.#added.set(keys.id + id, [...(this.#added.get(keys.id + id) ?? []), part]);
    return id;
  }

  cancel(queue: QueueOf<never>, id: string): Promise<boolean> {
    const keys = keysOf(queue, "tx.cancel");
    checkJobId(keys, id, "tx.cancel");
    const idKey = keys.id + id;
    const added = this.#added.get(idKey) ?? [];
    for (const part of added) part.steps = [];
    this.#added.delete(idKey);
    const earlier = this.#cancelled.get(idKey);
    const stored =
      earlier?.then((found): Cancellation => (found === "ended" ? found : "absent")) ??
      this.#cancelStored({ kind: "cancel", keys, id, steps: [] });
    this.#cancelled.set(idKey, stored);
    this.#lookups.push(stored);
    // `cancel` returns true if it canceled a stored job, or a job added earlier in this
    // transaction. The second case applies only if no stored job has the same ID. An `add` with an
    // existing ID is skipped as a duplicate, so it leaves nothing to cancel.
    const result = stored.then(
      (found) => found === "cancelled" || (found === "absent" && added.length > 0),
    );
    // Avoid an unhandled rejection if the caller does not await `result`. The error is not lost,
    // because the `after` method throws it too.
    result.catch(() => undefined);
    return result;
  }

  /**
   * Returns the result of a `cancel` call whose arguments are invalid. Unless the callback handles
   * the error, `throwIfIgnored` fails the transaction.
   */
  rejectCancel(error: unknown): Promise<never> {
    const rejection = new ObservedRejection(error);
    this.#rejections.push(rejection);
    return rejection;
  }

  throwIfIgnored(): void {
    const ignored = this.#rejections.find(({ isHandled }) => !isHandled);
    if (ignored !== undefined) throw ignored.error;
  }

  /** Whether `cancel` has been called since `after` last waited for the cancellations. */
  get hasLookups(): boolean {
    return this.#lookups.length > 0;
  }

  async #cancelStored(part: Extract<Part, { kind: "cancel" }>): Promise<Cancellation> {
    const { keys, id } = part;
    this.#parts.push(part);
    const job = await this.#transaction.find(keys, id);
    if (job === null) return "absent";
    if (job.place === "completed") return "ended";
    // For a running job, only require that the key still exists, because progress updates change
    // its revision.
    const { key, revision } = job.entry;
    part.isRunning = job.place === "running";
    this.conditions.push(markAbsolute(part.isRunning ? { key, exists: true } : { key, revision }));
    const steps = cancelSteps(keys, job);
    if (steps === null) return "ended";
    this.#transaction.reserve(steps, "tx.cancel");
    part.steps = steps;
    // Cancel a coalescing job first, or an earlier `add` could move it or lose its data with it.
    if (coalesceKeyOf(job.record) !== undefined)
      this.#parts.unshift(...this.#parts.splice(this.#parts.indexOf(part), 1));
    return "cancelled";
  }

  /**
   * Waits for the transaction's callback and for any cancellations that it did not await, then
   * returns the callback's result.
   */
  async after<Result>(running: Result | Promise<Result>): Promise<Result> {
    const result = await running;
    while (this.hasLookups) await Promise.all(this.#lookups.splice(0));
    return result;
  }

  steps(): AnyTxnStep[] {
    if (this.#parts.length === 0) return [];
    const cancels = this.#parts.filter((part) => part.kind === "cancel" && part.steps.length > 0);
    const first = [...new Map(cancels.map(({ keys }) => [keys.name, keys])).values()].map(
      (keys) => {
        const running = cancels.filter(
          (part) => part.kind === "cancel" && part.isRunning && part.keys.name === keys.name,
        );
        return signalStep(keys, { cancelled: running.map(({ id }) => id) });
      },
    );
    return [...first, ...this.#parts.flatMap(({ steps }) => steps)].map(markAbsolute);
  }

  /**
   * Reports the jobs that were not added because of their ID or their coalescing key. `results` has
   * one result for each step in the committed transaction. The results for the steps returned by
   * `steps()` come last.
   */
  onCommitted(results: AnyTxnResult["results"]): void {
    let at = results.length - this.#parts.reduce((sum, { steps }) => sum + steps.length, 0);
    for (const part of this.#parts) {
      const result = results[at];
      at += part.steps.length;
      if (part.kind !== "add" || part.steps.length === 0) continue;
      const { keys, job, onDuplicate } = part;
      const { id, added } = outcomeOfAdd(job, result as Scheduled);
      if (added) continue;
      if (onDuplicate !== undefined) notify(() => onDuplicate(id));
      else if (!job.coalesces) {
        const text = `tx.add did not add a job, because queue ${JSON.stringify(keys.name)} already has one with this id. If that is intended, pass \`onDuplicate\``;
        warnOnce("job-not-added", text);
      }
    }
  }
}

const knownKeys = new WeakMap<object, QueueKeys>();

function keysOf(queue: QueueOf<never>, call: string): QueueKeys {
  checkValue(
    queue,
    typeof queue?.add === "function",
    "`queue` must be the result of `boat.queue(name)`",
    call,
  );
  if (knownKeys.get(queue)?.name !== queue.name) knownKeys.set(queue, keysOfQueue(queue.name));
  return knownKeys.get(queue)!;
}
