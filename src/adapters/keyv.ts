/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 */
import type { Boat } from "../library/boat.ts";
import { type KeyStorage, keyStorageOf } from "./key-storage.ts";

/** A Keyv store backed by a rusty-boat cluster. Pass an instance to `new Keyv({ store })`. */
export class KeyvBoat {
  /**
   * The store options that Keyv inspects. Keyv 5 iterates over a store only if it recognizes the
   * store's dialect. Early 5.x versions do not recognize "etcd", so the options also include a
   * `url` to keep those versions from throwing.
   */
  readonly opts: Record<string, unknown> = { dialect: "etcd", url: "" };
  /** The Keyv namespace. Keyv sets this field and also prefixes every key with it. */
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
      ttlMs === undefined ? {} : { ttlMs: Math.ceil(ttlMs) },
    );
  }

  /** Deletes a key and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    return await this.#storage.delete(this.#prefix + key);
  }

  /** Deletes all keys in the namespace. */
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
