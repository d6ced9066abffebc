/**
 * The kernel's UDP offloads for a `node:dgram` socket, through `node:ffi`. That module is experimental
 * and runs in the application's process, so any surprise here only turns the offloads off.
 *
 * A burst is sent with the C library's `sendto`. `socket.send` would hide a failure, and would queue
 * the burst if the send buffer were full, to send it later as one oversized datagram.
 */
import type { Socket } from "node:dgram";
import { isIPv4 } from "node:net";
import type { Address } from "../../base/address.ts";
import { datagramBytesDefault, type OutgoingDatagram } from "../../base/network.ts";
import { streamCodes } from "../../protocol/datagram.ts";
import { isOffloadAllowed, type OptionFunctions, UdpOffload } from "../sockets/udp-offload.ts";

export type DgramOffload = {
  /** `sendAll` sends single datagrams through the socket, and counts their failures itself. */
  readonly send: (
    sendAll: (datagrams: readonly OutgoingDatagram[]) => void,
    datagrams: readonly OutgoingDatagram[],
  ) => void;
};

type OffloadOptions = {
  readonly acceptsJoined: boolean;
  /** Returns the IP address of a destination, or undefined if it is not known yet. */
  readonly numericHostOf: (host: string) => string | undefined;
};

/** Only a stream sends bursts, and all datagrams of a burst except the last are full. */
export const isPartOfBurst = (bytes: Uint8Array): boolean =>
  bytes[3] === streamCodes.stream && bytes.length >= datagramBytesDefault.network;

const signatures = {
  setsockopt: { arguments: ["i32", "i32", "i32", "pointer", "u32"], return: "i32" },
  getsockopt: { arguments: ["i32", "i32", "i32", "pointer", "pointer"], return: "i32" },
  getsockname: { arguments: ["i32", "pointer", "pointer"], return: "i32" },
  inet_pton: { arguments: ["i32", "string", "pointer"], return: "i32" },
  sendto: { arguments: ["i32", "pointer", "u64", "i32", "pointer", "u32"], return: "i64" },
} as const;

type Libc = OptionFunctions & {
  getsockname(descriptor: number, address: Uint8Array, length: Uint32Array): number;
  inet_pton(family: number, host: string, target: Uint8Array): number;
  sendto(
    descriptor: number,
    bytes: Uint8Array,
    length: bigint,
    flags: 0,
    address: Uint8Array,
    addressLength: number,
  ): bigint;
};

type Ffi = { dlopen(path: null, wanted: typeof signatures): { readonly functions: Libc } };

/** Throws if the module is missing, or if the permission model forbids it. */
function loadLibc(): Libc {
  const ffi = withoutFfiWarning(() => process.getBuiltinModule("node:ffi") as unknown as Ffi);
  // The process's own image has the C library, and is never unloaded.
  return ffi.dlopen(null, signatures).functions;
}

/** The application has not asked for an experimental module. All other warnings pass. */
function withoutFfiWarning<T>(load: () => T): T {
  const { emitWarning } = process;
  process.emitWarning = (warning: string | Error, ...rest: unknown[]): void => {
    if (rest[0] !== "ExperimentalWarning" || !`${warning}`.startsWith("FFI "))
      Reflect.apply(emitWarning, process, [warning, ...rest]);
  };
  try {
    return load();
  } finally {
    process.emitWarning = emitWarning;
  }
}

/** The layouts of Linux's `sockaddr_in` and `sockaddr_in6`. Both have the port at offset 2. */
const addressLayouts = {
  IPv4: { family: 2, bytes: 16, hostAt: 4 },
  IPv6: { family: 10, bytes: 28, hostAt: 8 },
} as const;

/**
 * Returns the socket's descriptor, or -1. Node.js has no public way to get it, so this function reads
 * a private field, and lets the kernel confirm that the descriptor is bound to the socket's port.
 */
function descriptorOf(socket: Socket, libc: Libc): number {
  const state = Object.getOwnPropertySymbols(socket).find(
    ({ description }) => description === "state symbol",
  );
  const descriptor: unknown = state && Reflect.get(socket, state)?.handle?.fd;
  if (typeof descriptor !== "number") return -1;
  const address = Buffer.alloc(addressLayouts.IPv6.bytes);
  const status = libc.getsockname(descriptor, address, Uint32Array.of(address.length));
  return status === 0 && address.readUInt16BE(2) === socket.address().port ? descriptor : -1;
}

/** Returns null if the offloads are turned off or unavailable. */
export function openOffload(
  socket: Socket,
  { acceptsJoined, numericHostOf }: OffloadOptions,
): DgramOffload | null {
  // The signatures assume a 64-bit `size_t`.
  const isSupported = process.platform === "linux" && ["x64", "arm64"].includes(process.arch);
  if (!isSupported || !isOffloadAllowed()) return null;
  try {
    const libc = loadLibc();
    const descriptor = descriptorOf(socket, libc);
    const isIpv6 = socket.address().family === "IPv6";
    const offload = UdpOffload.open(libc, descriptor, { isIpv6 });
    if (offload?.canSegment !== true) return null;
    if (acceptsJoined) offload.joinReceived();
    const sendBurst = createBurstSender(libc, descriptor, isIpv6);
    const trySend = (bursts: readonly OutgoingDatagram[]): number => {
      // A burst must not pass the datagrams that are waiting for space in the send buffer.
      if (socket.getSendQueueCount() > 0) return 0;
      const failedAt = bursts.findIndex(
        ({ to, bytes }) => !sendBurst({ ...to, host: numericHostOf(to.host) ?? "" }, bytes),
      );
      return failedAt < 0 ? bursts.length : failedAt;
    };
    return {
      send(sendAll, datagrams) {
        const sendSingly = (singles: readonly OutgoingDatagram[]): number => {
          sendAll(singles);
          return 0;
        };
        offload.send({ sendAll: sendSingly, trySend }, datagrams);
      },
    };
  } catch {
    return null;
  }
}

/** The returned function returns false if it has not sent the burst. */
function createBurstSender(
  libc: Libc,
  descriptor: number,
  isIpv6: boolean,
): (to: Address, bytes: Uint8Array) => boolean {
  const { family, bytes: addressBytes, hostAt } = addressLayouts[isIpv6 ? "IPv6" : "IPv4"];
  const address = Buffer.alloc(addressBytes);
  address.writeUInt16LE(family);
  /** Returns false for an unknown address, or one with a zone. The runtime handles those. */
  const setAddress = ({ host, port }: Address): boolean => {
    address.writeUInt16BE(port, 2);
    const mapped = isIpv6 && isIPv4(host) ? `::ffff:${host}` : host;
    return libc.inet_pton(family, mapped, address.subarray(hostAt)) === 1;
  };
  return (to, bytes) => {
    try {
      const length = BigInt(bytes.length);
      return (
        setAddress(to) &&
        libc.sendto(descriptor, bytes, length, 0, address, addressBytes) === length
      );
    } catch {
      return false;
    }
  };
}
