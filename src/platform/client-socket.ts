/**
 * A client's UDP socket, which reaches any address. A client learns most of its nodes from other
 * nodes, so it cannot know in advance whether it needs the network, or which IP version.
 *
 * The socket consists of up to four real sockets: for IPv4 and IPv6, each on loopback and on the
 * network. Each one is opened for its first datagram. A client of a cluster that is entirely on
 * loopback therefore has no socket that other machines can reach.
 *
 * A NAT keeps its translation for as long as datagrams come from the same source port, even if the
 * node behind it has moved. The client therefore tries a *spare* socket for a node that stays silent.
 * Its sessions do not depend on the port, and its other nodes keep theirs.
 */

import { openUdpSocket } from "#udp-socket";
import { type Address, formatAddress, isLoopback, isNumericHost } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import type { Network, OutgoingDatagram } from "../base/network.ts";
import { SilentDestinations, silenceLimits } from "./sockets/silent-destinations.ts";
import { systemClock } from "./system.ts";
import type { SocketEvents } from "./udp-socket.ts";

/** Returns the local address to bind to in order to reach `to`. */
export function localAddressFor(to: Address): Address {
  const isIpv6 = to.host.includes(":");
  if (isLoopback(to.host)) return { host: isIpv6 ? "::1" : "127.0.0.1", port: 0 };
  return { host: isIpv6 ? "::" : "0.0.0.0", port: 0 };
}

type SocketState =
  | { readonly kind: "unopened" | "closed" }
  | { readonly kind: "opening"; readonly queued: OutgoingDatagram[] }
  | { readonly kind: "open"; readonly socket: Network };

/** A real socket, and the host that it binds to. */
type Source = { readonly host: string; state: SocketState };

function closeSource(source: Source): void {
  if (source.state.kind === "open") source.state.socket.close();
  source.state = { kind: "closed" };
}

/** Opens a client's socket. `first` is the local address of the real socket to start with. */
export async function openClientSocket(
  first: Address,
  listener: SocketEvents,
  openSocket: (listen: Address, events: SocketEvents) => Promise<Network> = openUdpSocket,
  clock: Pick<Clock, "now"> = systemClock,
): Promise<Network> {
  const silence = new SilentDestinations();
  const events: SocketEvents = {
    ...listener,
    onDatagram(from, bytes) {
      silence.onReceived(from);
      listener.onDatagram(from, bytes);
    },
  };
  const firstSocket = await openSocket(first, events);
  /** The regular sockets, by the host that they are bound to. */
  const sources = new Map<string, Source>([
    [first.host, { host: first.host, state: { kind: "open", socket: firstSocket } }],
  ]);
  /** The spare sockets, by destination. The most recently assigned one comes last. */
  const spares = new Map<string, Source>();
  let isClosed = false;
  /** The last destination that used the first socket. Most clients never need another socket. */
  let usualHost: string | null = null;
  const isUsual = ({ to }: OutgoingDatagram): boolean => to.host === usualHost;

  async function open(source: Source, queued: OutgoingDatagram[]): Promise<void> {
    const opening = { kind: "opening", queued } as const;
    source.state = opening;
    const socket = await openSocket({ host: source.host, port: 0 }, events).catch(() => null);
    if (source.state !== opening) return socket?.close();
    // If the socket cannot be opened, the datagrams are lost, and the client's next retry tries again.
    source.state = socket === null ? { kind: "unopened" } : { kind: "open", socket };
    socket?.send(queued);
  }

  function sendFrom(source: Source, datagrams: readonly OutgoingDatagram[]): void {
    const { state } = source;
    if (state.kind === "open") return state.socket.send(datagrams);
    // The caller may reuse its buffers as soon as `send` returns.
    const copies = datagrams.map((one) => ({ ...one, bytes: new Uint8Array(one.bytes) }));
    if (state.kind === "unopened") void open(source, copies);
    else if (state.kind === "opening") state.queued.push(...copies);
  }

  /** Silent nodes share the newest spare socket, so an outage needs few file descriptors. */
  function changePort(to: Address): void {
    const name = formatAddress(to);
    const { host } = localAddressFor(to);
    const newest = [...spares.values()].findLast((spare) => spare.host === host);
    const isUntried = newest !== undefined && newest !== spares.get(name);
    const spare: Source = isUntried ? newest : { host, state: { kind: "unopened" } };
    releaseSpare(name);
    spares.set(name, spare);
    if (spares.size > silenceLimits.destinationsMax) releaseSpare([...spares.keys()][0]!);
    // If this fails, the node uses its regular socket until the next period of silence ends.
    if (spare.state.kind === "unopened") void open(spare, []);
  }

  function releaseSpare(name: string): void {
    const spare = spares.get(name);
    spares.delete(name);
    if (spare !== undefined && ![...spares.values()].includes(spare)) closeSource(spare);
  }

  function sourceFor(to: Address): Source {
    const spare = spares.size === 0 ? undefined : spares.get(formatAddress(to));
    if (spare !== undefined && spare.state.kind !== "unopened") return spare;
    // A host name that has not been resolved yet may stand for loopback, so it opens no socket.
    const { host } = isNumericHost(to.host) ? localAddressFor(to) : first;
    if (host === first.host) usualHost = to.host;
    if (!sources.has(host)) sources.set(host, { host, state: { kind: "unopened" } });
    return sources.get(host)!;
  }

  function send(datagrams: readonly OutgoingDatagram[]): void {
    if (isClosed) return;
    const now = clock.now();
    for (const { to } of datagrams)
      if (silence.onSent(to, now) && isNumericHost(to.host)) changePort(to);
    if (spares.size === 0 && datagrams.every(isUsual)) return firstSocket.send(datagrams);
    const groups = new Map<Source, OutgoingDatagram[]>();
    for (const datagram of datagrams) {
      const source = sourceFor(datagram.to);
      if (!groups.has(source)) groups.set(source, []);
      groups.get(source)!.push(datagram);
    }
    for (const [source, group] of groups) sendFrom(source, group);
  }

  function close(): void {
    isClosed = true;
    for (const source of [...sources.values(), ...spares.values()]) closeSource(source);
  }

  return { ...firstSocket, send, close };
}
