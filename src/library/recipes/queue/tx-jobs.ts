/** The jobs that one run of a transaction adds and cancels. Their steps come last in the commit, in the order of the calls. */
import { checkFields, checkValue } from "../../arguments.ts";
import { markAbsolute } from "../../namespace.ts";
import type { AnyTxnResult, AnyTxnStep, Scheduled, TxnCondition } from "../../transaction.ts";
import { type Host, notify } from "../host.ts";
import { warnOnce } from "../warnings.ts";
import { cancelSteps, signalStep } from "./job-changes.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import type { StoredJob } from "./job-types.ts";
import {
  checkJobId,
  type JobDefaults,
  type JobOptions,
  jobOptions,
  keysOfQueue,
  needsLevel3,
  newJob,
  type QueueKeys,
} from "./jobs.ts";

/** Options of `tx.add`. */
export type TxJobOptions = JobOptions & {
  /** Called after the commit if nothing was added, because the queue knows the id. Default: a warning, once for each queue. */
  readonly onDuplicate?: (id: string) => void;
};

/** What `tx.add` and `tx.cancel` need of the result of `boat.queue(name)`. */
export type QueueOf<Data> = { readonly name: string; add(data: Data): unknown };

type Transaction = {
  /** Throws if the steps exceed a limit. */
  readonly reserve: (steps: readonly AnyTxnStep[], call: string) => void;
  /** At the revision of the reads. A change of the id is then a conflict. */
  readonly find: (keys: QueueKeys, id: string) => Promise<StoredJob | null>;
};

/** One call of `add` or `cancel`. A cancellation gets its steps once the job is found. */
type Part = { readonly keys: QueueKeys; readonly id: string; steps: AnyTxnStep[] } & (
  | { readonly kind: "add"; readonly onDuplicate: TxJobOptions["onDuplicate"] }
  | { readonly kind: "cancel"; isRunning?: boolean }
);

/** What a cancellation has found in the store. "ended": a completed or failed job keeps the id. */
type Cancellation = "cancelled" | "absent" | "ended";

/** @internal */
export class TxJobs {
  readonly conditions: TxnCondition[] = [];
  readonly #host: Host;
  readonly #transaction: Transaction;
  readonly #parts: Part[] = [];
  /** Keyed by the job's `id/ID` key. */
  readonly #added = new Map<string, Part[]>();
  readonly #cancelled = new Map<string, Promise<Cancellation>>();

  constructor(host: Host, transaction: Transaction) {
    this.#host = host;
    this.#transaction = transaction;
  }

  add(queue: QueueOf<never>, data: unknown, options: TxJobOptions): string {
    const call = "tx.add";
    const keys = keysOf(queue, call);
    checkFields(options, [...jobOptions, "onDuplicate"], call, "the options");
    const { onDuplicate } = options;
    checkValue(
      onDuplicate,
      onDuplicate === undefined || typeof onDuplicate === "function",
      "`onDuplicate` must be a function",
      call,
    );
    const { defaults = {} } = queue as { readonly defaults?: JobDefaults };
    const { id, step } = newJob(
      { host: this.#host, keys, defaults },
      { data, call: "add" },
      options,
    );
    this.#transaction.reserve([step], call);
    const part: Part = { kind: "add", keys, id, steps: [step], onDuplicate };
    void traceAdd({ keys, operation: "create", id }, async (trace) => {
      if (trace !== undefined) part.steps = [withTrace(keys, step, trace)];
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
    // An earlier `add` of this run has added a job only if the id was free.
    const result = stored.then(
      (found) => found === "cancelled" || (found === "absent" && added.length > 0),
    );
    // If the caller does not await `result`, `after` throws the error.
    result.catch(() => undefined);
    return result;
  }

  async #cancelStored(part: Extract<Part, { kind: "cancel" }>): Promise<Cancellation> {
    const { keys, id } = part;
    this.#parts.push(part);
    const job = await this.#transaction.find(keys, id);
    if (job === null) return "absent";
    if (job.place === "completed") return "ended";
    // The progress of a running job changes only its revision.
    const { key, revision } = job.entry;
    part.isRunning = job.place === "running";
    this.conditions.push(markAbsolute(part.isRunning ? { key, exists: true } : { key, revision }));
    const steps = cancelSteps(keys, job);
    if (steps === null) return "ended";
    this.#transaction.reserve(steps, "tx.cancel");
    part.steps = steps;
    return "cancelled";
  }

  /** Waits for the result of the transaction's function, and for the cancellations that it has not awaited. */
  async after<Result>(running: Result | Promise<Result>): Promise<Result> {
    const result = await running;
    if (this.#cancelled.size > 0) await Promise.all(this.#cancelled.values());
    return result;
  }

  steps(): AnyTxnStep[] {
    if (this.#parts.length === 0) return [];
    const cancels = this.#parts.filter((part) => part.kind === "cancel" && part.steps.length > 0);
    const first = [...new Map(cancels.map(({ keys }) => [keys.name, keys])).values()].flatMap(
      (keys) => {
        const running = cancels.filter(
          (part) => part.kind === "cancel" && part.isRunning && part.keys.name === keys.name,
        );
        return [needsLevel3(keys), signalStep(keys, { cancelled: running.map(({ id }) => id) })];
      },
    );
    return [...first, ...this.#parts.flatMap(({ steps }) => steps)].map(markAbsolute);
  }

  /** The results of `steps` are at the end of `results`. */
  onCommitted(results: AnyTxnResult["results"]): void {
    let at = results.length - this.#parts.reduce((sum, { steps }) => sum + steps.length, 0);
    for (const part of this.#parts) {
      const isDuplicate =
        part.kind === "add" &&
        part.steps.length > 0 &&
        (results[at] as Scheduled).entries.length === 0;
      at += part.steps.length;
      if (!isDuplicate) continue;
      const { keys, id, onDuplicate } = part;
      if (onDuplicate !== undefined) notify(() => onDuplicate(id));
      else {
        const text = `tx.add has added no job to the queue ${JSON.stringify(keys.name)}, which knows the id. If that is intended, pass \`onDuplicate\``;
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
