/**
 * The calls that write with several requests, such as `transact` and `addMany`. Each request knows
 * only its own outcome, so the call keeps track of what all of them have changed. Between two
 * requests, the client's window does not know that the call is unfinished, so `dispose` waits here.
 *
 *     running ──▶ succeeded
 *        └──────▶ failed      sends no further writes
 */
import { assert } from "../base/assert.ts";
import { forwardCode } from "../base/error-codes.ts";
import { pluralize } from "../base/plural.ts";
import type { Committed } from "../connection/connection.ts";
import type { Operation } from "../operations/command.ts";
import { hasChangedStore } from "../operations/declarations.ts";
import { AddManyError, BoatError, errorClassOf } from "./errors.ts";
import { warn } from "./warnings.ts";

/** @internal What a call has done so far, and how its caller can finish the work after an error. */
export type Progress = { readonly done: string; readonly advice: string };

/** @internal A call that has failed although it has made some of its changes, or may have. */
export type PartialChange = {
  readonly done: string;
  /** False if the call's only changes have an unknown outcome. */
  readonly hasChanged: boolean;
  /** The error of the request that failed. */
  readonly stoppedBy: BoatError;
};

const partialChanges = new WeakMap<BoatError, PartialChange>();

/** @internal Returns what a call had done before it failed with this error, if anything. */
export const partialChangeOf = (error: unknown): PartialChange | undefined =>
  error instanceof BoatError ? partialChanges.get(error) : undefined;

const unreportedProgress: Progress = {
  done: "some of its changes may have been made",
  advice: "check the result before you call again",
};

type State =
  | { readonly kind: "running" | "succeeded" }
  | { readonly kind: "failed"; readonly error: unknown; readonly onWritesEnded: () => void };

const running: State = { kind: "running" };
const succeeded: State = { kind: "succeeded" };

/** @internal */
export class RunningCall {
  readonly name: string;
  progress: Progress | null = null;
  #state: State = running;
  #hasChanged = false;
  #writesInFlight = 0;
  /** The errors of the writes whose outcome is unknown. */
  readonly #unsettled: BoatError[] = [];

  constructor(name: string) {
    this.name = name;
  }

  /** Sends one of the call's writes, and records its outcome. */
  async write(operation: Operation, send: () => Promise<Committed>): Promise<Committed> {
    // The call's error describes all of its changes, so a parallel step must not add one later.
    if (this.#state.kind === "failed") throw this.#state.error;
    this.#writesInFlight += 1;
    try {
      const committed = await send();
      this.#hasChanged ||= hasChangedStore(operation, committed.reply);
      return committed;
    } catch (error) {
      if (error instanceof BoatError && error.applied === "unknown") this.#unsettled.push(error);
      throw error;
    } finally {
      this.#endWrite();
    }
  }

  #endWrite(): void {
    this.#writesInFlight -= 1;
    if (this.#writesInFlight === 0 && this.#state.kind === "failed") this.#state.onWritesEnded();
  }

  succeed(): void {
    assert(this.#state.kind === "running", "a call ends once");
    this.#state = succeeded;
  }

  /** Waits for the writes in flight, and returns an error that describes the whole call. */
  async fail(error: unknown): Promise<unknown> {
    assert(this.#state.kind === "running", "a call ends once");
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#state = { kind: "failed", error, onWritesEnded: resolve };
    if (this.#writesInFlight > 0) await promise;
    return error instanceof BoatError && !this.#isDescribedBy(error) ? this.#widen(error) : error;
  }

  #isDescribedBy(error: BoatError): boolean {
    if (error instanceof AddManyError) return true;
    if (this.#hasChanged) return false;
    return error.applied === "no" ? this.#unsettled.length === 0 : this.progress === null;
  }

  #widen(stoppedBy: BoatError): BoatError {
    const hasChanged = this.#hasChanged;
    const { done, advice } = this.progress ?? unreportedProgress;
    const settle = async (): Promise<{ applied: boolean }> => {
      const outcomes = await Promise.all(this.#unsettled.map((write) => write.settle()));
      return { applied: hasChanged || outcomes.some(({ applied }) => applied) };
    };
    const ErrorClass = errorClassOf(stoppedBy);
    const error = new ErrorClass(`${this.name}: ${done}; ${advice}: ${stoppedBy.message}`, {
      code: forwardCode(stoppedBy.code),
      applied: "unknown",
      // The cause of an `AbortError` is the signal's reason.
      cause: stoppedBy.cause ?? stoppedBy,
      settle,
    });
    partialChanges.set(error, { done, hasChanged, stoppedBy });
    return error;
  }
}

/** @internal The calls of one client that have not ended. */
export class RunningCalls {
  readonly #results = new Map<RunningCall, Promise<unknown>>();

  get isEmpty(): boolean {
    return this.#results.size === 0;
  }

  add(call: RunningCall, result: Promise<unknown>): void {
    this.#results.set(call, result);
  }

  remove(call: RunningCall): void {
    this.#results.delete(call);
  }

  /** Resolves when the calls that are running now have ended. */
  settled(): Promise<unknown> {
    return Promise.allSettled(this.#results.values());
  }

  /**
   * Warns about the calls that have not failed although the client is closed. The process may exit
   * before they do, for example if the callback of `transact` is still running.
   */
  warnAboutUnfinished(): void {
    if (this.isEmpty) return;
    const names = [...new Set(Array.from(this.#results.keys(), ({ name }) => `\`${name}\``))];
    warn(
      "write-unfinished",
      `\`dispose\` closed the client during ${pluralize(this.#results.size, "call")} of ${names.join(", ")}, whose remaining writes are not applied`,
      "To wait longer, pass a longer `timeoutMs` to `dispose`.",
    );
    this.#results.clear();
  }
}
