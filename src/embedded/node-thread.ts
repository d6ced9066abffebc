/**
 * The application's handle on the worker thread that runs its node (see worker.ts). If the node
 * fails, only that thread exits.
 */

import type { Worker } from "node:worker_threads";
import { startWorker } from "#start-worker";
import { withDataFlag } from "../base/data-flag.ts";
import { toSafeMessage } from "../base/safe-message.ts";
import { AbortError, type BoatError } from "../index.ts";
import { exportKeptInputs } from "../platform/input-file.ts";
import { lookupInTurn } from "../platform/resolve-host.ts";
import { type DirectClients, isBatch } from "./direct-route.ts";
import { toBoatError, withOptionNames } from "./errors.ts";
import { describeFailure } from "./failure.ts";
import type { Failure, FromNode, Results, Task, ToNode, WorkerData } from "./messages.ts";
import type { LogEntry, OpenOptions } from "./options.ts";

export type Listeners = Pick<OpenOptions, "log" | "signal">;

/**
 * The node behind an embedded client. The node runs in a worker thread, either in this process or
 * in another process that shares the data folder (see sharing/shared-node.ts).
 */
export type RunningNode = {
  /**
   * If the node fails after becoming ready, this promise resolves with the error. The data folder
   * is already unlocked at that point.
   */
  readonly failed: Promise<BoatError>;
  /**
   * Lets other callers of `open` use the node. Call it once the store has been checked or restored.
   */
  readonly admitOpeners: () => void;
  /**
   * Waits for the `lastWork` promise and then stops the node. A leader transfers its leadership
   * first. Resolves once the node has stopped, and never rejects.
   */
  readonly stop: (lastWork?: Promise<void>) => Promise<void>;
};

/**
 * The node threads that are still shutting down, by data folder. `close` returns before the node
 * has stopped, so the next `open` of the same folder has to wait for the old thread to release the
 * folder.
 */
const stoppingThreads = new Map<string, Promise<void>>();

export function printProblems({ level, message }: LogEntry): void {
  if (level !== "info") process.emitWarning(toSafeMessage(message), "RustyBoatWarning");
}

export class NodeThread implements RunningNode {
  readonly #clients: DirectClients | null;
  readonly #worker: Worker;
  readonly #folder: string;
  readonly #listeners: Listeners;
  readonly #ready = Promise.withResolvers<Results[keyof Results]>();
  readonly #failed = Promise.withResolvers<BoatError>();
  readonly #exited = Promise.withResolvers<void>();
  #isReady = false;
  /**
   * The reason why the thread is exiting: a failure, null for a clean stop, or undefined if no
   * reason has been reported yet.
   */
  #failure: Failure | null | undefined;

  private constructor(task: Task, listeners: Listeners, clients: DirectClients | null) {
    this.#clients = clients;
    this.#folder = task.settings.data;
    this.#listeners = listeners;
    // Do not pass on NODE_OPTIONS, because the application's flags could load instrumentation or
    // change how the worker's code is parsed. Also drop WATCH_REPORT_DEPENDENCIES. `node --watch`
    // sets this variable to make the runtime post its own messages from every thread.
    const { NODE_OPTIONS: _, WATCH_REPORT_DEPENDENCIES: __, ...env } = process.env;
    // Without this limit, the young generation alone would grow to 48 MiB on Node.js. The `smol`
    // option has a similar effect on Bun.
    const resourceLimits = { maxYoungGenerationSizeMb: 6 };
    const workerData: WorkerData = { ...task, inputs: exportKeptInputs("thread") };
    const options = { workerData, execArgv: [], env, name: "rusty-boat", resourceLimits };
    this.#worker = startWorker(Object.assign(options, { smol: true }));
    this.#worker.on("message", (message: FromNode) => this.#onMessage(message));
    this.#worker.on("error", (error) => this.#end(describeFailure(error)));
    this.#worker.on("exit", () => this.#onExit());
  }

  /**
   * Starts the thread, and resolves once the node is serving and connected to `clients`. On
   * failure, rejects with a BoatError after the thread has exited.
   */
  static async start<Call extends Task["call"]>(
    task: Task & { readonly call: Call },
    listeners: Listeners,
    clients: DirectClients | null = null,
  ): Promise<{ readonly thread: NodeThread; readonly result: Results[Call] }> {
    const { signal } = listeners;
    await stoppingThreads.get(task.settings.data);
    throwIfAborted(signal);
    const thread = NodeThread.#create(task, listeners, clients);
    const stop = (): void => void thread.stop();
    signal?.addEventListener("abort", stop);
    try {
      return { thread, result: (await thread.#ready.promise) as Results[Call] };
    } finally {
      signal?.removeEventListener("abort", stop);
      if (signal?.aborted === true) await thread.stop();
      throwIfAborted(signal);
    }
  }

  static #create(task: Task, listeners: Listeners, clients: DirectClients | null): NodeThread {
    try {
      return new NodeThread(task, listeners, clients);
    } catch (error) {
      throw toBoatError(describeFailure(error), task.settings.data);
    }
  }

  get failed(): Promise<BoatError> {
    return this.#failed.promise;
  }

  admitOpeners(): void {
    this.#post({ kind: "admit-openers" });
  }

  async stop(lastWork?: Promise<void>): Promise<void> {
    const { promise } = this.#exited;
    if (this.#failure === undefined) stoppingThreads.set(this.#folder, promise);
    if (lastWork !== undefined) await lastWork;
    this.#post({ kind: "stop" });
    return promise;
  }

  readonly #post = (message: ToNode, transfer?: ArrayBuffer[]): void => {
    if (this.#failure === undefined) this.#worker.postMessage(message, transfer);
  };

  /**
   * Handles a message from the node's thread. Unknown messages are ignored, since they come from
   * the runtime or from a tool that the runtime loaded into the thread.
   */
  #onMessage(message: FromNode | null): void {
    if (isBatch(message)) return this.#clients?.receive(message);
    switch (message?.kind) {
      case "log":
        return this.#log({
          level: message.level,
          message: withDataFlag(withOptionNames(message.message), this.#folder),
        });
      case "ready":
        this.#isReady = true;
        this.#connect(message.result);
        return this.#ready.resolve(message.result);
      case "lookup":
        return void lookupInTurn(message.host).then((addresses) =>
          this.#post({ kind: "resolved", host: message.host, addresses }),
        );
      case "stopped":
        return this.#end(message.failure);
      default:
        return;
    }
  }

  #connect(result: Results[keyof Results]): void {
    if (typeof result === "boolean" || result.kind !== "serving") return;
    const { access, direct } = result;
    const own = access.nodes.filter(({ id }) => id === direct.node.node);
    const addresses = access.hasPort ? own.map(({ address }) => address) : null;
    this.#clients?.connect(direct, addresses, { postMessage: this.#post });
  }

  /**
   * Records why the node stopped, and terminates the thread. A pending join request could otherwise
   * keep the thread alive.
   */
  #end(failure: Failure | null): void {
    if (this.#failure === undefined) this.#failure = failure;
    void this.#worker.terminate();
  }

  /**
   * Handles the thread's exit. A failure is not reported until the thread has exited, so that the
   * application can reopen the folder as soon as the report arrives.
   */
  #onExit(): void {
    const unexplained = describeFailure(new Error("the node's thread has exited"));
    if (this.#failure === undefined) this.#failure = unexplained;
    if (stoppingThreads.get(this.#folder) === this.#exited.promise)
      stoppingThreads.delete(this.#folder);
    this.#exited.resolve();
    const cause = toBoatError(this.#failure ?? unexplained, this.#folder);
    if (!this.#isReady) return this.#ready.reject(cause);
    if (this.#failure !== null) this.#failed.resolve(cause);
  }

  #log(entry: LogEntry): void {
    (this.#listeners.log ?? printProblems)(entry);
  }
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted !== true) return;
  const details = { code: "aborted", applied: "no", cause: signal.reason } as const;
  throw new AbortError("open was aborted", details);
}
