/** Helpers for canceling calls with an `AbortSignal`. */
import { setMaxListeners } from "node:events";

/**
 * Adds an abort listener and lifts the signal's listener limit. Any number of calls may share one
 * signal. If the limit stayed in place, Node.js would warn of a memory leak once the signal had
 * more than ten listeners.
 */
export function addAbortListener(signal: AbortSignal | undefined, listener: () => void): void {
  if (signal === undefined) return;
  try {
    setMaxListeners(0, signal);
  } catch {
    // `setMaxListeners` throws if the signal comes from jsdom or a polyfill. Such signals have no
    // listener limit anyway.
  }
  signal.addEventListener("abort", listener);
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
    const onAbort = (): void => reject(toError());
    addAbortListener(signal, onAbort);
    promise.finally(() => signal.removeEventListener("abort", onAbort)).then(resolve, reject);
  });
}
