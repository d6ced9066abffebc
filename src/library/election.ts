/** Reads the leader of an election, either once (`leader`) or after every change (`observe`). */

import { emptyBytes } from "../base/bytes.ts";
import { nextRevision } from "../base/ids.ts";
import { LockQueue, listQueueOperation, queuePrefix } from "../client/locks/lock-queue.ts";
import type { ListedReply } from "../client/pages.ts";
import { joinPages, readPages } from "../connection/pages.ts";
import type { KeyVersion, ListOperation } from "../operations/command.ts";
import { addAbortListener, removeAbortListener } from "./abort.ts";
import { checkFlag, checkOptions, checkRevision } from "./arguments.ts";
import { withStack } from "./call-stack.ts";
import { type Calls, type ReadOptions, readOptions } from "./calls.ts";
import { entryOf } from "./entry.ts";
import { hasCode, replyError, toRevision } from "./errors.ts";
import { checkLockNameLength, checkNameType } from "./holdings.ts";
import { endError } from "./watch.ts";

/** Options for `observe`. */
export type ObserveOptions = {
  /** Ends the iteration when aborted. */
  readonly signal?: AbortSignal;
};

/** @internal */
export async function leader(
  calls: Calls,
  name: string,
  options: ReadOptions,
): Promise<string | null> {
  checkLockNameLength({ kind: "elect", name }, "leader");
  checkNameType(name, "leader");
  checkOptions(options, readOptions, "leader");
  checkFlag(options.linearizable ?? undefined, { call: "leader", name: "linearizable" });
  checkRevision(options.at ?? 0, { call: "leader", name: "at" });
  return candidateOf((await readQueue(calls, name, options)).first);
}

/** @internal */
export function observe(
  calls: Calls,
  name: string,
  options: ObserveOptions,
): AsyncGenerator<string | null, void> {
  checkLockNameLength({ kind: "elect", name }, "observe");
  checkNameType(name, "observe");
  checkOptions(options, ["signal"], "observe");
  const end = new AbortController();
  const generator = untilEnded(
    leaders(calls, name, end.signal),
    end,
    [calls.closed, options.signal],
    () => calls.throwIfFailed(),
  );
  // A generator does not process `return` or `throw` until a pending `next` has finished. Here,
  // `next` would not finish until the leader changed. The wrappers below therefore abort `end`
  // first, which makes a pending `next` finish immediately.
  const finish = generator.return.bind(generator);
  const fail = generator.throw.bind(generator);
  generator.return = (value) => {
    end.abort();
    return finish(value);
  };
  generator.throw = (error) => {
    end.abort();
    return fail(error);
  };
  return generator;
}

/** Yields from `items`, and stops as soon as `end` or one of `signals` is aborted. */
async function* untilEnded<T>(
  items: AsyncIterable<T>,
  end: AbortController,
  signals: readonly (AbortSignal | undefined)[],
  onEnd: () => void,
): AsyncGenerator<T, void> {
  const abort = (): void => end.abort();
  if (signals.some((signal) => signal?.aborted)) return onEnd();
  for (const signal of signals) addAbortListener(signal, abort);
  try {
    for await (const item of items) {
      if (end.signal.aborted) return;
      yield item;
    }
  } catch (error) {
    if (!end.signal.aborted) throw error;
  } finally {
    for (const signal of signals) removeAbortListener(signal, abort);
    onEnd();
  }
}

async function* leaders(
  calls: Calls,
  name: string,
  signal: AbortSignal,
): AsyncGenerator<string | null, void> {
  let queue = await readQueue(calls, name, { signal });
  yield candidateOf(queue.first);
  while (!signal.aborted) {
    yield* changesOfLeader(calls, queue, signal);
    // The watch cannot continue, because the history was compacted or the store was replaced. The
    // best we can do is report the current leader.
    const known = queue.first;
    queue = await readQueueAgain(calls, name, signal);
    const leader = candidateOf(queue.first);
    if (queue.first?.revision !== known?.revision || leader !== candidateOf(known)) yield leader;
  }
}

/**
 * Yields each new leader. Ends when the signal is aborted, the store is replaced, or the history
 * that the watch needs has been compacted.
 */
async function* changesOfLeader(
  calls: Calls,
  queue: LockQueue,
  signal: AbortSignal,
): AsyncGenerator<string | null, void> {
  const { prefix, revision } = queue;
  const stream = calls.client.watch({ prefix, from: nextRevision(revision) });
  const close = (): void => stream.close();
  addAbortListener(signal, close);
  try {
    while (!signal.aborted) {
      const next = stream.next(Number.POSITIVE_INFINITY);
      const update = await calls.machine.wait(next, () => stream.nextRevision);
      if (update.kind === "closed" || update.kind === "compacted") return;
      if (update.kind === "replaced" && update.by.kind !== "older-store") return;
      if (update.kind === "silence") continue;
      if (update.kind !== "events") throw endError(update, calls);
      for (const change of queue.apply(update.events)) yield candidateOf(change.leader);
    }
  } finally {
    removeAbortListener(signal, close);
    close();
  }
}

async function readQueue(calls: Calls, name: string, options: ReadOptions): Promise<LockQueue> {
  const prefix = queuePrefix({ kind: "elect", name });
  const pin = {};
  const read = async (operation: ListOperation): Promise<ListedReply> => {
    const { reply } = await withStack(calls.read(operation, options, { pin }));
    if (reply.kind !== "listed") throw replyError(reply);
    return reply;
  };
  const first = { ...listQueueOperation(prefix), revision: toRevision(options.at ?? 0) };
  return new LockQueue(prefix, await joinPages(readPages(read, first)));
}

/**
 * Rereads the election's queue without a timeout, because a running observer should wait out an
 * outage rather than fail.
 */
async function readQueueAgain(calls: Calls, name: string, signal: AbortSignal): Promise<LockQueue> {
  for (;;) {
    try {
      return await readQueue(calls, name, { signal, timeoutMs: Number.POSITIVE_INFINITY });
    } catch (error) {
      if (!hasCode(error, "revision-unavailable", "replaced")) throw error;
    }
  }
}

const candidateOf = (entry: KeyVersion | undefined): string | null =>
  entry === undefined ? null : entryOf({ ...entry, value: entry.value ?? emptyBytes }).text();
