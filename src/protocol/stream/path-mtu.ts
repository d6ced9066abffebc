/**
 * Finds the largest datagram that the path carries, by padded packets that must not be fragmented (RFC 8899). It needs no
 * ICMP, so a path that drops large datagrams silently works too, also if it begins to do so later.
 */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { type Ack, isAcknowledged } from "./packets.ts";

export type DatagramSizes = {
  /** Is assumed to work. */
  readonly base: number;
  /** Larger datagrams are not tried. */
  readonly max: number;
  /** Default: that of `tuning`. The streams of the simulator are short, so it uses less. */
  readonly searchAfterBytes?: number;
};

/** UDP payloads at an MTU of 1400 (tunnels), 1500 (IPv6 and IPv4) and 9000. */
export const probeSizes = [1352, 1452, 1472, 8952] as const;

const tuning = {
  /** A search begins only after this many further bytes of the stream, so that it costs little in comparison. */
  searchAfterBytes: 64 << 10,
  /** A probe can be lost like any datagram. So a search is repeated, and the interval grows by this factor. */
  intervalMs: { min: 1000, max: 600_000, factor: 4 },
  /** After this many consecutive losses of packets with large datagrams, the path counts as changed. */
  lossesMax: 8,
} as const;

export class PathMtu {
  datagramBytes: number;
  readonly #sizes: DatagramSizes;
  /** The probes of the last search. */
  #probes: { readonly number: number; readonly bytes: number }[] = [];
  #searchAt: Millis = distantPast;
  readonly #searchAfterBytes: number;
  #searchAtOffset: number;
  #intervalMs: number = tuning.intervalMs.min;
  /** Lost packets since one arrived with datagrams of `#lostBytes`, the smallest size among them. */
  #losses = 0;
  #lostBytes = 0;

  constructor(sizes: DatagramSizes) {
    this.#sizes = sizes;
    this.#searchAfterBytes = sizes.searchAfterBytes ?? tuning.searchAfterBytes;
    this.#searchAtOffset = this.#searchAfterBytes;
    this.datagramBytes = sizes.base;
  }

  /** `offset`: the end of the stream. `sendProbe` returns the number of its packet. */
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

  /** The outcome of a packet whose largest datagram had this size. */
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
