/**
 * The interface between a client and its recipes (features such as queues, mirrors and
 * transactions). The interface consists of the public calls, plus a clock and a random source that
 * tests can simulate. This file also contains timer helpers for recipes.
 */

import type { Clock } from "../../base/clock.ts";
import { millis, type Revision } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { StorePin } from "../../client/stores/known-store.ts";
import type { CallWindow } from "../../client/window/call-window.ts";
import { addAbortListener, removeAbortListener } from "../abort.ts";
import type { CallOptions } from "../calls.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { StoreSpace } from "../status.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import type { Workers } from "./disposal.ts";
import type { Latches } from "./latches.ts";

/** @internal */
export type PublicCalls = KeyCalls & {
  watch(options: WatchOptions): Watch;
  ttl(key: string, options: CallOptions): Promise<number | null>;
};

/** @internal */
export type Host = {
  /**
   * The client's methods, which add the client's namespace prefix to every key. `root` has the same
   * methods but does not add the prefix.
   */
  readonly boat: PublicCalls;
  readonly root: PublicCalls;
  /**
   * Returns a host whose calls all go to the same store. The first reply determines which store
   * that is. If the store is later replaced, for example by a restore, calls fail with the code
   * "replaced".
   */
  readonly inOneStore: (pin: StorePin) => Host;
  /** See `CallContext.run`. */
  readonly run: <T>(
    name: string,
    options: CallOptions,
    work: (host: Host) => Promise<T>,
  ) => Promise<T>;
  /** See `Client.onStoreReplaced`. */
  readonly onStoreReplaced: (listener: () => void) => () => void;
  /** See `Reconnection.after`. */
  readonly whenReconnected: (error: unknown, backoffMs: number) => Promise<void> | undefined;
  /** See `ClientMachine.onTimeSkipped`. */
  readonly onTimeSkipped: (listener: () => void) => () => void;
  /** The namespace prefix, or an empty string outside a namespace. */
  readonly prefix: string;
  readonly clock: Clock;
  readonly random: Random;
  /** See `ClientMachine.wait`. */
  readonly wait: <T>(promise: Promise<T>, nextChange?: () => Revision) => Promise<T>;
  readonly timeoutMs: number;
  /** See `Calls.startTimeoutMs`. */
  readonly startTimeoutMs: () => number | undefined;
  readonly window: CallWindow;
  /** Returns a lower bound on the cluster's feature level. */
  readonly level: () => number;
  /** Aborted when the client is closed. */
  readonly closed: AbortSignal;
  /** Identifies this machine and process as the holder of a lock or job. */
  readonly holder: string;
  /**
   * Returns the absolute key prefixes that the client may write, or an empty list if they could not
   * be determined.
   */
  readonly writablePrefixes: () => Promise<readonly string[]>;
  /** Returns this machine's wall-clock time in Unix milliseconds. */
  readonly unixMs: () => number;
  /** Returns the flags that a suggested CLI command needs to reach the cluster. */
  readonly clusterFlags?: () => readonly string[];
  /** See `querySpace`. */
  readonly readSpace?: (timeoutMs: number) => Promise<StoreSpace | null>;
  readonly latches: Latches;
  /** The client's queue workers, which `dispose` stops. */
  readonly workers: Workers;
};

/** @internal The delay before background work is first retried after an error (see retries.ts). */
export const retryMs = 1000;

/** @internal Schedules `call` to run after `ms`, and returns a function that cancels it. */
export const callAfter = (
  { clock }: Pick<Host, "clock">,
  ms: number,
  call: () => void,
): (() => void) =>
  Number.isFinite(ms)
    ? clock.scheduleAt(millis(clock.now() + Math.max(0, ms)), call)
    : () => undefined;

/**
 * @internal Invokes `call` when any of the signals aborts, or immediately if one already has.
 * Returns a function that removes the listeners.
 */
export function callOnAbort(
  signals: readonly (AbortSignal | undefined)[],
  call: () => void,
): () => void {
  for (const signal of signals) addAbortListener(signal, call);
  if (signals.some((signal) => signal?.aborted)) call();
  return () => {
    for (const signal of signals) removeAbortListener(signal, call);
  };
}

/**
 * @internal Waits until `ms` have passed, `signal` aborts, the client closes, or `until` settles.
 * Returns true only if `until` settled first.
 */
export async function sleep(
  host: Pick<Host, "clock" | "closed">,
  ms: number,
  {
    signal,
    until,
  }: { readonly signal?: AbortSignal | undefined; readonly until?: Promise<unknown> | undefined },
): Promise<boolean> {
  const cancels: (() => void)[] = [];
  const hasSettled = await new Promise<boolean>((resolve) => {
    const end = (): void => resolve(false);
    cancels.push(callAfter(host, ms, end), callOnAbort([signal, host.closed], end));
    until?.then(
      () => resolve(true),
      () => resolve(true),
    );
  });
  for (const cancel of cancels) cancel();
  return hasSettled;
}

/**
 * @internal Calls a user's listener without letting an exception interrupt the calling code. If the
 * listener throws, this function rethrows the error as an uncaught exception, as `EventTarget`
 * does.
 */
export function notify(listener: () => void): void {
  try {
    listener();
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
