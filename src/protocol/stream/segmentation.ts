/**
 * Decides whether a stream may pass several datagrams to the kernel as one buffer (`UDP_SEGMENT`).
 * Some tunnels and drivers silently drop such segmented sends, although they carry the same
 * datagrams if they are sent singly. A stream therefore uses the offload only after a segmented
 * probe has arrived, and only as long as most segmented datagrams keep arriving.
 *
 *    single ──probe sent──▶ probing ──probe acknowledged──▶ segmented
 *       ▲                      │                                │
 *       └──── probe lost ──────┴──── more lost than delivered ──┘
 *
 * Ordinary loss or an outage can also end the offload. The next probe then turns it on again.
 */
import { segmentLimits } from "../../base/network.ts";
import { type Ack, isAcknowledged } from "./packets.ts";

const tuning = {
  /**
   * The number of bytes that the stream sends singly before a probe grows by `factor` after each
   * failure, up to `max`.
   */
  probeAfterBytes: { max: 4 << 20, factor: 4 },
  /** The highest credit, in datagrams. It covers the loss of two of the longest bursts. */
  creditMax: 2 * segmentLimits.countMax,
} as const;

/** The number of datagrams in a probe. */
export const segmentedProbeCount = 2;

type State =
  | { readonly kind: "single"; readonly probeAtOffset: number }
  | { readonly kind: "probing"; readonly number: number }
  /** `credit` is the number of segmented datagrams that have arrived, minus those that were lost. */
  | { readonly kind: "segmented"; credit: number };

export class Segmentation {
  #state: State;
  readonly #probeAfterBytesMin: number;
  #probeAfterBytes: number;

  /** The stream sends `probeAfterBytes` before its first probe. */
  constructor(probeAfterBytes: number) {
    this.#probeAfterBytesMin = probeAfterBytes;
    this.#probeAfterBytes = probeAfterBytes;
    this.#state = { kind: "single", probeAtOffset: probeAfterBytes };
  }

  get isEnabled(): boolean {
    return this.#state.kind === "segmented";
  }

  isProbeDue(sentOffset: number): boolean {
    return this.#state.kind === "single" && sentOffset >= this.#state.probeAtOffset;
  }

  onProbeSent(number: number): void {
    this.#state = { kind: "probing", number };
  }

  onAck(ack: Ack, sentOffset: number): void {
    const state = this.#state;
    if (state.kind !== "probing") return;
    if (isAcknowledged(ack, state.number)) this.#state = { kind: "segmented", credit: 0 };
    else if (ack.ranges[0]!.last > state.number) this.#sendSingly(sentOffset);
  }

  onDelivered(datagramCount: number): void {
    const state = this.#state;
    if (state.kind !== "segmented") return;
    state.credit = Math.min(tuning.creditMax, state.credit + datagramCount);
    // A probe's arrival does not reset the backoff, because a path may drop only longer sends.
    if (state.credit === tuning.creditMax) this.#probeAfterBytes = this.#probeAfterBytesMin;
  }

  onLost(datagramCount: number, sentOffset: number): void {
    const state = this.#state;
    if (state.kind !== "segmented") return;
    state.credit -= datagramCount;
    if (state.credit < 0) this.#sendSingly(sentOffset);
  }

  #sendSingly(sentOffset: number): void {
    this.#state = { kind: "single", probeAtOffset: sentOffset + this.#probeAfterBytes };
    const { max, factor } = tuning.probeAfterBytes;
    this.#probeAfterBytes = Math.min(max, factor * this.#probeAfterBytes);
  }
}
