/**
 * Watches a queue's `signal` keys to notify a worker of cancellations, pauses, schedule changes and
 * restores.
 */
import type { Entry } from "../../entry.ts";
import { type Host, retryMs, sleep } from "../../host/host.ts";
import { Retries } from "../../host/retries.ts";
import type { QueueKeys, Signal } from "../jobs.ts";

type SignalsOptions = {
  readonly after: number;
  readonly signal: AbortSignal;
  /**
   * Called for each notification written to the queue's `signal` key. The callback also receives an
   * empty `Signal` whenever the watch on that key restarts after an interruption.
   */
  readonly onSignal: (signal: Signal, revision: number) => void;
  /** Called if the watch keeps failing. */
  readonly onError: (error: unknown) => void;
};

/**
 * @internal Passes a queue's notifications, such as job cancellations, to `onSignal` until `signal`
 * is aborted. It is safe if a cancellation is missed: the store still rejects the canceled job's
 * writes, and the worker aborts the job at its next lease renewal.
 */
export async function followSignals(
  host: Host,
  keys: QueueKeys,
  { after, signal, onSignal, onError }: SignalsOptions,
): Promise<void> {
  const retries = new Retries(host.clock);
  for (
    let start: { readonly after?: number } = { after };
    !signal.aborted && !host.closed.aborted;
    start = {}
  ) {
    let delayMs = retryMs;
    let until: Promise<void> | undefined;
    try {
      const watch = host.root.watch({ prefix: keys.signal, ...start, signal, atLeader: true });
      if (start.after === undefined)
        watch.ready.then(
          () => onSignal({}, 0),
          () => undefined,
        );
      for await (const change of watch) {
        retries.onSuccess();
        if (change.type !== "put") continue;
        const isRestored = change.key === keys.restored;
        onSignal(isRestored ? { isRestored } : parseSignal(change), change.revision);
      }
    } catch (error) {
      delayMs = retries.onFailure();
      until = host.whenReconnected(error, delayMs);
      if (retries.isPersistent && !signal.aborted) onError(error);
    }
    await sleep(host, delayMs, { signal, until });
  }
}

function parseSignal(entry: Entry): Signal {
  try {
    const signal = entry.json<Signal>();
    return Array.isArray(signal.cancelled ?? []) ? signal : {};
  } catch {
    return {};
  }
}
