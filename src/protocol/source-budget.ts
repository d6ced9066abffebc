/**
 * Rate-limits the responses that a process sends to unauthenticated senders. Each source host is
 * limited separately, and established channels are not affected. A flood can therefore only delay
 * new handshakes from the address that the flood comes from, or claims to come from.
 */
import { addMs, distantPast, type Millis } from "../base/ids.ts";

export const sourceBudget = {
  /**
   * Maximum number of responses sent to one host per interval. Each response costs about 5 µs plus
   * a system call.
   */
  datagramsMax: 200,
  intervalMs: 100,
  /** Hosts are hashed onto this many counters, so that spoofed addresses cannot consume memory. */
  counters: 1024,
} as const;

export class SourceBudget {
  readonly #counts = new Uint16Array(sourceBudget.counters);
  #intervalEndsAt: Millis = distantPast;
  /**
   * A secret hash seed, so that an attacker cannot pick an address that shares a counter with
   * another host.
   */
  readonly #seed: number;

  constructor(seed: number) {
    this.#seed = seed;
  }

  /**
   * Counts one response against the host's rate limit. Returns false if the limit for this interval
   * has been reached.
   */
  take(now: Millis, host: string): boolean {
    if (now >= this.#intervalEndsAt) {
      this.#counts.fill(0);
      this.#intervalEndsAt = addMs(now, sourceBudget.intervalMs);
    }
    let hash = this.#seed;
    for (let at = 0; at < host.length; at++)
      hash = Math.imul(hash ^ host.charCodeAt(at), 0x01000193);
    const slot = hash & (sourceBudget.counters - 1);
    if (this.#counts[slot]! >= sourceBudget.datagramsMax) return false;
    this.#counts[slot]! += 1;
    return true;
  }
}
