/** A local copy of the keys with a prefix: a list, and then the changes of a watch, one whole revision at a time. */

import { bytesEqual } from "../../base/bytes.ts";
import { untilAborted } from "../abort.ts";
import { checkArgument, checkOptions } from "../arguments.ts";
import { abortError, type CallOptions, callOptions } from "../calls.ts";
import { type Change, dated, type Entry, encodeBound, encodeKey } from "../entry.ts";
import { BoatError, closedError, TimeoutError } from "../errors.ts";
import type { Watch } from "../watch.ts";
import { callOnAbort, type Host, notify, retryMs, sleep } from "./host.ts";
import { type StandardSchema, type TypedEntry, toTypedEntry } from "./schema.ts";

/** Options of `mirror`. `timeoutMs` applies to the first list and to the wait for the watch; `signal` also closes the mirror. */
export type MirrorOptions<T = unknown> = CallOptions & {
  /** Default: all keys. */
  readonly prefix?: string;
  /** Validates each value, and gives `value` its type. */
  readonly schema?: StandardSchema<T>;
};

/** What has changed in a mirror: the changes of one revision, or after a new list all differences. */
export type MirrorUpdate = { readonly revision: number; readonly changes: readonly Change[] };

/** A copy of the keys with a prefix in this process, from `mirror`. It always equals the store at its `revision`. */
export class Mirror<T = unknown> {
  readonly #host: Host;
  readonly #prefix: string;
  readonly #schema: StandardSchema<T> | undefined;
  readonly #entries = new Map<string, TypedEntry<T>>();
  readonly #listeners = new Set<(update: MirrorUpdate) => void>();
  readonly #closed = new AbortController();
  #revision = 0;
  /** null while the keys are listed. */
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
    checkArgument(
      isSchema,
      "`schema` must be a Standard Schema, such as one of Zod or Valibot",
      "mirror",
    );
    const mirror = new Mirror(host, options);
    const { signal, timeoutMs = host.startTimeoutMs() } = limits;
    const endedError = (): Error =>
      signal?.aborted === true ? abortError(signal) : closedError(host.closed);
    try {
      const deadline = limits.timeoutMs === undefined ? null : host.clock.now() + timeoutMs;
      const served = mirror
        .#list({ ...limits, timeoutMs })
        .then((watch) => mirror.#waitUntilServed(watch, deadline));
      await untilAborted(served, mirror.#closed.signal, endedError);
    } catch (error) {
      mirror.close();
      throw error;
    }
    void mirror.#follow();
    return mirror;
  }

  /** The revision of the store that the copy shows. Changes of other keys do not raise it. */
  get revision(): number {
    return this.#revision;
  }

  /** Whether a node that is up to date sends the changes. If not, the copy still shows `revision`, and catches up by itself. */
  get isCurrent(): boolean {
    return !this.#closed.signal.aborted && this.#watch?.connected === true;
  }

  /** Why the keys must be listed again, or why that has failed; null once it has succeeded. */
  get error(): Error | null {
    return this.#error;
  }

  /** The number of keys. */
  get size(): number {
    return this.#entries.size;
  }

  /** Returns the entry of a key, which includes the prefix, or null. */
  get(key: string): TypedEntry<T> | null {
    if (typeof key !== "string" || !key.startsWith(this.#prefix))
      checkArgument(
        false,
        `\`key\` must begin with the prefix ${JSON.stringify(this.#prefix)}`,
        "mirror.get",
      );
    return this.#entries.get(key) ?? null;
  }

  /** Returns all entries, sorted by the bytes of their keys. */
  list(): TypedEntry<T>[] {
    const sorted = Array.from(this.#entries.values(), (entry) => ({
      entry,
      bytes: encodeKey(entry.key),
    }));
    return sorted.sort((a, b) => (a.bytes < b.bytes ? -1 : 1)).map(({ entry }) => entry);
  }

  /** Calls the listener after each change of the copy. Returns a function that removes it. */
  onChange(listener: (update: MirrorUpdate) => void): () => void {
    checkArgument(typeof listener === "function", "`listener` must be a function", "onChange");
    const own = (update: MirrorUpdate): void => listener(update);
    this.#listeners.add(own);
    return () => void this.#listeners.delete(own);
  }

  /** Stops following the store. The copy can still be read. */
  close(): void {
    this.#closed.abort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /**
   * `ready` has the client's timeout, which the caller's `deadline` replaces. When that has passed,
   * the copy is usable, though not current yet.
   */
  async #waitUntilServed(watch: Watch, deadline: number | null): Promise<void> {
    const host = this.#host;
    const { signal } = this.#closed;
    for (;;) {
      const until = watch.ready;
      const leftMs = (deadline ?? Number.POSITIVE_INFINITY) - host.clock.now();
      if (!(await sleep(host, leftMs, { signal, until }))) return;
      try {
        return await until;
      } catch (error) {
        if (needsNewList(error)) return;
        if (deadline === null || !(error instanceof TimeoutError)) throw error;
      }
    }
  }

  async #follow(): Promise<void> {
    const { signal } = this.#closed;
    while (!signal.aborted) {
      try {
        const watch = this.#watch ?? (await this.#list({ signal }));
        for await (const update of watch.batches()) await this.#apply(update);
        // The client of the watch has been closed.
        this.#watch = null;
      } catch (error) {
        const wasFollowing = this.#watch !== null;
        this.#watch = null;
        if (!signal.aborted) this.#error = error as Error;
        if (!wasFollowing || !needsNewList(error)) await sleep(this.#host, retryMs, { signal });
      }
    }
  }

  /** Makes the copy equal to a new list, and returns the watch that follows it. */
  async #list(limits: CallOptions): Promise<Watch> {
    const { boat } = this.#host.inOneStore({});
    const prefix = this.#prefix;
    const listed = await boat.list({ prefix }, limits);
    const { revision } = listed;
    const gone = new Set(this.#entries.keys());
    const changes: Change[] = [];
    for (const entry of listed) {
      gone.delete(entry.key);
      if (!isSame(entry, this.#entries.get(entry.key)))
        changes.push(dated({ ...entry, type: "put" } as const, entry));
    }
    for (const key of gone) changes.push({ type: "delete", key, revision });
    await this.#apply({ revision, changes });
    this.#error = null;
    this.#watch = boat.watch({ prefix, after: revision, signal: this.#closed.signal });
    return this.#watch;
  }

  /** A schema can be asynchronous. So all values are validated before the first one is visible. */
  async #apply({ revision, changes }: MirrorUpdate): Promise<void> {
    const entries = await Promise.all(
      changes.map((change) => (change.type === "put" ? toTypedEntry(change, this.#schema) : null)),
    );
    if (this.#closed.signal.aborted) return;
    changes.forEach(({ key }, at) => {
      const entry = entries[at];
      if (entry) this.#entries.set(key, entry);
      else this.#entries.delete(key);
    });
    this.#revision = revision;
    if (changes.length === 0) return;
    for (const listener of [...this.#listeners]) notify(() => listener({ revision, changes }));
  }
}

const needsNewList = (error: unknown): boolean =>
  error instanceof BoatError && (error.code === "compacted" || error.code === "replaced");

/** In a store that was replaced, a revision can belong to another value. */
const isSame = ({ revision, bytes }: Entry, known: Entry | undefined): boolean =>
  known?.revision === revision && bytesEqual(known.bytes, bytes);
