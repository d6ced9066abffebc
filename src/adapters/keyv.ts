/** Storage adapter for Keyv. Keyv serializes the values and checks their expiry; the cluster deletes expired keys. */
import type { Boat } from "../library/boat.ts";

/** The store for `new Keyv({ store })`, which calls its methods. */
export class KeyvBoat {
  /**
   * Keyv 5 iterates only over stores with a dialect that it knows. Its early versions do not know
   * this dialect, and then throw unless the store has a `url`.
   */
  readonly opts: Record<string, unknown> = { dialect: "etcd", url: "" };
  /** Set by Keyv, which also begins each key with it. */
  namespace?: string | undefined;
  readonly #boat: Boat;
  readonly #prefix: string;

  /** All keys in the cluster begin with `prefix`, which is `keyv/` by default. */
  constructor(boat: Boat, { prefix = "keyv/" }: { readonly prefix?: string } = {}) {
    this.#boat = boat;
    this.#prefix = prefix;
  }

  /** Errors are thrown by the calls. There are no events. */
  on(): this {
    return this;
  }

  /** Returns the text that Keyv has serialized. The type is the one that Keyv requires. */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    return (await this.#boat.get(this.#prefix + key))?.text() as Value | undefined;
  }

  /** Stores a text. */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    await this.#boat.put(
      this.#prefix + key,
      value,
      ttlMs === undefined ? {} : { ttlMs: Math.ceil(ttlMs) },
    );
    return true;
  }

  /** Returns whether the key existed. */
  async delete(key: string): Promise<boolean> {
    return (await this.#boat.delete(this.#prefix + key)) > 0;
  }

  /** Deletes all keys of the namespace. */
  async clear(): Promise<void> {
    await this.#boat.delete({ prefix: this.#prefixOf(this.namespace) }, { inParts: true });
  }

  /** Returns the entries of the namespace. */
  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    for (const entry of await this.#boat.list({ prefix: this.#prefixOf(namespace) })) {
      yield [entry.key.slice(this.#prefix.length), entry.text()];
    }
  }

  #prefixOf(namespace: string | undefined): string {
    return namespace === undefined ? this.#prefix : `${this.#prefix}${namespace}:`;
  }
}
