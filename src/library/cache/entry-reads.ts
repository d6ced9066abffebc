/**
 * Sends the reads of cache entries for one client, across all of its caches and namespaces, and
 * reports them to its local copies. If the client has a value, the read is a "cache-check", whose
 * reply does not repeat that value. If an entry has tags, their keys are read after it, unless the
 * client keeps them.
 */

import { addMs, type LogIndex, maxTime, noIndex, noRevision } from "../../base/ids.ts";
import { cacheLevel } from "../../machine/feature-level.ts";
import { cacheNameOf, cachePrefixOf } from "../../operations/cache-keys.ts";
import { isUninvalidated } from "../../operations/cache-tags.ts";
import { getOperation, type Operation } from "../../operations/command.ts";
import { checkValue } from "../arguments.ts";
import { withStack, withStackOfCall } from "../call-stack.ts";
import { type CallOptions, type Calls, limitsIn } from "../calls.ts";
import { hasCode, replyError } from "../errors.ts";
import { OutageGuard, type OutageTiming } from "../host/outage-guard.ts";
import { CheckSupport } from "./check-support.ts";
import { Clears } from "./clears.ts";
import { type EntryRead, LocalCopies, type PendingRead } from "./local-copies.ts";
import { SharedChecks } from "./shared-checks.ts";
import { toCacheEntry } from "./tags.ts";

const cacheMemoryBytesDefault = 16 << 20;

const nothingRead: EntryRead = { found: null, index: noIndex, writtenAt: noIndex };

/** An ordinary failover takes less than `silentMs`. The probe outlasts the pauses of a quiet site. */
const outageTiming: OutageTiming = { silentMs: 3000, probeMs: 3_600_000 };

/** @internal */
export type CacheOptions = { readonly cacheMemoryBytes?: number | undefined };

/** @internal */
export function checkCacheMemory(bytes: number | undefined): void {
  const isValid = bytes === undefined || (Number.isFinite(bytes) && bytes >= 0);
  checkValue(bytes, isValid, "`cacheMemoryBytes` must be a number of at least 0", "connect");
}

/** @internal */
export type ReadSettings = {
  readonly onSend?: (() => void) | undefined;
  /** Asks the store for `writtenAt`, which otherwise may be as high as `index`. */
  readonly needsWrittenAt?: boolean;
};

/** Returns a guard that learns of an outage from any of the client's calls. */
function watchForOutages(calls: Calls): OutageGuard {
  const { client, closed, machine, reconnection } = calls;
  const { clock, wait } = machine;
  const host = { clock, closed, wait, whenReconnected: reconnection.afterTimeout };
  const guard = new OutageGuard(host, outageTiming);
  calls.onFailed = (error, calledAt) => {
    // The time before the call does not count, because an idle client has not asked for a leader.
    // Neither does the time in which this process was blocked, and could not receive an answer.
    const askedAt = maxTime(calledAt, client.confirmedAt);
    guard.onFailed(error, addMs(askedAt, client.blockedMsSince(askedAt)));
  };
  return guard;
}

/** @internal */
export class EntryReads {
  readonly clears = new Clears();
  readonly support: CheckSupport;
  readonly outages: OutageGuard;
  /** Null if the client keeps no entries. */
  readonly copies: LocalCopies | null;
  readonly #calls: Calls;
  readonly #sharedChecks: SharedChecks | null = null;
  #replacedStores = 0;

  constructor(calls: Calls, memoryBytes: number = cacheMemoryBytesDefault) {
    const { client } = calls;
    const clocks = {
      now: client.clock.now,
      canLag: () => client.clock.canLag?.() === true,
      unixMs: calls.machine.unixMs ?? Date.now,
    };
    this.#calls = calls;
    this.support = new CheckSupport(client);
    this.outages = watchForOutages(calls);
    this.copies = memoryBytes === 0 ? null : new LocalCopies(memoryBytes, clocks);
    if (this.copies !== null) {
      this.#sharedChecks = new SharedChecks(calls.machine, this.copies, (prefix) =>
        this.#send(prefix, {}),
      );
      calls.entryListeners.push(this.#sharedChecks.release, this.copies.forget);
    }
    const forgetAll = (): void => this.copies?.forget({ prefix: "", isExact: false });
    calls.closed.addEventListener("abort", forgetAll);
    client.onStoreReplaced(() => {
      this.#replacedStores += 1;
      forgetAll();
    });
  }

  /** Reads an entry, and finds out which of its tags have been invalidated. */
  async read(key: string, options: CallOptions, settings?: ReadSettings): Promise<EntryRead> {
    const { client } = this.#calls;
    const replacedStores = this.#replacedStores;
    const calledAt = options.timeoutMs === undefined ? 0 : client.now;
    const read = await this.#readKey(key, options, settings);
    const tagging = read.found?.tagging;
    if (tagging === undefined) return read;
    const prefix = cachePrefixOf(cacheNameOf(key)!);
    const limits = limitsIn(options);
    const left =
      limits.timeoutMs === undefined
        ? limits
        : { ...limits, timeoutMs: Math.max(1, calledAt + limits.timeoutMs - client.now) };
    const isValid = await Promise.all(
      tagging.keys.map(async (tagKey) => {
        const created =
          this.copies?.createdOf(prefix, tagKey, read.index) ??
          (await this.#readKey(prefix + tagKey, left)).found?.created;
        return created !== undefined && isUninvalidated(tagging, created);
      }),
    );
    // The revisions of two stores cannot be compared.
    if (this.#replacedStores !== replacedStores) return await this.read(key, left, settings);
    const invalidated = tagging.keys.filter((_, at) => !isValid[at]);
    return invalidated.length === 0 ? read : { ...read, invalidated };
  }

  /** Returns true if no write has named any of these keys after the log index. */
  async areUnwritten(
    keys: readonly string[],
    since: LogIndex,
    options: CallOptions,
  ): Promise<boolean> {
    const reads = keys.map((key) => this.#readKey(key, options, { needsWrittenAt: true }));
    return (await Promise.all(reads)).every(({ writtenAt }) => writtenAt <= since);
  }

  #readKey(key: string, options: CallOptions, settings: ReadSettings = {}): Promise<EntryRead> {
    if (this.outages.state === "outage") return this.outages.reject();
    // A read that shares a check also shares its deadline.
    const canShare =
      options.signal === undefined &&
      options.timeoutMs === undefined &&
      settings.needsWrittenAt !== true;
    const prefix = canShare ? (this.copies?.cacheToCheck(key) ?? null) : null;
    if (prefix === null) return this.#send(key, options, settings);
    const send = (): Promise<EntryRead> => this.#send(key, options, settings);
    return withStack(this.#sharedChecks!.read(prefix, { key, send, onSend: settings.onSend }));
  }

  async #send(
    key: string,
    options: CallOptions,
    settings: ReadSettings & { readonly isPlain?: true } = {},
  ): Promise<EntryRead> {
    const calls = this.#calls;
    const clears = this.clears.covering(key);
    const replacedStores = this.#replacedStores;
    const pending = settings.isPlain ? null : (this.copies?.beginRead(key) ?? null);
    const operation = this.#operationFor(key, pending, settings);
    // A check means nothing to another store.
    const isVoid = (): boolean =>
      operation.kind === "cache-check" && this.#replacedStores !== replacedStores;
    let read: EntryRead | null = null;
    try {
      const sent = calls.send(operation, options, {
        levelMin: cacheLevel,
        onSend: settings.onSend,
      });
      if (!calls.closed.aborted) this.support.refresh();
      const { reply, index } = await sent;
      if (reply.kind === "cache-checked") {
        const { found, writtenAt, window } = reply;
        const kept = pending?.kept ?? null;
        const entry =
          kept !== null && found?.revision === kept.revision
            ? { ...found, value: new Uint8Array(kept.value), tagging: kept.tagging }
            : found && toCacheEntry(found);
        read = { found: entry, index, writtenAt, window };
      } else if (reply.kind === "found" || reply.kind === "absent")
        read = {
          found: reply.kind === "found" ? toCacheEntry(reply) : null,
          index,
          writtenAt: index,
        };
      else throw replyError(reply);
      if (clears.some(({ isAtomic }) => isAtomic !== true)) read = { ...read, found: null };
      if (!isVoid()) return read;
    } catch (error) {
      // The client's later writes have passed this read, and the value before them is gone.
      if (hasCode(error, "revision-unavailable")) return nothingRead;
      // A store of a lower level has replaced ours, and its refusal does not carry the store's ID.
      if (operation.kind !== "cache-check" || !hasCode(error, "level-too-low"))
        throw withStackOfCall(error);
    } finally {
      if (pending !== null)
        this.copies?.endRead(pending, this.support.state === "yes" ? read : null);
    }
    return await this.#send(key, options, { isPlain: true });
  }

  #operationFor(key: string, pending: PendingRead | null, settings: ReadSettings): Operation {
    const kept = pending?.kept ?? null;
    const since = pending?.since;
    const needsWrittenAt = settings.needsWrittenAt === true && this.support.state === "yes";
    if (kept === null && since === undefined && !needsWrittenAt) return getOperation(key);
    return { kind: "cache-check", key, known: kept?.revision ?? noRevision, since };
  }
}
