/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 *
 * This is the interface of Keyv 5, which Keyv 6 wraps in its `KeyvBridgeAdapter`. Do not add all of
 * `has`, `hasMany`, `setMany` and `deleteMany`. The bridge would then stop adding the namespace to
 * the keys, so existing values would be lost and namespaces would overwrite each other.
 */
import type { Boat } from "../library/boat.ts";
import { storeLimits } from "../operations/limits.ts";
import { type KeyStorage, keyStorageOf } from "./key-storage.ts";

/** A Keyv store backed by a rusty-boat cluster. Pass an instance to `new Keyv({ store })`. */
export class KeyvBoat {
  /**
   * The store options that Keyv inspects. Keyv 5 iterates over a store only if it recognizes the
   * store's dialect. Early 5.x versions do not recognize "etcd", so the options also include a
   * `url` to keep those versions from throwing.
   */
  readonly opts: Record<string, unknown> = { dialect: "etcd", url: "" };
  /** The namespace with which Keyv 5 prefixes every key. Keyv 6 does not set this field. */
  namespace?: string | undefined;
  readonly #storage: KeyStorage;
  readonly #prefix: string;

  /**
   * Creates a store. With `cache`, it keeps its values in the cache of that name, which evicts them.
   * Otherwise they are ordinary keys. All keys start with `prefix`, which defaults to `keyv/`, or to
   * no prefix in a cache.
   */
  constructor(boat: Boat, options: { readonly cache?: string; readonly prefix?: string } = {}) {
    const { cache, prefix = cache === undefined ? "keyv/" : "" } = options;
    this.#storage = keyStorageOf(boat, cache);
    this.#prefix = prefix;
  }

  /** Does nothing. This store emits no events, because its methods throw their errors. */
  on(): this {
    return this;
  }

  /**
   * Returns the string that Keyv serialized, or undefined if the key does not exist. The generic
   * return type is required by Keyv's store interface.
   */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    return (await this.#storage.get(this.#prefix + key))?.text() as Value | undefined;
  }

  /**
   * Stores a serialized value, optionally with a TTL in milliseconds. Returns true, unless a cache
   * cannot store the value.
   */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    return await this.#storage.put(
      this.#prefix + key,
      value,
      ttlMs === undefined ? {} : { ttlMs: storedTtlMs(ttlMs) },
    );
  }

  /** Deletes a key and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    return await this.#storage.delete(this.#prefix + key);
  }

  /** Deletes all keys in `namespace`, or all keys under the prefix if it is not set. */
  async clear(): Promise<void> {
    await this.#storage.clearPrefix(this.#prefixOf(this.namespace));
  }

  /** Iterates over the key-value pairs in the namespace. */
  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    for (const entry of await this.#storage.entries().list({ prefix: this.#prefixOf(namespace) })) {
      yield [entry.key.slice(this.#prefix.length), entry.text()];
    }
  }

  #prefixOf(namespace: string | undefined): string {
    return namespace === undefined ? this.#prefix : `${this.#prefix}${namespace}:`;
  }
}

/**
 * Raises a short TTL to the store's minimum. Keyv 6 passes the time that remains, so even a TTL of
 * 100 ms can arrive as 99. Keyv still hides the value once its own TTL has passed.
 */
const storedTtlMs = (ttlMs: number): number =>
  ttlMs > 0 ? Math.max(Math.ceil(ttlMs), storeLimits.leaseMsMin) : ttlMs;
