/**
 * Measures packet loss and round-trip time on the network links from the other members to this
 * server.
 *
 * Once a second, each member sends a numbered probe to every other member, and the recipient
 * replies. Followers exchange no other messages. Without these probes, a broken link between two
 * followers would therefore go unnoticed until the next election.
 *
 * After a membership change, a member that has lost its leader probes five times a second, so that
 * a wiped first node hears it before creating a cluster.
 */
import { addMs, type Millis, type NodeId } from "../base/ids.ts";
import type { LinkReport } from "../protocol/activity.ts";
import type { LinkProbe } from "../protocol/peer-messages.ts";
import { DurationCounter, noDurations } from "./counters.ts";

const limits = {
  probeIntervalMs: 1000,
  /** Number of recent probes from each member over which packet loss is measured. */
  windowSize: 32,
} as const;

type Link = {
  /** Sequence number of the newest probe received. */
  newest: number;
  /** Bitmap of received probes. Bit n is set if probe `newest - n` has arrived. */
  arrived: number;
  /** Number of probes that should have arrived, capped at `windowSize`. */
  expected: number;
  roundTripMs: number | null;
  /** Sequence number of the last of our probes that the member answered. */
  answered: number;
  readonly roundTrips: DurationCounter;
};

type Measurement = Omit<LinkReport, "from" | "silentMs">;

export class LinkMonitor {
  readonly #links = new Map<NodeId, Link>();
  /**
   * Sequence number of the last probe sent. Each round of probes uses the same number for all
   * members.
   */
  #lastSent = 0;
  #sentAt: Millis;
  #nextProbeAt: Millis;

  constructor(now: Millis) {
    this.#sentAt = now;
    this.#nextProbeAt = addMs(now, limits.probeIntervalMs);
  }

  /** Records a probe received from another member. */
  onProbe(from: NodeId, sequence: number): void {
    const link = this.#linkFrom(from);
    const advance = sequence - link.newest;
    // Start a new window on the first probe or after a large jump in sequence numbers. One possible
    // cause of such a jump is that the member restarted.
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

  /**
   * Records the round-trip time from a member's reply to our probe. Replies to older probes are
   * ignored, because only the latest probe's send time is kept.
   */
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

  /** Returns the probe to send to all members, or null if the next probe is not due yet. */
  nextProbe(now: Millis): LinkProbe | null {
    if (now < this.#nextProbeAt) return null;
    this.#nextProbeAt = addMs(now, limits.probeIntervalMs);
    this.#sentAt = now;
    this.#lastSent += 1;
    return this.latestProbe;
  }

  get latestProbe(): LinkProbe {
    return { kind: "request", sequence: Math.max(1, this.#lastSent) };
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

/** Counts the set bits among the lowest `length` bits. */
function countBits(bits: number, length: number): number {
  let count = 0;
  for (let at = 0; at < length; at++) count += (bits >>> at) & 1;
  return count;
}
