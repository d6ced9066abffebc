/**
 * Storage for @nestjs/throttler. Each of the throttler's keys has a counter of hits (counters.ts),
 * and a second counter for as long as the key is blocked.
 */
import { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { type Block, type Count, Counters, invalidArgument } from "./counters.ts";
import type { LimiterStoreOptions } from "./express-rate-limit.ts";

/** The result of a hit. The times are in seconds. */
export type ThrottlerRecord = {
  totalHits: number;
  timeToExpire: number;
  isBlocked: boolean;
  timeToBlockExpire: number;
};

/** A storage for `@nestjs/throttler` 6 or later. Pass an instance as the `storage` option. */
export class BoatThrottlerStorage {
  readonly #counters: Counters;

  /** Creates a storage that uses a client from `connect` or `open`. */
  constructor(boat: Boat, options: LimiterStoreOptions = {}) {
    Boat.checkFields(options, ["prefix", "timeoutMs"], "BoatThrottlerStorage", "the options");
    const { prefix = "throttler:", timeoutMs } = options;
    this.#counters = new Counters("BoatThrottlerStorage", boat, { prefix, timeoutMs });
  }

  /** Counts a hit. A hit beyond `limit` blocks the key, unless it is already blocked. */
  async increment(
    key: string,
    ttlMs: number,
    limit: number,
    blockMs: number,
    throttlerName: string,
  ): Promise<ThrottlerRecord> {
    if (throttlerName === undefined)
      throw invalidArgument("BoatThrottlerStorage: requires @nestjs/throttler 6 or later");
    const name = `${key}:${throttlerName}`;
    // Early 6.x versions pass on strings, such as environment variables.
    const block = { name: `${name}:blocked`, limit: Number(limit), ttlMs: Number(blockMs) };
    const [hits, blocked] = await this.#count(`${name}:hits`, Number(ttlMs), block);
    // Without a block, a key that is beyond its limit waits for the end of its window.
    const wait = blocked ?? (hits.value > block.limit ? hits : null);
    return {
      totalHits: hits.value,
      timeToExpire: secondsOf(hits),
      isBlocked: wait !== null,
      timeToBlockExpire: wait === null ? 0 : secondsOf(wait),
    };
  }

  async #count(name: string, ttlMs: number, block: Block): Promise<[Count, Count | null]> {
    try {
      if (block.ttlMs > 0) return await this.#counters.addOrBlock(name, ttlMs, block);
    } catch (error) {
      // A block is a new counter, which may not fit although the existing counter can still grow.
      if (!(error instanceof BoatError) || error.code !== "store-full") throw error;
    }
    return [await this.#counters.add(name, 1, ttlMs), null];
  }
}

const secondsOf = ({ resetMs }: Count): number => Math.ceil(resetMs / 1000);
