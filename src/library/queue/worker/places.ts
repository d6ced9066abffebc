/** Keeps a worker's claims and results in order with the application's other calls. */
import { noDeadline } from "../../../base/ids.ts";
import { keysOfQueues } from "../../../client/window/footprint.ts";
import type { Guard } from "../../../client/window/guards.ts";
import { callOnAbort, type Host } from "../../recipes/host.ts";

/**
 * @internal Calls `send` once the earlier writes that it may not pass have been sent (passing.ts). It
 * stops waiting, and calls `send` anyway, if `signal` is aborted or the client discards those writes.
 */
export function whenPlaced<T>(
  { window, wait }: Pick<Host, "window" | "wait">,
  send: () => Promise<T>,
  signal: AbortSignal,
  job?: Guard,
): Promise<T> {
  let forget = (): void => undefined;
  const result = new Promise<T>((resolve) => {
    const onSend = (): void => resolve(send());
    const ticket = window.submit({
      operation: null,
      writtenKeys: keysOfQueues,
      guard: job,
      deadline: noDeadline,
      timeout: "fixed",
      onSend,
      onResult: onSend,
    });
    forget = callOnAbort([signal], () => window.cancel(ticket) && onSend());
  });
  return wait(result.finally(forget));
}
