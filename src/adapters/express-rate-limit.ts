/** Store for express-rate-limit. Each client of the application has one counter (counters.ts). */
import { Boat } from "../library/boat.ts";
import { type ForwardedErrorCode, warn } from "../library/recipes/warnings.ts";
import { type Count, Counters } from "./counters.ts";

/** Options for `RateLimitStore` and `BoatThrottlerStorage`. */
export type LimiterStoreOptions = {
  /** The start of the counters' names. Default: `rl:`, or `throttler:` for NestJS. */
  readonly prefix?: string;
  /** How long a request waits for the cluster. Default: the client's timeout. */
  readonly timeoutMs?: number;
};

/** The hits in the current window, and the end of that window on this machine's clock. */
export type RateLimitHits = { totalHits: number; resetTime: Date };

/** A store for express-rate-limit 6 or later. Each limiter needs its own store and `prefix`. */
export class RateLimitStore {
  /** express-rate-limit reads the prefix to detect requests that are counted twice. */
  readonly prefix: string;
  readonly #counters: Counters;
  #windowMs = 60_000;

  /** Creates a store that uses a client from `connect` or `open`. */
  constructor(boat: Boat, options: LimiterStoreOptions = {}) {
    Boat.checkFields(options, ["prefix", "timeoutMs"], "RateLimitStore", "the options");
    const { prefix = "rl:", timeoutMs } = options;
    this.#counters = new Counters("RateLimitStore", boat, { prefix, timeoutMs });
    this.prefix = boat.scope().prefix + prefix;
  }

  /** Receives the limiter's options. */
  init(options: { readonly windowMs: number }): void {
    // The Redis store also accepts a string, such as an environment variable.
    this.#windowMs = Number(options.windowMs);
  }

  /** Counts a hit. The first hit starts the window. */
  async increment(key: string): Promise<RateLimitHits> {
    return hitsOf(await this.#counters.add(String(key), 1, this.#windowMs));
  }

  /** Returns the hits, or undefined if no window has started. */
  async get(key: string): Promise<RateLimitHits | undefined> {
    const count = await this.#counters.get(String(key));
    return count === null ? undefined : hitsOf(count);
  }

  /** Takes a hit back. A failure becomes a warning. */
  async decrement(key: string): Promise<void> {
    // Most versions of the library call this after the response and do not catch its errors, which
    // would end the process.
    await this.#counters
      .takeBack(String(key))
      .catch((error: Error & { code: ForwardedErrorCode }) =>
        warn(error.code, `RateLimitStore may not have taken back a hit: ${error.message}`),
      );
  }

  /** Forgets the hits. */
  async resetKey(key: string): Promise<void> {
    await this.#counters.delete(String(key));
  }
}

/** The library subtracts `Date.now()` from `resetTime`, so it must be on the same clock. */
const hitsOf = ({ value, resetMs }: Count): RateLimitHits => ({
  totalHits: value,
  resetTime: new Date(Date.now() + resetMs),
});
