/**
 * Congestion control for a stream, modeled on BBR (draft-ietf-ccwg-bbr). It measures the path's
 * highest recent delivery rate and shortest recent round-trip time. It then sends at that rate, and
 * keeps about `2 * rate * round-trip time` bytes in flight. As a result, random loss does not slow
 * the stream down, and the queue at the bottleneck stays short.
 *
 *    startup   doubles the rate every round trip, until the delivery rate stops growing
 *    drain     sends slowly, until the queue that built up during startup is empty
 *    cruise    sends at the measured rate for six out of every eight round trips, probes a
 *              higher rate for one, and drains the queue again for one
 */
import { addMs, distantPast, type Millis, millis } from "../../base/ids.ts";
import type { DatagramSizes } from "./path-mtu.ts";

const tuning = {
  startupGain: 2.77,
  drainGain: 0.5,
  cruiseGains: [1.25, 0.75, 1, 1, 1, 1, 1, 1],
  cruiseWindowGain: 2,
  /**
   * The startup phase ends once the rate has failed to grow by a factor of `growth` for `rounds`
   * round trips in a row.
   */
  plateau: { rounds: 3, growth: 1.25 },
  /**
   * The delivery rate estimate is the highest rate measured in the current and the previous period.
   * Each period lasts at least `rounds` round trips and at least `ms` milliseconds.
   */
  ratePeriod: { rounds: 5, ms: 500 },
  /**
   * The sender measures the minimum round-trip time again once the stored value is this old. For
   * that measurement, it shrinks the congestion window for `roundTripRefreshMs` so that the queue
   * at the bottleneck empties.
   */
  roundTripValidMs: 10_000,
  roundTripRefreshMs: 200,
  /**
   * After an idle period, the first round-trip sample replaces the stored minimum round-trip time
   * if that minimum is at least this old. The queue at the bottleneck is already empty at that
   * point, so the sample is accurate. This age limit can therefore be shorter than
   * `roundTripValidMs`.
   */
  idleRoundTripValidMs: 1000,
  roundTripMsMin: 0.05,
  /** The round-trip time that is assumed until the first sample. */
  initialRoundTripMs: 10,
  /**
   * Allowance for scheduling delays, because timers fire a millisecond or more late and both
   * processes may be busy with other things. The congestion window is enlarged to cover a pause of
   * this length. A sender that has fallen behind its pacing schedule may also make up this much
   * lost time.
   */
  pauseMs: 4,
  windowBytesMin: 32 << 10,
  /**
   * A slow path with a short queue holds less than `windowBytesMin`. The excess would be lost in
   * every round trip, and retransmissions with it. After an overflow, the minimum window therefore
   * shrinks to what the path has delivered, but not below `datagramsMin`. It grows again by a factor
   * of `growth` in each round trip without loss.
   */
  narrowPath: { datagramsMin: 4, growth: 1.1 },
  /**
   * If sending the initial window increases the round-trip time by this much, that window is too
   * large for the path.
   */
  initialQueueMsMax: 50,
  /**
   * How the sender reacts to an overflowing queue at the bottleneck. The sender assumes an overflow
   * if, within one round trip, it loses at least `packets` packets and more than `fraction` of the
   * bytes. It then multiplies its rate by `rateFactor`. `fraction` is well above the rate of random
   * loss, which burst sizing keeps near 5% (burst-size.ts).
   */
  overflow: { fraction: 0.2, packets: 4, rateFactor: 0.7 },
  /**
   * A round trip on a very slow path has only a few packets. If the queue is long, fewer losses
   * therefore indicate an overflow.
   */
  slowPath: { bytesPerMsMax: 500, overflowPackets: 2 },
} as const;

/**
 * A record of the delivery progress at the time a packet was sent. When the packet is acknowledged,
 * this record is compared with the current progress to compute a sample of the delivery rate.
 */
export type DeliveryMark = {
  readonly sentAt: Millis;
  readonly deliveredBytes: number;
  readonly deliveredAt: Millis;
  /** Send time of the most recently acknowledged packet. */
  readonly previousSentAt: Millis;
  /**
   * True if the sender had too little data to fill the path ("application-limited" in BBR), so that
   * a low rate says nothing about the path.
   */
  readonly isSenderLimited: boolean;
  readonly isAfterIdle: boolean;
};

export class CongestionControl {
  /** Bytes that have been sent but not yet acknowledged or declared lost. */
  inFlightBytes = 0;
  /** The earliest time at which pacing allows the next packet to be sent. */
  nextSendAt: Millis = distantPast;
  /** The minimum window during startup. It applies until the measured rate yields a larger one. */
  #initialWindowBytes: number;
  /** The minimum window after startup. */
  #floorBytes: number = tuning.windowBytesMin;
  readonly #floorBytesMin: number;
  /** Whether the latest round trip was spent mostly in a queue. Random loss causes no such delay. */
  #isQueueLong = false;
  #mode: "startup" | "drain" | "cruise" = "startup";
  #deliveredBytes = 0;
  #deliveredAt: Millis = distantPast;
  #previousSentAt: Millis = distantPast;
  /** Packets are marked as sender-limited until `#deliveredBytes` exceeds this value. */
  #limitedUntilBytes = -1;
  /** The highest delivery rates in the current and previous period, in bytes per millisecond. */
  readonly #rates = { current: 0, previous: 0, startedAt: distantPast, rounds: 0 };
  /**
   * Statistics for the current round trip. A round ends when a packet that was sent during it is
   * acknowledged.
   */
  #round = { startBytes: 0, lostBytes: 0, lostPackets: 0, rate: 0 };
  readonly #plateau = { rate: 0, rounds: 0 };
  readonly #cruise = { phase: 0, endsAt: distantPast };
  #shortestMs: number = tuning.initialRoundTripMs;
  #shortestAt: Millis = distantPast;
  /** Non-null while the shortest round-trip time is being measured again. */
  #refresh: { readonly endsAt: Millis; shortestMs: number } | null = null;

  constructor(initialWindowBytes: number, { base }: DatagramSizes) {
    this.#floorBytesMin = tuning.narrowPath.datagramsMin * base;
    this.#initialWindowBytes = initialWindowBytes;
  }

  /** The congestion window. A packet may be sent only while fewer bytes than this are in flight. */
  get windowBytes(): number {
    const startupGain = this.#mode === "startup" ? tuning.startupGain : tuning.cruiseWindowGain;
    const gain = this.#refresh === null ? startupGain : 0.5;
    const bytes = this.#rate * (gain * this.#shortestMs + tuning.pauseMs);
    return Math.max(bytes, this.#windowBytesMin);
  }

  get #windowBytesMin(): number {
    return this.#mode === "startup" ? this.#initialWindowBytes : this.#floorBytes;
  }

  get #rate(): number {
    return Math.max(this.#rates.current, this.#rates.previous);
  }

  get #gain(): number {
    if (this.#mode === "cruise") return tuning.cruiseGains[this.#cruise.phase]!;
    return this.#mode === "startup" ? tuning.startupGain : tuning.drainGain;
  }

  onSent(now: Millis, bytes: number): DeliveryMark {
    const isAfterIdle = this.inFlightBytes === 0;
    if (isAfterIdle) {
      this.#deliveredAt = now;
      this.#previousSentAt = now;
    }
    this.inFlightBytes += bytes;
    const rate = Math.max(this.#gain * this.#rate, this.#windowBytesMin / this.#shortestMs);
    this.nextSendAt = millis(Math.max(this.nextSendAt, now - tuning.pauseMs) + bytes / rate);
    return {
      sentAt: now,
      deliveredBytes: this.#deliveredBytes,
      deliveredAt: this.#deliveredAt,
      previousSentAt: this.#previousSentAt,
      isSenderLimited: this.#deliveredBytes <= this.#limitedUntilBytes,
      isAfterIdle,
    };
  }

  /** Records that the sender has run out of data although the window is not full. */
  onNothingToSend(): void {
    this.#limitedUntilBytes = this.#deliveredBytes + this.inFlightBytes;
  }

  onLost(bytes: number): void {
    this.inFlightBytes -= bytes;
    this.#round.lostBytes += bytes;
    this.#round.lostPackets += 1;
  }

  onRoundTrip(now: Millis, sampleMs: number, { isAfterIdle }: DeliveryMark): void {
    const ms = Math.max(sampleMs, tuning.roundTripMsMin);
    const ageMs = now - this.#shortestAt;
    const isQueued = ms > this.#shortestMs + tuning.initialQueueMsMax && !isAfterIdle;
    if (isQueued && this.inFlightBytes > tuning.windowBytesMin)
      this.#initialWindowBytes = tuning.windowBytesMin;
    this.#isQueueLong = ms > 2 * this.#shortestMs + tuning.pauseMs;
    const refresh = this.#refresh;
    if (refresh !== null) refresh.shortestMs = Math.min(refresh.shortestMs, ms);
    const isReplaced = isAfterIdle && ageMs >= tuning.idleRoundTripValidMs;
    if (ms <= this.#shortestMs || isReplaced || this.#shortestAt === distantPast)
      this.#setShortest(now, ms);
    else if (refresh !== null && now >= refresh.endsAt) this.#setShortest(now, refresh.shortestMs);
    else if (refresh !== null) this.onNothingToSend();
    else if (ageMs >= tuning.roundTripValidMs)
      this.#refresh = { endsAt: addMs(now, tuning.roundTripRefreshMs + ms), shortestMs: ms };
  }

  #setShortest(now: Millis, ms: number): void {
    this.#shortestMs = ms;
    this.#shortestAt = now;
    this.#refresh = null;
  }

  /**
   * Records that packets totaling `bytes` were acknowledged. `newest` is the `DeliveryMark` of the
   * most recently sent packet among them.
   */
  onAcknowledged(now: Millis, bytes: number, newest: DeliveryMark): void {
    this.inFlightBytes -= bytes;
    this.#deliveredBytes += bytes;
    this.#deliveredAt = now;
    this.#previousSentAt = newest.sentAt;
    // Acknowledgements can arrive bunched together, so cap the sample at the rate at which the
    // bytes were sent.
    const sendingMs = newest.sentAt - newest.previousSentAt;
    const ms = Math.max(now - newest.deliveredAt, sendingMs, this.#shortestMs);
    const rate = (this.#deliveredBytes - newest.deliveredBytes) / ms;
    this.#rates.current = Math.max(this.#rates.current, rate);
    this.#round.rate = Math.max(this.#round.rate, rate);
    if (newest.deliveredBytes >= this.#round.startBytes) this.#endRound(now, newest);
    if (this.#mode === "drain" && this.inFlightBytes <= this.#rate * this.#phaseMs)
      this.#mode = "cruise";
    if (this.#mode === "cruise" && now >= this.#cruise.endsAt) {
      this.#cruise.phase = (this.#cruise.phase + 1) % tuning.cruiseGains.length;
      this.#cruise.endsAt = addMs(now, this.#phaseMs);
    }
  }

  get #phaseMs(): number {
    return Math.max(this.#shortestMs, tuning.pauseMs);
  }

  #endRound(now: Millis, { isSenderLimited }: DeliveryMark): void {
    const { startBytes, lostBytes, lostPackets, rate } = this.#round;
    this.#round = { startBytes: this.#deliveredBytes, lostBytes: 0, lostPackets: 0, rate: 0 };
    const { fraction, rateFactor } = tuning.overflow;
    const isSlow = this.#isQueueLong && this.#rate <= tuning.slowPath.bytesPerMsMax;
    const packets = isSlow ? tuning.slowPath.overflowPackets : tuning.overflow.packets;
    const bytes = lostBytes + this.#deliveredBytes - startBytes;
    if (lostPackets >= packets && lostBytes > fraction * bytes) {
      this.#rates.current = Math.max(rate, rateFactor * this.#rate);
      this.#rates.previous = 0;
      if (this.#mode === "startup") this.#mode = "drain";
      if (this.#isQueueLong) this.#setFloor(Math.min(this.#floorBytes, bytes - lostBytes));
    }
    if (lostPackets === 0) this.#setFloor(tuning.narrowPath.growth * this.#floorBytes);
    if (isSenderLimited) return;
    this.#forgetOldRate(now, rate);
    if (this.#mode === "startup") this.#checkPlateau();
  }

  #setFloor(bytes: number): void {
    this.#floorBytes = Math.min(Math.max(bytes, this.#floorBytesMin), tuning.windowBytesMin);
  }

  #forgetOldRate(now: Millis, latest: number): void {
    const rates = this.#rates;
    rates.rounds += 1;
    const { rounds, ms } = tuning.ratePeriod;
    if (rates.rounds < rounds || now < addMs(rates.startedAt, ms)) return;
    Object.assign(rates, { previous: rates.current, current: latest, startedAt: now, rounds: 0 });
  }

  #checkPlateau(): void {
    const plateau = this.#plateau;
    if (this.#rate >= plateau.rate * tuning.plateau.growth)
      Object.assign(plateau, { rate: this.#rate, rounds: 0 });
    else if (++plateau.rounds >= tuning.plateau.rounds) this.#mode = "drain";
  }
}
