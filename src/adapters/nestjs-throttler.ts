/**
 * Storage for @nestjs/throttler. Each of the throttler's keys has either a counter of hits or a block
 * (counters.ts). As in the throttler's own storage, refused requests are not counted, and the count
 * starts at zero when a block ends.
 */
import type { Boat } from "../library/boat.ts";
import { type Block, type Count, Counters, type Hit, type Window } from "./counters.ts";
import type { LimiterStoreOptions } from "./express-rate-limit.ts";
import {
  checkAdapterOptions,
  invalidArgument,
  ioredisRefusals,
  type OptionRules,
} from "./options.ts";

const rules: OptionRules = {
  honored: ["prefix"],
  expiryAdvice: "set `ttl` in each of the module's `throttlers`",
  refusals: ioredisRefusals,
};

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
    checkAdapterOptions("BoatThrottlerStorage", options, rules);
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
    const window = { name: `${name}:hits`, limit: Number(limit), ttlMs: Number(ttlMs) };
    const block = { name: `${name}:blocked`, ttlMs: Number(blockMs) };
    const [{ isCounted, count }, blocked] = await this.#count(window, block);
    const timeToExpire = secondsOf((count ?? blocked)?.resetMs ?? window.ttlMs);
    // A restore resets the key's version, so a counted hit can still be beyond the limit.
    if (isCounted && count!.value <= window.limit)
      return { totalHits: count!.value, timeToExpire, isBlocked: false, timeToBlockExpire: 0 };
    return {
      totalHits: Math.max(0, Math.floor(window.limit)) + 1,
      timeToExpire,
      isBlocked: true,
      // Without a block, a key that is beyond its limit waits for the end of its window.
      timeToBlockExpire: blocked === null ? timeToExpire : secondsOf(blocked.resetMs),
    };
  }

  async #count(window: Window, block: Block): Promise<[Hit, Count | null]> {
    if (block.ttlMs > 0) return await this.#counters.hitOrBlock(window, block);
    return [await this.#counters.hit(window), null];
  }
}

const secondsOf = (ms: number): number => Math.ceil(ms / 1000);
