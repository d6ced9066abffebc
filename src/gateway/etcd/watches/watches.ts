/**
 * Implements etcd's Watch service. A stream carries any number of watches, and each watch delivers
 * its changes in order, exactly once.
 */

import {
  addMs,
  idLimits,
  maxRevision,
  minRevision,
  nextRevision,
  noRevision,
  previousRevision,
  type Revision,
  revision as toRevision,
} from "../../../base/ids.ts";
import { PreviousValues } from "../../../connection/previous-values.ts";
import type { KeyRange, KeyVersion } from "../../../operations/command.ts";
import { watcherLimits } from "../../../operations/watch-messages.ts";
import { DeniedError, etcdError } from "../errors.ts";
import {
  type Event,
  type KeyValue,
  keyValue,
  type WatchCreateRequest,
  type WatchRequest,
  type WatchResponse,
  watchResponse,
} from "../messages.ts";
import { type EtcdStore, toKeyRange, toKeyValue } from "../store.ts";
import type { ChangeFeed, FeedReader } from "./change-feed.ts";
import type { Permit, WatchGuard } from "./watch-guard.ts";

/** The watch ID in responses that do not refer to a specific watch. */
const noWatch = -1;

const limits = {
  /**
   * Approximate limits on the size of a response. Clients reject messages that are too large. The
   * events of one revision are split across responses only if the client has enabled fragments.
   */
  responseEvents: 1000,
  responseBytes: 1 << 20,
  /** Maximum number of requests on a stream that are queued behind earlier requests. */
  waitingRequestsMax: watcherLimits.filtersMax,
  /**
   * How long a progress response waits for all watches on the stream to reach the same revision.
   */
  holdMsMax: 1000,
} as const;

/**
 * As in etcd, a watch with `progress_notify` reports its revision after this long without changes.
 */
const progressMsDefault = 600_000;

/** Sends a call's responses to the client, over either gRPC or JSON. */
export type ResponseWriter<Response> = {
  /** Sends a response, and resolves when the client is ready for more. */
  send(response: Response): Promise<void>;
  /**
   * Sends one large response in several pieces. `bytes` is the total length of the pieces. Each
   * piece is itself an encoded response that holds only some of the fields, or only some elements
   * of a repeated field.
   */
  sendInPieces?(bytes: number, pieces: Iterable<Uint8Array>): Promise<void>;
  /** Ends the stream with the given error, or successfully if it is null. */
  end(error: Error | null): void;
};

export type WatchSource = {
  readonly store: EtcdStore;
  readonly feed: ChangeFeed;
  /**
   * Checks the caller's permissions. If omitted, watches run with the gateway's own permissions.
   */
  readonly guard?: WatchGuard;
  readonly progressMs?: number | undefined;
};

/**
 * The ordered queue of responses on one stream. Each response is encoded only when the client is
 * ready to receive it.
 */
class Responses {
  readonly #writer: ResponseWriter<WatchResponse>;
  #last: Promise<void> = Promise.resolve();
  /** An upper bound on the revisions of all events sent so far. */
  revision = noRevision;
  /**
   * A promise that resolves when delivery resumes, or null if delivery is not paused. During a
   * pause, events newer than `revision` are held back.
   */
  hold: PromiseWithResolvers<void> | null = null;
  isClosed = false;

  constructor(writer: ResponseWriter<WatchResponse>) {
    this.#writer = writer;
  }

  send(fields: Partial<WatchResponse>): Promise<void> {
    this.#last = this.#last.then(() =>
      this.isClosed ? undefined : this.#writer.send(watchResponse.create(fields)),
    );
    return this.#last;
  }
}

type RetryingRead = <Result>(read: () => Promise<Result>) => Promise<Result>;

type WatchId = WatchCreateRequest["watchId"];

/** One Watch stream from a client, with all the watches on it. */
export class WatchSession {
  readonly #source: WatchSource;
  readonly #writer: ResponseWriter<WatchResponse>;
  readonly #responses: Responses;
  readonly #watches = new Map<WatchId, Watch>();
  #nextId = 0;
  /**
   * The tail of the request chain. Requests take effect in order, but the reads that they need run
   * concurrently.
   */
  #last: Promise<void> = Promise.resolve();
  #waitingRequests = 0;
  #isReporting = false;
  #isProgressRequested = false;
  #cancelNotifications: (() => void) | null = null;
  readonly #cancelLeaderCheck: (() => void) | null;

  constructor(source: WatchSource, writer: ResponseWriter<WatchResponse>, requiresLeader: boolean) {
    this.#source = source;
    this.#writer = writer;
    this.#responses = new Responses(writer);
    this.#cancelLeaderCheck = requiresLeader
      ? source.feed.onLeaderLost(() => this.#fail(etcdError("noLeader")))
      : null;
  }

  receive({ createRequest, cancelRequest, progressRequest }: WatchRequest): void {
    if (this.#responses.isClosed) return;
    this.#waitingRequests += 1;
    if (this.#waitingRequests > limits.waitingRequestsMax)
      return this.#fail(etcdError("tooManyRequests"));
    const reading = createRequest === null ? noRevision : this.#revisionFor(createRequest);
    const asking = createRequest === null ? null : this.#permitFor(createRequest);
    this.#last = Promise.all([reading, asking, this.#last])
      .then(([current, permit]) => {
        this.#waitingRequests -= 1;
        if (this.#responses.isClosed) return;
        if (createRequest !== null) return this.#create(createRequest, current, permit);
        if (cancelRequest !== null) return this.#cancel(cancelRequest.watchId);
        if (progressRequest !== null) this.#reportProgress().catch(this.#fail);
        return;
      })
      .catch(this.#fail);
  }

  close(): void {
    this.#responses.isClosed = true;
    this.#cancelNotifications?.();
    this.#cancelLeaderCheck?.();
    for (const watch of this.#watches.values()) watch.reader.close();
    this.#watches.clear();
  }

  readonly #fail = (error: Error): void => {
    if (this.#responses.isClosed) return;
    this.close();
    this.#writer.end(error);
  };

  /**
   * Returns the store revision to use when creating a watch. A watch without a start revision needs
   * the exact current revision, or it could miss or repeat a change.
   *
   * A watch with a start revision uses a cached value instead. This speeds up reconnecting for the
   * Go client, which resumes its watches one at a time.
   */
  #revisionFor({ startRevision }: WatchCreateRequest): Promise<Revision> {
    const { store } = this.#source;
    return this.#read(() =>
      startRevision === 0 ? store.currentRevision() : store.recentRevision(),
    );
  }

  async #permitFor(request: WatchCreateRequest): Promise<Permit | DeniedError | null> {
    const { guard, store } = this.#source;
    if (guard === undefined) return null;
    return this.#read(() => guard.admit(store, rangeOf(request), request.startRevision !== 0));
  }

  /**
   * Retries a read until the cluster responds. Ending the stream with a "no leader" error instead
   * would make the Go client abandon all watches on that stream.
   */
  readonly #read: RetryingRead = (read) =>
    this.#source.feed.repeat(read, () => !this.#responses.isClosed);

  #create(
    request: WatchCreateRequest,
    createdAt: Revision,
    permit: Permit | DeniedError | null,
  ): Promise<void> {
    const { store } = this.#source;
    const refusal =
      permit instanceof DeniedError ? permit.cancelReason : this.#findProblem(request);
    const id = refusal === null ? request.watchId || this.#unusedId() : noWatch;
    const sent = this.#responses.send({
      header: request.startRevision === 0 ? store.header(createdAt) : store.header(),
      watchId: id,
      created: true,
      canceled: refusal !== null,
      cancelReason: refusal ?? "",
    });
    if (refusal !== null || permit instanceof DeniedError) return sent;
    if (request.progressNotify && this.#cancelNotifications === null) this.#scheduleNotifications();
    const watch = new Watch(this.#source, request, {
      id,
      createdAt,
      permit,
      read: this.#read,
      responses: this.#responses,
    });
    // As in etcd, the ID stays in use until the client cancels the watch, even if the watch has
    // already ended.
    this.#watches.set(id, watch);
    watch.run().catch(this.#fail);
    return sent;
  }

  #findProblem({ key, rangeEnd, startRevision, watchId }: WatchCreateRequest): string | null {
    if (startRevision < 0) return etcdError("compacted").message;
    if (rangeEnd !== "" && rangeEnd !== "\0" && key >= rangeEnd)
      return "mvcc: watcher range is empty";
    return watchId !== 0 && this.#watches.has(watchId)
      ? "mvcc: duplicate watch ID provided on the WatchStream"
      : null;
  }

  #unusedId(): number {
    while (this.#watches.has(this.#nextId)) this.#nextId += 1;
    return this.#nextId++;
  }

  async #cancel(watchId: WatchId): Promise<void> {
    const watch = this.#watches.get(watchId);
    if (watch === undefined) return;
    watch.reader.close();
    this.#watches.delete(watchId);
    await this.#responses.send({ header: this.#source.store.header(), watchId, canceled: true });
  }

  get #openWatches(): readonly Watch[] {
    return [...this.#watches.values()].filter(({ reader }) => !reader.isClosed);
  }

  /**
   * Answers a progress request. Requests that arrive while one is being answered share the next
   * response.
   */
  async #reportProgress(): Promise<void> {
    this.#isProgressRequested = true;
    if (this.#isReporting) return;
    this.#isReporting = true;
    while (this.#isProgressRequested && !this.#responses.isClosed) {
      this.#isProgressRequested = false;
      await this.#sendCommonRevision();
    }
    this.#isReporting = false;
  }

  /**
   * Sends a progress response that reports one revision for the whole stream. A client that
   * reconnects will resume all its watches from that revision. Every watch must therefore have sent
   * all changes up to the revision, and no later changes.
   *
   * As in etcd, no response is sent if the stream has no watches. The same is true if any watch is
   * lagging or starts after the revision.
   */
  async #sendCommonRevision(): Promise<void> {
    const { store, feed } = this.#source;
    const responses = this.#responses;
    const readers = (): readonly FeedReader[] => this.#openWatches.map(({ reader }) => reader);
    const current = await this.#read(() => store.currentRevision());
    await feed.waitFor(readers(), current);
    // Pause the watches that are ahead until the slower watches catch up. Without the pause, a
    // constant write load would keep the watches from ever being at the same revision.
    const revision = maxRevision(responses.revision, current);
    const hold = Promise.withResolvers<void>();
    responses.revision = revision;
    responses.hold = hold;
    await feed.waitFor(readers(), revision, limits.holdMsMax);
    const watches = this.#openWatches;
    const isCommon = watches.length > 0 && watches.every((watch) => watch.canReport(revision));
    const sent = isCommon && responses.send({ header: store.header(revision), watchId: noWatch });
    responses.hold = null;
    hold.resolve();
    await sent;
  }

  #scheduleNotifications(): void {
    const { feed, progressMs = progressMsDefault } = this.#source;
    const { clock } = feed.client;
    this.#cancelNotifications = clock.scheduleAt(addMs(clock.now(), progressMs), () => {
      this.#notify().catch(this.#fail);
    });
  }

  /**
   * Sends a progress notification to each watch that has `progress_notify` set and has had no
   * changes during the last interval.
   */
  async #notify(): Promise<void> {
    const { store, feed } = this.#source;
    const idle = this.#openWatches.filter((watch) => watch.isNotificationDue());
    await feed.waitFor(
      idle.map(({ reader }) => reader),
      store.revision,
      limits.holdMsMax,
    );
    await Promise.all(idle.map((watch) => watch.notify()));
    if (!this.#responses.isClosed) this.#scheduleNotifications();
  }
}

const rangeOf = (request: WatchCreateRequest): KeyRange =>
  toKeyRange({ ...request, key: request.key || "\0" });

type WatchOptions = {
  readonly id: WatchId;
  /**
   * The store's revision when the watch was created. It is exact for a watch without a start
   * revision, and may be slightly out of date for other watches.
   */
  readonly createdAt: Revision;
  readonly permit: Permit | null;
  readonly read: RetryingRead;
  readonly responses: Responses;
};

class Watch {
  readonly reader: FeedReader;
  readonly #store: EtcdStore;
  readonly #request: WatchCreateRequest;
  readonly #options: WatchOptions;
  /** The first revision whose changes the client wants. */
  readonly #first: Revision;
  readonly #previousValues: PreviousValues | null;
  /** Whether changes were sent since the last call of `isNotificationDue`. */
  #isActive = false;

  constructor({ store, feed }: WatchSource, request: WatchCreateRequest, options: WatchOptions) {
    this.#store = store;
    this.#request = request;
    this.#options = options;
    const next = nextRevision(options.createdAt);
    this.#first = toRevision(Math.min(request.startRevision, idLimits.uint48Max) || next);
    const range = rangeOf(request);
    this.reader = feed.open(range, minRevision(this.#first, next));
    this.reader.neededFrom = this.#first;
    this.#previousValues = request.prevKv
      ? new PreviousValues((get) => options.read(() => store.own.sharedGet(get)))
      : null;
  }

  /**
   * Returns whether the watch started at or before `revision` and has sent all changes up to it.
   */
  canReport(revision: Revision): boolean {
    const start = this.#request.startRevision || this.#options.createdAt;
    return start <= revision && revision < this.reader.position;
  }

  isNotificationDue(): boolean {
    const isDue = this.#request.progressNotify && !this.#isActive;
    this.#isActive = false;
    return isDue;
  }

  async notify(): Promise<void> {
    const { id, responses } = this.#options;
    const revision = previousRevision(this.reader.position);
    if (this.reader.isClosed || this.#isActive || !this.canReport(revision)) return;
    if (responses.hold !== null && revision > responses.revision) return;
    responses.revision = maxRevision(responses.revision, revision);
    await responses.send({ header: this.#store.header(revision), watchId: id });
  }

  /** Sends changes until the watch ends. Rejects if the whole stream has to fail. */
  async run(): Promise<void> {
    // Check whether the gateway already knows that the start revision is compacted. If this check
    // were left to the node, a lagging node could still serve the compacted revision.
    if (this.#first < this.#store.compacted) return this.#endAsCompacted(this.#store.compacted);
    const { permit } = this.#options;
    using _ = permit?.hold((error) => this.#endAsDenied(error));
    for (;;) {
      const update = await this.reader.read();
      if (update.kind === "closed") return;
      if (update.kind === "compacted") {
        // A client may restart its watch at the revision that the error reports. That revision must
        // be higher than the watch's start revision, or the retry would fail in the same way.
        const compacted = previousRevision(update.first);
        return this.#endAsCompacted(compacted > this.#first ? compacted : update.first);
      }
      const events = await this.#toEvents(update.changes);
      if (permit?.isCurrent === false) await permit.confirm(() => !this.reader.isClosed);
      await this.#send(events, update.next);
    }
  }

  #endAsDenied({ cancelReason }: DeniedError): void {
    if (this.reader.isClosed) return;
    this.reader.close();
    const { id: watchId, responses } = this.#options;
    void responses.send({ header: this.#store.header(), watchId, canceled: true, cancelReason });
  }

  #endAsCompacted(compactRevision: Revision): Promise<void> {
    this.reader.close();
    const { id: watchId, responses } = this.#options;
    const header = this.#store.header(0);
    return responses.send({ header, watchId, canceled: true, compactRevision });
  }

  async #toEvents(changes: readonly KeyVersion[]): Promise<readonly Event[]> {
    const previous = (await this.#previousValues?.of(changes)) ?? [];
    const events = changes.map((change, at): Event => {
      const { key, revision, value } = change;
      const replaced = previous[at] ?? null;
      const prevKv = replaced === null ? null : toKeyValue({ ...replaced, key });
      return value === null
        ? { type: "DELETE", kv: keyValue.create({ key, modRevision: revision }), prevKv }
        : { type: "PUT", kv: toKeyValue(change), prevKv };
    });
    const { filters } = this.#request;
    return events.filter(({ type }) => !filters.includes(type === "PUT" ? "NOPUT" : "NODELETE"));
  }

  /**
   * Sends the events in as many responses as needed. `events` must contain all pending events
   * before revision `next`.
   */
  async #send(events: readonly Event[], next: Revision): Promise<void> {
    const { id: watchId, responses } = this.#options;
    const revisionAt = (at: number): Revision => toRevision(events[at]?.kv?.modRevision ?? next);
    for (let begin = 0; begin < events.length && !this.reader.isClosed;) {
      this.reader.onHandled(revisionAt(begin));
      const last = responses.hold === null ? previousRevision(next) : responses.revision;
      if (revisionAt(begin) > last) {
        await responses.hold?.promise;
        continue;
      }
      let end = begin;
      for (let bytes = 0; end < events.length && revisionAt(end) <= last; end++) {
        const isFull = end - begin >= limits.responseEvents || bytes >= limits.responseBytes;
        if (isFull && revisionAt(end) !== revisionAt(end - 1)) break;
        bytes += sizeOf(events[end]!);
      }
      const revision = minRevision(last, previousRevision(revisionAt(end)));
      responses.revision = maxRevision(responses.revision, revision);
      this.#isActive = true;
      const header = this.#store.header(revision);
      const whole = events.slice(begin, end);
      const parts = this.#request.fragment ? toFragments(whole) : [whole];
      // Queue all fragments together, because clients expect the fragments of a response to be
      // consecutive.
      const sent = parts.map((part, at) =>
        responses.send({ header, watchId, events: part, fragment: at < parts.length - 1 }),
      );
      await Promise.all(sent);
      begin = end;
    }
  }
}

function toFragments(events: readonly Event[]): readonly (readonly Event[])[] {
  const parts: Event[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const event of events) {
    const size = sizeOf(event);
    if (bytes + size > limits.responseBytes) {
      parts.push([]);
      bytes = 0;
    }
    parts.at(-1)!.push(event);
    bytes += size;
  }
  return parts;
}

const sizeOf = ({ kv, prevKv }: Event): number => keyValueBytes(kv) + keyValueBytes(prevKv);

const keyValueBytes = (kv: KeyValue | null): number =>
  kv === null ? 0 : kv.key.length + kv.value.length + 50;
