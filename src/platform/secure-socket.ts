/** Combines a socket with the encrypted channels of protocol/secure-channels.ts. */

import { generateKeyPairSync, type KeyObject } from "node:crypto";
import { openUdpSocket } from "#udp-socket";
import type { Address } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import {
  type Network,
  type OutgoingDatagram,
  portProbeBytes,
  remoteDatagramBytes,
} from "../base/network.ts";
import type { Random } from "../base/random.ts";
import { type EphemeralKey, wrapKeyPair } from "../protocol/channel/x25519.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import {
  type Channels,
  SecureChannels,
  type SecureChannelsOptions,
} from "../protocol/secure-channels.ts";
import type { Route, StreamTo } from "../protocol/stream/status.ts";
import { EventLoop } from "./event-loop.ts";
import { systemClock, systemRandom } from "./system.ts";
import type { SocketEvents, UdpSocket } from "./udp-socket.ts";

/**
 * A shortcut to destinations inside this process, which need no encrypted channel (see
 * embedded/direct-route.ts).
 */
export type DirectRoute = {
  /** Returns the route to a destination in this process, or null for any other destination. */
  readonly routeTo: (to: Address, receiver: NodeId | 0) => Route | null;
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly close: () => void;
};

export type OpenDirectRoute = (
  socket: Pick<SecureSocketOptions, "me" | "onDatagram">,
) => DirectRoute;

/**
 * The facilities that a process needs from the machine it runs on: a clock, randomness and
 * networking.
 */
export type Machine<Socket extends Network = Network> = {
  readonly clock: Clock;
  readonly random: () => Random;
  readonly openSocket: (listen: Address, events: SocketEvents) => Promise<Socket>;
  readonly openChannels: (options: SecureChannelsOptions) => Channels;
  readonly openDirectRoute?: OpenDirectRoute;
};

export const thisMachine: Machine<UdpSocket> = {
  clock: systemClock,
  random: systemRandom,
  openSocket: openUdpSocket,
  openChannels: (options) => new SecureChannels({ ...options, newEphemeralKey }),
};

/**
 * Lets the runtime generate a key pair, so that the private key never enters the JavaScript heap,
 * where it could not be erased reliably.
 */
function newEphemeralKey(): EphemeralKey {
  // With an encoding for only the public key, the private key is returned as an object. The type
  // declarations lack this combination.
  const generate = generateKeyPairSync as unknown as (
    type: "x25519",
    options: object,
  ) => { privateKey: KeyObject; publicKey: Uint8Array };
  return wrapKeyPair(generate("x25519", { publicKeyEncoding: { type: "spki", format: "der" } }));
}

export type SecureSocket<Socket extends Network = Network> = Omit<Socket, "send"> & {
  readonly streamTo: StreamTo;
  readonly limitUse: Channels["limitUse"];
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
};

export type SecureSocketOptions = Omit<SecureChannelsOptions, "random" | "transmit" | "streams"> &
  Pick<SocketEvents, "onConnectionRefused" | "onGatewayNodes"> & {
    /**
     * Called for each received datagram. `now` is the arrival time, and is passed only if the
     * socket has already read the clock for another reason.
     */
    readonly onDatagram: (datagram: ReceivedDatagram, now?: Millis) => void;
    /** The datagram size that the network is assumed to support, in bytes. */
    readonly datagramBytesMax: number;
    /** If true, streams do not probe for larger datagram sizes. */
    readonly isMtuFixed?: boolean;
    /** Memory limit for all client streams combined. It applies to each direction separately. */
    readonly clientBytesMax?: number;
    /** Filters for incoming and outgoing datagrams, used to simulate network partitions. */
    readonly links?: {
      readonly acceptsFrom: (from: Address) => boolean;
      readonly filterOutgoing: (
        datagrams: readonly OutgoingDatagram[],
      ) => readonly OutgoingDatagram[];
    };
  };

/** Opens a socket that encrypts its traffic, bound to `listen`. Port 0 selects any free port. */
export async function openSecureSocket<Socket extends Network>(
  { clock, random, openSocket, openChannels, openDirectRoute }: Machine<Socket>,
  listen: Address,
  { onDatagram, onConnectionRefused, onGatewayNodes, links, ...options }: SecureSocketOptions,
): Promise<SecureSocket<Socket>> {
  const socket = await openSocket(listen, {
    ...(onConnectionRefused === undefined ? {} : { onConnectionRefused }),
    onGatewayNodes,
    acceptsJoined: true,
    keepsBytes: false,
    onDatagram: (from, bytes) => {
      if (bytes.length === portProbeBytes || links?.acceptsFrom(from) === false) return;
      const now = clock.now();
      const datagrams = channels.receive(now, from, bytes);
      for (let at = 0; at < datagrams.length; at++) onDatagram(datagrams[at]!, now);
      loop.wakeAt(channels.nextDeadline);
    },
  });
  const base = options.datagramBytesMax;
  const largest = socket.canForbidFragments === true ? Number.POSITIVE_INFINITY : ethernetBytes;
  const max = options.isMtuFixed === true ? base : largest;
  const isClient = options.me.node === 0;
  const channels = openChannels({
    ...options,
    random: random(),
    streams: {
      sizes: { base, max },
      remoteSizes: isClient ? { base: remoteDatagramBytes(base), max } : undefined,
      clientBytesMax: options.clientBytesMax,
      acceptsSegments: socket.acceptsSegments === true,
    },
    transmit: (datagrams) => socket.send(links?.filterOutgoing(datagrams) ?? datagrams),
  });
  const loop = new EventLoop(clock, (now) => {
    channels.send(now, []);
    return channels.nextDeadline;
  });
  const secure: SecureSocket<Socket> = {
    ...socket,
    streamTo: channels.streamTo,
    limitUse: channels.limitUse,
    send: (datagrams) => {
      if (datagrams.length === 0) return;
      channels.send(clock.now(), datagrams);
      loop.wakeAt(channels.nextDeadline);
    },
    close: () => {
      if (!loop.isStopped) channels.prepareClose(clock.now());
      loop.stop();
      socket.close();
    },
  };
  const direct = openDirectRoute?.({ me: options.me, onDatagram });
  return direct === undefined ? secure : withDirectRoute(secure, direct);
}

function withDirectRoute<Socket extends Network>(
  socket: SecureSocket<Socket>,
  direct: DirectRoute,
): SecureSocket<Socket> {
  const isDirect = ({ to, receiver }: DatagramToSend): boolean =>
    direct.routeTo(to, receiver) !== null;
  return {
    ...socket,
    streamTo: (to: Address, receiver: NodeId | 0) =>
      direct.routeTo(to, receiver) ?? socket.streamTo(to, receiver),
    send: (datagrams: readonly DatagramToSend[]) => {
      if (datagrams.length === 0) return;
      if (datagrams.every(isDirect)) return direct.send(datagrams);
      direct.send(datagrams.filter(isDirect));
      socket.send(datagrams.filter((datagram) => !isDirect(datagram)));
    },
    close: () => {
      direct.close();
      socket.close();
    },
  };
}

/**
 * The datagram size that fits a standard Ethernet MTU. A socket that cannot disable IP
 * fragmentation is limited to this size. If such a socket tried to discover the real MTU, its
 * oversized probes would be fragmented and appear to succeed.
 */
const ethernetBytes = 1452;
