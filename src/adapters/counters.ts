/**
 * The fixed-window counters behind the adapters for rate limiting libraries. Each call is one
 * transaction that writes, so the calls on a hot key keep their order and share their round trips.
 *
 * A name has two keys (operations/counter-keys.ts). The store may evict the *window key*, so that a
 * flood of names causes no refusals. Blocks and counters without a TTL are in the *lasting key*,
 * which is never evicted, and which takes precedence if both exist. A full quota can refuse a new
 * lasting key, but never a window key, so a block that does not fit is stored in the window key.
 */

import { idLimits } from "../base/ids.ts";
import { counterKeysOf, StoreTime } from "../internal.ts";
import type { Boat } from "../library/boat.ts";
import type { CallOptions } from "../library/calls.ts";
import type { Entry } from "../library/entry.ts";
import { BoatError } from "../library/errors.ts";
import type {
  Transaction,
  TxnCondition,
  TxnResult,
  TxnStep,
  VersionCondition,
} from "../library/transaction.ts";
import { type ForwardedErrorCode, warn } from "../library/warnings.ts";
import { storeLimits } from "../operations/limits.ts";
import { invalidArgument } from "./options.ts";

/** A counter's value, and the time until it expires, which may be infinite. */
export type Count = { readonly value: number; readonly resetMs: number };

type Settings = { readonly prefix: string; readonly timeoutMs?: number | undefined };

/** A window that counts at most `limit` hits. */
export type Window = { readonly name: string; readonly limit: number; readonly ttlMs: number };

export type Block = { readonly name: string; readonly ttlMs: number };

/** Whether a hit was counted, and the window's counter, which a refused hit leaves as it was. */
export type Hit = { readonly isCounted: boolean; readonly count: Count | null };

type Keys = ReturnType<typeof counterKeysOf>;

const { leaseMsMin, leaseMsMax } = storeLimits;

export class Counters {
  readonly #adapter: string;
  readonly #root: Boat;
  readonly #prefix: string;
  readonly #options: CallOptions;
  readonly #time: StoreTime;
  #hasWarned = false;

  /** `adapter` is the class that error messages name. */
  constructor(adapter: string, boat: Boat, { prefix, timeoutMs }: Settings) {
    const check = (isValid: boolean, rule: string): void => {
      if (!isValid) throw invalidArgument(`${adapter}: ${rule}`);
    };
    check(typeof boat?.scope === "function", "expected a client, as returned by `await connect()`");
    check(typeof prefix === "string", "`prefix` must be a string");
    check(
      timeoutMs === undefined || (typeof timeoutMs === "number" && timeoutMs > 0),
      "`timeoutMs` must be a positive number",
    );
    const scope = boat.scope();
    this.#adapter = adapter;
    this.#root = scope.root;
    this.#prefix = scope.prefix + prefix;
    this.#options = timeoutMs === undefined ? {} : { timeoutMs };
    this.#time = new StoreTime(this.#root, this.#options);
  }

  /**
   * Adds to the counter of a name that is never blocked, which saves looking for its lasting key.
   * `ttlMs` applies only if this call creates the counter.
   */
  async addToWindow(name: string, by: number, ttlMs: number): Promise<Count> {
    const { window, lasting } = this.#keysOf(name);
    const key = ttlMs === Infinity ? lasting : window;
    const { results } = await this.#sendForCount({ do: addSteps(key, by, ttlMs) });
    return (await this.#countOf(results[1], ttlMs))!;
  }

  /** Adds to a counter or a block. `ttlMs` applies only if this call creates the counter. */
  async add(name: string, by: number, ttlMs: number): Promise<Count> {
    const { window, lasting } = this.#keysOf(name);
    const isWindow: TxnCondition[] = [{ key: lasting, exists: false }];
    if (ttlMs === Infinity) isWindow.push({ key: window, exists: true });
    const { succeeded, results } = await this.#sendForCount({
      if: isWindow,
      do: addSteps(window, by, ttlMs),
      else: addSteps(lasting, by, ttlMs),
    });
    return (await this.#countOf(results[1], succeeded ? ttlMs : Infinity))!;
  }

  /** Counts a hit unless the window is used up. The counter must not be changed in any other way. */
  async hit({ name, limit, ttlMs }: Window): Promise<Hit> {
    const key = this.#keysOf(name).window;
    const { succeeded, results } = await this.#sendForCount({
      if: [isBelow(key, limit)],
      do: addSteps(key, 1, ttlMs),
      else: [{ get: key }],
    });
    return { isCounted: succeeded, count: await this.#countOf(results.at(-1), ttlMs) };
  }

  /**
   * Like `hit`, but the first refused hit ends the window and starts the block, during which all
   * hits are refused. Also returns the block, if there is one.
   */
  hitOrBlock(window: Window, block: Block): Promise<[Hit, Count | null]> {
    return this.#root.run(this.#adapter, {}, (root) => this.#hitOrBlock(root, window, block));
  }

  async #hitOrBlock(root: Boat, window: Window, block: Block): Promise<[Hit, Count | null]> {
    const key = this.#keysOf(window.name).window;
    const keys = this.#keysOf(block.name);
    const isOpen = isBelow(key, window.limit);
    const readBlock: TxnStep[] = [{ get: keys.lasting }, { get: keys.window }];
    const { succeeded, results } = await this.#sendForCount(
      {
        if: [isOpen, { key: keys.lasting, exists: false }, { key: keys.window, exists: false }],
        do: addSteps(key, 1, window.ttlMs),
        else: [{ get: key }, ...readBlock],
      },
      root,
    );
    const count = await this.#countOf(results[succeeded ? 1 : 0], window.ttlMs);
    if (succeeded) return [{ isCounted: true, count }, null];
    let [lasting, evictable] = results.slice(-2);
    if (lasting === null && evictable === null) {
      // The window is open again if another refused hit has started the block in the meantime.
      const started = await this.#storeBlock(root, { keys, ttlMs: block.ttlMs }, (start) => ({
        if: [isOpen],
        do: readBlock,
        else: [{ delete: key }, start(0), ...readBlock],
      }));
      [lasting, evictable] = started.results.slice(-2);
    } else if (lasting === null) {
      // The store evicts the window key that was written longest ago.
      await this.#addIfPresent(keys.window, 0, root);
    }
    return [{ isCounted: false, count }, await this.#countOf(lasting ?? evictable, block.ttlMs)];
  }

  /** Subtracts 1 from the counter that `addToWindow` uses for this TTL, unless it has expired. */
  async takeBack(name: string, ttlMs: number): Promise<void> {
    const { window, lasting } = this.#keysOf(name);
    await this.#addIfPresent(ttlMs === Infinity ? lasting : window, -1);
  }

  /** Replaces a counter and its TTL. */
  async set(
    name: string,
    value: number,
    { ttlMs, isBlock }: { readonly ttlMs: number; readonly isBlock: boolean },
  ): Promise<Count> {
    const keys = this.#keysOf(name);
    // A put would neither be limited to the rate limits' share, nor be accepted by a full store.
    const replace = (step: TxnStep): Transaction => ({
      do: [{ delete: keys.window }, { delete: keys.lasting }, step],
    });
    const key = ttlMs === Infinity ? keys.lasting : keys.window;
    if (isBlock)
      await this.#root.run(this.#adapter, {}, (root) =>
        this.#storeBlock(root, { keys, ttlMs }, (start) => replace(start(value))),
      );
    else await this.#send(replace(increment(key, value, ttlMs)));
    return { value, resetMs: ttlMs };
  }

  async get(name: string): Promise<Count | null> {
    const { window, lasting } = this.#keysOf(name);
    const { results } = await this.#sendForCount({
      do: [{ get: lasting }, { get: window }],
      // This step never runs. It makes the call a write, which need not wait for the earlier hits.
      else: [{ delete: window }],
    });
    return await this.#countOf(results[0] ?? results[1], Infinity);
  }

  /** Returns whether the counter existed. */
  async delete(name: string): Promise<boolean> {
    const { window, lasting } = this.#keysOf(name);
    const { results } = await this.#send({ do: [{ delete: window }, { delete: lasting }] });
    return results.includes(true);
  }

  /** Sends a transaction that starts a block. `start` returns the step that creates the block's key. */
  async #storeBlock(
    root: Boat,
    { keys: { lasting, window }, ttlMs }: { readonly keys: Keys; readonly ttlMs: number },
    transactionWith: (start: (value: number) => TxnStep) => Transaction,
  ): Promise<TxnResult> {
    try {
      return await this.#send(
        transactionWith((value) => increment(lasting, value, ttlMs)),
        root,
      );
    } catch (error) {
      if (!(error instanceof BoatError) || error.code !== "store-full") throw error;
      const text = `${this.#adapter}: new blocks do not fit, so a flood can evict them like windows: ${error.message}`;
      if (!this.#hasWarned) warn(error.code as ForwardedErrorCode, text);
      this.#hasWarned = true;
      // Only a window key with a TTL is accepted in a full quota.
      return await this.#send(
        transactionWith((value) => increment(window, value, clampTtl(ttlMs))),
        root,
      );
    }
  }

  async #addIfPresent(key: string, by: number, root: Boat = this.#root): Promise<void> {
    await this.#send({ if: [{ key, exists: true }], do: [{ increment: key, by }] }, root);
  }

  #keysOf(name: string): Keys {
    return counterKeysOf(this.#prefix, name);
  }

  /** Converts the result of a `get` step. `ttlMs` is the longest that the key is expected to last. */
  async #countOf(result: unknown, ttlMs: number): Promise<Count | null> {
    if (result === null) return null;
    const entry = result as Entry;
    const resetMs =
      entry.expiresAt === undefined
        ? Infinity
        : await this.#time.msUntil(entry.expiresAt, Math.max(ttlMs, leaseMsMin));
    return { value: Number(entry.text()), resetMs: Math.max(1, resetMs) };
  }

  #sendForCount(transaction: Transaction, root: Boat = this.#root): Promise<TxnResult> {
    this.#time.prepare();
    return this.#send(transaction, root);
  }

  #send(transaction: Transaction, root: Boat = this.#root): Promise<TxnResult> {
    return root.txn(transaction, this.#options);
  }
}

const clampTtl = (ttlMs: number): number => Math.min(Math.max(ttlMs, leaseMsMin), leaseMsMax);

const increment = (key: string, by: number, ttlMs: number): TxnStep =>
  ttlMs === Infinity ? { increment: key, by } : { increment: key, by, ttlMs: clampTtl(ttlMs) };

/** Returns steps that add to a counter. The last one reads it. */
const addSteps = (key: string, by: number, ttlMs: number): TxnStep[] => [
  increment(key, by, ttlMs),
  { get: key },
];

/** Values are compared as bytes, not as numbers, but the key's version also counts the hits. */
function isBelow(key: string, limit: number): TxnCondition {
  const versionBelow = Math.min(Math.max(0, Math.floor(limit)), idLimits.uint48Max);
  return { key, versionBelow } satisfies VersionCondition as never;
}
