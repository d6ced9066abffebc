/**
 * Delivers changes to watchers. Each watcher receives the changes to its keys once and in order,
 * starting at the requested revision. The node sends only changes from committed and applied
 * entries, and retransmits unacknowledged events.
 *
 * When a client moves to another node, the client tells the new node which revision to send next.
 * Nodes therefore never exchange watcher state.
 */

import { type Address, formatAddress } from "../../base/address.ts";
import {
  addMs,
  distantPast,
  type Millis,
  millis,
  minTime,
  noDeadline,
  noRevision,
  previousRevision,
  type Revision,
} from "../../base/ids.ts";
import { type Caller, isRestricted } from "../../machine/access.ts";
import { findTopUser, type MeasuredUse, nameOfClient } from "../../machine/shared-limits.ts";
import type { KeyVersion } from "../../operations/command.ts";
import { filterBytesOf, filterInterval, type KeyFilter } from "../../operations/key-filter.ts";
import {
  type WatchEnd,
  type WatchEvents,
  type WatchRequest,
  watchCancelSchema,
  watchEndSchema,
  watchEventsSchema,
  watcherLimits,
  watchPartSchema,
  watchRequestSchema,
} from "../../operations/watch-messages.ts";
import type { EncodedMessage } from "../../protocol/datagram.ts";
import type { StatusValues } from "../../protocol/status.ts";
import type { MachineService, ServiceHost } from "../../replica/machine-definition.ts";
import type { StoreAccess } from "../access/store-access.ts";
import type { ReadWindows } from "../caches/read-windows.ts";
import type { KeyTable } from "../keys/key-table.ts";
import type { Store } from "../store.ts";
import { withTimeOfChange } from "../time/revision-times.ts";
import { decodeWatchFilters, type FilterList } from "./filter-list.ts";
import { type InflightTotal, Watcher } from "./watcher.ts";
import { type PartLimits, WatcherScans } from "./watcher-scans.ts";

/**
 * A batch of events for one watcher. `count` is the number of queued revisions that the batch
 * covers. `isFull` is true if the batch was cut off by the batch size limit or by a limit on the
 * work per replica turn. `isFull` is false if the batch ended because no revisions were left, the
 * next one is held, or the send window was used up.
 */
type Batch = { events: KeyVersion[]; bytes: number; count: number; isFull: boolean };

/** Approximate memory used by a filter, on top of its key. Packed filters use much less. */
const filterOverheadBytes = 100;

type Host = ServiceHost<{
  readonly pacing: { serviceBytes?: number };
  readonly store: Store;
  readonly access: StoreAccess;
  readonly windows: Pick<ReadWindows, "revisionHeldUntil">;
}>;

export class WatcherGroup implements MachineService {
  readonly #host: Host;
  readonly #keptBytesMax: number;
  readonly #firstPart: PartLimits;
  readonly #watchers = new Map<string, Watcher>();
  /** The scans that all watchers share, or null while there are no watchers. */
  #scans: WatcherScans | null = null;
  /**
   * The watchers that may have events to receive. A client switches to another node if it waits too
   * long for a response, so the node serves the longest-waiting watcher first.
   */
  readonly #due = new Set<Watcher>();
  /** The watchers whose next revision is held (caches/read-windows.ts), and the first release. */
  readonly #held = new Set<Watcher>();
  #releaseAt: Millis = noDeadline;
  /** Caches `awaitedUntil` until the watchers are next served. */
  #awaitedUntil: Millis | null = null;
  readonly #inflight: InflightTotal;
  #checkedAt: Millis = millis(0);
  #checkAt: Millis = millis(0);

  constructor(
    host: Host,
    keptBytesMax: number = watcherLimits.keptBytesMax,
    partChangesMax: number = watcherLimits.partChangesMax,
  ) {
    this.#host = host;
    this.#firstPart = {
      position: 0,
      changesMax: partChangesMax,
      bytesMax: watcherLimits.partBytesMax,
    };
    this.#keptBytesMax = keptBytesMax;
    this.#inflight = { bytes: 0, wideBytesMax: watcherLimits.wideShare * keptBytesMax };
  }

  /**
   * How often the node must confirm that its store is up to date, or null if there are no watchers.
   * The node requests a new read index at this interval so that it can tell watchers how stale
   * their data may be.
   */
  get ageMsMax(): number | null {
    return this.#watchers.size === 0 ? null : watcherLimits.ageRefreshMs;
  }

  get awaitedUntil(): Millis {
    if (this.#awaitedUntil !== null) return this.#awaitedUntil;
    let until = distantPast;
    for (const watcher of this.#watchers.values())
      if (watcher.awaitedUntil > until && this.#scans?.isBehind(watcher) === true)
        until = watcher.awaitedUntil;
    this.#awaitedUntil = until;
    return until;
  }

  limitUses(): readonly MeasuredUse[] {
    const { filtersMax, watchersMax } = watcherLimits;
    const findTop = (usedBy?: (watcher: Watcher) => number) => () =>
      findTopUser(
        this.#watchers.values(),
        ({ caller, address }) => nameOfClient(caller, address),
        usedBy,
      );
    const used = this.#scans?.filterCount ?? 0;
    return [
      {
        limit: "watches",
        used,
        max: filtersMax,
        findTop: findTop(({ filters }) => filters.length),
      },
      { limit: "subscriptions", used: this.#watchers.size, max: watchersMax, findTop: findTop() },
    ];
  }

  describe(): StatusValues<"watches"> {
    return {
      watches: {
        watchers: this.#watchers.size,
        firstRevision: this.#table.firstKnownRevision,
        filters: this.#scans?.filterCount ?? 0,
        keptBytes: this.#scans?.keptBytes ?? 0,
      },
    };
  }

  onMessage(
    now: Millis,
    from: Address,
    { kind, body }: EncodedMessage,
    caller: Caller,
  ): "malformed" | "not-for-servers" | null {
    if (kind === "watch-request") {
      const request = watchRequestSchema.decode(body);
      if (request === null) return "malformed";
      this.#onRequest(now, { from, caller }, request, null);
    } else if (kind === "watch-filters") {
      const message = decodeWatchFilters(body);
      if (message === null) return "malformed";
      this.#onRequest(now, { from, caller }, message.request, message.filters);
    } else if (kind === "watch-cancel") {
      const cancel = watchCancelSchema.decode(body);
      if (cancel === null) return "malformed";
      const watcher = this.#watchers.get(watcherKey(from, cancel.id));
      if (watcher !== undefined) this.#remove(watcher);
    } else return "not-for-servers";
    return null;
  }

  /** Sends pending events, as far as the watchers' send windows and the per-turn limits allow. */
  serve(now: Millis): void {
    this.#awaitedUntil = null;
    const scans = this.#scans;
    if (scans === null) return;
    scans.follow(this.#table);
    const filterBytes = scans.filterBytes + scans.filterCount * filterOverheadBytes;
    this.#host.machine().pacing.serviceBytes = scans.keptBytes + filterBytes;
    if (!scans.share.begin(now, this.#table)) return;
    if (now >= this.#checkAt) this.#checkAll(now, scans);
    if (now >= this.#releaseAt) this.#releaseHeld();
    const hasScanLeft = scans.advance();
    scans.share.onScanned(this.#due.size);
    // If the loop adds a watcher back to the set, it visits that watcher again after all the
    // others.
    for (const watcher of this.#due) {
      if (scans.share.isUsedUp) break;
      this.#due.delete(watcher);
      if (this.#serveWatcher(now, scans, watcher)) this.#due.add(watcher);
    }
    if (hasScanLeft || this.#due.size > 0) scans.share.leaveUnfinished(now);
  }

  nextDeadline(): Millis {
    if (this.#scans === null) return noDeadline;
    const resumeAt = this.#scans.share.nextDeadline(this.#host.now());
    return resumeAt ?? minTime(this.#checkAt, this.#releaseAt);
  }

  /** Returns true if the revision must not be sent yet. The watcher is served again once it may. */
  #holdBack(now: Millis, watcher: Watcher, revision: Revision): boolean {
    const until = this.#host.machine().windows.revisionHeldUntil(revision);
    if (until <= now) return false;
    this.#held.add(watcher);
    this.#releaseAt = minTime(this.#releaseAt, until);
    return true;
  }

  #releaseHeld(): void {
    for (const watcher of this.#held) this.#due.add(watcher);
    this.#held.clear();
    this.#releaseAt = noDeadline;
  }

  get #table(): KeyTable {
    return this.#host.machine().store.keys;
  }

  /**
   * Handles a request that creates or updates a watcher. If `filters` is null, a new watcher
   * receives all keys under the prefix, and an existing watcher keeps its filters.
   */
  #onRequest(
    now: Millis,
    { from, caller }: { readonly from: Address; readonly caller: Caller },
    request: WatchRequest,
    filters: FilterList | null,
  ): void {
    const { id, prefix } = request;
    const existing = this.#watchers.get(watcherKey(from, id));
    if (existing !== undefined && existing.prefix !== prefix) this.#remove(existing);
    const isNew = existing?.prefix !== prefix;
    const watcher = isNew
      ? new Watcher({ address: from, caller, total: this.#inflight }, request, now)
      : existing;
    const wanted = filters ?? (isNew ? [{ prefix, isExact: false }] : null);
    if (wanted !== null && !this.#mayRead(watcher, wanted)) return;
    const isFull = isNew && this.#watchers.size >= watcherLimits.watchersMax;
    if (isFull || (wanted !== null && !this.#hasRoomFor(watcher, wanted)))
      return this.#end(watcher, "busy");
    if (isNew && request.next < this.#table.firstKnownRevision)
      return this.#end(watcher, "compacted");
    this.#scans ??= new WatcherScans(this.#table, this.#keptBytesMax, (due) => this.#due.add(due));
    const scans = this.#scans;
    scans.follow(this.#table);
    if (wanted !== null) scans.setFilters(watcher, wanted);
    if (isNew) {
      this.#host.counters.add("watchers");
      this.#watchers.set(watcherKey(from, id), watcher);
      scans.add(watcher);
    } else {
      watcher.onRequest(request, now);
      scans.onAcknowledged(watcher);
      this.#checkBy(watcher.resendAt);
    }
    this.#due.add(watcher);
  }

  #hasRoomFor({ filters }: Watcher, wanted: readonly KeyFilter[] | FilterList): boolean {
    const { filterCount = 0, filterBytes = 0 } = this.#scans ?? {};
    const bytesMax = Math.max(watcherLimits.filterBytesMin, this.#keptBytesMax);
    return (
      filterCount - filters.length + wanted.length <= watcherLimits.filtersMax &&
      filterBytes - filterBytesOf(filters) + filterBytesOf(wanted) <= bytesMax
    );
  }

  /**
   * Returns true if the watcher may read the keys that match `filters`. Otherwise, removes the
   * watcher and returns false. If the node cannot check the access rights yet, it removes the
   * watcher without notifying the client. The client's next request then recreates the watcher.
   */
  #mayRead(watcher: Watcher, filters: Iterable<KeyFilter>): boolean {
    const { caller, id, address } = watcher;
    if (!isRestricted(caller)) return true;
    const verdict = this.#host.checkReads(caller, (unixMs) =>
      this.#host.machine().access.check(caller, unixMs, Array.from(filters, filterInterval)),
    );
    if (verdict === "permitted") return true;
    if (verdict !== "wait") {
      const end = { id, reason: "denied", firstAvailable: noRevision, denial: verdict } as const;
      this.#host.clients.send(address, "watch-end", watchEndSchema.encode(end));
    }
    this.#remove(watcher);
    return false;
  }

  #checkAll(now: Millis, scans: WatcherScans): void {
    const { counters, clients } = this.#host;
    this.#checkedAt = now;
    this.#checkAt = addMs(now, watcherLimits.checkMsMax);
    for (const watcher of this.#watchers.values()) {
      const pendingSince = (): Millis => clients.routeTo(watcher.address).pendingSince;
      if (watcher.isExpired(now)) {
        counters.add("watchers-expired");
        this.#remove(watcher);
      } else if (watcher.resendOverdue(now, pendingSince)) {
        counters.add("watch-resends");
        this.#due.add(watcher);
      } else this.#checkBy(watcher.resendAt);
    }
    scans.release(this.#watchers.values());
  }

  #checkBy(time: Millis): void {
    const earliest = addMs(this.#checkedAt, watcherLimits.checkMsMin);
    this.#checkAt = minTime(this.#checkAt, millis(Math.max(time, earliest)));
  }

  /** Sends at most one batch to a watcher. Returns true if more can be sent right away. */
  #serveWatcher(now: Millis, scans: WatcherScans, watcher: Watcher): boolean {
    // Check only that the client's named access key has not expired or been revoked. A named key's
    // rights never change, so the watcher's filters do not need to be checked again.
    if (!this.#mayRead(watcher, [])) return false;
    if (scans.hasLostChanges(watcher)) {
      this.#end(watcher, "compacted");
      return false;
    }
    const { clients } = this.#host;
    const batch = this.#readBatch(now, scans, watcher);
    // A large revision is sent in parts. The client's response to each part triggers the next one.
    if (
      batch === "large" &&
      clients.pendingBytesTo(watcher.address) < watcherLimits.windowBytesMax
    ) {
      this.#sendPart(now, scans, watcher);
      return false;
    }
    const { events, bytes, count, isFull } = batch === "large" ? emptyBatch() : batch;
    if (count === 0 && !watcher.isResponseDue) return false;
    const message = this.#message(now, scans, watcher, { events, count });
    const lastRevision = message.to;
    const body = watchEventsSchema.encode(message);
    // A batch without events serves as a heartbeat for the client, so it must not wait behind other
    // messages.
    clients.send(watcher.address, "watch-events", body, count > 0);
    scans.share.onBatchSent(body.length);
    watcher.onSent({ lastRevision, bytes }, count, now);
    this.#checkBy(watcher.resendAt);
    return isFull;
  }

  /** Builds the events message that covers the next `count` revisions in the watcher's queue. */
  #message(
    now: Millis,
    scans: WatcherScans,
    watcher: Watcher,
    { events, count }: Pick<WatchEvents, "events"> & { readonly count: number },
  ): WatchEvents {
    return {
      id: watcher.id,
      from: watcher.nextToSend,
      to: previousRevision(watcher.unsent(count) ?? scans.nextToScan(watcher)),
      events: events.map((event) => withTimeOfChange(this.#host.machine().store, event)),
      current: this.#table.revision,
      ageMs: this.#host.ageMs(now),
    };
  }

  #sendPart(now: Millis, scans: WatcherScans, watcher: Watcher): void {
    const revision = watcher.unsent(0)!;
    const position = watcher.part?.revision === revision ? watcher.part.position : 0;
    const part = { ...this.#firstPart, position };
    const { changes, bytes, next } = scans.changesFor(
      watcher,
      revision,
      part,
      scans.share.onChangeRead,
    );
    const batch = this.#message(now, scans, watcher, { events: changes, count: 1 });
    const body = watchPartSchema.encode({ revision, position, next, batch });
    this.#host.clients.send(watcher.address, "watch-part", body, true);
    this.#host.counters.add("watch-parts");
    scans.share.onBatchSent(body.length);
    watcher.isResponseDue = false;
    watcher.part = next === null ? null : { revision, position: next };
    if (next !== null) return;
    watcher.onSent({ lastRevision: batch.to, bytes }, 1, now);
    this.#checkBy(watcher.resendAt);
  }

  /**
   * Reads the next batch for a watcher. Returns "large" if the first unsent revision is too large
   * to fit in a batch.
   */
  #readBatch(now: Millis, scans: WatcherScans, watcher: Watcher): Batch | "large" {
    const batch = emptyBatch();
    for (; batch.bytes < watcher.sendWindowBytes(); batch.count++) {
      const revision = watcher.unsent(batch.count);
      if (revision === undefined || this.#holdBack(now, watcher, revision)) break;
      if (batch.count === 0 && watcher.part?.revision === revision) return "large";
      if (scans.share.isUsedUp) return { ...batch, isFull: true };
      const { changes, bytes, next } = scans.changesFor(
        watcher,
        revision,
        this.#firstPart,
        scans.share.onChangeRead,
      );
      const isLarge = next !== null;
      if (batch.count > 0 && (isLarge || batch.bytes + bytes > watcherLimits.batchBytesMax))
        return { ...batch, isFull: true };
      if (isLarge) return "large";
      for (const change of changes) batch.events.push(change);
      batch.bytes += bytes;
    }
    return batch;
  }

  #end(watcher: Watcher, reason: WatchEnd["reason"]): void {
    const { counters, clients } = this.#host;
    counters.add(reason === "busy" ? "watchers-refused" : "watches-compacted");
    const firstAvailable = reason === "busy" ? noRevision : this.#table.firstKnownRevision;
    const body = watchEndSchema.encode({ id: watcher.id, reason, firstAvailable });
    clients.send(watcher.address, "watch-end", body);
    this.#remove(watcher);
  }

  #remove(watcher: Watcher): void {
    this.#watchers.delete(watcherKey(watcher.address, watcher.id));
    watcher.forgetInflight();
    this.#due.delete(watcher);
    this.#held.delete(watcher);
    this.#scans?.remove(watcher);
    if (this.#watchers.size > 0) return;
    this.#scans?.release([]);
    this.#scans = null;
    this.#host.machine().pacing.serviceBytes = 0;
  }
}

const emptyBatch = (): Batch => ({ events: [], bytes: 0, count: 0, isFull: false });

const watcherKey = (from: Address, id: number): string =>
  `${formatAddress(from)} ${id} ${from.holder}`;
