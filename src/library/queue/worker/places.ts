/** Keeps a worker's claims and results in order with the application's writes. */
import { noDeadline } from "../../../base/ids.ts";
import type { Guard } from "../../../client/window/guards.ts";
import type { Operation } from "../../../operations/command.ts";
import { encodeKey } from "../../entry.ts";
import { callOnAbort, type Host } from "../../host/host.ts";
import { addPrefix } from "../../namespace.ts";
import { type AnyTxnStep, encodeTransaction } from "../../transaction.ts";

type WindowHost = Pick<Host, "window" | "wait">;

/** `last` has the writes of the job's `tx`, if there are any. */
type JobEnd = { readonly job: Guard; readonly last: Operation | undefined };

/** @internal Returns the writes of a job's `tx` as the window sees them. */
export const operationOf = (
  { prefix }: Host,
  steps: readonly AnyTxnStep[],
): Operation | undefined =>
  steps.length === 0 ? undefined : addPrefix(encodeKey(prefix), encodeTransaction({ do: steps }));

/**
 * @internal Resolves once the small writes that are waiting have been sent or discarded, or once
 * `signal` is aborted.
 */
export function whenPlaced({ window, wait }: WindowHost, signal: AbortSignal): Promise<void> {
  let forget = (): void => undefined;
  const placed = new Promise<void>((resolve) => {
    const onEnd = (): void => resolve();
    const place = window.reserve({
      deadline: noDeadline,
      timeout: "fixed",
      onSend: onEnd,
      onResult: onEnd,
    });
    forget = callOnAbort([signal], () => window.cancel(place) && onEnd());
  });
  return wait(placed.finally(forget));
}

/**
 * @internal Calls `send` once the writes that the application has made during the job can no longer
 * take effect, and the earlier calls on the keys of `last` have ended. It stops waiting, and calls
 * `send` anyway, if `signal` is aborted.
 */
export function afterWritesOf<T>(
  { window, wait }: WindowHost,
  { job, last, signal }: JobEnd & { readonly signal: AbortSignal },
  send: () => Promise<T>,
): Promise<T> {
  let forget = (): void => undefined;
  const result = new Promise<T>((resolve) => {
    const onDone = (): void => {
      forget();
      resolve(send());
    };
    const stopWaiting = window.afterWrites(job, onDone, last);
    forget = callOnAbort([signal], () => {
      stopWaiting();
      resolve(send());
    });
  });
  return wait(result);
}
