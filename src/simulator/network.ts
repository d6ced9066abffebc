/**
 * Simulated UDP. By default, every datagram arrives after one millisecond. A DeliveryModel can
 * drop, delay, duplicate and corrupt datagrams (tests/support/simulator/faults/network-faults.ts).
 * Drop rules block links, for example to create a partition.
 */

import { type Address, addressesEqual, formatAddress, parseAddress } from "../base/address.ts";
import { assert, must } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { type Millis, millis } from "../base/ids.ts";
import {
  type Network,
  type OnDatagram,
  type OutgoingDatagram,
  portProbeBytes,
  splitSegments,
} from "../base/network.ts";
import { between, type Random } from "../base/random.ts";
import { kindOfDatagram, type VisibleKind } from "../protocol/datagram.ts";
import type { SecureChannelsOptions } from "../protocol/secure-channels.ts";

/** A datagram in flight. Its addresses are strings produced by `formatAddress`. */
export type SentDatagram = {
  readonly from: string;
  readonly to: string;
  readonly bytes: Uint8Array;
};

export type DatagramDelivery = {
  readonly delayMs: number;
  readonly bytes: Uint8Array;
  readonly isDuplicate: boolean;
};

type InFlightFilter = (sent: SentDatagram, due: Millis) => boolean;

export type DeliveryModel = {
  /** Returns the deliveries to schedule for a datagram. An empty array means that it is lost. */
  readonly planDeliveries: (sent: SentDatagram, now: Millis) => readonly DatagramDelivery[];
};

export const deliverReliably = ({ bytes }: Pick<SentDatagram, "bytes">): DatagramDelivery => ({
  delayMs: 1,
  bytes,
  isDuplicate: false,
});

/**
 * Returns a model that delivers every datagram exactly once, after a random delay. Datagrams sent
 * together to the same address stay in order.
 */
export function randomDelays(random: Random, delayMs: { min: number; max: number }): DeliveryModel {
  let last = { from: "", to: "", now: -1, delayMs: 0 };
  return {
    planDeliveries({ from, to, bytes }, now) {
      if (from !== last.from || to !== last.to || now !== last.now)
        last = { from, to, now, delayMs: between(random, delayMs) };
      return [{ bytes, delayMs: last.delayMs, isDuplicate: false }];
    },
  };
}

/** Returns true if the rule blocks this datagram. */
export type DropRule = (
  link: { readonly from: string; readonly to: string },
  kind: VisibleKind | null,
) => boolean;

/** Maximum UDP payload over IPv4. Larger datagrams are dropped. */
const datagramBytesMax = 65_507;

/**
 * The rate limit that Linux applies to ICMP "port unreachable" messages sent to another machine. It
 * allows `burst` messages at once, and then one message per `intervalMs`.
 */
const refusalLimit = { burst: 6, intervalMs: 1000 } as const;

type Socket = {
  isOpen: boolean;
  readonly onDatagram: OnDatagram;
  /** The address that the process originally bound, which `changeAddress` does not affect. */
  readonly boundAddress: Address;
  address: Address;
};

export class SimNetwork {
  deliveryModel: DeliveryModel = { planDeliveries: (sent) => [deliverReliably(sent)] };
  readonly rules = new Set<DropRule>();
  /** Whether newly opened sockets support `probePort`. */
  reportsClosedPorts = false;
  /**
   * A segmented send of more datagrams than this is lost. If null, the processes that start from now
   * on make no segmented sends.
   */
  segmentsMax: number | null = null;
  /**
   * Returns the name of the machine that an address belongs to. "Port closed" responses between
   * different machines are rate-limited.
   */
  machineOf: (address: string) => string = () => "";
  /**
   * Rules for forging "port closed" responses. A matching probe is refused even if a process is
   * listening.
   */
  readonly forgeries = new Set<DropRule>();
  /** Event counters, keyed by their names in the coverage report. */
  readonly counts = {
    blocked: 0,
    duplicated: 0,
    "refusals-forged": 0,
    "segmented-sends": 0,
    "segmented-sends-lost": 0,
    "delivered-after-restart": 0,
    "duplicates-after-restart": 0,
  };
  readonly #clock: Clock;
  readonly #sockets = new Map<string, Socket>();
  /**
   * Used to rate-limit "port closed" responses. Maps each pair of machines to the time at which a
   * full burst of responses is allowed again.
   */
  readonly #refusalsFreeAt = new Map<string, number>();
  /**
   * Counter that assigns each datagram a sequence number. `dropInFlight` uses these numbers to
   * recognize the datagrams that were sent before the call. Timestamps would not be enough, because
   * many events share the same simulated time.
   */
  #scheduledCount = 0;
  /**
   * The filter set by `dropInFlight`. A datagram is dropped if its sequence number is below
   * `sentBefore` and it matches `isLost`.
   */
  #inFlightFilter: { readonly sentBefore: number; readonly isLost: InFlightFilter } | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  open(address: Address, onDatagram: OnDatagram, onRefused?: (to: Address) => void): Network {
    assert(!this.#sockets.has(formatAddress(address)), "an address has at most one socket");
    const socket: Socket = { isOpen: true, onDatagram, boundAddress: address, address };
    this.#sockets.set(formatAddress(address), socket);
    const probePort = (to: Address): void =>
      this.#probe(socket.address, to, () => socket.isOpen && onRefused?.(to));
    return {
      address,
      ...(this.reportsClosedPorts && { probePort }),
      send: (datagrams) => {
        if (!socket.isOpen) return;
        for (const buffer of datagrams)
          for (const datagram of this.#split(buffer)) this.#send(socket.address, datagram);
      },
      close: () => {
        if (socket.isOpen) this.#sockets.delete(formatAddress(socket.address));
        socket.isOpen = false;
      },
    };
  }

  /**
   * Changes the address of a running process, as happens when a NAT router forgets its mappings.
   */
  changeAddress(boundAddress: Address, to: Address): void {
    const socket = [...this.#sockets.values()].find((socket) =>
      addressesEqual(socket.boundAddress, boundAddress),
    );
    if (socket === undefined || this.#sockets.has(formatAddress(to))) return;
    this.#sockets.delete(formatAddress(socket.address));
    socket.address = to;
    this.#sockets.set(formatAddress(to), socket);
  }

  /** Replays a recorded datagram, even if its addresses now belong to other processes. */
  replay(recorded: SentDatagram): void {
    const from = must(parseAddress(recorded.from), "a recorded datagram has a source");
    this.#schedule(from, recorded, deliverReliably(recorded));
  }

  /**
   * Drops the in-flight datagrams for which `isLost` returns true. The filter's `due` argument is
   * the scheduled delivery time.
   */
  dropInFlight(isLost: InFlightFilter): void {
    this.#inFlightFilter = { sentBefore: this.#scheduledCount, isLost };
  }

  /** Returns the datagrams of a buffer, or none if it is a segmented send that is lost. */
  #split(buffer: OutgoingDatagram): readonly OutgoingDatagram[] {
    if (buffer.segmentBytes === undefined) return [buffer];
    const datagrams = splitSegments(buffer);
    if (datagrams.length === 1) return datagrams;
    const isLost = datagrams.length > must(this.segmentsMax, "the network accepts segments");
    this.counts[isLost ? "segmented-sends-lost" : "segmented-sends"] += 1;
    return isLost ? [] : datagrams;
  }

  #send(from: Address, { to, bytes }: OutgoingDatagram): void {
    if (bytes.length > datagramBytesMax) return;
    const sent: SentDatagram = {
      from: formatAddress(from),
      to: formatAddress(to),
      bytes: new Uint8Array(bytes),
    };
    const kind = kindOfDatagram(bytes);
    for (const isBlocked of this.rules) {
      if (!isBlocked(sent, kind)) continue;
      this.counts.blocked += 1;
      return;
    }
    for (const delivery of this.deliveryModel.planDeliveries(sent, this.#clock.now()))
      this.#schedule(from, sent, delivery);
  }

  /**
   * Sends a port probe, and calls `onRefused` if the port is closed. The probe and its response can
   * be lost, delayed or duplicated like any other datagram.
   */
  #probe(from: Address, to: Address, onRefused: () => void): void {
    const prober = formatAddress(from);
    const target = formatAddress(to);
    const pass = (link: { from: string; to: string }, onArrival: () => void): void => {
      if ([...this.rules].some((isBlocked) => isBlocked(link, null))) return;
      const sent = { ...link, bytes: new Uint8Array(portProbeBytes) };
      const now = this.#clock.now();
      for (const { delayMs } of this.deliveryModel.planDeliveries(sent, now))
        this.#clock.scheduleAt(millis(now + delayMs), onArrival);
    };
    const link = { from: prober, to: target };
    if ([...this.forgeries].some((isForged) => isForged(link, null))) {
      this.counts["refusals-forged"] += 1;
      return void this.#clock.scheduleAt(millis(this.#clock.now() + 1), onRefused);
    }
    pass(link, () => {
      if (this.#sockets.has(target) || !this.#takeRefusal(link)) return;
      pass({ from: target, to: prober }, onRefused);
    });
  }

  /**
   * Returns whether the rate limit allows a "port closed" response, and counts it if so. Called for
   * every datagram that reaches a closed port.
   */
  #takeRefusal({ from, to }: Pick<SentDatagram, "from" | "to">): boolean {
    if (this.machineOf(from) === this.machineOf(to)) return true;
    const machines = `${this.machineOf(from)} ${this.machineOf(to)}`;
    const { burst, intervalMs } = refusalLimit;
    const now = this.#clock.now();
    const freeAt = Math.max(now, this.#refusalsFreeAt.get(machines) ?? now) + intervalMs;
    if (freeAt > now + burst * intervalMs) return false;
    this.#refusalsFreeAt.set(machines, freeAt);
    return true;
  }

  #schedule(
    from: Address,
    sent: SentDatagram,
    { delayMs, bytes, isDuplicate }: DatagramDelivery,
  ): void {
    const number = this.#scheduledCount++;
    const due = millis(this.#clock.now() + delayMs);
    const socketWhenSent = this.#sockets.get(sent.to);
    if (isDuplicate) this.counts.duplicated += 1;
    this.#clock.scheduleAt(due, () => {
      const socket = this.#sockets.get(sent.to);
      if (this.#isDropped(sent, number, due)) return;
      if (socket === undefined) return void this.#takeRefusal(sent);
      if (socket !== socketWhenSent) {
        this.counts["delivered-after-restart"] += 1;
        if (isDuplicate) this.counts["duplicates-after-restart"] += 1;
      }
      socket.onDatagram(from, new Uint8Array(bytes));
    });
  }

  #isDropped(sent: SentDatagram, number: number, due: Millis): boolean {
    const dropped = this.#inFlightFilter;
    if (dropped === null || number >= dropped.sentBefore) return false;
    return dropped.isLost(sent, due);
  }
}

/**
 * Returns a rule that blocks datagrams from one group to the other. The opposite direction stays
 * open.
 */
export function dropOneWay(from: readonly string[], to: readonly string[]): DropRule {
  const senders = new Set(from);
  const receivers = new Set(to);
  return (link) => senders.has(link.from) && receivers.has(link.to);
}

/** Returns the channel options that enable streams for a simulated process. */
export const simStreams = (
  network: SimNetwork,
  datagramBytes: number,
): Pick<SecureChannelsOptions, "streams"> => ({
  streams: {
    sizes: { base: datagramBytes, max: Number.POSITIVE_INFINITY, searchAfterBytes: 4096 },
    acceptsSegments: network.segmentsMax !== null,
  },
});
