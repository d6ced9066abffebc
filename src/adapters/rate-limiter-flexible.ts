/**
 * Limiter for rate-limiter-flexible. The library implements blocking, insurance and even execution
 * on top of four methods, which this file maps to a counter (counters.ts). The class extends
 * `RateLimiterRedis`, because the library does not export the base class of its stores.
 */

import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { OutageGuard } from "../internal.ts";
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import type { OutageTiming } from "../library/host/outage-guard.ts";
import { type Count, Counters } from "./counters.ts";
import { checkAdapterOptions, invalidArgument, type OptionRules } from "./options.ts";

type LibraryOption =
  | "points"
  | "duration"
  | "blockDuration"
  | "blockOnConsumed"
  | "execEvenly"
  | "execEvenlyMinDelayMs"
  | "inMemoryBlockOnConsumed"
  | "inMemoryBlockDuration"
  | "insuranceLimiter"
  | "rejectIfRedisNotReady";

type RedisOptions = ConstructorParameters<typeof RateLimiterRedis>[0];

/** The options of `RateLimiterRedis` that apply here, and a client. */
export type RateLimiterBoatOptions = Pick<RedisOptions, LibraryOption & keyof RedisOptions> & {
  /** A client from `connect` or `open`. */
  readonly storeClient: Boat;
  /** The start of the counters' names. Limiters with the same `keyPrefix` share their counters. */
  readonly keyPrefix: string;
  /** How long a call waits for the cluster. Default: the client's timeout. */
  readonly timeoutMs?: number;
};

const rules: OptionRules = {
  honored: ["keyPrefix", "duration"],
  expiryAdvice: "use `duration`, in seconds",
  refusals: {
    customIncrTtlLuaScript: {
      advice: "remove it, because the store runs no scripts",
      unless: [""],
    },
  },
};

/** As with Redis, `rejectIfRedisNotReady` also rejects calls during a failover. */
const outageTiming: OutageTiming = { silentMs: 0, probeMs: 5000 };

/** A limiter for rate-limiter-flexible 2.4 or later. */
export class RateLimiterBoat extends RateLimiterRedis {
  readonly #counters: Counters;
  readonly #guard: OutageGuard | null;

  /** Creates a limiter. Each limit needs its own `keyPrefix`. */
  constructor(options: RateLimiterBoatOptions) {
    checkAdapterOptions("RateLimiterBoat", options, rules);
    if (typeof options.keyPrefix !== "string")
      throw invalidArgument(
        'RateLimiterBoat: `keyPrefix` must be a string, so that limiters do not share their counters; give each limiter its own `keyPrefix` (counters and blocks that were stored without one are under "rlflx")',
      );
    const { storeClient, timeoutMs } = options;
    const counters = new Counters("RateLimiterBoat", storeClient, { prefix: "", timeoutMs });
    super(options);
    this.#counters = counters;
    this.#guard = options.rejectIfRedisNotReady
      ? new OutageGuard(storeClient.host(), outageTiming)
      : null;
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
    const isBlock = value > this.points;
    return await this.#run(() =>
      isReplacing
        ? this.#counters.set(String(key), value, { ttlMs, isBlock })
        : this.#add(String(key), value, ttlMs),
    );
  }

  /** @internal */
  _get(key: string | number): Promise<Count | null> {
    return this.#run(() => this.#counters.get(String(key)));
  }

  /** @internal */
  _delete(key: string | number): Promise<boolean> {
    return this.#run(() => this.#counters.delete(String(key)));
  }

  /** @internal */
  _getRateLimiterRes(_key: string, addedPoints: number, { value, resetMs }: Count): RateLimiterRes {
    const remaining = Math.max(this.points - value, 0);
    const msBeforeNext = resetMs === Infinity ? -1 : resetMs;
    return new RateLimiterRes(remaining, msBeforeNext, value, value === addedPoints);
  }

  async #add(name: string, points: number, ttlMs: number): Promise<Count> {
    try {
      return await this.#counters.add(name, points, ttlMs);
    } catch (error) {
      if (!(error instanceof BoatError) || error.code !== "store-full") throw error;
      // A full quota has no space for another digit of a block's count. An error would let the
      // insurance limiter admit the blocked client.
      const count = await this.#counters.get(name);
      if (count === null || count.value <= this.points) throw error;
      return { ...count, value: count.value + points };
    }
  }

  #run<T>(call: () => Promise<T>): Promise<T> {
    return this.#guard === null ? call() : this.#guard.run(call);
  }
}
