/**
 * Measures the links from the other members to this server. Every member sends a numbered probe to each other member
 * once a second, which answers it. Followers exchange no other messages, so without probes a cut link between them would
 * only be noticed in the next election.
 */
import { addMs, type Millis, type NodeId } from "../base/ids.ts";
import type { LinkReport } from "../protocol/activity.ts";
import type { LinkProbe } from "../protocol/peer-messages.ts";
import { DurationCounter, noDurations } from "./counters.ts";

const limits = {
  probeIntervalMs: 1000,
  /** Number of the last probes of a member for which it is known whether they have arrived. */
  windowSize: 32,
} as const;

type Link = {
  /** Number of the newest probe that has arrived. */
  newest: number;
  /** Bit n: the probe `newest` - n has arrived. */
  arrived: number;
  /** Probes that should have arrived, up to `windowSize`. */
  expected: number;
  roundTripMs: number | null;
  /** Number of this server's last probe that the member has answered. */
  answered: number;
  readonly roundTrips: DurationCounter;
};

type Measurement = Omit<LinkReport, "from" | "silentMs">;

export class LinkMonitor {
  readonly #links = new Map<NodeId, Link>();
  /** Number of the last probe sent, the same for all members. */
  #lastSent = 0;
  #sentAt: Millis;
  #nextProbeAt: Millis;

  constructor(now: Millis) {
    this.#sentAt = now;
    this.#nextProbeAt = addMs(now, limits.probeIntervalMs);
  }

  /** A probe of a member has arrived. */
  onProbe(from: NodeId, sequence: number): void {
    const link = this.#linkFrom(from);
    const advance = sequence - link.newest;
    // Such a difference also means that the member has restarted.
    if (link.newest === 0 || Math.abs(advance) >= limits.windowSize) {
      link.arrived = 1;
      link.expected = 1;
      link.newest = sequence;
    } else if (advance <= 0) {
      link.arrived |= 1 << -advance;
    } else {
      link.arrived = (link.arrived << advance) | 1;
      link.expected = Math.min(link.expected + advance, limits.windowSize);
      link.newest = sequence;
    }
  }

  /** A member has answered a probe. An answer to an earlier probe than the last one is ignored, because its sending time is not kept. */
  onAnswer(now: Millis, from: NodeId, sequence: number): void {
    if (sequence !== this.#lastSent) return;
    const link = this.#linkFrom(from);
    link.answered = sequence;
    link.roundTripMs = now - this.#sentAt;
    link.roundTrips.add(link.roundTripMs);
  }

  #linkFrom(from: NodeId): Link {
    const known = this.#links.get(from);
    if (known !== undefined) return known;
    const added: Link = {
      newest: 0,
      arrived: 0,
      expected: 0,
      roundTripMs: null,
      answered: 0,
      roundTrips: new DurationCounter(),
    };
    this.#links.set(from, added);
    return added;
  }

  /** The probe to send to all members now; null if none is due. */
  nextProbe(now: Millis): LinkProbe | null {
    if (now < this.#nextProbeAt) return null;
    this.#nextProbeAt = addMs(now, limits.probeIntervalMs);
    this.#sentAt = now;
    this.#lastSent += 1;
    return { kind: "request", sequence: this.#lastSent };
  }

  nextDeadline(): Millis {
    return this.#nextProbeAt;
  }

  measurementOf(from: NodeId): Measurement {
    const link = this.#links.get(from);
    if (link === undefined)
      return { roundTripMs: null, probes: 0, lostProbes: 0, roundTrips: noDurations };
    const isAnswering = link.answered >= this.#lastSent - 1;
    return {
      roundTripMs: isAnswering ? link.roundTripMs : null,
      probes: link.expected,
      lostProbes: link.expected - countBits(link.arrived, link.expected),
      roundTrips: link.roundTrips.total,
    };
  }
}

/** Number of ones in the lowest `length` bits. */
function countBits(bits: number, length: number): number {
  let count = 0;
  for (let at = 0; at < length; at++) count += (bits >>> at) & 1;
  return count;
}
