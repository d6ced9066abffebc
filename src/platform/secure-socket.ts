/** A socket with encrypted channels (protocol/secure-channels.ts). */
import type { Address } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import type { Network, OutgoingDatagram } from "../base/network.ts";
import type { Random } from "../base/random.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import {
  type Channels,
  SecureChannels,
  type SecureChannelsOptions,
} from "../protocol/secure-channels.ts";
import { systemClock, systemRandom } from "./system.ts";
import { openUdpSocket, type SocketEvents, type UdpSocket } from "./udp-socket.ts";

/** What a process uses of the machine that it runs on. */
export type Machine<Socket extends Network = Network> = {
  readonly clock: Clock;
  readonly random: () => Random;
  readonly openSocket: (listen: Address, events: SocketEvents) => Promise<Socket>;
  readonly openChannels: (options: SecureChannelsOptions) => Channels;
};

export const thisMachine: Machine<UdpSocket> = {
  clock: systemClock,
  random: systemRandom,
  openSocket: openUdpSocket,
  openChannels: (options) => new SecureChannels(options),
};

export type SecureSocket<Socket extends Network = Network> = Omit<Socket, "send"> & {
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
};

type SecureSocketOptions = Omit<SecureChannelsOptions, "random" | "transmit"> &
  Pick<SocketEvents, "onConnectionRefused"> & {
    readonly onDatagram: (datagram: ReceivedDatagram) => void;
    /** Simulates a network partition. */
    readonly links?: {
      readonly acceptsFrom: (from: Address) => boolean;
      readonly filterOutgoing: (
        datagrams: readonly OutgoingDatagram[],
      ) => readonly OutgoingDatagram[];
    };
  };

/** Port 0 selects any free port. */
export async function openSecureSocket<Socket extends Network>(
  { clock, random, openSocket, openChannels }: Machine<Socket>,
  listen: Address,
  { onDatagram, onConnectionRefused, links, ...options }: SecureSocketOptions,
): Promise<SecureSocket<Socket>> {
  const channels = openChannels({
    ...options,
    random: random(),
    transmit: (datagrams) => socket.send(links?.filterOutgoing(datagrams) ?? datagrams),
  });
  const socket = await openSocket(listen, {
    ...(onConnectionRefused === undefined ? {} : { onConnectionRefused }),
    onDatagram: (from, bytes) => {
      if (links?.acceptsFrom(from) === false) return;
      const datagram = channels.receive(clock.now(), from, bytes);
      if (datagram !== null) onDatagram(datagram);
    },
  });
  return { ...socket, send: (datagrams) => channels.send(clock.now(), datagrams) };
}
