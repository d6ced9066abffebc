/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 *
 * One class has the interfaces of Keyv 5 and 6. Keyv 5 adds its namespace to each key and passes a
 * TTL. Keyv 6 leaves the namespace to the store, and passes the time of expiry.
 */
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import type { KeyCalls } from "../library/key-calls.ts";
import { type ForwardedErrorCode, warn } from "../library/warnings.ts";
import { type KeyStorage, keyStorageOf, storedTtlMs } from "./key-storage.ts";
import { allWrites, deleteAll, pagesOf } from "./keyv/batches.ts";
import { Instances } from "./keyv/instances.ts";
import { hasNoNamespace, keyv6Separator, withMark, withoutMark } from "./keyv/namespaces.ts";
import {
  checkAdapterOptions,
  checkClearedKeys,
  checkPrefixInCache,
  type OptionRules,
  type Refusals,
} from "./options.ts";

const refusals: Refusals = {
  namespace: {
    advice: "pass `namespace` to `new Keyv`, or remove it to keep using what is already stored",
    unless: [""],
  },
  namespaceSeparator: {
    advice: "in Keyv 6, set `keyv.store.namespaceSeparator`",
    unless: [keyv6Separator],
  },
  noNamespaceAffectsAll: { advice: "clear or iterate over each namespace", unless: [false] },
  connectionTimeout: { advice: "pass `timeoutMs` to `connect`" },
};

const rules: OptionRules = {
  honored: ["prefix", "cache"],
  expiryAdvice: "pass `ttl` to `new Keyv`, in milliseconds",
  refusals,
};

/** A Keyv store backed by a rusty-boat cluster. Pass an instance to `new Keyv({ store })`. */
export class KeyvBoat {
  /**
   * The store options that Keyv inspects. Keyv 5 iterates over a store only if it recognizes the
   * store's dialect. Early 5.x versions do not recognize "etcd", so the options also include a
   * `url` to keep those versions from throwing.
   */
  readonly opts: Record<string, unknown> = { dialect: "etcd", url: "" };
  /** With Keyv 6, the text between the namespace and the key. */
  namespaceSeparator: string = keyv6Separator;
  readonly #storage: KeyStorage;
  readonly #prefix: string;
  readonly #instances = new Instances();
  readonly #throwsOnErrors: boolean;

  /**
   * Creates a store. With `cache`, it keeps its values in the cache of that name, which evicts them.
   * Otherwise they are ordinary keys. All keys start with `prefix`, which defaults to `keyv/`, or to
   * no prefix in a cache. A prefix under which `clear` could delete other data needs `widePrefixes`.
   */
  constructor(
    boat: Boat,
    options: {
      readonly cache?: string;
      readonly prefix?: string;
      readonly widePrefixes?: boolean;
    } = {},
  ) {
    checkAdapterOptions("KeyvBoat", options, rules);
    checkPrefixInCache("KeyvBoat", options);
    const { cache, prefix = cache === undefined ? "keyv/" : "" } = options;
    checkClearedKeys("KeyvBoat", { boat, cache, prefix }, options);
    this.#storage = keyStorageOf(boat, cache);
    this.#prefix = prefix;
    this.#throwsOnErrors = ["throwOnErrors", "throwOnConnectError"].some((name) =>
      Reflect.get(options, name),
    );
  }

  /** The namespace of the Keyv instance that uses this store. Keyv sets it. */
  get namespace(): string | undefined {
    return this.#instances.readNamespace();
  }

  set namespace(namespace: string | undefined) {
    this.#instances.setNamespace(namespace);
  }

  /** @internal Only Keyv 6 reads this. Without it, Keyv 6 would write and delete one key at a time. */
  get capabilities(): { readonly expires: true } {
    this.#instances.addKeyv6();
    // Keyv 5 would use these methods too, but it expects other results of them. With `hasMany`, it
    // would also skip its own check of the expiry, and ignore its `throwOnErrors`.
    Object.assign(this, this.#keyv6Methods);
    return { expires: true };
  }

  readonly #keyv6Methods = {
    has: async (key: string): Promise<boolean> => (await this.get(key)) !== undefined,
    hasMany: async (keys: string[]): Promise<boolean[]> =>
      (await this.getMany(keys)).map((value) => value !== undefined),
    setMany: (
      entries: readonly { key: string; value: string; expires?: number }[],
    ): Promise<boolean[]> =>
      allWrites(
        "KeyvBoat.setMany",
        entries.map(({ key, value, expires }) => this.set(key, value, expires)),
      ),
    deleteMany: (keys: readonly string[]): Promise<boolean[]> =>
      allWrites(
        "KeyvBoat.deleteMany",
        keys.map((key) => this.delete(key)),
      ),
  };

  /** The start of the stored keys, apart from the namespace that Keyv 5 adds. */
  get #keyPrefix(): string {
    const { hasKeyv6, namespace } = this.#instances;
    return hasKeyv6 && namespace
      ? this.#prefix + namespace + this.namespaceSeparator
      : this.#prefix;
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
    const entry = await this.#storage.get(this.#keyPrefix + key);
    return entry === null ? undefined : (withoutMark(entry.text()) as Value);
  }

  /** Like `get`, for several keys. The client sends the reads together. */
  async getMany<Value = string>(keys: string[]): Promise<(Value | undefined)[]> {
    const reads = keys.map((key) => this.get<Value>(key));
    // Keyv 5 treats a failed read as a miss, but does not catch the errors of this method.
    const isQuiet = this.#instances.hasKeyv5 && !this.#throwsOnErrors;
    return await Promise.all(isQuiet ? reads.map((read) => read.catch(() => undefined)) : reads);
  }

  /**
   * Stores a serialized value. `expiry` is a TTL in milliseconds, or a Unix time in milliseconds if
   * Keyv 6 uses the store. Returns true, unless a cache cannot store the value.
   */
  async set(key: string, value: string, expiry?: number): Promise<boolean> {
    const { hasKeyv6, namespace } = this.#instances;
    // Keyv 6 has computed the time from the local clock, which can differ from the store's.
    const ttlMs = hasKeyv6 && expiry !== undefined ? expiry - Date.now() : expiry;
    if (hasKeyv6 && ttlMs !== undefined && ttlMs <= 0) {
      await this.delete(key);
      return true;
    }
    const hasNamespace = hasKeyv6 ? Boolean(namespace) : this.#instances.addsNamespaceTo(key);
    return await this.#storage.put(
      this.#keyPrefix + key,
      hasNamespace ? value : withMark({ key, value }),
      ttlMs === undefined ? {} : { ttlMs: storedTtlMs(ttlMs) },
    );
  }

  /** Deletes a key and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    return await this.#storage.delete(this.#keyPrefix + key);
  }

  /**
   * Deletes the keys in `namespace`, or the keys that have no namespace if it is not set. Fails if
   * Keyv 5 shares this store between namespaces, because it does not say which one to clear.
   */
  async clear(): Promise<void> {
    if (this.#instances.isNamespaceAmbiguous) throw this.#reportSharedStore();
    const { namespace } = this;
    if (namespace)
      return await this.#storage.clearPrefix(this.#keyPrefix + this.#keyv5Start(namespace));
    await this.#storage
      .entries()
      .run("KeyvBoat.clear", {}, (entries) => this.#clearWithoutNamespace(entries));
  }

  async #clearWithoutNamespace(entries: KeyCalls): Promise<void> {
    let deleted = 0;
    for await (const page of pagesOf(entries, this.#prefix)) {
      const own = page.filter(hasNoNamespace).map(({ key }) => this.#prefix + key);
      await deleteAll(entries, own);
      deleted += own.length;
      entries.report({
        done: `${deleted} keys were deleted`,
        advice: "call again to delete the rest",
      });
    }
  }

  /** Iterates over the key-value pairs in the namespace, or over those that have no namespace. */
  async *iterator(namespace = this.namespace): AsyncGenerator<[key: string, value: string], void> {
    const start = this.#keyv5Start(namespace);
    for await (const page of pagesOf(this.#storage.entries(), this.#keyPrefix + start)) {
      for (const { key, value } of namespace ? page : page.filter(hasNoNamespace))
        yield [start + key, withoutMark(value)];
    }
  }

  /** Returns what Keyv 5 puts before each key of a namespace. */
  #keyv5Start(namespace: string | undefined): string {
    return namespace && !this.#instances.hasKeyv6 ? `${namespace}:` : "";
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
