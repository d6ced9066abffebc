/**
 * The `getOrLoad` calls that are in progress in one client, across all of its caches and namespaces.
 *
 * After a miss, a call shares the entry's latest load if that load cannot predate a write that had
 * resolved when the call began. That is so if the load began after the call, or if the call's read
 * shows that no write has named the key since the load's own read. The store makes the same
 * comparison before it accepts the loaded value (store/caches/write-log.ts).
 *
 * A load's tags are known only when it ends. The calls that began after it then check that none of
 * these tags has been invalidated since the load's read, and otherwise start again.
 *
 * During an outage, no read can show that. A call then waits for the running load to end, and shares
 * the next one.
 *
 * Below feature level 10, the store does neither, and only this client's own writes end a load.
 */

import { addMs, type LogIndex, type Millis, noIndex, noRevision } from "../../base/ids.ts";
import { tagKeysOf } from "../../operations/cache-tags.ts";
import type { PutCondition } from "../../operations/command.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";
import { addAbortListener, removeAbortListener } from "../abort.ts";
import type { Calls } from "../calls.ts";
import { decodeValue, parseJson } from "../entry.ts";
import { quote } from "../errors.ts";
import { isUnanswered } from "../host/reconnection.ts";
import { type JsonLimit, toJson } from "../json-value.ts";
import { limitedWarnings } from "../warnings.ts";
import type { EntryReads } from "./entry-reads.ts";
import type { EntryRead } from "./local-copies.ts";
import { noTags } from "./tags.ts";

/** @internal One call of `getOrLoad`. */
export type Lookup = {
  /** The name of the cache, for warnings. */
  readonly cache: string;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
  readonly load: () => unknown;
  /** Returns the tags as binary strings. It is called when the load has ended. */
  readonly tags: () => readonly string[];
  readonly write: (
    json: string,
    fill: { readonly condition: PutCondition; readonly tags: readonly string[] },
  ) => Promise<unknown>;
};

type ReadResult = EntryRead | "timed-out";

/** A loaded value as JSON, or undefined if the value is undefined. */
type Json = string | undefined;

/** After this time, the calls that share a load start another, because it may never end. */
const sharedMsMax = 30_000;
const overdue = Symbol("overdue");
const invalidated = Symbol("invalidated");

type Load = {
  state: "running" | "ended";
  /** The log index of the miss that caused the load. */
  readonly index: LogIndex;
  readonly overdueAt: Millis;
  /** What the calls that share the load wait for. Null until the first of them arrives. */
  shared: Promise<Json | typeof overdue> | null;
  readonly json: Promise<Json>;
  /** Empty while the load is running. */
  tags: readonly string[];
  /** The result for the calls that began after the load. Null until the first of them needs it. */
  verified: Promise<Json | typeof invalidated> | null;
};

/** What the concurrent calls on one entry share. */
type Group = {
  readonly key: string;
  callCount: number;
  /**
   * A read that has not been sent yet. Later calls can use its result without missing a write, and
   * a burst on one key then causes no backlog, during which its value would not be stored.
   */
  unsent: {
    readonly timeoutMs: number | undefined;
    readonly needsWrittenAt: boolean;
    readonly result: Promise<ReadResult>;
  } | null;
  latest: Load | null;
};

/** A value that is too large for the store must still be returned as JSON. */
const noLimit: JsonLimit = { lengthMax: Number.POSITIVE_INFINITY, rule: "" };
const loadResult = { call: "cache.getOrLoad", name: "load()" } as const;

/** @internal */
export class Loads {
  readonly #calls: Calls;
  readonly #reads: EntryReads;
  /** The groups that new calls can join, by the entry's key in the store. */
  readonly #groups = new Map<string, Group>();
  readonly #warn: ReturnType<typeof limitedWarnings>;

  constructor(calls: Calls, reads: EntryReads) {
    this.#calls = calls;
    this.#reads = reads;
    this.#warn = limitedWarnings(calls.machine.clock, "`boat.health()` checks the cluster");
    calls.entryListeners.push((entries) => this.#stopSharingReads(entries));
    // The log indexes of the old store mean nothing in the new one.
    calls.client.onStoreReplaced(() => {
      for (const { key, latest } of this.#groups.values()) if (latest !== null) this.discard(key);
    });
  }

  /** Each call parses the value for itself, so that callers cannot change each other's result. */
  async getOrLoad(key: string, lookup: Lookup): Promise<unknown> {
    const group = this.#groups.get(key) ?? { key, callCount: 0, unsent: null, latest: null };
    this.#groups.set(key, group);
    group.callCount += 1;
    // The loads that became overdue while this call waited for them. They can still end first.
    const overdueLoads: Promise<Json | typeof invalidated>[] = [];
    // Any other load of the group begins after this call.
    const earlier = group.latest;
    try {
      for (;;) {
        const wasRunning = earlier?.state === "running";
        const read = await this.#read(group, lookup, wasRunning);
        const value =
          read === "timed-out" || read.found === null || read.invalidated !== undefined
            ? undefined
            : parseIfJson(read.text ?? decodeValue(read.found.value));
        if (value !== undefined || lookup.signal?.aborted === true) return value;
        const { latest } = group;
        const isCurrent =
          latest !== null &&
          (latest !== earlier || (wasRunning && this.#isUnwritten(group, latest, read)));
        const isTimely = latest !== null && this.#calls.client.now < latest.overdueAt;
        if (!isCurrent && isTimely && this.#mustWaitFor(latest)) {
          await this.#share(latest).catch(() => undefined);
          continue;
        }
        const resultOf = (load: Load): Promise<Json | typeof invalidated> =>
          load === earlier ? this.#verify(key, load, lookup) : load.json;
        const loaded =
          isCurrent && isTimely
            ? this.#share(latest).then(async (end) => (end === overdue ? end : resultOf(latest)))
            : this.#start(group, lookup, read);
        const json = await (overdueLoads.length === 0
          ? loaded
          : Promise.race([...overdueLoads, loaded]));
        if (json === overdue) overdueLoads.push(resultOf(latest!));
        // Only the earlier load can have this result, and it is the first one that a call shares.
        else if (json === invalidated) overdueLoads.shift();
        else return json === undefined ? undefined : JSON.parse(json);
      }
    } finally {
      group.callCount -= 1;
      if (group.callCount === 0 && !this.#isDiscarded(group)) this.discard(key);
    }
  }

  /** Keeps the entry's current loads from being stored, and makes later calls start a new one. */
  discard(key: string): void {
    this.#groups.delete(key);
  }

  discardAll(prefix: string): void {
    for (const key of this.#groups.keys()) if (key.startsWith(prefix)) this.discard(key);
  }

  /** A read that is still waiting would not see a write that this client makes after it. */
  #stopSharingReads({ prefix, isExact }: KeyFilter): void {
    for (const key of isExact ? [prefix] : this.#groups.keys()) {
      const group = this.#groups.get(key);
      if (group !== undefined && key.startsWith(prefix)) group.unsent = null;
    }
  }

  #isDiscarded(group: Group): boolean {
    return this.#groups.get(group.key) !== group;
  }

  /** In an outage, every call misses. A load for each of them would overwhelm the database. */
  #mustWaitFor(load: Load): boolean {
    return load.state === "running" && this.#reads.outages.state === "outage";
  }

  #isUnwritten(group: Group, load: Load, read: ReadResult): boolean {
    if (read === "timed-out" || this.#isDiscarded(group)) return false;
    return this.#reads.support.state === "no" || read.writtenAt <= load.index;
  }

  #read(group: Group, lookup: Lookup, needsWrittenAt: boolean): Promise<ReadResult> {
    const { timeoutMs } = lookup;
    const { unsent } = group;
    if (
      unsent !== null &&
      unsent.timeoutMs === timeoutMs &&
      unsent.needsWrittenAt === needsWrittenAt
    )
      return unsent.result;
    let isUnsent = true;
    const onSend = (): void => {
      if (isUnsent) group.unsent = null;
      isUnsent = false;
    };
    const result = this.#reads
      .read(group.key, timeoutMs === undefined ? {} : { timeoutMs }, { onSend, needsWrittenAt })
      .catch((error: unknown) => this.#onReadFailed(error, lookup));
    if (!isUnsent) return result;
    group.unsent = { timeoutMs, needsWrittenAt, result: result.finally(onSend) };
    return group.unsent.result;
  }

  #onReadFailed(error: unknown, { cache }: Lookup): "timed-out" {
    if (!isUnanswered(error)) throw error;
    const text = `cannot read from the cache ${quote(cache)}, so \`getOrLoad\` loads the value`;
    this.#warn("cache-failing", `${text}: ${error.message}`);
    return "timed-out";
  }

  #start(group: Group, lookup: Lookup, read: ReadResult): Promise<Json> {
    const load: Load = {
      state: "running",
      index: read === "timed-out" ? noIndex : read.index,
      overdueAt: addMs(this.#calls.client.now, sharedMsMax),
      shared: null,
      tags: noTags,
      verified: null,
      json: loadJson(lookup)
        .then((json) => {
          load.tags = lookup.tags();
          // A write would only add to an outage or a backlog, so it is skipped during either.
          const isReachable = read !== "timed-out" && this.#reads.outages.state !== "outage";
          const isStored = isReachable && !this.#calls.window.isFull;
          if (json !== undefined && isStored && !this.#isDiscarded(group))
            this.#store(json, lookup, { read, tags: load.tags });
          return json;
        })
        .finally(() => {
          load.state = "ended";
        }),
    };
    group.latest = load;
    return load.json;
  }

  #share(load: Load): Promise<Json | typeof overdue> {
    const { machine, closed } = this.#calls;
    load.shared ??= new Promise((resolve, reject) => {
      // The timer of a load that never ends must not keep the process alive after `close`.
      const cancel = machine.clock.scheduleAt(load.overdueAt, () => {
        removeAbortListener(closed, cancel);
        resolve(overdue);
      });
      addAbortListener(closed, cancel);
      void load.json.then(resolve, reject).then(() => {
        removeAbortListener(closed, cancel);
        cancel();
      });
    });
    return load.shared;
  }

  /** Waits for a load that began before the call, and checks its tags. */
  #verify(key: string, load: Load, { timeoutMs }: Lookup): Promise<Json | typeof invalidated> {
    load.verified ??= load.json.then(async (json) => {
      const tagKeys = tagKeysOf({ key, tags: load.tags });
      const limits = timeoutMs === undefined ? {} : { timeoutMs };
      // If the check fails, the next read reports the error.
      const isValid = await this.#reads
        .areUnwritten(tagKeys, load.index, limits)
        .catch(() => false);
      return isValid ? json : invalidated;
    });
    // A call that has found the load overdue may return without this result.
    load.verified.catch(() => undefined);
    return load.verified;
  }

  #store(
    json: string,
    { cache, write }: Lookup,
    { read, tags }: { readonly read: EntryRead; readonly tags: readonly string[] },
  ): void {
    const { state } = this.#reads.support;
    if (state === "unknown") return;
    const condition: PutCondition = state === "yes" ? fillConditionOf(read) : { kind: "always" };
    write(json, { condition, tags }).catch((error: Error) => {
      if (this.#calls.closed.aborted) return;
      const text = `\`getOrLoad\` cannot store a value in the cache ${quote(cache)}`;
      this.#warn("cache-failing", `${text}: ${error.message}`);
    });
  }
}

/** @internal Returns the condition for storing a value that was loaded after this read. */
export const fillConditionOf = ({
  found,
  index,
}: Pick<EntryRead, "found" | "index">): PutCondition => ({
  kind: "revision",
  revision: found?.revision ?? noRevision,
  unwrittenSince: index,
});

async function loadJson({ load }: Lookup): Promise<Json> {
  const value = await load();
  return value === undefined ? undefined : toJson(value, loadResult, noLimit);
}

/** @internal Returns undefined if the text is not JSON. Such an entry counts as a miss. */
export function parseIfJson(text: string): unknown {
  try {
    return parseJson(text);
  } catch {
    return undefined;
  }
}
