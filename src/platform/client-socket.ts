/**
 * A client's UDP socket, which reaches any address. A client learns most of its nodes from other
 * nodes, so it cannot know in advance whether it needs the network, or which IP version.
 *
 * The socket consists of up to four real sockets: for IPv4 and IPv6, each on loopback and on the
 * network. Each one is opened for its first datagram. A client of a cluster that is entirely on
 * loopback therefore has no socket that other machines can reach.
 */

import { openUdpSocket } from "#udp-socket";
import { type Address, isLoopback, isNumericHost } from "../base/address.ts";
import type { Network, OutgoingDatagram } from "../base/network.ts";
import type { SocketEvents } from "./udp-socket.ts";

/** Returns the local address to bind to in order to reach `to`. */
export function localAddressFor(to: Address): Address {
  const isIpv6 = to.host.includes(":");
  if (isLoopback(to.host)) return { host: isIpv6 ? "::1" : "127.0.0.1", port: 0 };
  return { host: isIpv6 ? "::" : "0.0.0.0", port: 0 };
}

type SocketState =
  | { readonly kind: "opening"; readonly queued: OutgoingDatagram[] }
  | { readonly kind: "open"; readonly socket: Network };

/** Opens a client's socket. `first` is the local address of the real socket to start with. */
export async function openClientSocket(
  first: Address,
  events: SocketEvents,
  openSocket: (listen: Address, events: SocketEvents) => Promise<Network> = openUdpSocket,
): Promise<Network> {
  const firstSocket = await openSocket(first, events);
  /** The real sockets, by the host that they are bound to. */
  const sockets = new Map<string, SocketState>([
    [first.host, { kind: "open", socket: firstSocket }],
  ]);
  let isClosed = false;
  /** The last destination that used the first socket. Most clients never need another socket. */
  let usualHost: string | null = null;
  const isUsual = ({ to }: OutgoingDatagram): boolean => to.host === usualHost;

  async function open(local: Address, queued: OutgoingDatagram[]): Promise<void> {
    sockets.set(local.host, { kind: "opening", queued });
    const socket = await openSocket(local, events).catch(() => null);
    // If the socket cannot be opened, the datagrams are lost, and the client's next retry tries again.
    if (socket === null) return void sockets.delete(local.host);
    if (isClosed) return socket.close();
    sockets.set(local.host, { kind: "open", socket });
    socket.send(queued);
  }

  function sendFrom(local: Address, datagrams: readonly OutgoingDatagram[]): void {
    const state = sockets.get(local.host);
    if (state?.kind === "open") return state.socket.send(datagrams);
    // The caller may reuse its buffers as soon as `send` returns.
    const copies = datagrams.map((one) => ({ ...one, bytes: new Uint8Array(one.bytes) }));
    if (state === undefined) void open(local, copies);
    else state.queued.push(...copies);
  }

  function send(datagrams: readonly OutgoingDatagram[]): void {
    if (isClosed) return;
    if (datagrams.every(isUsual)) return firstSocket.send(datagrams);
    const groups = new Map<string, OutgoingDatagram[]>();
    for (const datagram of datagrams) {
      const { to } = datagram;
      // A host name that has not been resolved yet may stand for loopback, so it opens no socket.
      const { host } = isNumericHost(to.host) ? localAddressFor(to) : first;
      if (host === first.host) usualHost = to.host;
      if (!groups.has(host)) groups.set(host, []);
      groups.get(host)!.push(datagram);
    }
    for (const [host, group] of groups) sendFrom({ host, port: 0 }, group);
  }

  function close(): void {
    isClosed = true;
    for (const state of sockets.values()) if (state.kind === "open") state.socket.close();
  }

  return { ...firstSocket, send, close };
}
