/**
 * Maintains a local copy of the keys under a prefix. The mirror lists the keys once and then
 * applies changes from a watch, one whole revision at a time.
 */

import { bytesEqual } from "../../base/bytes.ts";
import { revision as toRevision } from "../../base/ids.ts";
import { untilAborted } from "../abort.ts";
import { checkOptions, checkValue } from "../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../calls.ts";
import { type Change, copyChange, type Entry, encodeBound, encodeKey } from "../entry.ts";
import { closedError, quote } from "../errors.ts";
import { callOnAbort, type Host, notify, sleep } from "../host/host.ts";
import { Retries } from "../host/retries.ts";
import { isGap, waitUntilServed } from "../host/watch-start.ts";
import { warn } from "../warnings.ts";
import type { Watch } from "../watch.ts";
import { type StandardSchema, type TypedEntry, toTypedEntry } from "./schema.ts";

/**
 * Options for `mirror`. `timeoutMs` limits the initial read of the keys and the wait for the watch
 * to start. Aborting `signal` cancels the call. If the mirror is already open, aborting closes the
 * mirror.
 */
export type MirrorOptions<T = unknown> = CallOptions & {
  /** The prefix of the keys to mirror. Default: all keys. */
  readonly prefix?: string;
  /** A Standard Schema that validates each value and determines the type of `value`. */
  readonly schema?: StandardSchema<T>;
};

/**
 * A batch of changes to a mirror. It normally holds the changes of one revision. If the mirror had
 * to reload its keys, the batch holds all differences between the old and the new copy.
 */
export type MirrorUpdate = { readonly revision: number; readonly changes: readonly Change[] };

/**
 * An update waits up to 3 s for a node to confirm that it is the latest. That is long enough for an
 * election and a switch to another node. Without a leader, the confirmation would never come.
 * The first `requestsMax` polls also ask the node, which usually knows after one round trip. The
 * interval between polls therefore starts at 1 ms, and doubles up to `pollMsMax`.
 */
const confirmation = { waitMsMax: 3000, pollMsMax: 10, requestsMax: 6 } as const;

/**
 * An in-process copy of the keys under a prefix, returned by `mirror`. Its contents always match
 * the store as of `revision`.
 */
export class Mirror<T = unknown> {
  readonly #host: Host;
  readonly #prefix: string;
  readonly #schema: StandardSchema<T> | undefined;
  readonly #entries = new Map<string, TypedEntry<T>>();
  readonly #listeners = new Set<(update: MirrorUpdate) => void>();
  readonly #closed = new AbortController();
  #revision = 0;
  /** The watch that keeps the copy up to date, or null while the keys are being listed. */
  #watch: Watch | null = null;
  #error: Error | null = null;

  private constructor(host: Host, { prefix = "", schema, signal }: MirrorOptions<T>) {
    this.#host = host;
    this.#prefix = prefix;
    this.#schema = schema;
    callOnAbort(
      [this.#closed.signal],
      callOnAbort([signal, host.closed], () => this.close()),
    );
  }

  /** @internal */
  static async open<T>(host: Host, options: MirrorOptions<T>): Promise<Mirror<T>> {
    checkOptions(options, ["prefix", "schema", ...callOptions], "mirror");
    const { prefix = "", schema, ...limits } = options;
    encodeBound(prefix, { call: "mirror", name: "prefix" });
    const isSchema = schema === undefined || typeof schema?.["~standard"]?.validate === "function";
    checkValue(
      schema,
      isSchema,
      "`schema` must be a Standard Schema (from Zod or Valibot, for example)",
      "mirror",
    );
    const mirror = new Mirror(host, options);
    const { signal, timeoutMs = host.startTimeoutMs() } = limits;
    const endedError = (): Error =>
      signal?.aborted === true ? abortError(signal) : closedError(host.closed);
    try {
      const deadline = limits.timeoutMs === undefined ? null : host.clock.now() + limits.timeoutMs;
      const served = mirror
        .#list(timeoutMs === undefined ? limits : { ...limits, timeoutMs })
        .then((watch) => waitUntilServed(host, watch, { deadline, signal: mirror.#closed.signal }));
      await untilAborted(served, mirror.#closed.signal, endedError);
    } catch (error) {
      mirror.close();
      throw error;
    }
    void mirror.#follow();
    return mirror;
  }

  /**
   * The store revision that the copy reflects. Changes to keys outside the prefix do not advance
   * it.
   */
  get revision(): number {
    return this.#revision;
  }

  /**
   * True while the mirror is receiving changes from an up-to-date node. After a lost connection or
   * a freeze of the process, it stays false until the mirror has caught up, which happens
   * automatically. Until then, the mirror still matches the store as of `revision`.
   */
  get isCurrent(): boolean {
    const watch = this.#watch;
    if (this.#closed.signal.aborted || watch === null) return false;
    return isCurrentAt(watch, this.#revision);
  }

  /**
   * The error that forced the mirror to reload its keys, or the error from the latest failed
   * reload. Reset to null once a reload succeeds.
   */
  get error(): Error | null {
    return this.#error;
  }

  /** The number of keys in the copy. */
  get size(): number {
    return this.#entries.size;
  }

  /**
   * Returns the entry for a key, or null if the key does not exist. Pass the full key, including
   * the prefix. Until the key changes, each call returns the same frozen entry.
   */
  get(key: string): TypedEntry<T> | null {
    if (typeof key !== "string" || !key.startsWith(this.#prefix))
      checkValue(
        key,
        false,
        `\`key\` must begin with the prefix ${JSON.stringify(this.#prefix)}`,
        "mirror.get",
      );
    return this.#entries.get(key) ?? null;
  }

  /** Returns all entries, sorted by key in byte order. */
  list(): TypedEntry<T>[] {
    const sorted = Array.from(this.#entries.values(), (entry) => ({
      entry,
      bytes: encodeKey(entry.key),
    }));
    return sorted.sort((a, b) => (a.bytes < b.bytes ? -1 : 1)).map(({ entry }) => entry);
  }

  /**
   * Registers a listener that is called after each update to the copy. Returns a function that
   * removes the listener.
   */
  onChange(listener: (update: MirrorUpdate) => void): () => void {
    checkValue(
      listener,
      typeof listener === "function",
      "`listener` must be a function",
      "onChange",
    );
    const own = (update: MirrorUpdate): void => listener(update);
    this.#listeners.add(own);
    return () => void this.#listeners.delete(own);
  }

  /** Stops updating the copy. You can still read it afterwards. */
  close(): void {
    this.#closed.abort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  async #follow(): Promise<void> {
    const { signal } = this.#closed;
    const retries = new Retries(this.#host.clock);
    while (!signal.aborted) {
      try {
        const watch = this.#watch ?? (await this.#list({ signal }));
        for await (const update of watch.batches()) {
          await this.#apply(update, watch);
          retries.onSuccess();
        }
        // The iteration ends without an error only if the watch or its client was closed.
        this.#watch = null;
      } catch (error) {
        const wasFollowing = this.#watch !== null;
        this.#watch = null;
        if (signal.aborted) return;
        this.#error = error as Error;
        const delayMs = retries.onFailure();
        if (retries.isNewlyPersistent) {
          const text = `the mirror of ${quote(this.#prefix)} keeps failing to follow the store and may be out of date: ${this.#error?.message}`;
          warn("mirror-failing", text);
        }
        if (retries.isPersistent || !wasFollowing || !isGap(error)) {
          const until = this.#host.whenReconnected(error, delayMs);
          await sleep(this.#host, delayMs, { signal, until });
        }
      }
    }
  }

  /**
   * Lists the keys and updates the mirror's local copy to match. Returns a watch that reports the
   * changes made after the listing.
   */
  async #list(limits: CallOptions): Promise<Watch> {
    const { boat } = this.#host.inOneStore({});
    const prefix = this.#prefix;
    const listed = await boat.list({ prefix }, limits);
    const { revision } = listed;
    const gone = new Set(this.#entries.keys());
    const changes: Change[] = [];
    for (const entry of listed) {
      gone.delete(entry.key);
      if (!isSame(entry, this.#entries.get(entry.key))) changes.push({ ...entry, type: "put" });
    }
    for (const key of gone) changes.push({ type: "delete", key, revision });
    const watch = boat.watch({ prefix, after: revision, signal: this.#closed.signal });
    await this.#apply({ revision, changes }, watch);
    // The listeners have run by now, so they could see which error had caused the reload.
    this.#error = null;
    return watch;
  }

  /**
   * Returns whether an update may be the last one, although it would not make `isCurrent` true yet.
   * After an interruption, the missed changes can arrive before the proof that they are complete.
   * No event announces that proof, so a listener that checks `isCurrent` would miss the update.
   */
  #needsConfirmation({ revision, changes }: MirrorUpdate, watch: Watch): boolean {
    if (this.#listeners.size === 0 || changes.length === 0 || this.#closed.signal.aborted)
      return false;
    return !isCurrentAt(watch, revision) && !watch.hasUpdateAfter(revision);
  }

  async #waitForConfirmation(update: MirrorUpdate, watch: Watch): Promise<void> {
    const host = this.#host;
    const deadline = host.clock.now() + confirmation.waitMsMax;
    for (let polls = 0; host.clock.now() < deadline; polls++) {
      if (polls < confirmation.requestsMax) watch.askForProgress();
      const pollMs = Math.min(2 ** polls, confirmation.pollMsMax);
      // The revision tells a test cluster that this client has not reported the change yet.
      await host.wait(sleep(host, pollMs, {}), () => toRevision(update.revision));
      if (!this.#needsConfirmation(update, watch)) return;
    }
  }

  /**
   * Applies an update atomically. A schema can be asynchronous, so all values are validated before
   * any of them becomes visible.
   */
  async #apply(update: MirrorUpdate, watch: Watch): Promise<void> {
    const { revision, changes } = update;
    const typed = changes.map((change) =>
      change.type === "put" ? toTypedEntry(change, this.#schema) : null,
    );
    // `Promise.all` would create a promise for each entry, even if the schema is synchronous.
    const entries = await (typed.some((entry) => entry instanceof Promise)
      ? Promise.all(typed)
      : (typed as (TypedEntry<T> | null)[]));
    if (this.#needsConfirmation(update, watch)) await this.#waitForConfirmation(update, watch);
    if (this.#closed.signal.aborted) return;
    this.#watch = watch;
    changes.forEach(({ key }, at) => {
      const entry = entries[at];
      if (entry) this.#entries.set(key, entry);
      else this.#entries.delete(key);
    });
    this.#revision = revision;
    if (changes.length === 0) return;
    // The entries own the bytes of `changes`. All copies are made before any listener can alter them.
    const calls = Array.from(this.#listeners, (listener) => {
      const own = { revision, changes: changes.map(copyChange) };
      return () => listener(own);
    });
    for (const call of calls) notify(call);
  }
}

const isCurrentAt = (watch: Watch, revision: number): boolean =>
  watch.connected && watch.hasCaughtUp(revision);

/**
 * Returns whether an entry is unchanged. Comparing revisions is not enough. After the store is
 * replaced, the same revision can hold a different value, so this function compares the bytes too.
 */
const isSame = ({ revision, bytes }: Entry, known: Entry | undefined): boolean =>
  known?.revision === revision && bytesEqual(known.bytes, bytes);
