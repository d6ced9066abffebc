/**
 * Network faults, with rates that are chosen per seed:
 *
 * - Each link has its own loss rate in each direction.
 * - Delays are exponentially distributed, and a few last up to 30 seconds.
 * - Recorded datagrams can be replayed at any later time, even on other links.
 * - A link can clog and then deliver everything in a burst.
 * - A large datagram is lost if any of its IP fragments is lost.
 * - Bytes can be corrupted.
 * - Links can have a limited bandwidth, queue and MTU (bottleneck.ts).
 *
 * Partitions are implemented as rules that block datagrams. Links can be made reliable for the
 * liveness phase.
 */

import { unreachable } from "../../../../src/base/assert.ts";
import { concat } from "../../../../src/base/bytes.ts";
import type { Millis } from "../../../../src/base/ids.ts";
import { between, type Random } from "../../../../src/base/random.ts";
import { datagramLimits } from "../../../../src/protocol/datagram.ts";
import { pick, randomBytes } from "../../../../src/simulator/distributions.ts";
import {
  type DatagramDelivery,
  type DeliveryModel,
  type DropRule,
  deliverReliably,
  type SentDatagram,
} from "../../../../src/simulator/network.ts";
import { type Bottleneck, LinkQueues } from "../bottleneck.ts";
import { bernoulli, exponential, sample, withFlippedBit } from "../chance.ts";

export type NetworkFaultRates = {
  /** The upper bound for each link's randomly chosen loss rate. */
  readonly lossMax: number;
  readonly duplicate: number;
  /** The probability that an old datagram is replayed, as a fraction of `duplicate`. */
  readonly staleCopy: number;
  readonly delayMsMean: number;
  /** The fraction of datagrams that are delayed by several seconds. */
  readonly longDelay: number;
  /**
   * The probability that a datagram clogs its link. `clogMsMean` is the mean duration of a clog.
   */
  readonly clog: number;
  readonly clogMsMean: number;
  /** The probability that an IP fragment is lost. A datagram has one fragment per 1400 bytes. */
  readonly fragmentLoss: number;
  readonly corrupt: number;
};

type Link = { readonly loss: number; cloggedUntil: number };

const fragmentBytes = 1400;
const delayMsMin = 1;
const longDelayMs = { min: 5000, max: 30_000 } as const;
/** The number of past datagrams to keep for replaying and for splicing into other datagrams. */
const pastDatagramsMax = 256;

export class FaultyDelivery implements DeliveryModel {
  rates: NetworkFaultRates;
  /** The number of injected faults, keyed by the counter's name in the coverage report. */
  readonly counts = {
    corrupted: 0,
    "late-duplicates": 0,
    clogs: 0,
    "fragments-lost": 0,
  };
  /** A link between any two of these addresses is reliable, with no loss and a 1 ms delay. */
  reliableEnds: ReadonlySet<string> = new Set();
  /** All links to and from these addresses are reliable. */
  fullyReliableEnds: ReadonlySet<string> = new Set();
  /** Nothing is delivered to or from these ports. */
  readonly disconnectedPorts = new Set<number>();
  /** The server at this port exchanges datagrams only with the servers at the `peers` ports. */
  hiddenServer: { readonly port: number; readonly peers: readonly number[] } | null = null;
  readonly queues: LinkQueues;
  readonly #random: Random;
  readonly #links = new Map<string, Link>();
  readonly #pastDatagrams: SentDatagram[] = [];
  #nextPastSlot = 0;

  constructor(rates: NetworkFaultRates, random: Random, bottleneck: Bottleneck | null = null) {
    this.queues = new LinkQueues(bottleneck);
    this.rates = rates;
    this.#random = random;
  }

  planDeliveries(sent: SentDatagram, now: Millis): readonly DatagramDelivery[] {
    if (this.#isDisconnected(sent)) return [];
    if (this.#isReliable(sent)) return [deliverReliably(sent)];
    const { rates } = this;
    const deliveries = this.#deliver(sent, now, false);
    if (bernoulli(this.#random, rates.duplicate))
      deliveries.push(...this.#deliver(sent, now, true));
    if (bernoulli(this.#random, rates.duplicate * rates.staleCopy))
      deliveries.push(...this.#staleCopy(sent));
    this.#keepForReplay(sent);
    return deliveries;
  }

  #isDisconnected({ from, to }: SentDatagram): boolean {
    const { disconnectedPorts, hiddenServer } = this;
    if (disconnectedPorts.size === 0 && hiddenServer === null) return false;
    const ports = [from, to].map((name) => Number(name.slice(name.lastIndexOf(":") + 1)));
    if (ports.some((port) => disconnectedPorts.has(port))) return true;
    if (hiddenServer === null || !ports.includes(hiddenServer.port)) return false;
    return !ports.every((port) => hiddenServer.peers.includes(port));
  }

  #isReliable({ from, to }: SentDatagram): boolean {
    if (this.reliableEnds.has(from) && this.reliableEnds.has(to)) return true;
    return this.fullyReliableEnds.has(from) || this.fullyReliableEnds.has(to);
  }

  #deliver(sent: SentDatagram, now: Millis, isDuplicate: boolean): DatagramDelivery[] {
    const link = this.#link(sent);
    if (this.#isLost(link, sent)) return [];
    const queuedMs = this.queues.pass(sent, now);
    if (queuedMs === null) return [];
    const delayMs = Math.floor(queuedMs) + this.#delay(link, now);
    return [{ delayMs, bytes: this.#maybeCorrupted(sent), isDuplicate }];
  }

  /** Replays an old datagram, recorded either on the same link or on any link. */
  #staleCopy({ from, to }: SentDatagram): DatagramDelivery[] {
    const isSameLink = this.#random.below(2) === 0;
    const recorded = isSameLink
      ? this.#pastDatagrams.filter((one) => one.from === from && one.to === to)
      : this.#pastDatagrams;
    if (recorded.length === 0) return [];
    const old = pick(this.#random, recorded);
    this.counts["late-duplicates"] += 1;
    const delayMs = exponential(this.#random, 20 * (this.rates.delayMsMean + 10));
    return [{ delayMs, bytes: old.bytes, isDuplicate: true }];
  }

  #isLost(link: Link, { bytes }: SentDatagram): boolean {
    const { rates } = this;
    if (bernoulli(this.#random, link.loss)) return true;
    if (rates.fragmentLoss === 0) return false;
    const fragments = Math.ceil(bytes.length / fragmentBytes);
    if (!bernoulli(this.#random, 1 - (1 - rates.fragmentLoss) ** fragments)) return false;
    this.counts["fragments-lost"] += 1;
    return true;
  }

  #delay(link: Link, now: Millis): number {
    const { rates } = this;
    const random = this.#random;
    if (bernoulli(random, rates.clog)) {
      link.cloggedUntil = now + exponential(random, rates.clogMsMean);
      this.counts.clogs += 1;
    }
    if (bernoulli(random, rates.longDelay)) {
      return longDelayMs.min + random.below(longDelayMs.max - longDelayMs.min);
    }
    const delayMs = Math.floor(delayMsMin + exponential(random, rates.delayMsMean));
    return Math.max(delayMs, Math.ceil(link.cloggedUntil - now));
  }

  #maybeCorrupted({ bytes }: SentDatagram): Uint8Array {
    const { rates } = this;
    const random = this.#random;
    if (!bernoulli(random, rates.corrupt)) return bytes;
    if (bytes.length < datagramLimits.headerBytes) return bytes;
    this.counts.corrupted += 1;
    const other =
      this.#pastDatagrams.length === 0 ? bytes : pick(random, this.#pastDatagrams).bytes;
    return corruptDatagram(pick(random, corruptionKinds), { bytes, other }, random);
  }

  #keepForReplay(sent: SentDatagram): void {
    if (this.rates.duplicate * this.rates.staleCopy === 0 && this.rates.corrupt === 0) return;
    this.#pastDatagrams[this.#nextPastSlot] = sent;
    // We pick the next slot at random so that some datagrams are kept for a long time.
    this.#nextPastSlot = this.#random.below(
      Math.min(pastDatagramsMax, this.#pastDatagrams.length + 1),
    );
  }

  #link({ from, to }: SentDatagram): Link {
    const name = `${from} ${to}`;
    const known = this.#links.get(name);
    if (known !== undefined) return known;
    const loss = (this.#random.below(1000) / 1000) * this.rates.lossMax;
    const link: Link = { loss, cloggedUntil: 0 };
    this.#links.set(name, link);
    return link;
  }
}

const corruptionKinds = [
  "flip-a-bit",
  "cut-short",
  "pad",
  "splice",
  "noise",
  "other-header",
] as const;

type CorruptionKind = (typeof corruptionKinds)[number];

/**
 * Returns a corrupted copy of `bytes`, or noise that another program might have sent. `other` is an
 * earlier datagram to splice in. The result must never make the receiver throw, and a server may
 * act only on valid datagrams from its own cluster.
 */
function corruptDatagram(
  kind: CorruptionKind,
  { bytes, other }: { readonly bytes: Uint8Array; readonly other: Uint8Array },
  random: Random,
): Uint8Array {
  switch (kind) {
    case "flip-a-bit":
      return withFlippedBit(bytes, random);
    case "cut-short":
      return bytes.slice(0, random.below(bytes.length));
    case "pad":
      return concat([bytes, randomBytes(between(random, { min: 1, max: 32 }), random)]);
    case "splice": {
      const at = random.below(bytes.length);
      return concat([bytes.subarray(0, at), other.subarray(Math.min(at, other.length))]);
    }
    case "noise":
      return randomBytes(random.below(200), random);
    case "other-header": {
      // This corrupts the header's version, kind, session or number field.
      const at = between(random, { min: 2, max: datagramLimits.headerBytes - 1 });
      return bytes.with(at, bytes[at]! ^ (1 + random.below(255)));
    }
    default:
      return unreachable(kind);
  }
}

export const partitionKinds = ["split", "isolate-one", "isolate-leader", "bridge", "ring"] as const;
type PartitionKind = (typeof partitionKinds)[number];

type ServerAddresses = {
  readonly all: readonly string[];
  readonly leaders: readonly string[];
};

/**
 * Returns a rule that partitions the servers in both directions, or null if there are too few
 * servers or no leader for this kind of partition.
 */
export function createPartition(
  kind: PartitionKind,
  servers: ServerAddresses,
  random: Random,
): DropRule | null {
  const { all, leaders } = servers;
  if (all.length < 2) return null;
  switch (kind) {
    case "split":
      return isolateGroup(sample(random, all, 1 + random.below(all.length - 1)), all);
    case "isolate-one":
      return isolateGroup([pick(random, all)], all);
    case "isolate-leader":
      return leaders.length === 0 ? null : isolateGroup(leaders, all);
    case "bridge":
      return all.length < 3 ? null : bridge(all, random);
    case "ring":
      return all.length < 4 ? null : ring(all);
    default:
      return unreachable(kind);
  }
}

/** Splits the servers into two halves, except for one server that stays connected to both. */
function bridge(all: readonly string[], random: Random): DropRule {
  const middle = pick(random, all);
  const rest = all.filter((one) => one !== middle);
  const half = sample(random, rest, Math.ceil(rest.length / 2));
  return isolateGroup(half, rest);
}

/**
 * Arranges the servers in a ring, in which each can reach only its two neighbors. A server may
 * still see a majority, but no two servers see the same majority.
 */
function ring(all: readonly string[]): DropRule {
  const positions = new Map(all.map((one, at) => [one, at]));
  return ({ from, to }) => {
    const a = positions.get(from);
    const b = positions.get(to);
    if (a === undefined || b === undefined) return false;
    const apart = Math.abs(a - b);
    return !(apart <= 1 || apart === all.length - 1);
  };
}

/** Blocks all links between `group` and the other addresses in `all`. */
export function isolateGroup(group: readonly string[], all: readonly string[]): DropRule {
  const inside = new Set(group);
  const known = new Set(all);
  return ({ from, to }) => known.has(from) && known.has(to) && inside.has(from) !== inside.has(to);
}
