/** Tells a worker of cancellations, pauses, new schedules and restored keys, by a watch on the keys `signal…` of its queue. */
import type { Entry } from "../../../entry.ts";
import { type Host, retryMs, sleep } from "../../host.ts";
import type { QueueKeys, Signal } from "../jobs.ts";

type SignalsOptions = {
  readonly after: number;
  readonly signal: AbortSignal;
  /** After an interruption, it is called with an empty signal. */
  readonly onSignal: (signal: Signal, revision: number) => void;
};

/** @internal A signal can be missed. The store still refuses what a cancelled job writes, and the next renewal aborts it. */
export async function followSignals(
  host: Host,
  keys: QueueKeys,
  { after, signal, onSignal }: SignalsOptions,
): Promise<void> {
  for (
    let start: { readonly after?: number } = { after };
    !signal.aborted && !host.closed.aborted;
    start = {}
  ) {
    try {
      const watch = host.root.watch({ prefix: keys.signal, ...start, signal, atLeader: true });
      if (start.after === undefined)
        watch.ready.then(
          () => onSignal({}, 0),
          () => undefined,
        );
      for await (const change of watch)
        if (change.type === "put") onSignal(parseSignal(change), change.revision);
    } catch {
      // The requests for jobs report why the cluster does not answer.
    }
    await sleep(host, retryMs, { signal });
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
