/** A queue of jobs. jobs.ts has its keys, worker.ts runs the jobs, and queue-admin.ts has the calls for operators. */
import { checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import type { Scheduled } from "../../transaction.ts";
import type { Host } from "../host.ts";
import { type JobOptions, jobOptions, keysOfQueue, newJob, type QueueKeys } from "./jobs.ts";
import {
  countJobs,
  type FailedJob,
  type FailedOptions,
  type FailedSelection,
  failedJobs,
  type QueueCounts,
  resolveFailed,
} from "./queue-admin.ts";
import type { JobHandler } from "./run-job.ts";
import { Worker, type WorkOptions } from "./worker.ts";

/** A queue of jobs whose data is JSON, from `queue`. Adding and working need feature level 2. */
export class Queue<Data = unknown> {
  /** The name, with the prefix of its namespace. */
  readonly name: string;
  readonly #host: Host;
  readonly #keys: QueueKeys;

  /** @internal */
  constructor(host: Host, name: string) {
    this.name = name;
    this.#host = host;
    this.#keys = keysOfQueue(name);
  }

  /** Adds a job. `added` is false if the queue knows the id. */
  async add(
    data: Data,
    options: JobOptions & CallOptions = {},
  ): Promise<{ id: string; added: boolean }> {
    checkOptions(options, [...jobOptions, ...callOptions], "add");
    const { id, step } = newJob(this.#keys, { data, random: this.#host.random }, options);
    const { id: _id, delayMs: _delayMs, keepIdMs: _keepIdMs, ...limits } = options;
    const { results } = await this.#host.root.txn({ do: [step] }, limits);
    return { id, added: (results[0] as Scheduled).entries.length > 0 };
  }

  /**
   * Runs the handler for each job, until the worker is stopped. A job can be run more than once. What the handler writes through
   * `tx` is committed with the completion, exactly once.
   */
  work(handler: JobHandler<Data>, options: WorkOptions<Data> = {}): Promise<Worker> {
    return Worker.start(this.#host, this.#keys, handler as JobHandler, options as WorkOptions);
  }

  /** Returns the numbers of jobs. */
  counts(options: CallOptions = {}): Promise<QueueCounts> {
    return countJobs(this.#host.root, this.#keys, options);
  }

  /** Returns the jobs that have no attempt left, in the order of their ids. */
  failed(options: FailedOptions = {}): Promise<FailedJob<Data>[]> {
    return failedJobs(this.#host.root, this.#keys, options) as Promise<FailedJob<Data>[]>;
  }

  /** Puts a failed job at the end of the queue, with all its attempts; for `{ all: true }`, every one. Returns their number. */
  retry(id: string | { readonly all: true }, options: FailedSelection = {}): Promise<number> {
    return resolveFailed(this.#host.root, this.#keys, { call: "retry", id: idOrAll(id) }, options);
  }

  /** Deletes a failed job, or every one. Its id can be added again. Returns their number. */
  discard(id: string | { readonly all: true }, options: FailedSelection = {}): Promise<number> {
    return resolveFailed(
      this.#host.root,
      this.#keys,
      { call: "discard", id: idOrAll(id) },
      options,
    );
  }
}

/** An id that is undefined or null by mistake must not select all jobs. */
const idOrAll = (id: string | { readonly all: true }): string | null =>
  typeof id === "string" ? id : id?.all === true ? null : "";
