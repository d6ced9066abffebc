/** Store for express-rate-limit. Each client of the application has one counter (counters.ts). */

import { createHash } from "node:crypto";
import { isWidePrefix } from "../internal.ts";
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { type ForwardedErrorCode, warn } from "../library/warnings.ts";
import { type Count, Counters } from "./counters.ts";
import { checkAdapterOptions, type OptionRules } from "./options.ts";

const rules: OptionRules = {
  honored: ["prefix"],
  expiryAdvice: "pass `windowMs` to `rateLimit`",
  refusals: {
    resetExpiryOnChange: { advice: "remove it, because windows are fixed", unless: [false] },
  },
};

/** Options for `RateLimitStore` and `BoatThrottlerStorage`. */
export type LimiterStoreOptions = {
  /** The start of the counters' names. Default: `rl:` and a hash of the limiter's settings, or `throttler:` for NestJS. */
  readonly prefix?: string;
  /** How long a request waits for the cluster. Default: the client's timeout. */
  readonly timeoutMs?: number;
};

/** The hits in the current window, and the end of that window on this machine's clock. */
export type RateLimitHits = { totalHits: number; resetTime: Date };

/**
 * A store for express-rate-limit 6 or later. Each limiter needs its own store. Limiters share their
 * counters if they have the same `prefix`, or if they have no `prefix` and equal settings.
 */
export class RateLimitStore {
  readonly #counters: Counters;
  readonly #fixedPrefix: string;
  readonly #hasOwnPrefix: boolean;
  /** Without a `prefix` option, this part of the names tells the limiters apart. */
  #settingsPrefix = "";
  #windowMs = 60_000;

  /** Creates a store that uses a client from `connect` or `open`. */
  constructor(boat: Boat, options: LimiterStoreOptions = {}) {
    checkAdapterOptions("RateLimitStore", options, rules);
    const { prefix: given = "rl:", timeoutMs } = options;
    // Otherwise, client 21 of `api` would share the counter of client 1 of `api2`.
    const prefix = typeof given === "string" && isWidePrefix(given) ? `${given}:` : given;
    this.#counters = new Counters("RateLimitStore", boat, { prefix, timeoutMs });
    this.#fixedPrefix = boat.scope().prefix + prefix;
    this.#hasOwnPrefix = options.prefix !== undefined;
  }

  /** express-rate-limit reads the prefix to detect requests that are counted twice. */
  get prefix(): string {
    return this.#fixedPrefix + this.#settingsPrefix;
  }

  /** Receives the limiter's options. */
  init(options: { readonly windowMs: number }): void {
    // The Redis store also accepts a string, such as an environment variable.
    this.#windowMs = Number(options.windowMs);
    if (!this.#hasOwnPrefix) this.#settingsPrefix = `${hashSettings(options)}:`;
  }

  /** Counts a hit. The first hit starts the window. */
  async increment(key: string): Promise<RateLimitHits> {
    return hitsOf(await this.#counters.addToWindow(this.#nameOf(key), 1, this.#windowMs));
  }

  /** Returns the hits, or undefined if no window has started. Needs a limiter or a `prefix`. */
  async get(key: string): Promise<RateLimitHits | undefined> {
    const count = await this.#counters.get(this.#existingNameOf(key, "get"));
    return count === null ? undefined : hitsOf(count);
  }

  /** Takes a hit back. A failure becomes a warning. */
  async decrement(key: string): Promise<void> {
    // Most versions of the library call this after the response and do not catch its errors, which
    // would end the process.
    await this.#counters
      .takeBack(this.#nameOf(key), this.#windowMs)
      .catch((error: Error & { code: ForwardedErrorCode }) =>
        warn(error.code, `RateLimitStore may not have taken back a hit: ${error.message}`),
      );
  }

  /** Forgets the hits. Needs a limiter or a `prefix`. */
  async resetKey(key: string): Promise<void> {
    await this.#counters.delete(this.#existingNameOf(key, "resetKey"));
  }

  /** Throws if the store cannot know which limiter's counter is meant. */
  #existingNameOf(key: string, call: string): string {
    if (this.#hasOwnPrefix || this.#settingsPrefix !== "") return this.#nameOf(key);
    throw new BoatError(
      `RateLimitStore.${call}: this store belongs to no limiter; use the limiter's store, or give both stores the same \`prefix\``,
      { code: "invalid-argument", applied: "no" },
    );
  }

  #nameOf(key: string): string {
    return this.#settingsPrefix + String(key);
  }
}

/**
 * Returns a hash that is the same on all instances of an application. A function counts as its source
 * text, and the message as the JSON that it is sent as. Other objects are left out, because a logger
 * can hold what differs between processes.
 */
function hashSettings(options: { readonly windowMs: number; readonly message?: unknown }): string {
  const message = JSON.stringify(options.message) ?? options.message;
  const settings = Object.entries({ ...options, message })
    .filter(([, value]) => value !== undefined && typeof value !== "object")
    .map(([name, value]) => `${name}=${String(value)}`)
    .sort();
  return createHash("sha256").update(JSON.stringify(settings)).digest("base64url").slice(0, 8);
}

/** The library subtracts `Date.now()` from `resetTime`, so it must be on the same clock. */
const hitsOf = ({ value, resetMs }: Count): RateLimitHits => ({
  totalHits: value,
  resetTime: new Date(Date.now() + resetMs),
});
