/**
 * Limiter for rate-limiter-flexible. The library implements blocking, insurance and even execution
 * on top of four methods, which this file maps to a counter (counters.ts). The class extends
 * `RateLimiterRedis`, because the library does not export the base class of its stores.
 */
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import type { Boat } from "../library/boat.ts";
import { type Count, Counters, checkIsObject, invalidArgument } from "./counters.ts";

type LibraryOption =
  | "keyPrefix"
  | "points"
  | "duration"
  | "blockDuration"
  | "blockOnConsumed"
  | "execEvenly"
  | "execEvenlyMinDelayMs"
  | "inMemoryBlockOnConsumed"
  | "inMemoryBlockDuration"
  | "insuranceLimiter";

type RedisOptions = ConstructorParameters<typeof RateLimiterRedis>[0];

/** The options of `RateLimiterRedis` that do not concern Redis, and a client. */
export type RateLimiterBoatOptions = Pick<RedisOptions, LibraryOption & keyof RedisOptions> & {
  /** A client from `connect` or `open`. */
  readonly storeClient: Boat;
  /** How long a call waits for the cluster. Default: the client's timeout. */
  readonly timeoutMs?: number;
};

/** A limiter for rate-limiter-flexible 2.4 or later. */
export class RateLimiterBoat extends RateLimiterRedis {
  readonly #counters: Counters;

  /** Creates a limiter. Limiters with the same `keyPrefix` share their counters. */
  constructor(options: RateLimiterBoatOptions) {
    checkIsObject("RateLimiterBoat", options);
    const { storeClient, timeoutMs } = options;
    const counters = new Counters("RateLimiterBoat", storeClient, { prefix: "", timeoutMs });
    super(options);
    this.#counters = counters;
  }

  /** @internal Adds to a counter, or replaces the counter if `isReplacing` is set. */
  async _upsert(
    key: string | number,
    points: number | string,
    durationMs: number,
    isReplacing = false,
  ): Promise<Count> {
    const value = Number(points);
    if (!/^-?\d+$/.test(String(points)))
      throw invalidArgument(`RateLimiterBoat: the points must be an integer, not ${points}`);
    // As in Redis, a duration is rounded down to whole seconds, and 0 means forever.
    const ttlMs = durationMs > 0 ? Math.max(1, Math.floor(durationMs / 1000)) * 1000 : Infinity;
    return await (isReplacing
      ? this.#counters.set(String(key), value, { ttlMs, isBlock: value > this.points })
      : this.#counters.add(String(key), value, ttlMs));
  }

  /** @internal */
  _get(key: string | number): Promise<Count | null> {
    return this.#counters.get(String(key));
  }

  /** @internal */
  _delete(key: string | number): Promise<boolean> {
    return this.#counters.delete(String(key));
  }

  /** @internal */
  _getRateLimiterRes(_key: string, addedPoints: number, { value, resetMs }: Count): RateLimiterRes {
    const remaining = Math.max(this.points - value, 0);
    const msBeforeNext = resetMs === Infinity ? -1 : resetMs;
    return new RateLimiterRes(remaining, msBeforeNext, value, value === addedPoints);
  }
}
