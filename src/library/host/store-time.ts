/**
 * Tells how long a key has left to live. A reply says when a key expires but not what time it is, and
 * the application's clock may be wrong. So the store's clock is read, and one reading is reused for a
 * second, unless there is a sign that a clock has jumped.
 */
import type { ContextSettings } from "../call-context.ts";
import type { CallOptions } from "../calls.ts";
import type { Host } from "./host.ts";

const readingAgeMsMax = 1000;

/** The largest error of a reading. A larger deviation is taken for a jump. */
const errorMsMax = 100;

/** The offsets are differences to the client's monotonic clock. */
type Reading = {
  readonly takenAt: number;
  readonly storeOffsetMs: number;
  readonly localOffsetMs: number;
};

type ClockReader = { now(): Promise<number> };

/** The part of `Boat` that is needed here. */
type Client = { host(): Host; within(settings: ContextSettings): ClockReader };

/** @internal */
export class StoreTime {
  readonly #boat: ClockReader;
  readonly #host: Host;
  #reading: Reading | null = null;
  #pending: Promise<Reading> | null = null;

  constructor(boat: Client, options: CallOptions = {}) {
    this.#host = boat.host();
    // A reading depends on no other call, so it need not wait behind a burst.
    this.#boat = boat.within({ ...options, isUrgent: true });
  }

  /** Call this along with the request for a key, so that `msUntil` needs no further round trip. */
  prepare(): void {
    // After a failure, `msUntil` reads the clock again.
    if (this.#usableReading() === null) this.#read().catch(() => undefined);
  }

  /**
   * Returns the time until an expiry. `ttlMs` is the most that the caller expects. A result that is
   * negative or above it is checked with a new reading.
   */
  async msUntil(expiresAt: number, ttlMs: number = Number.POSITIVE_INFINITY): Promise<number> {
    const leftMsBy = ({ storeOffsetMs }: Reading): number =>
      Math.floor(expiresAt - storeOffsetMs - this.#host.clock.now());
    const reading = this.#usableReading();
    if (reading !== null) {
      const leftMs = leftMsBy(reading);
      if (leftMs >= -errorMsMax && leftMs <= ttlMs + errorMsMax) return Math.min(leftMs, ttlMs);
    }
    return leftMsBy(await this.#read());
  }

  #usableReading(): Reading | null {
    const reading = this.#reading;
    if (reading === null) return null;
    const now = this.#host.clock.now();
    // The monotonic clock misses the time that a machine sleeps, which the wall clock shows as a jump.
    const jumpMs = Math.abs(this.#host.unixMs() - now - reading.localOffsetMs);
    return now - reading.takenAt < readingAgeMsMax && jumpMs <= errorMsMax ? reading : null;
  }

  #read(): Promise<Reading> {
    this.#pending ??= this.#takeReading().finally(() => (this.#pending = null));
    return this.#pending;
  }

  async #takeReading(): Promise<Reading> {
    const { clock, unixMs } = this.#host;
    const sentAt = clock.now();
    const storeMs = await this.#boat.now();
    const now = clock.now();
    // Dating the reading back keeps the time left from exceeding a key's TTL. A slow request has
    // usually waited before the store answered it.
    const takenAt = Math.max(sentAt, now - errorMsMax);
    this.#reading = { takenAt, storeOffsetMs: storeMs - takenAt, localOffsetMs: unixMs() - now };
    return this.#reading;
  }
}
