/**
 * Determines the `expiresAt` that a transaction sees when it reads one of its own writes.
 *
 * A `ttlMs` only starts at the commit, so the read reports when the key would expire if it were
 * committed now. That time comes from the store's clock, because the caller may pass it to `put`.
 * If it came from a local clock that is behind, the key could expire at once.
 */
import type { CallOptions } from "../calls.ts";
import type { Host } from "../host/host.ts";
import { checkOwnExpiry, type PutOptions } from "../writes.ts";

/** @internal */
export type OwnExpiry = Pick<PutOptions, "ttlMs" | "expiresAt">;

/** @internal */
export class ExpiryTimes {
  readonly #host: Host;
  readonly #options: () => CallOptions;
  /** The times reported so far, so that two reads of the same write are equal. */
  readonly #reported = new WeakMap<OwnExpiry, number>();
  /** Resolves to the store's time minus `clock.now()`. */
  #offsetMs: Promise<number> | undefined;

  constructor(host: Host, options: () => CallOptions) {
    this.#host = host;
    this.#options = options;
  }

  /** Returns the expiry time that a buffered write sets, or undefined if it sets no time. */
  async get(write: OwnExpiry): Promise<number | undefined> {
    const { ttlMs, expiresAt } = checkOwnExpiry(write, "tx.put");
    if (ttlMs === undefined) return expiresAt;
    this.#offsetMs ??= this.#readOffsetMs().catch((error: unknown) => {
      this.#offsetMs = undefined;
      throw error;
    });
    const offsetMs = await this.#offsetMs;
    if (!this.#reported.has(write))
      this.#reported.set(write, Math.round(this.#host.clock.now() + offsetMs) + ttlMs);
    return this.#reported.get(write);
  }

  async #readOffsetMs(): Promise<number> {
    const time = await this.#host.root.readTime(this.#options());
    return time.unixMs - this.#host.clock.now();
  }
}
