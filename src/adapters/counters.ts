/**
 * The fixed-window counters behind the adapters for rate limiting libraries. Each call is one
 * transaction that writes, so the calls on a hot key keep their order and share their round trips.
 * operations/counter-keys.ts defines the keys.
 */
import { createHash } from "node:crypto";
import { idLimits } from "../base/ids.ts";
import type { Boat } from "../library/boat.ts";
import type { CallOptions } from "../library/calls.ts";
import type { Entry } from "../library/entry.ts";
import { BoatError } from "../library/errors.ts";
import type { Transaction, TxnResult, TxnStep, VersionCondition } from "../library/transaction.ts";
import { clockKeyOf, counterKeyOf } from "../operations/counter-keys.ts";
import { storeLimits } from "../operations/limits.ts";

/** A counter's value, and the time until it expires, which may be infinite. */
export type Count = { readonly value: number; readonly resetMs: number };

type Settings = { readonly prefix: string; readonly timeoutMs?: number | undefined };

/** A counter that is created once the counter of hits has passed `limit`. */
export type Block = { readonly name: string; readonly limit: number; readonly ttlMs: number };

const { leaseMsMin, leaseMsMax } = storeLimits;

/** Names often come from requests. Longer ones are hashed, so that each takes little space. */
const nameLengthMax = 200;

export class Counters {
  readonly #root: Boat;
  readonly #prefix: string;
  readonly #options: CallOptions;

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
    this.#root = scope.root;
    this.#prefix = scope.prefix + prefix;
    this.#options = timeoutMs === undefined ? {} : { timeoutMs };
  }

  /** Adds to a counter. `ttlMs` applies only if this call creates the counter. */
  async add(name: string, by: number, ttlMs: number): Promise<Count> {
    const key = this.#keyOf(name);
    const steps = [increment(key, by, ttlMs), { get: key }, ...readClock(key)];
    const { results } = await this.#send({ do: steps });
    return (await this.#countOf(results[1], results))!;
  }

  /**
   * Adds 1 to a counter, and starts the block if the counter then exceeds the limit. Returns the
   * counter and the block, if there is one. The counter must not be changed in any other way.
   */
  async addOrBlock(name: string, ttlMs: number, block: Block): Promise<[Count, Count | null]> {
    const key = this.#keyOf(name);
    const blockKey = this.#keyOf(block.name);
    const count = [increment(key, 1, ttlMs), { get: key }];
    const read = [{ get: blockKey }, ...readClock(key)];
    // Values are compared as bytes, not as numbers. The key's version also counts the hits.
    const minVersion = Math.min(Math.max(0, Math.floor(block.limit)), idLimits.uint48Max);
    const isUsedUp: VersionCondition = { key, minVersion };
    const { results } = await this.#send({
      if: [isUsedUp as never, { key: blockKey, exists: false }],
      do: [...count, increment(blockKey, 1, block.ttlMs), ...read],
      else: [...count, ...read],
    });
    const hits = (await this.#countOf(results[1], results))!;
    return [hits, await this.#countOf(results.at(-read.length), results)];
  }

  /** Subtracts 1, unless the counter has expired. */
  async takeBack(name: string): Promise<void> {
    const key = this.#keyOf(name);
    await this.#send({ if: [{ key, exists: true }], do: [{ increment: key, by: -1 }] });
  }

  /** Replaces a counter and its TTL. */
  async set(name: string, value: number, ttlMs: number): Promise<Count> {
    const key = this.#keyOf(name);
    // A put would neither be limited to the rate limits' share, nor be accepted by a full store.
    await this.#send({ do: [{ delete: key }, increment(key, value, ttlMs)] });
    return { value, resetMs: ttlMs };
  }

  async get(name: string): Promise<Count | null> {
    const key = this.#keyOf(name);
    const { results } = await this.#send({ do: [{ get: key }, ...readClock(key)] });
    return await this.#countOf(results[0], results);
  }

  /** Returns whether the counter existed. */
  async delete(name: string): Promise<boolean> {
    const key = this.#keyOf(name);
    return (await this.#root.delete(key, this.#options)) > 0;
  }

  #keyOf(name: string): string {
    // A shortened name is longer than `nameLengthMax`, so it cannot equal a name that is kept.
    const short =
      name.length <= nameLengthMax
        ? name
        : name.slice(0, nameLengthMax) + createHash("sha256").update(name).digest("base64url");
    return counterKeyOf(this.#prefix + short.toWellFormed());
  }

  /** Converts the result of a `get` step. The steps of `readClock` must come last. */
  async #countOf(result: unknown, results: TxnResult["results"]): Promise<Count | null> {
    if (result === null) return null;
    const entry = result as Entry;
    const clock = results.at(-2) as Entry;
    // Below feature level 3, entries do not tell when they expire.
    const resetMs =
      clock.expiresAt === undefined
        ? ((await this.#root.ttl(entry.key, this.#options)) ?? 0)
        : (entry.expiresAt ?? Infinity) - (clock.expiresAt - leaseMsMin);
    return { value: Number(entry.text()), resetMs: Math.max(1, resetMs) };
  }

  #send(transaction: Transaction): Promise<TxnResult> {
    return this.#root.txn(transaction, this.#options);
  }
}

export const invalidArgument = (message: string): BoatError =>
  new BoatError(message, { code: "invalid-argument", applied: "no" });

const clampTtl = (ttlMs: number): number => Math.min(Math.max(ttlMs, leaseMsMin), leaseMsMax);

const increment = (key: string, by: number, ttlMs: number): TxnStep =>
  ttlMs === Infinity ? { increment: key, by } : { increment: key, by, ttlMs: clampTtl(ttlMs) };

/**
 * Returns steps that read the store's clock and leave nothing behind. A reply tells when a key
 * expires but not what time it is, and the application's clock may be wrong.
 */
function readClock(counterKey: string): TxnStep[] {
  const key = clockKeyOf(counterKey);
  return [{ put: key, value: "", ttlMs: leaseMsMin }, { get: key }, { delete: key }];
}
