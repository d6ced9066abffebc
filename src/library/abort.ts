/** Signals that end calls. */
import { setMaxListeners } from "node:events";

/** Any number of calls may use one signal. Node.js would take more than ten listeners for a memory leak. */
export function addAbortListener(signal: AbortSignal | undefined, listener: () => void): void {
  if (signal === undefined) return;
  try {
    setMaxListeners(0, signal);
  } catch {
    // The signal is that of jsdom or of a polyfill, which does not count its listeners.
  }
  signal.addEventListener("abort", listener);
}

/** Whether the value has all that the library uses of a signal. Those of jsdom and of polyfills are no instances of `AbortSignal`. */
export function isSignal(value: unknown): value is AbortSignal {
  const signal = value as Partial<AbortSignal> | null | undefined;
  return (
    typeof signal?.aborted === "boolean" &&
    typeof signal.addEventListener === "function" &&
    typeof signal.removeEventListener === "function"
  );
}

/** Settles like the promise, or rejects with this error if the signal is aborted before. */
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
