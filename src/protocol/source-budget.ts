/**
 * Rate-limits the answers that a process sends to unauthenticated sources. Open channels are not
 * limited, so a flood can delay only new handshakes, and only those from the address that the flood
 * claims to come from.
 */
import { addMs, distantPast, type Millis } from "../base/ids.ts";

export const sourceBudget = {
  /**
   * Maximum number of answers per host in each interval. An answer costs about 5 µs plus a system
   * call.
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
   * Takes one answer from the host's budget. Returns false if the budget for this interval is
   * exhausted.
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
