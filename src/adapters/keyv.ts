/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 *
 * This is the interface of Keyv 5, which Keyv 6 wraps in its `KeyvBridgeAdapter`. Do not add all of
 * `has`, `hasMany`, `setMany` and `deleteMany`. The bridge would then stop adding the namespace to
 * the keys, so existing values would be lost, and two Keyv instances that share a store would
 * overwrite each other's values.
 */
import { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { type ForwardedErrorCode, warn } from "../library/recipes/warnings.ts";
import { type KeyStorage, keyStorageOf, storedTtlMs } from "./key-storage.ts";
import { deleteAll, pagesOf } from "./keyv/batches.ts";
import { Instances } from "./keyv/instances.ts";
import { hasNoNamespace, keyv6Separator, withMark, withoutMark } from "./keyv/namespaces.ts";

/** A Keyv store backed by a rusty-boat cluster. Pass an instance to `new Keyv({ store })`. */
export class KeyvBoat {
  /**
   * The store options that Keyv inspects. Keyv 5 iterates over a store only if it recognizes the
   * store's dialect. Early 5.x versions do not recognize "etcd", so the options also include a
   * `url` to keep those versions from throwing.
   */
  readonly opts: Record<string, unknown> = { dialect: "etcd", url: "" };
  readonly #storage: KeyStorage;
  readonly #prefix: string;
  readonly #instances = new Instances();
  /** The placeholders that `iterator` has given to Keyv 6, and the prefixes that they stand for. */
  readonly #placeholders = new Map<string, string>();
  #placeholderCount = 0;

  /**
   * Creates a store. With `cache`, it keeps its values in the cache of that name, which evicts them.
   * Otherwise they are ordinary keys. All keys start with `prefix`, which defaults to `keyv/`, or to
   * no prefix in a cache. A prefix that ends in a letter or digit needs `widePrefixes`.
   */
  constructor(
    boat: Boat,
    options: {
      readonly cache?: string;
      readonly prefix?: string;
      readonly widePrefixes?: boolean;
    } = {},
  ) {
    const { cache, prefix = cache === undefined ? "keyv/" : "" } = options;
    Boat.checkWidePrefix(prefix, options, "KeyvBoat");
    this.#storage = keyStorageOf(boat, cache);
    this.#prefix = prefix;
  }

  /** The namespace with which Keyv 5 prefixes every key. Keyv 6 does not set it. */
  get namespace(): string | undefined {
    return this.#instances.namespace;
  }

  set namespace(namespace: string | undefined) {
    this.#instances.setNamespace(namespace);
  }

  /** @internal Only Keyv 6 reads this. Without capabilities, it wraps the store in its bridge. */
  get capabilities(): undefined {
    this.#instances.addKeyv6();
    return undefined;
  }

  /** The store emits no events, because its methods throw. */
  on(): this {
    this.#instances.addListener();
    return this;
  }

  /**
   * Returns the string that Keyv serialized, or undefined if the key does not exist. The generic
   * return type is required by Keyv's store interface.
   */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    const entry = await this.#storage.get(this.#prefix + key);
    return entry === null ? undefined : (withoutMark(entry.text()) as Value);
  }

  /** Like `get`, for several keys. The client sends the reads together. */
  async getMany<Value = string>(keys: string[]): Promise<(Value | undefined)[]> {
    const reads = keys.map((key) => this.get<Value>(key));
    // Keyv 5 treats a failed read as a miss, but does not catch the errors of this method.
    const { hasKeyv5 } = this.#instances;
    return await Promise.all(hasKeyv5 ? reads.map((read) => read.catch(() => undefined)) : reads);
  }

  /**
   * Stores a serialized value, optionally with a TTL in milliseconds. Returns true, unless a cache
   * cannot store the value.
   */
  async set(key: string, value: string, ttlMs?: number): Promise<boolean> {
    return await this.#storage.put(
      this.#prefix + key,
      this.#instances.addsNamespaceTo(key) ? value : withMark({ key, value }),
      ttlMs === undefined ? {} : { ttlMs: storedTtlMs(ttlMs) },
    );
  }

  /** Deletes a key and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    const prefix = this.#placeholders.get(key);
    if (prefix === undefined) return await this.#storage.delete(this.#prefix + key);
    this.#placeholders.delete(key);
    await this.#storage.clearPrefix(prefix);
    return true;
  }

  /**
   * Deletes the keys in `namespace`, or the keys that have no namespace if it is not set. Fails if
   * Keyv 5 shares this store between namespaces, because it does not say which one to clear.
   */
  async clear(): Promise<void> {
    if (this.#instances.isNamespaceAmbiguous) throw this.#reportSharedStore();
    const { namespace } = this;
    if (namespace) return await this.#storage.clearPrefix(`${this.#prefix}${namespace}:`);
    for await (const page of pagesOf(this.#storage, this.#prefix)) {
      const own = page.filter(hasNoNamespace).map(({ key }) => this.#prefix + key);
      await deleteAll(this.#storage, own);
    }
  }

  /** Iterates over the key-value pairs in the namespace, or over those that have no namespace. */
  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    if (namespace && this.#instances.areAllKeyv6 && (yield* this.#offerPlaceholder(namespace)))
      return;
    const start = namespace ? `${namespace}:` : "";
    for await (const page of pagesOf(this.#storage, this.#prefix + start)) {
      for (const { key, value } of namespace ? page : page.filter(hasNoNamespace))
        yield [start + key, withoutMark(value)];
    }
  }

  /**
   * To clear a namespace, Keyv 6 collects the keys from `iterator`, and awaits a `delete` for each.
   * This method yields one placeholder, whose deletion clears the whole namespace, and returns true
   * if the caller has not read its value. Keyv's own `iterator` does read the value, and skips the
   * placeholder because the value is undefined.
   */
  *#offerPlaceholder(namespace: string): Generator<[key: string, value: string], boolean> {
    const start = namespace + keyv6Separator;
    // No real key has this name, because the store rejects lone surrogates.
    const key = `${start}\ud800${this.#placeholderCount++}`;
    let wantsValues = false;
    const get = (): undefined => {
      wantsValues = true;
    };
    yield Object.defineProperty<[string, string]>([key, ""], 1, { get });
    if (!wantsValues) this.#placeholders.set(key, this.#prefix + start);
    return !wantsValues;
  }

  /** Keyv 5 drops the errors of `clear` by default, so the error is a warning too. */
  #reportSharedStore(): BoatError {
    const error = new BoatError(
      "KeyvBoat.clear: nothing was deleted, because Keyv instances with different namespaces share this store; give each instance its own `new KeyvBoat(…)`",
      { code: "invalid-argument", applied: "no" },
    );
    warn(error.code as ForwardedErrorCode, error.message);
    return error;
  }
}
