/**
 * A UDP socket. `send` never throws, since even a successful UDP send does not guarantee delivery.
 * Datagrams that the kernel rejects are counted instead.
 */

import type { Address } from "../base/address.ts";
import { freeBytes } from "../base/bytes.ts";
import { errorCode } from "../base/error.ts";
import type { Network, OnDatagram, OutgoingDatagram } from "../base/network.ts";
import { libc, winsock } from "./libc.ts";
import { listenError } from "./listen-error.ts";
import { hostToBind } from "./local-hosts.ts";
import { PortProbes } from "./sockets/port-probe.ts";
import { type ReceiveBuffer, setLargestBuffer } from "./sockets/socket-buffers.ts";
import { type DatagramSender, UdpOffload } from "./sockets/udp-offload.ts";

export type UdpSocket = Network & {
  readonly receiveBuffer: ReceiveBuffer;
  /** Returns the number of datagrams that `send` has found it could not send. */
  readonly refused: () => number;
};

/**
 * Maximum number of times to retry sending a datagram before dropping it. Retries are needed
 * because a send can fail with an ECONNREFUSED error that belongs to an earlier datagram.
 */
const pendingErrorsMax = 8;

export type SocketEvents = {
  readonly onDatagram: OnDatagram;
  /**
   * Whether `onDatagram` can handle several datagrams joined in one buffer (see
   * protocol/joined-datagrams.ts).
   */
  readonly acceptsJoined?: boolean;
  /**
   * Whether `onDatagram` may retain the bytes. If false, they are valid only until it returns.
   * Defaults to true.
   */
  readonly keepsBytes?: boolean;
  /**
   * Called when the kernel reports that nothing is listening at one of our destinations. `address`
   * is set only if the error was caused by a probe from `probePort`. For other datagrams, the
   * destination is unknown.
   */
  readonly onConnectionRefused?: (address?: Address) => void;
  /** Called with the nodes' current addresses when a socket has reconnected to a gateway. */
  readonly onGatewayNodes?: ((addresses: readonly Address[]) => void) | undefined;
};

/** Opens a UDP socket bound to `listen`. Port 0 selects any free port. */
export async function openUdpSocket(listen: Address, events: SocketEvents): Promise<UdpSocket> {
  const sources = new AddressCache();
  const hostname = hostToBind(listen.host);
  const udp = await bind(listen, {
    port: listen.port,
    hostname,
    binaryType: "uint8array",
    socket: {
      data: (_socket, bytes, port, host) => {
        // Bun does not reuse the buffer, so the callback may retain the bytes.
        events.onDatagram(sources.intern(host, port), bytes);
        if (events.keepsBytes === false) freeBytes(bytes);
      },
      // Bun passes only the error, even though its type declarations list more arguments. An
      // EMSGSIZE error comes from an MTU probe and does not mean that a peer refused anything.
      error: (...args: readonly unknown[]) => {
        if (!args.some((arg) => errorCode(arg) === "EMSGSIZE")) events.onConnectionRefused?.();
      },
    },
  });
  const receiveBuffer = enlargeBuffers(udp);
  const isIpv6 = udp.address.family === "IPv6";
  const offload = UdpOffload.open(libc(), descriptorOf(udp), { isIpv6 });
  // Only Linux lets an IPv6 socket send to a plain IPv4 address. Other systems need the IPv4-mapped
  // IPv6 form.
  const mapsIpv4 = isIpv6 && process.platform !== "linux";
  if (events.acceptsJoined === true) offload?.joinReceived();
  const probes = new PortProbes((address) => events.onConnectionRefused?.(address));
  const sender: DatagramSender = {
    sendAll: (datagrams) => sendAll(udp, datagrams),
    trySend: (datagrams) => sendMany(udp, datagrams, 1),
  };
  let refused = 0;
  return {
    acceptsSegments: offload?.canSegment === true,
    canForbidFragments: offload?.canForbidFragments === true,
    address: { host: hostname, port: udp.port },
    receiveBuffer,
    refused: () => refused,
    probePort: probes.probe,
    close() {
      probes.close();
      udp.close();
    },
    send(given) {
      // Fast path for a single ordinary datagram, which is what clients usually send.
      if (given.length === 1 && !mapsIpv4 && isOrdinary(given[0]!)) {
        if (!sendOne(udp, given[0]!)) refused += 1;
        return;
      }
      const datagrams = mapsIpv4 ? given.map(mapIpv4) : given;
      const isLimited = datagrams.some(isForUnauthenticated) && isSendBufferFilling(udp);
      const allowed = isLimited ? datagrams.filter((one) => !isForUnauthenticated(one)) : datagrams;
      refused += offload === null ? sendAll(udp, allowed) : offload.send(sender, allowed);
    },
  };
}

const isForUnauthenticated = (datagram: OutgoingDatagram): boolean =>
  datagram.isForUnauthenticated === true;

/**
 * Returns true if the datagram can be sent without setting a socket option or checking the send
 * buffer first.
 */
const isOrdinary = (datagram: OutgoingDatagram): boolean =>
  datagram.segmentBytes === undefined &&
  datagram.isMtuProbe !== true &&
  datagram.isForUnauthenticated !== true;

type BunUdpSocket = Bun.udp.Socket<"uint8array">;

async function bind(
  listen: Address,
  options: Bun.udp.SocketOptions<"uint8array">,
): Promise<BunUdpSocket> {
  try {
    return await Bun.udpSocket(options);
  } catch (error) {
    throw listenError(listen, error);
  }
}

/**
 * Converts `::ffff:10.0.0.1`, the form in which an IPv6 socket reports an IPv4 source, to
 * `10.0.0.1`.
 */
const unmapIpv4 = (host: string): string =>
  host.startsWith(mappedPrefix) && host.includes(".") ? host.slice(mappedPrefix.length) : host;
const mappedPrefix = "::ffff:";

function mapIpv4(datagram: OutgoingDatagram): OutgoingDatagram {
  const { host, port } = datagram.to;
  return host.includes(":") ? datagram : { ...datagram, to: { host: mappedPrefix + host, port } };
}

/**
 * Sends the datagrams and returns how many the kernel rejected. All datagrams go out in a single
 * system call, which takes a third less time than one call per datagram. If a datagram fails, the
 * system call stops and `sendOne` retries that datagram.
 */
function sendAll(udp: BunUdpSocket, datagrams: readonly OutgoingDatagram[]): number {
  let rejected = 0;
  let next = 0;
  while (next < datagrams.length) {
    next += sendMany(udp, next === 0 ? datagrams : datagrams.slice(next), 2);
    if (next === datagrams.length) break;
    if (!sendOne(udp, datagrams[next]!)) rejected += 1;
    next += 1;
  }
  return rejected;
}

/**
 * Sends datagrams with a single system call and returns how many were sent. Sends nothing if there
 * are fewer than `countMin`.
 */
function sendMany(
  udp: BunUdpSocket,
  datagrams: readonly OutgoingDatagram[],
  countMin: number,
): number {
  if (datagrams.length < countMin) return 0;
  const packets: (Uint8Array | number | string)[] = [];
  for (const { to, bytes } of datagrams) packets.push(bytes, to.port, to.host);
  try {
    return udp.sendMany(packets);
  } catch {
    return 0;
  }
}

/**
 * Sends one datagram and returns true on success. When an earlier datagram causes ECONNREFUSED or
 * EMSGSIZE, the kernel reports the error by failing the next send, even a send to a different peer.
 * This function therefore retries after either error.
 */
function sendOne(udp: BunUdpSocket, { to, bytes }: OutgoingDatagram): boolean {
  for (let attempt = 0; attempt <= pendingErrorsMax; attempt++) {
    try {
      return udp.send(bytes, to.port, to.host);
    } catch (error) {
      const code = errorCode(error);
      if (code !== "ECONNREFUSED" && (code !== "EMSGSIZE" || attempt > 0)) return false;
    }
  }
  return false;
}

/** Caches one Address object per source, to avoid an allocation per datagram. */
class AddressCache {
  static readonly #sizeMax = 4096;
  readonly #known = new Map<string, Map<number, Address>>();
  #size = 0;

  /**
   * Returns the cached Address object for a host and port. `host` is in the form that the socket
   * reports, so it may be an IPv4-mapped IPv6 address.
   */
  intern(reportedHost: string, port: number): Address {
    const host = unmapIpv4(reportedHost);
    let ports = this.#known.get(host);
    if (ports === undefined) {
      ports = new Map();
      this.#known.set(host, ports);
    }
    const found = ports.get(port);
    if (found !== undefined) return found;
    if (this.#size >= AddressCache.#sizeMax) {
      this.#known.clear();
      ports = new Map([[port, { host, port }]]);
      this.#known.set(host, ports);
      this.#size = 0;
    }
    const address = { host, port };
    ports.set(port, address);
    this.#size += 1;
    return address;
  }
}

/** The values of SOL_SOCKET, SO_RCVBUF and SO_SNDBUF on each operating system. */
const bufferOptions: Readonly<
  Partial<Record<NodeJS.Platform, { level: number; receive: number; send: number }>>
> = {
  linux: { level: 1, receive: 8, send: 7 },
  darwin: { level: 0xffff, receive: 0x1002, send: 0x1001 },
  win32: { level: 0xffff, receive: 0x1002, send: 0x1001 },
};

const descriptorOf = (socket: object): number =>
  "fd" in socket && typeof socket.fd === "number" ? socket.fd : -1;

/**
 * Enlarges the socket's send and receive buffers. Bun has no API for buffer sizes, so this function
 * calls the C library. If the library is unavailable, the buffers keep their default sizes.
 */
function enlargeBuffers(socket: object): ReceiveBuffer {
  const library = process.platform === "win32" ? winsock() : libc();
  const options = bufferOptions[process.platform];
  if (library === null || options === undefined) {
    return { kind: "default", reason: `not supported on ${process.platform}` };
  }
  const descriptor = descriptorOf(socket);
  if (descriptor < 0) return { kind: "default", reason: "the socket has no file descriptor" };
  const { level, receive, send } = options;
  const enlarge = (option: number): boolean =>
    setLargestBuffer(
      (bytes) => library.setsockopt(descriptor, level, option, Int32Array.of(bytes), 4) === 0,
    );
  enlarge(send);
  if (!enlarge(receive)) return { kind: "default", reason: "setsockopt failed" };
  const value = new Int32Array(1);
  const status = library.getsockopt(descriptor, level, receive, value, Uint32Array.of(4));
  if (status !== 0) return { kind: "default", reason: "getsockopt failed" };
  return { kind: "enlarged", bytes: value[0] ?? 0 };
}

/**
 * Constants for Linux's SO_MEMINFO option, which returns an array of `count` numbers. `sendBytes`
 * and `sendBytesMax` are indexes into that array.
 */
const memoryInfo = { level: 1, option: 55, sendBytes: 2, sendBytesMax: 3, count: 9 } as const;

/**
 * Returns true if more than a quarter of the send buffer is in use. We then stop answering
 * unauthenticated senders, whose addresses may be spoofed. If we kept answering, replies to
 * nonexistent hosts could fill the buffer.
 */
function isSendBufferFilling(socket: object): boolean {
  const library = process.platform === "linux" ? libc() : null;
  if (library === null) return false;
  const { level, option, sendBytes, sendBytesMax, count } = memoryInfo;
  const values = new Uint32Array(count);
  const length = new Uint32Array([values.byteLength]);
  const status = library.getsockopt(descriptorOf(socket), level, option, values, length);
  return status === 0 && values[sendBytes]! > values[sendBytesMax]! / 4;
}
