/**
 * Sends every change below a prefix to each watcher, once and in order, starting at a given revision. Only changes of
 * committed and applied entries are sent. They are read from the store when the watcher's window allows it.
 * Unacknowledged events are sent again. A watcher that moves to another server tells it the next revision, so servers
 * exchange no state about watchers.
 */

import { type Address, formatAddress } from "../base/address.ts";
import {
  addMs,
  type Millis,
  maxRevision,
  millis,
  minTime,
  nextRevision,
  noDeadline,
  noRevision,
  previousRevision,
  type Revision,
} from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import { tagged } from "../base/sexpr.ts";
import type { TransferMessage } from "../protocol/reliable-transfer.ts";
import type { Counters } from "../replica/counters.ts";
import type { MachineService, ServiceHost } from "../replica/machine-definition.ts";
import type { KeyVersion } from "./command.ts";
import type { Store } from "./store.ts";
import {
  type WatchRequest,
  watchCancelSchema,
  watchEndSchema,
  watchEventBytesMax,
  watchEventsSchema,
  watchHeaderBytesMax,
  watchRequestSchema,
} from "./watch-messages.ts";

export const watcherLimits = {
  /** Maximum number of watchers per server. Further ones are rejected as "busy". */
  watchersMax: 1024,
  /** Maximum size and number of unacknowledged batches per watcher. */
  windowBytesMax: 256 << 10,
  windowBatchesMax: 64,
  /** Maximum size of a batch, except for a single event, and maximum number of changes that are read for it. */
  batchBytesMax: 8 << 10,
  batchChangesMax: 128,
  /** Limits per turn for all watchers together: changes read, bytes sent and batches. */
  changesPerTurn: 512,
  bytesPerTurn: 64 << 10,
  batchesPerTurn: 32,
  /**
   * After a turn that reached a limit, watchers wait for this many times its duration. So watchers that are far behind
   * leave three quarters of the time to requests and heartbeats, on a slow machine too.
   */
  pauseTurns: 3,
  pauseMsMax: 50,
  /** A watcher that sends nothing for this long is removed. */
  expiryMs: 15_000,
  /** Initial and maximum timeout for a batch without an acknowledgement. Doubles with each retry. */
  resendMsMin: 200,
  resendMsMax: 2_000,
  /** Timeout for a batch that is sent in chunks: slightly longer than that of the transfer. */
  chunkedResendMs: 12_000,
  /** While there are watchers, the staleness of the store is updated at this interval. */
  ageRefreshMs: 400,
  /** Interval of progress messages while there are no events. */
  progressMs: 500,
} as const;

type Batch = { readonly events: readonly KeyVersion[]; readonly bytes: number };

type Host = ServiceHost<{ readonly store: Store }>;

export class WatcherGroup implements MachineService {
  readonly #now: () => Millis;
  readonly #machine: Host["machine"];
  readonly #ageMs: (now: Millis) => number | null;
  readonly #transport: Host["transport"];
  readonly #counters: Counters;
  /** The watcher that is served next comes first. */
  readonly #watchers = new Map<string, Watcher>();
  /** What all watchers together have cost in this turn. */
  #used = { changes: 0, bytes: 0, batches: 0 };
  /** Start of the last turn, if it reached a limit. */
  #limitReachedAt: Millis | null = null;
  /** Watchers are not served before this time. */
  #resumeAt: Millis = millis(0);

  constructor(options: Host) {
    this.#now = options.now;
    this.#machine = options.machine;
    this.#ageMs = options.ageMs;
    this.#transport = options.transport;
    this.#counters = options.counters;
  }

  /** Watchers are told the staleness of the store. */
  get ageMsMax(): number | null {
    return this.#watchers.size === 0 ? null : watcherLimits.ageRefreshMs;
  }

  describe(): readonly Sexp[] {
    const first = this.#machine().store.keys.firstKnownRevision;
    return [tagged("watches", tagged("watchers", this.#watchers.size), tagged("first", first))];
  }

  onMessage(
    now: Millis,
    from: Address,
    { kind, body }: TransferMessage,
  ): "malformed" | "not-for-servers" | null {
    if (kind === "watch-request") {
      const request = watchRequestSchema.decode(body);
      if (request === null) return "malformed";
      this.#onRequest(now, from, request);
      return null;
    }
    if (kind !== "watch-cancel") return "not-for-servers";
    const cancel = watchCancelSchema.decode(body);
    if (cancel === null) return "malformed";
    this.#watchers.delete(watcherKey(from, cancel.id));
    return null;
  }

  #onRequest(now: Millis, from: Address, request: WatchRequest): void {
    const key = watcherKey(from, request.id);
    const existing = this.#watchers.get(key);
    if (existing !== undefined && existing.prefix === request.prefix)
      return existing.onRequest(request, now);
    if (existing === undefined && this.#watchers.size >= watcherLimits.watchersMax) {
      this.#counters.add("watchers-refused");
      return this.#end(from, request.id, { reason: "busy", firstAvailable: noRevision });
    }
    this.#counters.add("watchers");
    this.#watchers.set(key, new Watcher(from, request, now));
  }

  /**
   * Sends the due events, as far as the windows of the watchers and the limits of this turn allow. Each watcher gets one
   * batch at a time, and the one that waits longest comes first: a client changes to another server if it hears nothing.
   */
  serve(now: Millis): void {
    if (this.#watchers.size === 0) return;
    if (this.#limitReachedAt !== null) {
      const pauseMs = watcherLimits.pauseTurns * (now - this.#limitReachedAt);
      this.#resumeAt = addMs(now, Math.min(pauseMs, watcherLimits.pauseMsMax));
      this.#limitReachedAt = null;
    }
    if (now < this.#resumeAt) return;
    this.#used = { changes: 0, bytes: 0, batches: 0 };
    let waiting = [...this.#watchers];
    while (waiting.length > 0 && !this.#isLimitReached()) {
      waiting = waiting.filter(
        ([key, watcher]) => !this.#isLimitReached() && this.#serveWatcher(now, key, watcher),
      );
    }
    if (this.#isLimitReached()) this.#limitReachedAt = now;
  }

  #isLimitReached(): boolean {
    const { changesPerTurn, bytesPerTurn, batchesPerTurn } = watcherLimits;
    const { changes, bytes, batches } = this.#used;
    return changes >= changesPerTurn || bytes >= bytesPerTurn || batches >= batchesPerTurn;
  }

  nextDeadline(): Millis {
    if (this.#watchers.size === 0) return noDeadline;
    // The next turn begins at once, which shows how long this one took.
    if (this.#limitReachedAt !== null) return this.#now();
    if (this.#resumeAt > this.#now()) return this.#resumeAt;
    let next = noDeadline;
    for (const watcher of this.#watchers.values()) next = minTime(next, watcher.nextDeadline());
    return next;
  }

  /** Sends at most one batch. Returns whether more can be sent now. */
  #serveWatcher(now: Millis, key: string, watcher: Watcher): boolean {
    if (watcher.isExpired(now)) {
      this.#counters.add("watchers-expired");
      this.#watchers.delete(key);
      return false;
    }
    if (watcher.resendOverdue(now)) this.#counters.add("watch-resends");
    const first = this.#machine().store.keys.firstKnownRevision;
    if (watcher.nextToRead < first) {
      this.#counters.add("watches-compacted");
      this.#end(watcher.address, watcher.id, { reason: "compacted", firstAvailable: first });
      this.#watchers.delete(key);
      return false;
    }
    const { batch, isFull } = this.#readBatch(watcher);
    const isDue = batch.events.length > 0 || watcher.isProgressDue(now);
    if (isDue && !this.#sendBatch(now, watcher, batch)) return false;
    if (isDue || isFull) {
      this.#watchers.delete(key);
      this.#watchers.set(key, watcher);
    }
    return isFull;
  }

  /** Reads the changes from the watcher's position. `isFull`: the batch ended at its own limit, not at that of the watcher. */
  #readBatch(watcher: Watcher): { readonly batch: Batch; readonly isFull: boolean } {
    const { keys } = this.#machine().store;
    const { batchBytesMax, batchChangesMax } = watcherLimits;
    const datagramBytesMax = this.#transport.bodyBytesMax - watchHeaderBytesMax;
    const bytesMax = Math.min(batchBytesMax, datagramBytesMax);
    const first = keys.findChange(previousRevision(watcher.nextToRead));
    let position = first;
    const events: KeyVersion[] = [];
    let bytes = 0;
    while (watcher.nextToRead <= keys.revision && watcher.sendWindowBytes() - bytes > 0) {
      if (position === keys.changesEnd) {
        watcher.nextToRead = nextRevision(keys.revision);
        break;
      }
      if (position >= first + batchChangesMax || this.#isLimitReached())
        return { batch: { events, bytes }, isFull: true };
      const revision = keys.revisionAt(position);
      const found: KeyVersion[] = [];
      let next = position;
      for (; next < keys.changesEnd && keys.revisionAt(next) === revision; next++) {
        const change = keys.changeAt(next, watcher.prefix);
        if (change !== null) found.push(change);
      }
      const foundBytes = found.reduce((sum, event) => sum + watchEventBytesMax(event), 0);
      if (events.length > 0 && bytes + foundBytes > bytesMax)
        return { batch: { events, bytes }, isFull: true };
      // Events that do not fit a datagram are sent in chunks, alone.
      if (foundBytes > datagramBytesMax && !watcher.isWindowEmpty) break;
      events.push(...found);
      bytes += foundBytes;
      this.#used.changes += next - position;
      position = next;
      watcher.nextToRead = nextRevision(revision);
    }
    return { batch: { events, bytes }, isFull: false };
  }

  #sendBatch(now: Millis, watcher: Watcher, { events, bytes }: Batch): boolean {
    const { address, id, nextToSend, nextToRead } = watcher;
    const upTo = previousRevision(nextToRead);
    const body = watchEventsSchema.encode({
      id,
      from: nextToSend,
      to: upTo,
      events,
      current: this.#machine().store.keys.revision,
      ageMs: this.#ageMs(now),
    });
    const result = this.#transport.sendToClient(address, "watch-events", body);
    this.#used.batches += 1;
    this.#used.bytes += body.length;
    if (result === "refused") {
      // Too many chunked transfers are in flight. Read the changes again later.
      watcher.nextToRead = nextToSend;
      return false;
    }
    if (result === "chunks") this.#counters.add("watch-batches-chunked");
    watcher.onSent(upTo, bytes, result, now);
    return true;
  }

  #end(
    to: Address,
    id: number,
    reason: { readonly reason: "compacted" | "busy"; readonly firstAvailable: Revision },
  ): void {
    this.#transport.sendToClient(to, "watch-end", watchEndSchema.encode({ id, ...reason }));
  }
}

const watcherKey = (from: Address, id: number): string => `${formatAddress(from)} ${id}`;

/** An unacknowledged batch. */
type InflightBatch = {
  readonly lastRevision: Revision;
  readonly bytes: number;
  readonly sentAs: "datagram" | "chunks";
  readonly dueAt: Millis;
};

/**
 * The state of one client that watches a prefix: which revisions were sent to it, and which it has acknowledged. Events
 * are not buffered but read from the store each time, so a slow watcher costs no memory.
 *
 *     firstUnacked   nextToSend             nextToRead        current
 *     | in flight    | no matching events   | not read yet    |
 */
class Watcher {
  readonly address: Address;
  readonly id: number;
  readonly prefix: string;
  /** First revision of the next batch. */
  nextToSend: Revision;
  /** The changes at this revision and later ones were not read yet. */
  nextToRead: Revision;
  /** Whether the watcher waits for a response, even without events. */
  isResponseDue = true;
  #firstUnacked: Revision;
  #receiveWindow: number;
  #inflight: InflightBatch[] = [];
  #inflightBytes = 0;
  #resendMs: number = watcherLimits.resendMsMin;
  #lastRequestAt: Millis;
  #lastSentAt: Millis;

  constructor(address: Address, request: WatchRequest, now: Millis) {
    this.address = address;
    this.id = request.id;
    this.prefix = request.prefix;
    this.#firstUnacked = request.next;
    this.nextToSend = request.next;
    this.nextToRead = request.next;
    this.#receiveWindow = request.receiveWindow;
    this.#lastRequestAt = now;
    this.#lastSentAt = now;
  }

  /** The watcher has received everything before `next`, from this server or another one. */
  onRequest(request: WatchRequest, now: Millis): void {
    const { next, receiveWindow } = request;
    this.#lastRequestAt = now;
    if (next < this.#firstUnacked) return;
    this.#receiveWindow = receiveWindow;
    if (next === this.#firstUnacked) this.#onNoProgress();
    else this.#resendMs = watcherLimits.resendMsMin;
    this.#firstUnacked = next;
    while (this.#inflight.length > 0 && this.#inflight[0]!.lastRevision < next) {
      this.#inflightBytes -= this.#inflight.shift()!.bytes;
    }
    this.nextToSend = maxRevision(this.nextToSend, next);
    this.nextToRead = maxRevision(this.nextToRead, next);
  }

  /**
   * The watcher sent the same position again. If no batch is in flight, the last response was lost: send again from
   * the acknowledged position.
   */
  #onNoProgress(): void {
    this.isResponseDue = true;
    if (this.#inflight.length > 0) return;
    this.nextToSend = this.#firstUnacked;
    this.nextToRead = this.#firstUnacked;
  }

  isExpired(now: Millis): boolean {
    return now >= addMs(this.#lastRequestAt, watcherLimits.expiryMs);
  }

  /** If the oldest batch has timed out, resets the position to the first unacknowledged revision and returns true. */
  resendOverdue(now: Millis): boolean {
    const oldest = this.#inflight[0];
    if (oldest === undefined || now < oldest.dueAt) return false;
    this.#inflight = [];
    this.#inflightBytes = 0;
    this.nextToSend = this.#firstUnacked;
    this.nextToRead = this.#firstUnacked;
    this.#resendMs = Math.min(2 * this.#resendMs, watcherLimits.resendMsMax);
    return true;
  }

  /** Number of event bytes that may be sent now. One batch may exceed it if nothing else is in flight. */
  sendWindowBytes(): number {
    if (this.#inflight.length >= watcherLimits.windowBatchesMax) return 0;
    // A datagram would overtake the chunks, and the client would see a gap.
    if (this.#inflight.at(-1)?.sentAs === "chunks") return 0;
    return Math.min(watcherLimits.windowBytesMax, this.#receiveWindow) - this.#inflightBytes;
  }

  get isWindowEmpty(): boolean {
    return this.#inflight.length === 0;
  }

  /** A batch up to `lastRevision` was sent. Without events (`bytes` is 0), it only reports progress. */
  onSent(lastRevision: Revision, bytes: number, sentAs: "datagram" | "chunks", now: Millis): void {
    const resendMs = sentAs === "chunks" ? watcherLimits.chunkedResendMs : this.#resendMs;
    if (bytes > 0) {
      this.#inflight.push({ lastRevision, bytes, sentAs, dueAt: addMs(now, resendMs) });
      this.#inflightBytes += bytes;
    }
    this.nextToSend = nextRevision(lastRevision);
    this.#lastSentAt = now;
    this.isResponseDue = false;
  }

  /** Whether to send a batch even if it has no events. */
  isProgressDue(now: Millis): boolean {
    if (this.isResponseDue) return true;
    const hasProgress = this.nextToRead > this.nextToSend;
    return hasProgress && now >= addMs(this.#lastSentAt, watcherLimits.progressMs);
  }

  /** Time of the next action if no input arrives before. */
  nextDeadline(): Millis {
    const resendAt = this.#inflight[0]?.dueAt ?? noDeadline;
    const progressAt =
      this.nextToRead > this.nextToSend
        ? addMs(this.#lastSentAt, watcherLimits.progressMs)
        : noDeadline;
    return Math.min(
      resendAt,
      progressAt,
      addMs(this.#lastRequestAt, watcherLimits.expiryMs),
    ) as Millis;
  }
}
