/**
 * What all requests of one call have in common: their signal and timeout, their priority, and the
 * store that they go to. A context sends requests with these settings, so the code of a call need
 * not pass them along. A public call of one request has no context.
 */
import { assert } from "../base/assert.ts";
import type { StorePin } from "../client/stores/known-store.ts";
import type { Committed } from "../connection/connection.ts";
import type { Operation } from "../operations/command.ts";
import { isReadOperation } from "../operations/declarations.ts";
import {
  type CallOptions,
  limitsIn,
  type ReadOptions,
  type Requests,
  type SendOptions,
} from "./calls.ts";
import { type Progress, RunningCall, type RunningCalls } from "./running-calls.ts";

/**
 * @internal With a `pin`, the first reply determines the store, and later requests fail with the
 * code "replaced" if a restore has replaced it.
 */
type RequestSettings = Pick<
  SendOptions,
  "pin" | "levelMin" | "isUrgent" | "isBackground" | "followsWrites" | "isClaim"
>;

/** @internal A request's own signal and timeout take precedence over those of its context. */
export type ContextSettings = RequestSettings &
  CallOptions & {
    /**
     * Set for requests that only support a call, such as a reservation and its release. They do not
     * count as the call's changes, and its signal and timeout do not apply to them.
     */
    readonly isAuxiliary?: true;
  };

type Scope = {
  readonly settings: RequestSettings;
  readonly limits: CallOptions;
  readonly call: RunningCall | null;
};

const noLimits: CallOptions = {};
const outermost: Scope = { settings: {}, limits: noLimits, call: null };

/** @internal */
export class CallContext implements Requests {
  readonly #requests: Requests;
  /** Null if nothing waits for the calls, as on the command line and in the web UI. */
  readonly #runningCalls: RunningCalls | null;
  readonly #scope: Scope;

  constructor(requests: Requests, runningCalls: RunningCalls | null, scope: Scope = outermost) {
    this.#requests = requests;
    this.#runningCalls = runningCalls;
    this.#scope = scope;
  }

  get pin(): StorePin | undefined {
    return this.#scope.settings.pin;
  }

  /** Returns a context in the same call, in which these settings replace the current ones. */
  within({ signal, timeoutMs, isAuxiliary, ...added }: ContextSettings): CallContext {
    const { settings, limits, call } = this.#scope;
    const outer = isAuxiliary ? noLimits : limits;
    return new CallContext(this.#requests, this.#runningCalls, {
      settings: { ...settings, ...added },
      limits: {
        ...outer,
        ...(signal !== undefined && { signal }),
        ...(timeoutMs !== undefined && { timeoutMs }),
      },
      call: isAuxiliary ? null : call,
    });
  }

  /**
   * Runs a call that writes with several requests, all of which go to one store. `dispose` waits for
   * the call, and its error covers all of its writes. `work` must validate `options`.
   */
  async run<T>(
    name: string,
    options: CallOptions,
    work: (context: CallContext) => Promise<T>,
  ): Promise<T> {
    const { settings, call: outerCall } = this.#scope;
    assert(outerCall === null, "a call does not run inside another one");
    const call = new RunningCall(name);
    const context = new CallContext(this.#requests, this.#runningCalls, {
      settings: { pin: {}, ...settings },
      limits: limitsIn(options ?? noLimits),
      call,
    });
    try {
      const working = work(context);
      this.#runningCalls?.add(call, working);
      const result = await working;
      call.succeed();
      return result;
    } catch (error) {
      throw await call.fail(error);
    } finally {
      this.#runningCalls?.remove(call);
    }
  }

  /** Records what the running call has done so far, for the error with which it may fail. */
  report(progress: Progress): void {
    const { call } = this.#scope;
    if (call !== null) call.progress = progress;
  }

  read(operation: Operation, options: ReadOptions, how?: SendOptions): Promise<Committed> {
    const { settings, limits } = this.#scope;
    return this.#requests.read(operation, { ...limits, ...options }, { ...how, ...settings });
  }

  send(operation: Operation, options: CallOptions, how?: SendOptions): Promise<Committed> {
    const { settings, limits, call } = this.#scope;
    const send = (): Promise<Committed> =>
      this.#requests.send(operation, { ...limits, ...options }, { ...how, ...settings });
    return call === null || isReadOperation(operation) ? send() : call.write(operation, send);
  }
}
