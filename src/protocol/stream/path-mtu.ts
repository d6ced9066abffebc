/**
 * Path MTU discovery as in RFC 8899. The sender finds the largest datagram size that the path can
 * carry by sending padded packets with fragmentation disabled. This method does not rely on ICMP,
 * so it works even on paths that silently drop large datagrams. The sender also detects when a path
 * starts dropping datagrams of a size that worked before.
 */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { type Ack, isAcknowledged } from "./packets.ts";

export type DatagramSizes = {
  /** The datagram size that is assumed to work on any path. */
  readonly base: number;
  /** The largest datagram size to probe. */
  readonly max: number;
  /** Overrides the default of `searchAfterBytesOf`. The simulator's streams are too short for it. */
  readonly searchAfterBytes?: number;
};

/**
 * Returns the number of bytes that a stream must carry before it probes its path. This keeps the
 * overhead of probing small.
 */
export const searchAfterBytesOf = (sizes: DatagramSizes): number =>
  sizes.searchAfterBytes ?? 64 << 10;

/**
 * The UDP payload sizes to probe. They correspond to MTUs of 1400 (tunnels), 1500 (over IPv6 and
 * IPv4) and 9000.
 */
export const probeSizes = [1352, 1452, 1472, 8952] as const;

const tuning = {
  /**
   * The interval between searches, which grows by `factor` from `min` to `max`. Searches are
   * repeated because a probe can be lost like any other datagram.
   */
  intervalMs: { min: 1000, max: 600_000, factor: 4 },
  /**
   * After this many consecutive losses of datagrams larger than the base size, we assume that the
   * path has changed and fall back to the base size.
   */
  lossesMax: 8,
} as const;

export class PathMtu {
  datagramBytes: number;
  readonly #sizes: DatagramSizes;
  /** The probes sent in the most recent search. */
  #probes: { readonly number: number; readonly bytes: number }[] = [];
  #searchAt: Millis = distantPast;
  readonly #searchAfterBytes: number;
  #searchAtOffset: number;
  #intervalMs: number = tuning.intervalMs.min;
  /**
   * Number of consecutive lost packets whose datagrams exceeded the base size. `#lostBytes` is the
   * smallest datagram size among those packets. The count is reset when a datagram of at least
   * `#lostBytes` is delivered.
   */
  #losses = 0;
  #lostBytes = 0;

  constructor(sizes: DatagramSizes) {
    this.#sizes = sizes;
    this.#searchAfterBytes = searchAfterBytesOf(sizes);
    this.#searchAtOffset = this.#searchAfterBytes;
    this.datagramBytes = sizes.base;
  }

  /**
   * Sends MTU probes if a search is due. `offset` is the stream's end offset. `sendProbe` sends one
   * probe and returns its packet number.
   */
  searchIfDue(now: Millis, offset: number, sendProbe: (bytes: number) => number): void {
    if (now < this.#searchAt || offset < this.#searchAtOffset) return;
    this.#searchAt = addMs(now, this.#intervalMs);
    this.#searchAtOffset = offset + this.#searchAfterBytes;
    const { max, factor } = tuning.intervalMs;
    this.#intervalMs = Math.min(max, factor * this.#intervalMs);
    this.#probes = probeSizes
      .filter((bytes) => bytes > this.datagramBytes && bytes <= this.#sizes.max)
      .map((bytes) => ({ number: sendProbe(bytes), bytes }));
  }

  onAck(ack: Ack): void {
    for (const { number, bytes } of this.#probes)
      if (bytes > this.datagramBytes && isAcknowledged(ack, number)) this.datagramBytes = bytes;
  }

  /**
   * Records whether a packet was acknowledged or lost. `datagramBytes` is the size of its largest
   * datagram.
   */
  record(now: Millis, datagramBytes: number, outcome: "acknowledged" | "lost"): void {
    if (datagramBytes <= this.#sizes.base || datagramBytes > this.datagramBytes) return;
    if (outcome === "lost") {
      this.#lostBytes =
        this.#losses === 0 ? datagramBytes : Math.min(this.#lostBytes, datagramBytes);
      this.#losses += 1;
    } else if (datagramBytes >= this.#lostBytes) this.#losses = 0;
    if (this.#losses < tuning.lossesMax) return;
    this.datagramBytes = this.#sizes.base;
    this.#probes = [];
    this.#losses = 0;
    this.#intervalMs = tuning.intervalMs.min;
    this.#searchAt = addMs(now, this.#intervalMs);
  }
}
