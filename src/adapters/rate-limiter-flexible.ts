/**
 * Limiter for rate-limiter-flexible. The library implements blocking, insurance and even execution
 * on top of four methods, which this file maps to a counter (counters.ts). The class extends
 * `RateLimiterRedis`, because the library does not export the base class of its stores.
 */

import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { type Count, Counters } from "./counters.ts";
import { checkRedisOptions, invalidArgument, type Refusals } from "./options.ts";
import { OutageGuard } from "./outage-guard.ts";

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
  | "insuranceLimiter"
  | "rejectIfRedisNotReady";

type RedisOptions = ConstructorParameters<typeof RateLimiterRedis>[0];

/** The options of `RateLimiterRedis` that apply here, and a client. */
export type RateLimiterBoatOptions = Pick<RedisOptions, LibraryOption & keyof RedisOptions> & {
  /** A client from `connect` or `open`. */
  readonly storeClient: Boat;
  /** How long a call waits for the cluster. Default: the client's timeout. */
  readonly timeoutMs?: number;
};

const refusals: Refusals = {
  customIncrTtlLuaScript: { advice: "remove it, because the store runs no scripts", unless: [""] },
};

const defaultKeyPrefix = "rlflx";

/** The settings that tell limiters apart. A limiter has them as properties, with their defaults. */
const settingNames = [
  "points",
  "duration",
  "blockDuration",
  "blockOnConsumed",
  "execEvenly",
  "inMemoryBlockOnConsumed",
  "inMemoryBlockDuration",
] satisfies LibraryOption[];

/** The settings of the first limiter with the default key prefix, by client and namespace. */
const firstSettings = new WeakMap<Boat, Map<string, string>>();

/** A limiter for rate-limiter-flexible 2.4 or later. */
export class RateLimiterBoat extends RateLimiterRedis {
  readonly #counters: Counters;
  readonly #guard: OutageGuard | null;

  /**
   * Creates a limiter. Limiters with the same `keyPrefix` share their counters. Without a `keyPrefix`,
   * it throws if it would share them with a limiter of this client that has other settings.
   */
  constructor(options: RateLimiterBoatOptions) {
    checkRedisOptions("RateLimiterBoat", options, refusals);
    const { storeClient, timeoutMs } = options;
    const counters = new Counters("RateLimiterBoat", storeClient, { prefix: "", timeoutMs });
    super(options);
    this.#counters = counters;
    this.#guard = options.rejectIfRedisNotReady ? new OutageGuard(storeClient.host()) : null;
    if (this.keyPrefix === defaultKeyPrefix) this.#checkSharing(options);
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

  #checkSharing({ storeClient, keyPrefix }: RateLimiterBoatOptions): void {
    const { root, prefix } = storeClient.scope();
    const settings = settingNames.map((name) => Reflect.get(this, name)).join();
    const first = firstSettings.getOrInsert(root, new Map()).getOrInsert(prefix, settings);
    if (keyPrefix === undefined && settings !== first)
      throw invalidArgument(
        `RateLimiterBoat: this limiter would share its counters with one that has other settings; give each limiter a \`keyPrefix\` (the existing counters and blocks are under "${defaultKeyPrefix}")`,
      );
  }
}
