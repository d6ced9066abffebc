/**
 * Storage adapter for Keyv. Keyv itself serializes values and checks whether they have expired. The
 * cluster deletes expired keys.
 *
 * This is the interface of Keyv 5, which Keyv 6 wraps in its `KeyvBridgeAdapter`. Do not add all of
 * `has`, `hasMany`, `setMany` and `deleteMany`. The bridge would then stop adding the namespace to
 * the keys, so existing values would be lost, and two Keyv instances that share a store would
 * overwrite each other's values.
 */
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import type { KeyCalls } from "../library/key-calls.ts";
import { type ForwardedErrorCode, warn } from "../library/warnings.ts";
import { type KeyStorage, keyStorageOf, storedTtlMs } from "./key-storage.ts";
import { deleteAll, pagesOf } from "./keyv/batches.ts";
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

  /** The namespace with which Keyv 5 prefixes every key. With Keyv 6, setting it is an error. */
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
    const isQuiet = this.#instances.hasKeyv5 && !this.#throwsOnErrors;
    return await Promise.all(isQuiet ? reads.map((read) => read.catch(() => undefined)) : reads);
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
    return await this.#storage.delete(this.#prefix + key);
  }

  /**
   * Deletes the keys in `namespace`, or the keys that have no namespace if it is not set. Fails if
   * Keyv 5 shares this store between namespaces, because it does not say which one to clear.
   */
  async clear(): Promise<void> {
    if (this.#instances.isNamespaceAmbiguous) throw this.#reportSharedStore();
    const { namespace } = this;
    if (namespace) return await this.#storage.clearPrefix(`${this.#prefix}${namespace}:`);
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
    // Keyv 6 does not say which separator it uses, but it skips the keys of other namespaces itself.
    const start = namespace ? namespace + (this.#instances.hasKeyv6 ? "" : ":") : "";
    for await (const page of pagesOf(this.#storage.entries(), this.#prefix + start)) {
      for (const { key, value } of namespace ? page : page.filter(hasNoNamespace))
        yield [start + key, withoutMark(value)];
    }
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
