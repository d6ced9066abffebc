/** What a recipe uses of its client: the public calls, and the time and the random numbers of its machine, which tests simulate. */

import type { Clock } from "../../base/clock.ts";
import { millis } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { StorePin } from "../../client/known-store.ts";
import type { Feature } from "../../connection/features.ts";
import { addAbortListener } from "../abort.ts";
import type { KeyCalls } from "../key-calls.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import type { Workers } from "./disposal.ts";
import type { Latches } from "./latches.ts";

/** @internal */
export type PublicCalls = KeyCalls & { watch(options: WatchOptions): Watch };

/** @internal */
export type Host = {
  /** The calls in the namespace, and those for the whole store. */
  readonly boat: PublicCalls;
  readonly root: PublicCalls;
  /** A host whose calls stay with the store of the first reply. In another store, they fail with the code "replaced". */
  readonly inOneStore: (pin: StorePin) => Host;
  /** See `Client.onStoreReplaced`. */
  readonly onStoreReplaced: (listener: () => void) => () => void;
  /** See `ClientMachine.onTimeSkipped`. */
  readonly onTimeSkipped: (listener: () => void) => () => void;
  /** Of the namespace. */
  readonly prefix: string;
  readonly clock: Clock;
  readonly random: Random;
  /** See `ClientMachine.wait`. */
  readonly wait: <T>(promise: Promise<T>) => Promise<T>;
  readonly timeoutMs: number;
  /** See `Calls.startTimeoutMs`. */
  readonly startTimeoutMs: () => number;
  /** Aborted when the client is closed. */
  readonly closed: AbortSignal;
  /** The host and the process, as locks and jobs name their holder. */
  readonly holder: string;
  /** Prefixes of the keys of the whole store that the client may write; empty while they are unknown. */
  readonly writablePrefixes: () => Promise<readonly string[]>;
  /** Whether the cluster has the feature, as far as the client knows. */
  readonly supports: (feature: Feature) => boolean;
  /** The time of day of this machine. */
  readonly unixMs: () => number;
  readonly latches: Latches;
  /** `dispose` of the client stops them. */
  readonly workers: Workers;
};

/** @internal Pause before background work is tried again after an error. */
export const retryMs = 1000;

/** @internal Calls the function after this time, unless the returned one is called before. */
export const callAfter = (
  { clock }: Pick<Host, "clock">,
  ms: number,
  call: () => void,
): (() => void) =>
  Number.isFinite(ms)
    ? clock.scheduleAt(millis(clock.now() + Math.max(0, ms)), call)
    : () => undefined;

/** @internal Calls the function when one of the signals is aborted, or has been, unless the returned one is called before. */
export function callOnAbort(
  signals: readonly (AbortSignal | undefined)[],
  call: () => void,
): () => void {
  for (const signal of signals) addAbortListener(signal, call);
  if (signals.some((signal) => signal?.aborted)) call();
  return () => {
    for (const signal of signals) signal?.removeEventListener("abort", call);
  };
}

/** @internal Waits for this time, or until the signal is aborted or the promise has settled. Returns whether the promise has. */
export async function sleep(
  host: Pick<Host, "clock" | "closed">,
  ms: number,
  {
    signal,
    until,
  }: { readonly signal?: AbortSignal | undefined; readonly until?: Promise<unknown> },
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

/** @internal An error of a listener does not end the recipe. It is uncaught, as with an `EventTarget`. */
export function notify(listener: () => void): void {
  try {
    listener();
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
