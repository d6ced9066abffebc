/** Watches, as the users of the library see them. */

import { nextRevision, previousRevision, type Revision } from "../base/ids.ts";
import type { StorePin } from "../client/known-store.ts";
import type { NodeReport } from "../client/request.ts";
import type { WatchEnded } from "../client/watches/watch.ts";
import {
  type CursorChange,
  parseCursor,
  toRevisions,
  type WatchStart,
} from "../client/watches/watch-cursor.ts";
import { PreviousValues } from "../connection/previous-values.ts";
import type { WatchStream } from "../connection/watch-stream.ts";
import { deferred } from "../platform/deferred.ts";
import { interruptibleBy } from "../platform/interruptible.ts";
import {
  type GetOperation,
  type Reply,
  readRevisionOperation,
  type StoredValue,
  storeLimits,
} from "../store/operations/command.ts";
import type { KeyFilter } from "../store/operations/key-filter.ts";
import { watcherLimits } from "../store/operations/watch-messages.ts";
import { addAbortListener } from "./abort.ts";
import { checkArgument, checkFields, checkFlag, checkLimits, checkValue } from "./arguments.ts";
import type { Calls } from "./calls.ts";
import {
  type Change,
  dated,
  decodeKey,
  type Entry,
  encodeKey,
  entryOf,
  isLongerThan,
} from "./entry.ts";
import {
  BoatError,
  invalidOperationError,
  rejectionError,
  replyError,
  TimeoutError,
  toRevision,
} from "./errors.ts";

/** Options of `watch`. */
export type WatchOptions = {
  /** Report only keys that begin with this text. */
  readonly prefix?: string;
  /** Report only this key. */
  readonly key?: string;
  /** Report the changes after this `cursor` of a change, or after this whole revision. Default: those after `ready`. */
  readonly after?: number | string;
  /** Give each change the entry that it has replaced. */
  readonly previous?: boolean;
  /** Prefer the leader as the node that serves the watch. On an idle cluster, it reports a change up to a heartbeat earlier. */
  readonly atLeader?: boolean;
  /** Ends the loop. */
  readonly signal?: AbortSignal;
};

/** A change as a watch reports it. */
export type WatchedChange = Change & {
  /** Pass it as `after` to continue with the next change, also inside a transaction. */
  readonly cursor: string;
  /** With the option `previous`: the entry before the change, or null if the key did not exist. */
  readonly previous?: Entry | null;
};

/** The changes of one revision: one write, or a whole transaction. Pass `revision` as `after` to continue. */
export type ChangeBatch = { readonly revision: number; readonly changes: readonly WatchedChange[] };

/** What `watch` returns: the changes, for `for await`. */
export type Watch = AsyncGenerator<WatchedChange, void> & {
  /** Resolves when a node serves the watch: every later write of any client is reported. Rejects as other calls do. */
  readonly ready: Promise<void>;
  /** Whether a node that is up to date serves the watch now. While none does, changes are delayed, not lost. */
  readonly connected: boolean;
  /** The same changes by whole revisions. Use it instead of the loop over the changes. */
  batches(): AsyncGenerator<ChangeBatch, void>;
};

type Start = WatchStart & { readonly pin: StorePin | undefined };

/** @internal Begins the watches of one client. */
export class Watches {
  readonly #calls: Calls;
  /** The read of the current revision, while it is not sent yet. Watches that begin together share it. */
  #unsentRead: Promise<Start> | null = null;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** `namespace` is the prefix of one, as a binary string. */
  watch(options: WatchOptions, namespace: string, pin?: StorePin): Watch {
    checkFields(options, ["prefix", "key", "after", "previous", "atLeader", "signal"], "watch");
    checkLimits(options, "watch");
    const { after, previous = false, signal } = options;
    checkValue(
      previous,
      typeof previous === "boolean",
      "`previous` must be true or false",
      "watch",
    );
    const atLeader = checkFlag(options.atLeader, { call: "watch", name: "atLeader" }) === true;
    const filter = filterOf(options, namespace);
    const start =
      after === undefined ? this.#startNow() : Promise.resolve({ ...startAfter(after), pin });
    const reader = new WatchReader(this.#calls, {
      filter,
      namespace,
      start,
      previous,
      atLeader,
      signal,
    });
    return Object.defineProperties(stoppable(reader.changes(), reader), {
      ready: { get: () => reader.ready() },
      connected: { get: () => reader.isConnected },
      batches: { value: () => stoppable(reader.batches(), reader) },
    }) as Watch;
  }

  #startNow(): Promise<Start> {
    if (this.#unsentRead === null) {
      this.#unsentRead = this.#readStart();
      this.#calls.holdWritesUntil(this.#unsentRead);
      void Promise.resolve().then(() => (this.#unsentRead = null));
    }
    return this.#unsentRead;
  }

  async #readStart(): Promise<Start> {
    const pin = {};
    const { reply } = await this.#calls.read(readRevisionOperation, {}, pin);
    if (reply.kind === "listed") return { from: nextRevision(reply.revision), seen: null, pin };
    throw replyError(reply);
  }
}

function filterOf({ prefix, key }: WatchOptions, namespace: string): KeyFilter {
  checkArgument(
    prefix === undefined || key === undefined,
    "`prefix` and `key` exclude each other",
    "watch",
  );
  const text = key ?? (prefix === undefined ? "" : prefix);
  const field = key === undefined ? "prefix" : "key";
  checkValue(
    key === null ? key : text,
    typeof text === "string" && key !== null,
    `\`${field}\` must be a string`,
    "watch",
  );
  if (key === "") throw invalidOperationError("key-empty");
  if (isLongerThan(text, storeLimits.keyBytesMax - namespace.length))
    throw invalidOperationError("key-too-long");
  return { prefix: namespace + encodeKey(text), isExact: key !== undefined };
}

function startAfter(after: number | string): WatchStart {
  if (typeof after === "number") return { from: toRevision(toRevision(after) + 1), seen: null };
  const start = typeof after === "string" ? parseCursor(after) : null;
  checkValue(
    after,
    start !== null,
    "`after` must be a revision or the cursor of a change",
    "watch",
  );
  return start;
}

/** A generator finishes its pending `next` before `return` or `throw`. This wrapper stops the reader first, so that they do not wait for a change. */
function stoppable<T>(
  generator: AsyncGenerator<T, void>,
  { stop }: WatchReader,
): AsyncGenerator<T, void> {
  const stopping = <Argument>(end: (argument: Argument) => Promise<IteratorResult<T, void>>) => ({
    value: (argument: Argument) => {
      stop();
      return end.call(generator, argument);
    },
    writable: true,
    configurable: true,
  });
  return Object.defineProperties(generator, {
    return: stopping(generator.return),
    throw: stopping(generator.throw),
  });
}

type ReaderOptions = {
  readonly filter: KeyFilter;
  readonly namespace: string;
  readonly start: Promise<Start>;
  readonly previous: boolean;
  readonly atLeader: boolean;
  readonly signal: AbortSignal | undefined;
};

class WatchReader {
  readonly #calls: Calls;
  readonly #options: ReaderOptions;
  readonly #previous: PreviousValues | null;
  #opening: Promise<WatchStream | null> | null = null;
  #stream: WatchStream | null = null;
  #ready: Promise<void> | null = null;
  #isStopped = false;
  #isRead = false;
  readonly #stopped = deferred<"stopped">();
  readonly #untilStopped = interruptibleBy(this.#stopped.promise);

  constructor(calls: Calls, options: ReaderOptions) {
    this.#calls = calls;
    this.#options = options;
    this.#previous = options.previous
      ? new PreviousValues((get) => this.#readPatiently(get))
      : null;
    // The caller gets the error when it uses the watch.
    options.start.catch(() => undefined);
  }

  get isConnected(): boolean {
    this.#open().catch(() => undefined);
    return this.#stream?.isConnected ?? false;
  }

  /** Resolves also if the watch was ended before. */
  ready(): Promise<void> {
    // After a timeout, the caller may wait again.
    this.#ready ??= this.#waitUntilAccepted().catch((error: unknown) => {
      this.#ready = null;
      throw error;
    });
    return this.#ready;
  }

  readonly stop = (): void => {
    this.#isStopped = true;
    this.#options.signal?.removeEventListener("abort", this.stop);
    this.#stream?.close();
    this.#stopped.resolve("stopped");
  };

  async *changes(): AsyncGenerator<WatchedChange, void> {
    for await (const { changes } of this.batches()) {
      for (const change of changes) {
        if (this.#hasEnded) return;
        yield change;
      }
    }
  }

  async *batches(): AsyncGenerator<ChangeBatch, void> {
    if (this.#isStopped) return;
    checkArgument(!this.#isRead, "one watch can be read by one loop only", "watch");
    this.#isRead = true;
    const { machine, timeoutMs } = this.#calls;
    try {
      const stream = await this.#open();
      if (stream === null) return;
      const start = await this.#options.start;
      // The key that equals the prefix of a namespace has no name in it.
      const isNamed = ({ key }: { key: string }): boolean => key !== this.#options.namespace;
      let silentMs = Math.max(1, timeoutMs);
      while (!this.#hasEnded) {
        const update = await machine.wait(stream.next(silentMs), () => stream.nextRevision);
        if (update.kind === "closed") return;
        if (update.kind === "silence") {
          if (update.hasAnswered) silentMs = Number.POSITIVE_INFINITY;
          else if (isNeverServed(update.nodes)) throw this.#silenceError(update.nodes);
          continue;
        }
        if (update.kind !== "events") throw endError(update);
        silentMs = Number.POSITIVE_INFINITY;
        for (const batch of await this.#toBatches(
          toRevisions(update.events.filter(isNamed), start, stream.storeId),
        )) {
          if (this.#hasEnded) return;
          yield batch;
        }
      }
    } catch (error) {
      if (!this.#hasEnded) throw error;
    } finally {
      const wasStopped = this.#isStopped;
      this.stop();
      if (!wasStopped) this.#calls.throwIfFailed();
    }
  }

  get #hasEnded(): boolean {
    return this.#isStopped || this.#calls.closed.aborted || this.#options.signal?.aborted === true;
  }

  /** A watch that is never used costs nothing. Resolves to null if it has ended before. */
  #open(): Promise<WatchStream | null> {
    const open = async (): Promise<WatchStream | null> => {
      if (this.#hasEnded) return null;
      addAbortListener(this.#options.signal, this.stop);
      const start = await this.#untilStopped(this.#options.start);
      if (start === "stopped" || this.#hasEnded) return null;
      const { filter, atLeader } = this.#options;
      this.#stream = this.#calls.client.watch({ ...filter, atLeader, ...start });
      return this.#stream;
    };
    this.#opening ??= open();
    return this.#opening;
  }

  async #waitUntilAccepted(): Promise<void> {
    const { machine, timeoutMs } = this.#calls;
    const stream = await this.#open();
    if (stream === null) return;
    const result = await machine.wait(stream.accepted(timeoutMs));
    if (result.kind === "silence") throw this.#silenceError(result.nodes);
    if (result.kind !== "accepted" && result.kind !== "closed") throw endError(result);
  }

  #silenceError(nodes: readonly NodeReport[]): BoatError {
    return rejectionError({ reason: { kind: "unreachable" }, nodes }, this.#calls.hint);
  }

  async #toBatches(
    revisions: readonly (readonly CursorChange[])[],
  ): Promise<readonly ChangeBatch[]> {
    const previous =
      this.#previous === null
        ? null
        : await this.#untilStopped(this.#previous.of(revisions.flat()));
    if (previous === "stopped") return [];
    let at = 0;
    return revisions.map((changes) => ({
      revision: changes[0]!.revision,
      changes: changes.map((stored) => {
        const change = { ...stored, key: stored.key.slice(this.#options.namespace.length) };
        if (previous === null) return toChange(change);
        const replaced = previous[at++];
        if (replaced === undefined) throw compactedError(previousRevision(change.revision));
        return dated({ ...toChange(change), previous: toEntry(change.key, replaced) }, change);
      }),
    }));
  }

  /** As the watch itself, this read waits while the cluster does not answer. */
  async #readPatiently(operation: GetOperation): Promise<Reply> {
    for (;;) {
      try {
        return (await this.#calls.read(operation, {}, this.#stream?.pin)).reply;
      } catch (error) {
        if (!(error instanceof TimeoutError) || this.#hasEnded) throw error;
      }
    }
  }
}

/** Whether waiting cannot help: a node has rejected the key of the client, or belongs to another cluster, and none has answered. */
const isNeverServed = (nodes: readonly NodeReport[]): boolean =>
  nodes.some(({ reachability: { kind } }) => kind === "other-secret" || kind === "other-cluster") &&
  nodes.every(({ reachability }) => reachability.kind !== "answered");

/** The value is copied, because other watches can get the same one. */
const toChange = ({ key, value, revision, cursor, ...item }: CursorChange): WatchedChange =>
  dated<WatchedChange>(
    value === null
      ? { type: "delete", key: decodeKey(key), revision, cursor }
      : { type: "put", ...entryOf({ ...item, key, revision, value: value.slice() }), cursor },
    item,
  );

const toEntry = (key: string, stored: StoredValue | null): Entry | null =>
  stored === null ? null : entryOf({ ...stored, key, value: stored.value.slice() });

const compactedError = (last: Revision): BoatError =>
  new BoatError(`the changes after revision ${last} are not available any more`, {
    code: "compacted",
    applied: "no",
  });

/** @internal */
export function endError(ended: WatchEnded): BoatError {
  if (ended.kind === "denied") return rejectionError({ reason: ended, nodes: [] });
  const { kind, next } = ended;
  if (kind === "compacted") return compactedError(previousRevision(next));
  if (kind === "replaced")
    return new BoatError(
      `the nodes have another store than that of revision ${previousRevision(next)}: list the keys, and watch again`,
      { code: kind, applied: "no" },
    );
  const { watchersMax, filtersMax } = watcherLimits;
  return new BoatError(
    `every node that answers has reached its limit of ${filtersMax} watched keys and prefixes, of the memory for their names, or of ${watchersMax} subscriptions`,
    { code: "too-many-watches", applied: "no" },
  );
}
