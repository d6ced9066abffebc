/**
 * The interface for sending and receiving datagrams. The UDP implementation is in
 * platform/udp-socket.ts, and the simulated network is in simulator/network.ts. Datagrams may be
 * lost, duplicated, delayed or reordered, but are never corrupted.
 */
import { type Address, isLoopback } from "./address.ts";

export type OutgoingDatagram = {
  readonly to: Address;
  readonly bytes: Uint8Array;
  /**
   * Set if the recipient has not authenticated. Such datagrams are dropped when the send buffer is
   * backed up.
   */
  readonly isForUnauthenticated?: true;
  /**
   * If this field is set, `bytes` contains several datagrams of this size. The last datagram may be
   * shorter. Use this field only with a network that sets `acceptsSegments`.
   */
  readonly segmentBytes?: number;
  /** Set if the datagram probes the path MTU, in which case IP must not fragment it. */
  readonly isMtuProbe?: true;
};

/**
 * Length of a port probe, a datagram that only tests whether a port is open. Receivers ignore
 * datagrams of this length.
 */
export const portProbeBytes = 1;

/**
 * The maximum number of datagrams and bytes that Linux can send in one system call (`UDP_SEGMENT`).
 */
export const segmentLimits = { countMax: 64, bytesMax: 65_000 } as const;

export function splitSegments({ to, bytes, segmentBytes }: OutgoingDatagram): OutgoingDatagram[] {
  const datagrams: OutgoingDatagram[] = [];
  const size = segmentBytes ?? bytes.length;
  for (let at = 0; at < bytes.length; at += size)
    datagrams.push({ to, bytes: bytes.subarray(at, at + size) });
  return datagrams;
}

/**
 * Callback for received datagrams. The callback may keep a reference to `bytes`. If the receiver
 * has opted in to coalescing, `bytes` may contain several datagrams that the kernel has joined.
 */
export type OnDatagram = (from: Address, bytes: Uint8Array) => void;

export interface Network {
  readonly address: Address;
  readonly acceptsSegments?: boolean;
  /** Whether the network honors `isMtuProbe` by disabling IP fragmentation. */
  readonly canForbidFragments?: boolean;
  /** Sends datagrams on a best-effort basis. They may be lost, and errors are not reported. */
  readonly send: (datagrams: readonly OutgoingDatagram[]) => void;
  /**
   * Sends a probe to test whether a process is listening at the address. The host must be an IP
   * address. If the port is open, nothing comes back. If the port is closed, the code that opened
   * this socket receives a "port closed" error.
   */
  readonly probePort?: (to: Address) => void;
  /**
   * Returns true if an embedded node is unreachable because it is still replaying its log. Only
   * links to embedded nodes implement this method.
   */
  readonly isNodeReplaying?: () => boolean;
  /** Closes the socket. No datagrams are received afterwards. */
  readonly close: () => void;
}

/**
 * Datagram sizes that are assumed to be safe by default. Streams probe for larger sizes
 * (protocol/stream/path-mtu.ts).
 */
export const datagramBytesDefault = {
  loopback: 60_000,
  /** Small enough for the minimum IPv6 MTU. */
  network: 1200,
} as const;

/** Returns the default datagram size for a cluster, given the addresses of all its nodes. */
export const defaultDatagramBytes = (addresses: Iterable<Address>): number =>
  [...addresses].every(({ host }) => isLoopback(host))
    ? datagramBytesDefault.loopback
    : datagramBytesDefault.network;

/**
 * Returns a client's datagram size for nodes that are not on loopback. A client that was given only
 * loopback addresses starts with the loopback size, which a network would have to fragment.
 */
export const remoteDatagramBytes = (givenBytes: number): number =>
  Math.min(givenBytes, datagramBytesDefault.network);
