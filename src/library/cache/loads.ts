/**
 * The `getOrLoad` calls that are in progress in one client, across all of its caches and namespaces.
 * Calls on the same entry share a load, and a write to the entry keeps the load from being stored.
 */

import type { Calls } from "../calls.ts";
import type { Entry } from "../entry.ts";
import { hasCode, quote, TimeoutError } from "../errors.ts";
import { type JsonLimit, toJson } from "../json-value.ts";
import { limitedWarnings } from "../recipes/warnings.ts";

/** @internal One call of `getOrLoad`. */
export type Lookup = {
  /** The name of the cache, for warnings. */
  readonly cache: string;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
  readonly load: () => unknown;
  /** Reads the entry, and calls `onSend` when the read has waited for its turn. */
  readonly read: (onSend: () => void) => Promise<Entry | null>;
  readonly write: (json: string) => Promise<unknown>;
};

type ReadResult = Entry | null | "timed-out";

/** What the concurrent calls on one entry share. */
type Group = {
  /** The number of calls that are waiting for a read. */
  readers: number;
  /**
   * A read that has not been sent yet. Later calls can use its result without missing a write, and
   * a burst on one key then causes no backlog, during which its value would not be stored.
   */
  unsent: { readonly timeoutMs: number | undefined; readonly result: Promise<ReadResult> } | null;
  /** The loaded value as JSON, or undefined if the value is undefined. Set by the first miss. */
  json: Promise<string | undefined> | null;
};

/** A value that is too large for the store must still be returned as JSON. */
const noLimit: JsonLimit = { lengthMax: Number.POSITIVE_INFINITY, rule: "" };
const loadResult = { call: "cache.getOrLoad", name: "load()" } as const;

/** @internal */
export class Loads {
  readonly #calls: Calls;
  /** The groups that new calls can join, by the entry's key in the store. */
  readonly #groups = new Map<string, Group>();
  readonly #warn: ReturnType<typeof limitedWarnings>;

  constructor(calls: Calls) {
    this.#calls = calls;
    this.#warn = limitedWarnings(calls.machine.clock, "`boat.health()` checks the cluster");
  }

  /** Each call parses the value for itself, so that callers cannot change each other's result. */
  async getOrLoad(key: string, lookup: Lookup): Promise<unknown> {
    const group = this.#groups.get(key) ?? { readers: 0, unsent: null, json: null };
    this.#groups.set(key, group);
    if (group.json === null) {
      group.readers += 1;
      try {
        const found = await this.#read(group, lookup);
        const value = found === "timed-out" ? undefined : parseEntry(found);
        if (value !== undefined || lookup.signal?.aborted === true) return value;
        group.json ??= this.#load(key, group, { lookup, isStored: found !== "timed-out" });
      } finally {
        group.readers -= 1;
        if (group.readers === 0 && group.json === null) this.#remove(key, group);
      }
    }
    const json = await group.json;
    return json === undefined ? undefined : JSON.parse(json);
  }

  /** Keeps the entry's current load from being stored, and makes later calls start a new one. */
  discard(key: string): void {
    this.#groups.delete(key);
  }

  discardAll(prefix: string): void {
    for (const key of this.#groups.keys()) if (key.startsWith(prefix)) this.discard(key);
  }

  /** Returns false if the group has been discarded. */
  #remove(key: string, group: Group): boolean {
    return this.#groups.get(key) === group && this.#groups.delete(key);
  }

  #read(group: Group, lookup: Lookup): Promise<ReadResult> {
    const { timeoutMs } = lookup;
    if (group.unsent !== null && group.unsent.timeoutMs === timeoutMs) return group.unsent.result;
    let isUnsent = true;
    const stopSharing = (): void => {
      if (isUnsent) group.unsent = null;
      isUnsent = false;
    };
    const result = lookup
      .read(stopSharing)
      .catch((error: unknown) => this.#onReadFailed(error, lookup));
    if (!isUnsent) return result;
    group.unsent = { timeoutMs, result: result.finally(stopSharing) };
    return group.unsent.result;
  }

  #onReadFailed(error: unknown, { cache }: Lookup): "timed-out" {
    // The code "refused" has the class of a timeout, but means that the releases do not match.
    if (!(error instanceof TimeoutError) || hasCode(error, "refused")) throw error;
    const text = `cannot read from the cache ${quote(cache)}, so \`getOrLoad\` loads the value`;
    this.#warn("cache-failing", `${text}: ${error.message}`);
    return "timed-out";
  }

  /** A write would only add to an outage or a backlog, so the value is not stored during either. */
  async #load(
    key: string,
    group: Group,
    { lookup, isStored }: { readonly lookup: Lookup; readonly isStored: boolean },
  ): Promise<string | undefined> {
    let json: string | undefined;
    try {
      const value = await lookup.load();
      if (value !== undefined) json = toJson(value, loadResult, noLimit);
      return json;
    } finally {
      const isCurrent = this.#remove(key, group);
      if (json !== undefined && isCurrent && isStored && !this.#calls.window.isFull)
        this.#store(json, lookup);
    }
  }

  #store(json: string, { cache, write }: Lookup): void {
    write(json).catch((error: Error) => {
      if (this.#calls.closed.aborted) return;
      const text = `\`getOrLoad\` cannot store a value in the cache ${quote(cache)}`;
      this.#warn("cache-failing", `${text}: ${error.message}`);
    });
  }
}

/** Returns undefined if the entry is missing or is not JSON. */
function parseEntry(entry: Entry | null): unknown {
  try {
    return entry?.json();
  } catch {
    return undefined;
  }
}
