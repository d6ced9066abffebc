/** Implements `Boat.watch`, which exposes a watch as an async iterator. */

import { nextRevision, previousRevision, type Revision, type StoreId } from "../base/ids.ts";
import { formatNodeReports, type NodeReport } from "../client/request.ts";
import type { StorePin } from "../client/stores/known-store.ts";
import { type WatchEnded, watchTiming } from "../client/watches/watch.ts";
import {
  type CursorChange,
  parseCursor,
  toRevisions,
  type WatchStart,
} from "../client/watches/watch-cursor.ts";
import { PreviousValues } from "../connection/previous-values.ts";
import type { WatchStream } from "../connection/watch-stream.ts";
import { isCacheKey } from "../operations/cache-keys.ts";
import {
  type GetOperation,
  type KeyVersion,
  type Reply,
  readRevisionOperation,
  type StoredValue,
  storeLimits,
} from "../operations/command.ts";
import type { KeyFilter } from "../operations/key-filter.ts";
import { watcherLimits } from "../operations/watch-messages.ts";
import { interruptibleBy } from "../platform/interruptible.ts";
import { addAbortListener, removeAbortListener } from "./abort.ts";
import { checkArgument, checkFields, checkFlag, checkLimits, checkValue } from "./arguments.ts";
import { withStack } from "./call-stack.ts";
import type { Calls } from "./calls.ts";
import {
  type Change,
  decodeKey,
  type Entry,
  encodeKey,
  entryOf,
  isLongerThan,
  withTimes,
} from "./entry.ts";
import {
  BoatError,
  invalidOperationError,
  rejectionError,
  replyError,
  TimeoutError,
  toRevision,
} from "./errors.ts";

/** Options for `watch`. */
export type WatchOptions = {
  /** Watches only the keys that start with this prefix. Cannot be combined with `key`. */
  readonly prefix?: string;
  /** Watches only this key. */
  readonly key?: string;
  /**
   * The position to resume from. Pass either the `cursor` of the last change that you processed, or
   * the last revision that you processed completely. By default, the watch reports the changes made
   * after `ready` resolves.
   */
  readonly after?: number | string;
  /** If true, each change includes the entry that it replaced, as `previous`. */
  readonly previous?: boolean;
  /**
   * If true, the watch is served by the leader when possible. Changes then arrive one network hop
   * sooner.
   */
  readonly atLeader?: boolean;
  /** Ends the watch when aborted. */
  readonly signal?: AbortSignal;
};

/** A change reported by a watch. */
export type WatchedChange = Change & {
  /** Pass this as `after` to resume with the next change, even in the middle of a transaction. */
  readonly cursor: string;
  /**
   * The entry before the change, or null if the key did not exist. Present only with the `previous`
   * option.
   */
  readonly previous?: Entry | null;
};

/**
 * All changes made at one revision, by either a single write or a whole transaction. Pass
 * `revision` as `after` to resume.
 */
export type ChangeBatch = { readonly revision: number; readonly changes: readonly WatchedChange[] };

/** The result of `watch`. Iterate over it with `for await` to receive the changes. */
export type Watch = AsyncGenerator<WatchedChange, void> & {
  /**
   * Resolves once a node is serving the watch. From then on, the watch reports every write by any
   * client. Like other calls, the promise rejects if no node responds in time.
   */
  readonly ready: Promise<void>;
  /**
   * True while an up-to-date node is serving the watch. While it is false, changes are delayed but
   * not lost.
   */
  readonly connected: boolean;
  /** @internal See `WatchStream.hasCaughtUp`. */
  hasCaughtUp(revision: number): boolean;
  /** @internal See `WatchStream.hasUpdateAfter`. */
  hasUpdateAfter(revision: number): boolean;
  /** @internal See `WatchStream.askForProgress`. */
  askForProgress(): void;
  /**
   * @internal Yields the events as they arrive, with their full keys and in whole revisions. Their
   * values can be shared with other watches. Use it instead of the other iterators.
   */
  events(): AsyncGenerator<readonly KeyVersion[], void>;
  /**
   * Yields the changes grouped by revision, so that a transaction is never split. Use either
   * `batches()` or the watch's own iterator, but not both.
   */
  batches(): AsyncGenerator<ChangeBatch, void>;
};

type Start = WatchStart & { readonly pin: StorePin | undefined };

/** See the fields with these names in client/watches/watch.ts. */
type Source = { readonly pin?: StorePin | undefined; readonly takesJoined?: boolean };

/** @internal Creates the watches of one client. */
export class Watches {
  readonly #calls: Calls;
  /**
   * A request for the current revision that has been created but not sent yet. Watches that are
   * created together share this request.
   */
  #unsentRead: Promise<Start> | null = null;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Creates a watch. `namespace` is the namespace prefix as a binary string. */
  watch(
    options: WatchOptions,
    namespace: string,
    { pin, takesJoined = false }: Source = {},
  ): Watch {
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
      takesJoined,
      signal,
    });
    return Object.defineProperties(stoppable(reader.changes(), reader), {
      ready: { get: () => reader.ready() },
      connected: { get: () => reader.isConnected },
      hasCaughtUp: { value: reader.hasCaughtUp },
      hasUpdateAfter: { value: reader.hasUpdateAfter },
      askForProgress: { value: reader.askForProgress },
      events: { value: () => stoppable(reader.events(), reader) },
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
    // New writes are held back until this read returns, so it must not wait behind a burst.
    const { reply } = await withStack(
      this.#calls.read(readRevisionOperation, {}, { isUrgent: true, pin }),
    );
    if (reply.kind === "listed") return { from: nextRevision(reply.revision), seen: null, pin };
    throw replyError(reply);
  }
}

function filterOf({ prefix, key }: WatchOptions, namespace: string): KeyFilter {
  checkArgument(
    prefix === undefined || key === undefined,
    "`prefix` and `key` are mutually exclusive",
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

/**
 * @internal Makes a generator's `return` and `throw` methods stop its source first. If the source
 * kept running, those calls would queue behind a pending `next` call until another item arrived.
 */
export function stoppable<T>(
  generator: AsyncGenerator<T, void>,
  { stop }: { readonly stop: () => void },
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
  readonly takesJoined: boolean;
  readonly signal: AbortSignal | undefined;
};

type Convert<Item> = (
  events: readonly KeyVersion[],
  start: WatchStart,
  storeId: StoreId,
) => readonly Item[] | Promise<readonly Item[]>;

class WatchReader {
  readonly #calls: Calls;
  readonly #options: ReaderOptions;
  readonly #previous: PreviousValues | null;
  #opening: Promise<WatchStream | null> | null = null;
  #stream: WatchStream | null = null;
  #ready: Promise<void> | null = null;
  #isStopped = false;
  #isRead = false;
  readonly #stopped = Promise.withResolvers<"stopped">();
  readonly #untilStopped = interruptibleBy(this.#stopped.promise);

  constructor(calls: Calls, options: ReaderOptions) {
    this.#calls = calls;
    this.#options = options;
    this.#previous = options.previous
      ? new PreviousValues((get) => this.#readPatiently(get))
      : null;
    // Avoid an unhandled rejection. The caller still gets the error when it uses the watch.
    options.start.catch(() => undefined);
  }

  get isConnected(): boolean {
    this.#open().catch(() => undefined);
    return this.#stream?.isConnected ?? false;
  }

  readonly hasCaughtUp = (revision: number): boolean =>
    this.#stream?.hasCaughtUp(revision) ?? false;

  readonly hasUpdateAfter = (revision: number): boolean =>
    this.#stream?.hasUpdateAfter(revision) ?? false;

  readonly askForProgress = (): void => this.#stream?.askForProgress();

  /** Resolves once a node is serving the watch. Also resolves if the watch ends first. */
  ready(): Promise<void> {
    // A failure is not cached, so that the caller can wait again after a timeout.
    this.#ready ??= this.#waitUntilAccepted().catch((error: unknown) => {
      this.#ready = null;
      throw error;
    });
    return this.#ready;
  }

  readonly stop = (): void => {
    this.#isStopped = true;
    removeAbortListener(this.#options.signal, this.stop);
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

  batches(): AsyncGenerator<ChangeBatch, void> {
    // Skip the key that equals the namespace prefix, because its name inside the namespace would be
    // empty.
    const isNamed = ({ key }: KeyVersion): boolean => key !== this.#options.namespace;
    return this.#read((events, start, storeId) =>
      this.#toBatches(toRevisions(events.filter(isNamed), start, storeId)),
    );
  }

  events(): AsyncGenerator<readonly KeyVersion[], void> {
    return this.#read((events) => [events]);
  }

  /** Yields the items into which `convert` turns each update of the stream. */
  async *#read<Item>(convert: Convert<Item>): AsyncGenerator<Item, void> {
    if (this.#isStopped) return;
    checkArgument(!this.#isRead, "a watch can be iterated only once", "watch");
    this.#isRead = true;
    const { machine, timeoutMs } = this.#calls;
    try {
      const stream = await this.#open();
      if (stream === null) return;
      const start = await this.#options.start;
      let silentMs = Math.max(1, timeoutMs);
      while (!this.#hasEnded) {
        const update = await machine.wait(stream.next(silentMs), () => stream.nextRevision);
        if (update.kind === "closed") return;
        if (update.kind === "silence") {
          if (update.hasAnswered) silentMs = Number.POSITIVE_INFINITY;
          else if (isNeverServed(update.nodes)) throw this.#silenceError(update.nodes);
          continue;
        }
        if (update.kind !== "events") throw endError(update, this.#calls);
        // A watch can report a change to a cache entry while this client's window is still open.
        for (const { key } of update.events)
          if (isCacheKey(key)) this.#calls.onEntriesChanged({ prefix: key, isExact: true });
        silentMs = Number.POSITIVE_INFINITY;
        for (const item of await convert(update.events, start, stream.storeId)) {
          if (this.#hasEnded) return;
          yield item;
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

  /**
   * Opens the stream on first use, so that an unused watch costs nothing. Resolves to null if the
   * watch has already ended.
   */
  #open(): Promise<WatchStream | null> {
    const open = async (): Promise<WatchStream | null> => {
      if (this.#hasEnded) return null;
      addAbortListener(this.#options.signal, this.stop);
      const start = await this.#untilStopped(this.#options.start);
      if (start === "stopped" || this.#hasEnded) return null;
      const { filter, atLeader, takesJoined } = this.#options;
      this.#stream = this.#calls.client.watch({ ...filter, atLeader, takesJoined, ...start });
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
    if (result.kind !== "accepted" && result.kind !== "closed") throw endError(result, this.#calls);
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
        return { ...toChange(change), previous: toEntry(change.key, replaced) };
      }),
    }));
  }

  /**
   * Reads a key, retrying after timeouts. Like the watch itself, it waits while the cluster is
   * unreachable.
   */
  async #readPatiently(operation: GetOperation): Promise<Reply> {
    for (;;) {
      try {
        return (await withStack(this.#calls.read(operation, {}, { pin: this.#stream?.pin }))).reply;
      } catch (error) {
        if (!(error instanceof TimeoutError) || this.#hasEnded) throw error;
      }
    }
  }
}

/** @internal Returns the warning for a client whose watches keep failing to reach a node. */
export const explainUnservedWatch = (nodes: readonly NodeReport[]): string =>
  `no node has served a watch for ${watchTiming.unservedMs / 1000} s: ${formatNodeReports(nodes)}. The client keeps trying; until it succeeds, its watches, mirrors and workers are not told of changes`;

/**
 * Returns whether waiting is pointless: no node has responded, and at least one rejected the
 * client's credentials or belongs to a different cluster.
 */
const isNeverServed = (nodes: readonly NodeReport[]): boolean =>
  nodes.some(({ reachability: { kind } }) => kind === "other-secret" || kind === "other-cluster") &&
  nodes.every(({ reachability }) => reachability.kind !== "answered");

/**
 * Converts a stored change to its public form. The value is copied because other watches may
 * receive the same bytes.
 */
const toChange = ({ key, value, revision, cursor, ...item }: CursorChange): WatchedChange =>
  value === null
    ? withTimes<WatchedChange>({ type: "delete", key: decodeKey(key), revision, cursor }, item)
    : { type: "put", ...entryOf({ ...item, key, revision, value: value.slice() }), cursor };

const toEntry = (key: string, stored: StoredValue | null): Entry | null =>
  stored === null ? null : entryOf({ ...stored, key, value: stored.value.slice() });

const compactedError = (last: Revision): BoatError =>
  new BoatError(`the changes after revision ${last} are no longer available`, {
    code: "compacted",
    applied: "no",
  });

/** @internal */
export function endError(ended: WatchEnded, { clusterFlags }: Calls): BoatError {
  if (ended.kind === "denied")
    return rejectionError({ reason: ended, nodes: [] }, undefined, clusterFlags);
  const { kind, next } = ended;
  if (kind === "compacted") return compactedError(previousRevision(next));
  if (kind === "replaced")
    return new BoatError(
      `the nodes now have a different store than the one that revision ${previousRevision(next)} came from; list the keys and watch again`,
      { code: kind, applied: "no" },
    );
  const { watchersMax, filtersMax } = watcherLimits;
  return new BoatError(
    `every responding node has reached its limit of ${filtersMax} watched keys and prefixes, its memory limit for their names, or its limit of ${watchersMax} subscriptions`,
    { code: "too-many-watches", applied: "no" },
  );
}
