/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 */
import type { Boat } from "../library/boat.ts";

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
  readonly #boat: Boat;
  readonly #prefix: string;

  /** Creates a store that keeps all of its keys under `prefix` (default: `keyv/`). */
  constructor(boat: Boat, { prefix = "keyv/" }: { readonly prefix?: string } = {}) {
    this.#boat = boat;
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
    return (await this.#boat.get(this.#prefix + key))?.text() as Value | undefined;
  }

  /** Stores a serialized value, optionally with a TTL in milliseconds. Returns true. */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    await this.#boat.put(
      this.#prefix + key,
      value,
      ttlMs === undefined ? {} : { ttlMs: Math.ceil(ttlMs) },
    );
    return true;
  }

  /** Deletes a key and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    return (await this.#boat.delete(this.#prefix + key)) > 0;
  }

  /** Deletes all keys in the namespace. */
  async clear(): Promise<void> {
    await this.#boat.delete({ prefix: this.#prefixOf(this.namespace) }, { inParts: true });
  }

  /** Iterates over the key-value pairs in the namespace. */
  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    for (const entry of await this.#boat.list({ prefix: this.#prefixOf(namespace) })) {
      yield [entry.key.slice(this.#prefix.length), entry.text()];
    }
  }

  #prefixOf(namespace: string | undefined): string {
    return namespace === undefined ? this.#prefix : `${this.#prefix}${namespace}:`;
  }
}
