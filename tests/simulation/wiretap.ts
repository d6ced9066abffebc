/**
 * Intercepts datagrams between the servers' sockets and the simulated network. It counts datagrams
 * and bytes by kind, and drops or delays datagrams the way the MIT course's network does.
 *
 * Requests and responses are each lost with probability 1/10, and otherwise delayed by 0 to 26 ms.
 * With "long reordering", two out of three responses are delayed by up to another 2.2 s. Addresses
 * can also be disconnected or partitioned into groups.
 */
import { type Address, formatAddress } from "../../src/base/address.ts";
import { addMs } from "../../src/base/ids.ts";
import type { OutgoingDatagram } from "../../src/base/network.ts";
import type { Random } from "../../src/base/random.ts";
import { groupOfKind, kindOfDatagram, type VisibleKind } from "../../src/protocol/datagram.ts";
import type { SimClock } from "../../src/simulator/clock.ts";
import type { SimNetwork } from "../../src/simulator/network.ts";

export type Reliability = "reliable" | "unreliable" | "unreliable-long-reordering";

const answers: ReadonlySet<VisibleKind> = new Set([
  "pre-vote-response",
  "vote-response",
  "append-response",
  "heartbeat-response",
  "snapshot-response",
  "stream-ack",
  "response-batch",
  "status-response",
]);

export const isAnswer = (kind: VisibleKind): boolean => answers.has(kind);

/**
 * Returns the kind to count a datagram as. A stream hides the kinds of its messages, but between
 * servers nearly all of them are appends.
 */
function kindOnLink(kind: VisibleKind | null, from: Address, to: Address): VisibleKind | null {
  const isBetweenServers = Math.max(from.port, to.port) < 20_000;
  if (kind === "stream") return isBetweenServers ? "append-request" : "stream";
  return kind;
}

export class Wiretap {
  reliability: Reliability = "reliable";
  /** Addresses that are disconnected. */
  readonly off = new Set<string>();
  /**
   * The partition group of each address. Addresses in different groups cannot reach each other, and
   * an address without a group reaches all others.
   */
  sides = new Map<string, number>();
  /** All addresses that have been opened, in order. */
  readonly opened: string[] = [];
  onSend: (kind: VisibleKind, bytes: Uint8Array) => void = () => {};
  readonly #random: Random;
  readonly #clock: SimClock;
  #counted = new Map<VisibleKind, { datagrams: number; bytes: number }>();

  constructor(network: SimNetwork, clock: SimClock, random: Random) {
    this.#clock = clock;
    this.#random = random;
    const open = network.open.bind(network);
    network.open = (address, onDatagram) => {
      const socket = open(address, onDatagram);
      this.opened.push(formatAddress(address));
      return {
        ...socket,
        send: (datagrams) => {
          for (const datagram of datagrams) {
            this.#pass(address, datagram, () => socket.send([datagram]));
          }
        },
      };
    };
  }

  /** Returns the traffic since the previous call, and resets the counts. */
  takeCounts(): Traffic {
    const counts = this.#counted;
    this.#counted = new Map();
    return new Traffic(counts);
  }

  #pass(from: Address, { to, bytes }: OutgoingDatagram, send: () => void): void {
    const kind = kindOnLink(kindOfDatagram(bytes), from, to);
    // The course has no handshakes, so let them through without counting them.
    if (kind === null) return send();
    this.#count(kind, bytes);
    if (this.#isCut(formatAddress(from), formatAddress(to))) return;
    const delayMs = this.#delayOf(kind);
    if (delayMs === "lost") return;
    if (delayMs === 0) send();
    else this.#clock.scheduleAt(addMs(this.#clock.now(), delayMs), send);
  }

  #count(kind: VisibleKind, bytes: Uint8Array): void {
    this.onSend(kind, bytes);
    const counted = this.#counted.get(kind) ?? { datagrams: 0, bytes: 0 };
    counted.datagrams += 1;
    counted.bytes += bytes.length;
    this.#counted.set(kind, counted);
  }

  #isCut(from: string, to: string): boolean {
    if (this.off.has(from) || this.off.has(to)) return true;
    const [a, b] = [this.sides.get(from), this.sides.get(to)];
    return a !== undefined && b !== undefined && a !== b;
  }

  #delayOf(kind: VisibleKind): number | "lost" {
    if (this.reliability === "reliable") return 0;
    if (this.#random.below(10) === 0) return "lost";
    const isLate = this.reliability === "unreliable-long-reordering" && this.#random.below(3) > 0;
    if (isAnswer(kind) && isLate) {
      return 200 + this.#random.below(1 + this.#random.below(2000));
    }
    return this.#random.below(27);
  }
}

export class Traffic {
  readonly #counts: ReadonlyMap<VisibleKind, { datagrams: number; bytes: number }>;

  constructor(counts: ReadonlyMap<VisibleKind, { datagrams: number; bytes: number }>) {
    this.#counts = counts;
  }

  /**
   * The number of requests between servers. A request and its response make up one RPC in the
   * course.
   */
  get requests(): number {
    return this.#sum(({ datagrams }, kind) => (!isAnswer(kind) ? datagrams : 0));
  }

  get datagrams(): number {
    return this.#sum(({ datagrams }) => datagrams);
  }

  get bytes(): number {
    return this.#sum(({ bytes }) => bytes);
  }

  of(kind: VisibleKind): number {
    return this.#counts.get(kind)?.datagrams ?? 0;
  }

  /** Sums `value` over the traffic between servers. Client traffic is not counted. */
  #sum(
    value: (counted: { datagrams: number; bytes: number }, kind: VisibleKind) => number,
  ): number {
    let sum = 0;
    for (const [kind, counted] of this.#counts) {
      if (groupOfKind(kind) === "peer") sum += value(counted, kind);
    }
    return sum;
  }
}
