/**
 * Keeps track of the calls to `Queue.result` that are waiting in this process, so that a worker
 * does not hold back a job that one of its own handlers is waiting for (worker/isolation.ts).
 *
 * The async context tells a handler's call from the calls of the rest of the application.
 */
import { AsyncLocalStorage } from "node:async_hooks";

/** @internal */
export type ResultWait = {
  readonly queue: string;
  /** When the wait began, on the local clock. */
  readonly since: number;
  /** The number of crashes of the awaited job. */
  readonly crashes: number;
};

type OnWait = (wait: ResultWait) => void;

const context = new AsyncLocalStorage<OnWait>();
const listeners = new Set<OnWait>();
const pending = new Set<ResultWait>();

/** @internal Returns the waits that have not ended yet. */
export const pendingResultWaits = (): ReadonlySet<ResultWait> => pending;

/**
 * @internal Registers a wait, and returns the function that ends it. Must be called in the async
 * context of the caller of `result`.
 */
export function beginResultWait(wait: ResultWait): () => void {
  pending.add(wait);
  const onWait = context.getStore();
  if (onWait !== undefined && listeners.has(onWait)) onWait(wait);
  return () => void pending.delete(wait);
}

/** @internal Runs a handler, and calls `onWait` whenever the handler begins to wait for a result. */
export async function observeResultWaits(handler: () => unknown, onWait: OnWait): Promise<unknown> {
  listeners.add(onWait);
  try {
    return await context.run(onWait, handler);
  } finally {
    listeners.delete(onWait);
  }
}
