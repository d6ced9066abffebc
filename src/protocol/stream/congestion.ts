/**
 * Decides how fast a stream sends. As BBR does (draft-ietf-ccwg-bbr), it measures the path: the highest recent rate at
 * which bytes were delivered, and the shortest recent round trip. It sends at that rate, and keeps about twice their
 * product in flight. So random loss does not slow it down, and it keeps the queue of a bottleneck short.
 *
 *    startup   doubles the rate in each round trip, until the delivered rate stops growing
 *    drain     sends slowly, until the queue that the startup has filled is empty
 *    cruise    sends at the measured rate; in two of eight round trips, it tries a higher one and drains again
 */
import { addMs, distantPast, type Millis, millis } from "../../base/ids.ts";

const tuning = {
  startupGain: 2.77,
  drainGain: 0.5,
  cruiseGains: [1.25, 0.75, 1, 1, 1, 1, 1, 1],
  cruiseWindowGain: 2,
  /** The startup ends after this many round trips in which the rate has grown by less than this factor. */
  plateau: { rounds: 3, growth: 1.25 },
  /** The highest rate is remembered for one to two such periods. */
  ratePeriod: { rounds: 5, ms: 500 },
  /** When the shortest round trip is this old, half the window is used for a while, so that the queue empties. */
  roundTripValidMs: 10_000,
  roundTripRefreshMs: 200,
  /** After a pause, there is no queue. So a new sample replaces a round trip of this age. */
  idleRoundTripValidMs: 1000,
  roundTripMsMin: 0.05,
  /** Assumed before the first sample. */
  initialRoundTripMs: 10,
  /**
   * Timers are late by a millisecond or more, and both processes have other work. The window covers a pause of this
   * length, and a late sender may catch up this much.
   */
  pauseMs: 4,
  windowBytesMin: 32 << 10,
  /** If the initial window adds this much to the round trip, it is too large for the path. */
  initialQueueMsMax: 50,
  /** Bursts keep the random loss near 5 % (burst-size.ts). So this much loss in a round trip shows a full queue. */
  overflow: { fraction: 0.2, packets: 4, rateFactor: 0.7 },
} as const;

/** The state of the delivery when a packet was sent. Its acknowledgement gives a sample of the rate. */
export type DeliveryMark = {
  readonly sentAt: Millis;
  readonly deliveredBytes: number;
  readonly deliveredAt: Millis;
  /** When the last acknowledged packet had been sent. */
  readonly previousSentAt: Millis;
  /** The sender had less to send than the path may carry, so a low rate says nothing about the path. */
  readonly isSenderLimited: boolean;
  readonly isAfterIdle: boolean;
};

export class CongestionControl {
  /** Bytes that are sent, and neither acknowledged nor lost. */
  inFlightBytes = 0;
  /** The next packet is sent at this time at the earliest. */
  nextSendAt: Millis = distantPast;
  /** The window of the startup while the measured rate gives a smaller one. */
  #initialWindowBytes: number;
  #mode: "startup" | "drain" | "cruise" = "startup";
  #deliveredBytes = 0;
  #deliveredAt: Millis = distantPast;
  #previousSentAt: Millis = distantPast;
  /** Packets are sender-limited until this many bytes are delivered. */
  #limitedUntilBytes = -1;
  /** The highest samples of this period and the one before, in bytes per millisecond. */
  readonly #rates = { current: 0, previous: 0, startedAt: distantPast, rounds: 0 };
  /** A round ends when a packet is acknowledged that was sent after it began. */
  #round = { startBytes: 0, lostBytes: 0, lostPackets: 0, rate: 0 };
  readonly #plateau = { rate: 0, rounds: 0 };
  readonly #cruise = { phase: 0, endsAt: distantPast };
  #shortestMs: number = tuning.initialRoundTripMs;
  #shortestAt: Millis = distantPast;
  /** While the shortest round trip is measured anew. */
  #refresh: { readonly endsAt: Millis; shortestMs: number } | null = null;

  constructor(initialWindowBytes: number) {
    this.#initialWindowBytes = initialWindowBytes;
  }

  /** A packet may be sent while fewer bytes are in flight. */
  get windowBytes(): number {
    const startupGain = this.#mode === "startup" ? tuning.startupGain : tuning.cruiseWindowGain;
    const gain = this.#refresh === null ? startupGain : 0.5;
    const bytes = this.#rate * (gain * this.#shortestMs + tuning.pauseMs);
    return Math.max(bytes, this.#windowBytesMin);
  }

  get #windowBytesMin(): number {
    return this.#mode === "startup" ? this.#initialWindowBytes : tuning.windowBytesMin;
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

  /** The sender has nothing more to send, although the window has room. */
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

  /** Packets with this many bytes together are acknowledged. `newest` belongs to the one that was sent last. */
  onAcknowledged(now: Millis, bytes: number, newest: DeliveryMark): void {
    this.inFlightBytes -= bytes;
    this.#deliveredBytes += bytes;
    this.#deliveredAt = now;
    this.#previousSentAt = newest.sentAt;
    // Acknowledgements can arrive together, but bytes are not delivered faster than they were sent.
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
    const { fraction, packets, rateFactor } = tuning.overflow;
    const bytes = lostBytes + this.#deliveredBytes - startBytes;
    if (lostPackets >= packets && lostBytes > fraction * bytes) {
      this.#rates.current = Math.max(rate, rateFactor * this.#rate);
      this.#rates.previous = 0;
      if (this.#mode === "startup") this.#mode = "drain";
    }
    if (isSenderLimited) return;
    this.#forgetOldRate(now, rate);
    if (this.#mode === "startup") this.#checkPlateau();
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
