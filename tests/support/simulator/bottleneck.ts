/**
 * Limits the bandwidth, queue size and MTU of each link, separately for each direction. A datagram
 * that overflows the queue or exceeds the MTU is dropped silently.
 */
import type { Millis } from "../../../src/base/ids.ts";
import type { SentDatagram } from "../../../src/simulator/network.ts";

export type Bottleneck = {
  readonly bytesPerMs: number;
  readonly queueBytes: number;
  readonly datagramBytesMax: number;
};

export class LinkQueues {
  bottleneck: Bottleneck | null;
  /** The number of dropped datagrams, keyed by the counter's name in the coverage report. */
  readonly counts = { "queue-overflows": 0, "above-mtu": 0 };
  /** The time at which each link's queue will be empty. */
  readonly #idleAt = new Map<string, number>();

  constructor(bottleneck: Bottleneck | null) {
    this.bottleneck = bottleneck;
  }

  /** Returns the datagram's delay at the bottleneck in milliseconds, or null if it is dropped. */
  pass({ from, to, bytes }: SentDatagram, now: Millis): number | null {
    if (this.bottleneck === null) return 0;
    const { bytesPerMs, queueBytes, datagramBytesMax } = this.bottleneck;
    if (bytes.length > datagramBytesMax) return this.#drop("above-mtu");
    const link = `${from} ${to}`;
    const queuedMs = Math.max(0, (this.#idleAt.get(link) ?? now) - now);
    if (queuedMs * bytesPerMs + bytes.length > queueBytes) return this.#drop("queue-overflows");
    const ms = queuedMs + bytes.length / bytesPerMs;
    this.#idleAt.set(link, now + ms);
    return ms;
  }

  #drop(reason: keyof LinkQueues["counts"]): null {
    this.counts[reason] += 1;
    return null;
  }
}
