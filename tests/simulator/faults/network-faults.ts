/**
 * Network faults, drawn per seed. Each link and direction has its own loss rate. Delays are
 * exponential, and a few last up to 30 seconds. Recorded datagrams arrive again at any later time,
 * also on other links. A link can clog and then deliver everything at once. Large datagrams are
 * lost if any IP fragment is lost. Bytes can be corrupted. Links can have a bandwidth, a queue and
 * an MTU (bottleneck.ts).
 *
 * Partitions are rules that block datagrams. For the liveness phase, links can be made reliable.
 */

import { unreachable } from "../../../src/base/assert.ts";
import { concat } from "../../../src/base/bytes.ts";
import type { Millis } from "../../../src/base/ids.ts";
import { between, type Random } from "../../../src/base/random.ts";
import { datagramLimits } from "../../../src/protocol/datagram.ts";
import { pick, randomBytes } from "../../../src/simulator/distributions.ts";
import {
  type DatagramDelivery,
  type DeliveryModel,
  type DropRule,
  deliverReliably,
  type SentDatagram,
} from "../../../src/simulator/network.ts";
import { type Bottleneck, LinkQueues } from "../bottleneck.ts";
import { bernoulli, exponential, sample, withFlippedBit } from "../chance.ts";

export type NetworkFaultRates = {
  /** Each link has a random loss rate up to this. */
  readonly lossMax: number;
  readonly duplicate: number;
  /** How often a recorded datagram arrives again, as a fraction of the duplicates. */
  readonly staleCopy: number;
  readonly delayMsMean: number;
  /** Fraction of the datagrams that are delayed by seconds. */
  readonly longDelay: number;
  /** Probability per datagram that its link clogs, and for how long. */
  readonly clog: number;
  readonly clogMsMean: number;
  /** Probability that an IP fragment is lost. A datagram has one fragment per 1400 bytes. */
  readonly fragmentLoss: number;
  readonly corrupt: number;
};

type Link = { readonly loss: number; cloggedUntil: number };

const fragmentBytes = 1400;
const delayMsMin = 1;
const longDelayMs = { min: 5000, max: 30_000 } as const;
/** Number of past datagrams kept for late duplicates and splices. */
const pastDatagramsMax = 256;

export class FaultyDelivery implements DeliveryModel {
  rates: NetworkFaultRates;
  /** By name in the coverage report. */
  readonly counts = {
    corrupted: 0,
    "late-duplicates": 0,
    clogs: 0,
    "fragments-lost": 0,
  };
  /** Links between two of these addresses are reliable: no loss, and a delay of one millisecond. */
  reliableEnds: ReadonlySet<string> = new Set();
  /** All links of these addresses are reliable. */
  fullyReliableEnds: ReadonlySet<string> = new Set();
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

  /** Delivers an old datagram again, of the same link or of any other one. */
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
    // A random slot instead of the next one, so that some datagrams are kept for long.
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
 * Returns a corrupted copy of `bytes`, or a forged datagram of another program; `other` is an
 * earlier datagram. None of them may throw, and a server may act only on a valid datagram of its
 * own cluster.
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
      // Version, kind, session or number.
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

/** Returns a partition in both directions, or null if this kind needs more servers. */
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

/** Two halves, and one server that is connected to both. */
function bridge(all: readonly string[], random: Random): DropRule {
  const middle = pick(random, all);
  const rest = all.filter((one) => one !== middle);
  const half = sample(random, rest, Math.ceil(rest.length / 2));
  return isolateGroup(half, rest);
}

/**
 * Each server is connected only to its neighbours: majorities exist, but no two servers see the
 * same one.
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

/** Blocks all links between the group and the other addresses of `all`. */
function isolateGroup(group: readonly string[], all: readonly string[]): DropRule {
  const inside = new Set(group);
  const known = new Set(all);
  return ({ from, to }) => known.has(from) && known.has(to) && inside.has(from) !== inside.has(to);
}
