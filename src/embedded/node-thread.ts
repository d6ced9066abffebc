/** The application's side of the thread in which its node runs (worker.ts). A failure of the node ends only that thread. */
import type { Worker } from "node:worker_threads";
import { startWorker } from "#start-worker";
import { unreachable } from "../base/assert.ts";
import { AbortError, BoatError } from "../index.ts";
import { deferred } from "../platform/deferred.ts";
import { toBoatError, withOptionNames } from "./errors.ts";
import { describeFailure } from "./failure.ts";
import type { Failure, FromNode, Results, Task, ToNode } from "./messages.ts";
import type { LogEntry, OpenOptions } from "./options.ts";
import { ClientNetwork } from "./thread-network.ts";

type Listeners = Pick<OpenOptions, "log" | "onFailure" | "signal">;

/** `close` does not wait for the node. So `open` waits for the thread that still has its folder. */
const stoppingThreads = new Map<string, Promise<void>>();

export function printProblems({ level, message }: LogEntry): void {
  if (level !== "info") process.emitWarning(message, "RustyBoatWarning");
}

export class NodeThread {
  readonly network = new ClientNetwork((message, transfer) => this.#post(message, transfer));
  readonly #worker: Worker;
  readonly #folder: string;
  readonly #listeners: Listeners;
  readonly #ready = deferred<Results[keyof Results]>();
  readonly #failed = deferred<BoatError>();
  readonly #exited = deferred<void>();
  #isReady = false;
  /** undefined: the thread has not said why it ends. */
  #failure: Failure | null | undefined;

  private constructor(task: Task, listeners: Listeners) {
    this.#folder = task.settings.data;
    this.#listeners = listeners;
    // Without the application's flags, which can load its instrumentation, or change how the program is read.
    const { NODE_OPTIONS: _, ...env } = process.env;
    this.#worker = startWorker({ workerData: task, execArgv: [], env, name: "rusty-boat" });
    this.#worker.on("message", (message: FromNode) => this.#onMessage(message));
    this.#worker.on("error", (error) => this.#end(describeFailure(error)));
    this.#worker.on("exit", () => this.#onExit());
  }

  /** Resolves when the node serves. Otherwise it rejects with a BoatError, after the thread has ended. */
  static async start<Call extends Task["call"]>(
    task: Task & { readonly call: Call },
    listeners: Listeners,
  ): Promise<{ readonly thread: NodeThread; readonly result: Results[Call] }> {
    const { signal } = listeners;
    await stoppingThreads.get(task.settings.data);
    throwIfAborted(signal);
    const thread = NodeThread.#create(task, listeners);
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

  static #create(task: Task, listeners: Listeners): NodeThread {
    try {
      return new NodeThread(task, listeners);
    } catch (error) {
      throw toBoatError(describeFailure(error), task.settings.data);
    }
  }

  /** Resolves if the node fails after it was ready. */
  get failed(): Promise<BoatError> {
    return this.#failed.promise;
  }

  /** After `lastWork`, a leader hands over its leadership. Resolves when both have ended, and never rejects. */
  async stop(lastWork?: Promise<void>): Promise<void> {
    const { promise } = this.#exited;
    if (this.#failure === undefined) stoppingThreads.set(this.#folder, promise);
    if (lastWork !== undefined) await lastWork;
    this.#post({ kind: "stop" });
    return promise;
  }

  #post(message: ToNode, transfer: ArrayBuffer[] = []): void {
    if (this.#failure === undefined) this.#worker.postMessage(message, transfer);
  }

  #onMessage(message: FromNode): void {
    switch (message.kind) {
      case "datagrams":
        return this.network.receive(message);
      case "log":
        return this.#log({ level: message.level, message: withOptionNames(message.message) });
      case "ready":
        this.#isReady = true;
        return this.#ready.resolve(message.result);
      case "stopped":
        return this.#end(message.failure);
      default:
        return unreachable(message);
    }
  }

  /** A request to join can still be under way, and would keep the thread alive. */
  #end(failure: Failure | null): void {
    if (this.#failure === undefined) this.#failure = failure;
    void this.#worker.terminate();
  }

  /** The application learns of a failure only now, so that it can open the folder again at once. */
  #onExit(): void {
    const unexplained = describeFailure(new Error("the thread of the node has ended"));
    if (this.#failure === undefined) this.#failure = unexplained;
    if (stoppingThreads.get(this.#folder) === this.#exited.promise)
      stoppingThreads.delete(this.#folder);
    this.#exited.resolve();
    const cause = toBoatError(this.#failure ?? unexplained, this.#folder);
    if (!this.#isReady) return this.#ready.reject(cause);
    if (this.#failure === null) return;
    const message = `the embedded node has failed: ${cause.message}`;
    const error = new BoatError(message, { code: "node-failed", applied: "no", cause });
    this.#failed.resolve(error);
    // In a later turn, when the client is closed, and where an exception is the application's own.
    setImmediate(() => {
      this.#log({ level: "error", message });
      this.#listeners.onFailure?.(error);
    });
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
