/** Helpers for canceling calls with an `AbortSignal`. */
import { setMaxListeners } from "node:events";

type Listeners = { readonly all: Set<() => void>; readonly dispatch: () => void };

/**
 * Any number of calls may share one signal, so they also share one listener on it. An `EventTarget`
 * searches its listeners whenever one is added, which would make a burst take quadratic time.
 */
const listenersBySignal = new WeakMap<AbortSignal, Listeners>();

export function addAbortListener(signal: AbortSignal | undefined, listener: () => void): void {
  if (signal === undefined) return;
  const known = listenersBySignal.get(signal);
  if (known !== undefined) return void known.all.add(listener);
  try {
    // Node.js warns of a memory leak once a signal has more than ten listeners.
    setMaxListeners(0, signal);
  } catch {
    // `setMaxListeners` throws if the signal comes from jsdom or a polyfill. Such signals have no
    // listener limit anyway.
  }
  const all = new Set([listener]);
  const dispatch = (): void => {
    for (const one of [...all]) if (all.has(one)) one();
  };
  listenersBySignal.set(signal, { all, dispatch });
  signal.addEventListener("abort", dispatch);
}

export function removeAbortListener(signal: AbortSignal | undefined, listener: () => void): void {
  const known = signal && listenersBySignal.get(signal);
  if (signal === undefined || known === undefined) return;
  known.all.delete(listener);
  if (known.all.size > 0) return;
  listenersBySignal.delete(signal);
  signal.removeEventListener("abort", known.dispatch);
}

/**
 * Returns whether the value has all the `AbortSignal` members that the library uses. `instanceof`
 * would reject signals from jsdom and polyfills.
 */
export function isSignal(value: unknown): value is AbortSignal {
  const signal = value as Partial<AbortSignal> | null | undefined;
  return (
    typeof signal?.aborted === "boolean" &&
    typeof signal.addEventListener === "function" &&
    typeof signal.removeEventListener === "function"
  );
}

/** Settles the same way as `promise`, or rejects with `toError()` if the signal aborts first. */
export function untilAborted<T>(
  promise: Promise<T>,
  signal: AbortSignal,
  toError: () => Error,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => {
      removeAbortListener(signal, onAbort);
      reject(toError());
    };
    addAbortListener(signal, onAbort);
    promise.finally(() => removeAbortListener(signal, onAbort)).then(resolve, reject);
  });
}
