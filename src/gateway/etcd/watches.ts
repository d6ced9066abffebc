/** etcd's Watch service. A stream carries any number of watches, each of which sends its changes in order and once. */
import {
  idLimits,
  maxRevision,
  nextRevision,
  previousRevision,
  type Revision,
  revision as toRevision,
} from "../../base/ids.ts";
import type { Client } from "../../platform/client.ts";
import type { WatchStream } from "../../platform/watch-stream.ts";
import type { KeyRange, KeyVersion } from "../../store/command.ts";
import { isInRange } from "../../store/keyspace.ts";
import { type Change, type ChangeFeed, type Changes, silentMs } from "./change-feed.ts";
import { etcdError } from "./errors.ts";
import {
  type Event,
  type KeyValue,
  keyValue,
  type WatchCreateRequest,
  type WatchRequest,
  type WatchResponse,
  watchResponse,
} from "./messages.ts";
import { type EtcdStore, toKeyRange, toKeyValue } from "./store.ts";

/** The id in responses that do not concern one watch. */
const noWatch = -1;

const limits = {
  /** A client that asks for fragments gets a response in parts of about this size. */
  fragmentBytes: 1 << 20,
  /** Requests of a client that wait for those before them. */
  waitingRequestsMax: 10_000,
  /** A watch with `progress_notify` sends its revision after this time without a change. */
  progressMs: 600_000,
} as const;

/** How the responses of a stream reach the client. */
export type ResponseWriter<Response> = {
  /** Resolves when the client can receive more. */
  send(response: Response): Promise<void>;
  /** Ends the stream, with an error unless it is null. */
  end(error: Error | null): void;
};

export type WatchSource = {
  readonly store: EtcdStore;
  readonly client: Pick<Client, "watch">;
  readonly feed: ChangeFeed;
};

/** One stream of a client. */
export class WatchSession {
  readonly #source: WatchSource;
  readonly #writer: ResponseWriter<WatchResponse>;
  readonly #requiresLeader: boolean;
  readonly #watches = new Map<number, Watch>();
  #nextId = 0;
  #isClosed = false;
  #isReporting = false;
  /** Requests are processed one after the other. */
  #last: Promise<void> = Promise.resolve();
  #waitingRequests = 0;
  #progressTimer: ReturnType<typeof setInterval> | undefined;

  constructor(source: WatchSource, writer: ResponseWriter<WatchResponse>, requiresLeader: boolean) {
    this.#source = source;
    this.#writer = writer;
    this.#requiresLeader = requiresLeader;
  }

  receive(request: WatchRequest): void {
    this.#waitingRequests += 1;
    if (this.#waitingRequests > limits.waitingRequestsMax)
      return this.#fail(etcdError("tooManyRequests"));
    this.#last = this.#last
      .then(() => (this.#isClosed ? undefined : this.#process(request)))
      .catch((error) => this.#fail(error))
      .finally(() => {
        this.#waitingRequests -= 1;
      });
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#progressTimer);
    for (const watch of this.#watches.values()) watch.close();
    this.#watches.clear();
  }

  #fail(error: Error): void {
    this.close();
    this.#writer.end(error);
  }

  async #process({ createRequest, cancelRequest, progressRequest }: WatchRequest): Promise<void> {
    if (createRequest !== null) await this.#create(createRequest);
    else if (cancelRequest !== null) await this.#cancel(cancelRequest.watchId);
    else if (progressRequest !== null)
      void this.#reportProgress().catch((error) => this.#fail(error));
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const { store } = this.#source;
    const { current, compacted } = await store.revisions();
    if (this.#isClosed) return;
    const refusal = this.#findProblem(request);
    const startRevision = Math.min(request.startRevision, idLimits.uint48Max);
    const id = refusal === null ? request.watchId || this.#unusedId() : noWatch;
    const header = store.header(current);
    await this.#writer.send(
      watchResponse.create({
        header,
        watchId: id,
        created: true,
        canceled: refusal !== null,
        cancelReason: refusal ?? "",
      }),
    );
    if (refusal !== null || this.#isClosed) return;
    if (request.progressNotify)
      this.#progressTimer ??= setInterval(() => this.#notify(), limits.progressMs);
    const watch = new Watch(this.#source, request, {
      id,
      next: toRevision(startRevision || current + 1),
      current,
      writer: this.#writer,
      requiresLeader: this.#requiresLeader,
    });
    // As in etcd, the id stays in use until the client cancels the watch, even if the watch has ended before.
    this.#watches.set(id, watch);
    void watch.run(compacted).catch((error) => this.#fail(error));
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

  async #cancel(watchId: number): Promise<void> {
    const watch = this.#watches.get(watchId);
    if (watch === undefined) return;
    watch.close();
    this.#watches.delete(watchId);
    const header = this.#source.store.header();
    await this.#writer.send(watchResponse.create({ header, watchId, canceled: true }));
  }

  /**
   * Announces the revision up to which all watches have sent all changes, and none a later one: after a lost connection, clients
   * continue all of them there. Without effect while an earlier request is in progress.
   */
  async #reportProgress(): Promise<void> {
    if (this.#isReporting) return;
    this.#isReporting = true;
    const revision = await this.#commonRevision();
    this.#isReporting = false;
    if (revision === null) return;
    const header = this.#source.store.header(revision);
    await this.#writer.send(watchResponse.create({ header, watchId: noWatch }));
  }

  /** Returns null if there is no watch, or one starts in the future. As etcd, the server does not answer the request then. */
  async #commonRevision(): Promise<Revision | null> {
    let target = await this.#source.store.currentRevision();
    for (;;) {
      const watches = [...this.#watches.values()].filter(({ isClosed }) => !isClosed);
      if (watches.length === 0 || watches.some(({ start }) => start > target)) return null;
      const sent = watches.map(({ next }) => previousRevision(next));
      target = sent.reduce(maxRevision, target);
      if (sent.every((revision) => revision === target)) return target;
      await Promise.all(watches.map((watch) => watch.hasSent(target)));
    }
  }

  /** Sends their revision to watches that have asked for it and had no changes for some time. */
  #notify(): void {
    for (const watch of this.#watches.values())
      watch.notify().catch((error: Error) => this.#fail(error));
  }
}

type WatchOptions = {
  readonly id: number;
  readonly next: Revision;
  readonly current: Revision;
  readonly writer: ResponseWriter<WatchResponse>;
  readonly requiresLeader: boolean;
};

class Watch {
  /** All changes before this revision were sent. */
  #next: Revision;
  #isClosed = false;
  /** Whether changes were sent since the last call of `notify`. */
  #isActive = true;
  readonly #waiting: { readonly revision: Revision; readonly resolve: () => void }[] = [];
  readonly #source: WatchSource;
  readonly #request: WatchCreateRequest;
  readonly #range: KeyRange;
  readonly #options: WatchOptions;
  /** Set while changes are read that the feed does not have. */
  #stream: WatchStream | null = null;

  constructor(source: WatchSource, request: WatchCreateRequest, options: WatchOptions) {
    this.#source = source;
    this.#request = request;
    this.#options = options;
    this.#range = toKeyRange({ ...request, key: request.key || "\0" });
    this.#next = options.next;
  }

  get next(): Revision {
    return this.#next;
  }

  /** The revision that the client has asked for; 0: the one after the current one. */
  get start(): number {
    return this.#request.startRevision;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  close(): void {
    this.#isClosed = true;
    this.#stream?.close();
    this.#source.feed.wake();
    for (const { resolve } of this.#waiting) resolve();
  }

  /** Resolves when all changes up to the revision were sent, or the watch has ended. */
  hasSent(revision: Revision): Promise<void> {
    if (this.#isClosed || revision < this.#next) return Promise.resolve();
    return new Promise((resolve) => this.#waiting.push({ revision, resolve }));
  }

  /** Sends the revision of the watch if the client has asked for it, and there was no change since the last call. */
  async notify(): Promise<void> {
    const isDue = this.#request.progressNotify && !this.#isActive && !this.#isClosed;
    this.#isActive = false;
    // The watch can start in the future.
    if (!isDue || this.#next <= this.start) return;
    const header = this.#source.store.header(previousRevision(this.#next));
    const { id, writer } = this.#options;
    await writer.send(watchResponse.create({ header, watchId: id }));
  }

  /** Resolves when the watch was cancelled. Rejects if the stream cannot continue. */
  async run(compacted: Revision): Promise<void> {
    if (this.#next < compacted) return await this.#endAsCompacted(compacted);
    const { feed } = this.#source;
    const endUse = feed.use(nextRevision(this.#options.current));
    try {
      while (!this.#isClosed) {
        const changes = feed.since(this.#next);
        if (changes === null) await this.#readOlder();
        else if (changes.next > this.#next) await this.#send(changes);
        else await this.#waitForFeed();
      }
    } finally {
      endUse();
    }
  }

  /** Checks for a leader only afterwards: a new watch can start before the feed has noticed that there is one again. */
  async #waitForFeed(): Promise<void> {
    const { feed } = this.#source;
    await feed.update();
    if (!this.#isClosed && this.#options.requiresLeader && feed.isSilent)
      throw etcdError("noLeader");
  }

  /** Reads older changes from a node, until the feed has the following ones. */
  async #readOlder(): Promise<void> {
    const prefix = commonPrefix(this.#range);
    const { client, feed } = this.#source;
    const { requiresLeader } = this.#options;
    const stream = client.watch({
      prefix,
      from: this.#next,
      requiresLeader,
      reportsProgress: true,
    });
    this.#stream = stream;
    try {
      while (!this.#isClosed && feed.since(this.#next) === null) {
        const update = await stream.next(silentMs);
        if (update.kind === "silence" && requiresLeader) throw etcdError("noLeader");
        if (update.kind === "closed") return;
        if (update.kind === "compacted")
          return await this.#endAsCompacted(previousRevision(update.first));
        if (update.kind === "replaced") throw etcdError("noLeader");
        if (update.kind === "refused") throw etcdError("tooManyRequests");
        if (update.kind !== "events") continue;
        const changes = update.events.map((version) => ({ version, previous: undefined }));
        await this.#send({ changes, next: update.next });
      }
    } finally {
      this.#stream = null;
      stream.close();
    }
  }

  async #endAsCompacted(compacted: Revision): Promise<void> {
    this.close();
    const { id, writer } = this.#options;
    const header = this.#source.store.header(0);
    await writer.send(
      watchResponse.create({ header, watchId: id, canceled: true, compactRevision: compacted }),
    );
  }

  async #send({ changes, next }: Changes): Promise<void> {
    const matching = changes.filter((change) => this.#isWatched(change));
    const events = await Promise.all(matching.map((change) => this.#toEvent(change)));
    if (this.#isClosed) return;
    if (events.length > 0) {
      this.#isActive = true;
      await this.#sendEvents(events, previousRevision(next));
    }
    this.#next = next;
    while (this.#waiting[0] !== undefined && this.#waiting[0].revision < next)
      this.#waiting.shift()!.resolve();
  }

  #isWatched({ version: { key, value, revision } }: Change): boolean {
    const { filters } = this.#request;
    return (
      revision >= this.#next &&
      isInRange(this.#range, key) &&
      !filters.includes(value === null ? "NODELETE" : "NOPUT")
    );
  }

  async #toEvent({ version, previous }: Change): Promise<Event> {
    const { key, revision, created, value } = version;
    const isCreated = value !== null && created === revision;
    const prevKv =
      isCreated || !this.#request.prevKv ? null : await this.#previousOf(version, previous);
    return value === null
      ? { type: "DELETE", kv: keyValue.create({ key, modRevision: revision }), prevKv }
      : { type: "PUT", kv: toKeyValue(version), prevKv };
  }

  /** Returns null if the version before the change is compacted. */
  async #previousOf(
    { key, revision }: KeyVersion,
    previous: KeyVersion | undefined,
  ): Promise<KeyValue | null> {
    if (previous !== undefined) return toKeyValue(previous);
    const { store } = this.#source;
    const range = toKeyRange({ key, rangeEnd: "" });
    const { items } = await store
      .list(range, { revision: revision - 1, isStale: true })
      .catch((error) => {
        if (error.code === "outOfRange") return { items: [] };
        throw error;
      });
    return items[0] === undefined ? null : toKeyValue(items[0]);
  }

  async #sendEvents(events: readonly Event[], revision: Revision): Promise<void> {
    const { id, writer } = this.#options;
    const parts = this.#request.fragment ? toFragments(events) : [events];
    for (const [at, part] of parts.entries()) {
      if (this.#isClosed) return;
      const fragment = at < parts.length - 1;
      const header = this.#source.store.header(revision);
      await writer.send(watchResponse.create({ header, watchId: id, events: part, fragment }));
    }
  }
}

function toFragments(events: readonly Event[]): readonly (readonly Event[])[] {
  const parts: Event[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const event of events) {
    const size = sizeOf(event.kv) + sizeOf(event.prevKv);
    if (bytes + size > limits.fragmentBytes) {
      parts.push([]);
      bytes = 0;
    }
    parts.at(-1)!.push(event);
    bytes += size;
  }
  return parts;
}

const sizeOf = (kv: KeyValue | null): number =>
  kv === null ? 0 : kv.key.length + kv.value.length + 50;

/** The prefix of all keys in the range. */
function commonPrefix({ from, to }: KeyRange): string {
  // The last key before `to` can begin with the predecessor of its last character, as in the range of a prefix.
  const last = to.slice(0, -1) + String.fromCharCode(Math.max(0, to.charCodeAt(to.length - 1) - 1));
  let length = 0;
  while (length < from.length && from[length] === last[length]) length += 1;
  return to === "" ? "" : from.slice(0, length);
}
