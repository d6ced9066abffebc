/**
 * Simulated UDP. By default, every datagram arrives after one millisecond. A DeliveryModel can lose, delay, duplicate and
 * corrupt datagrams (faults/network-faults.ts). Rules block links, for example in a partition.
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
} from "../base/network.ts";
import { between, type Random } from "../base/random.ts";
import { kindOfDatagram, type VisibleKind } from "../protocol/datagram.ts";
import type { SecureChannelsOptions } from "../protocol/secure-channels.ts";

/** A datagram in flight. The addresses are formatted by formatAddress. */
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
  /** Returns all deliveries of this datagram; none if it is lost. */
  readonly planDeliveries: (sent: SentDatagram, now: Millis) => readonly DatagramDelivery[];
};

export const deliverReliably = ({ bytes }: Pick<SentDatagram, "bytes">): DatagramDelivery => ({
  delayMs: 1,
  bytes,
  isDuplicate: false,
});

/** Delivers every datagram once, after a random delay. Those that are sent together to one address keep their order. */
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

/** Maximum payload of UDP over IPv4. Larger datagrams are not sent. */
const datagramBytesMax = 65_507;

/** Linux sends another machine this many refusals at once, and then one in each interval. */
const refusalLimit = { burst: 6, intervalMs: 1000 } as const;

type Socket = {
  isOpen: boolean;
  readonly onDatagram: OnDatagram;
  /** The address that the process has opened. */
  readonly boundAddress: Address;
  address: Address;
};

export class SimNetwork {
  deliveryModel: DeliveryModel = { planDeliveries: (sent) => [deliverReliably(sent)] };
  readonly rules = new Set<DropRule>();
  /** Whether the sockets that are opened from now on can probe a port. */
  reportsClosedPorts = false;
  /** Names the machine of an address. Refusals between two machines are limited. */
  machineOf: (address: string) => string = () => "";
  /** The probes that one of these rules matches are refused, although a process may listen. */
  readonly forgeries = new Set<DropRule>();
  /** By name in the coverage report. */
  readonly counts = {
    blocked: 0,
    duplicated: 0,
    "refusals-forged": 0,
    "delivered-after-restart": 0,
    "duplicates-after-restart": 0,
  };
  readonly #clock: Clock;
  readonly #sockets = new Map<string, Socket>();
  /** For each pair of machines, the time at which the whole burst of refusals is allowed again. */
  readonly #refusalsFreeAt = new Map<string, number>();
  /** Numbers the datagrams. The time cannot tell whether one was sent before `dropInFlight` in the same instant. */
  #scheduledCount = 0;
  /** Datagrams whose number is below `sentBefore` and that match `isLost` are not delivered. */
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
        if (socket.isOpen) for (const datagram of datagrams) this.#send(socket.address, datagram);
      },
      close: () => {
        if (socket.isOpen) this.#sockets.delete(formatAddress(socket.address));
        socket.isOpen = false;
      },
    };
  }

  /** A running process gets another address, as behind a router that has forgotten its mappings. */
  changeAddress(boundAddress: Address, to: Address): void {
    const socket = [...this.#sockets.values()].find((socket) =>
      addressesEqual(socket.boundAddress, boundAddress),
    );
    if (socket === undefined || this.#sockets.has(formatAddress(to))) return;
    this.#sockets.delete(formatAddress(socket.address));
    socket.address = to;
    this.#sockets.set(formatAddress(to), socket);
  }

  /** Delivers a recorded datagram again, even if other processes have its addresses now. */
  replay(recorded: SentDatagram): void {
    const from = must(parseAddress(recorded.from), "a recorded datagram has a source");
    this.#schedule(from, recorded, deliverReliably(recorded));
  }

  /** Drops the datagrams in flight for which `isLost` returns true. `due` is the delivery time. */
  dropInFlight(isLost: InFlightFilter): void {
    this.#inFlightFilter = { sentBefore: this.#scheduledCount, isLost };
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

  /** A probe and its refusal can be lost, delayed and duplicated like other datagrams. */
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

  /** Called for every datagram that reaches a closed port. Returns whether it is refused. */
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

/** Blocks datagrams from one group to the other. The opposite direction stays open. */
export function dropOneWay(from: readonly string[], to: readonly string[]): DropRule {
  const senders = new Set(from);
  const receivers = new Set(to);
  return (link) => senders.has(link.from) && receivers.has(link.to);
}

/** The options of a simulated process that has streams. */
export const simStreams = (datagramBytes: number): Pick<SecureChannelsOptions, "streams"> => ({
  streams: {
    sizes: { base: datagramBytes, max: Number.POSITIVE_INFINITY, searchAfterBytes: 4096 },
    acceptsSegments: false,
  },
});
