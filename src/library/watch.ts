/** Watches, as the users of the library see them. */

import { nextRevision, previousRevision, type Revision } from "../base/ids.ts";
import { WatchStream } from "../platform/watch-stream.ts";
import { listAllKeys, storeLimits } from "../store/command.ts";
import { addAbortListener } from "./abort.ts";
import { checkFields, checkLimits } from "./arguments.ts";
import type { Calls } from "./calls.ts";
import { type Change, decodeKey, encodeKey, entryOf } from "./entry.ts";
import { BoatError, invalidOperationError, replyError, toRevision } from "./errors.ts";

/** Options of `watch`. */
export type WatchOptions = {
  /** Report only keys that begin with this text. */
  readonly prefix?: string;
  /** Report the changes after this revision. Default: those after the call. */
  readonly after?: number;
  /** Ends the loop. */
  readonly signal?: AbortSignal;
};

/** What `watch` returns. */
export type Watch = AsyncGenerator<Change, void>;

/** @internal */
export function watch(calls: Calls, options: WatchOptions): Watch {
  checkFields(options, ["prefix", "after", "signal"]);
  checkLimits(options);
  const { prefix = "", after, signal } = options;
  if (encodeKey(prefix).length > storeLimits.keyBytesMax)
    throw invalidOperationError("key-too-long");
  if (after !== undefined) {
    // The first reported revision must be valid, too.
    toRevision(after + 1);
    return changes(calls, Promise.resolve(toRevision(after)), options);
  }
  const start = currentRevision(calls, signal);
  calls.holdWritesUntil(start);
  return changes(calls, start, options);
}

async function* changes(
  calls: Calls,
  start: Promise<Revision>,
  { prefix = "", signal }: WatchOptions,
): AsyncGenerator<Change, void> {
  const signals = [calls.closed, ...(signal === undefined ? [] : [signal])];
  const hasEnded = (): boolean => signals.some(({ aborted }) => aborted);
  let from: Revision;
  try {
    from = await start;
  } catch (error) {
    if (hasEnded()) return;
    throw error;
  }
  const stream = await WatchStream.open(calls.currentTarget(), {
    prefix: encodeKey(prefix),
    from: nextRevision(from),
  });
  const close = () => stream.close();
  for (const one of signals) addAbortListener(one, close);
  try {
    while (!hasEnded()) {
      const update = await calls.machine.wait(
        stream.next(Number.POSITIVE_INFINITY),
        stream.nextRevision,
      );
      if (update.kind === "closed") return;
      if (update.kind === "silence") continue;
      if (update.kind !== "events") {
        const last = previousRevision(update.next);
        throw new BoatError(`the changes after revision ${last} are not available any more`, {
          code: update.kind,
          applied: "no",
        });
      }
      for (const { value, ...event } of update.events) {
        if (hasEnded()) return;
        yield value === null
          ? { type: "delete", key: decodeKey(event.key), revision: event.revision }
          : { type: "put", ...entryOf({ ...event, value }) };
      }
    }
  } finally {
    for (const one of signals) one.removeEventListener("abort", close);
    stream.close();
  }
}

async function currentRevision(calls: Calls, signal: AbortSignal | undefined): Promise<Revision> {
  const options = signal === undefined ? {} : { signal };
  const { reply } = await calls.read({ ...listAllKeys, limit: 1 }, options);
  if (reply.kind === "listed") return reply.revision;
  throw replyError(reply);
}
