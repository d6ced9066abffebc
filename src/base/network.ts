/**
 * The datagram interface. platform/udp-socket.ts implements it with UDP, simulator/network.ts with a simulated network.
 * Datagrams may be lost, duplicated, delayed and reordered, but they arrive unchanged.
 */
import { type Address, isLoopback } from "./address.ts";

export type OutgoingDatagram = {
  readonly to: Address;
  readonly bytes: Uint8Array;
  /** The receiver has not proven that it has a key. The datagram is not sent while many others wait in the send buffer. */
  readonly isForUnauthenticated?: true;
  /** `bytes` are several datagrams of this size; the last can be shorter. Only for a network with `acceptsSegments`. */
  readonly segmentBytes?: number;
  /** It tests the MTU of the path, so IP must not fragment it. */
  readonly isMtuProbe?: true;
};

/** A datagram of this length only probes the port. The receiver ignores it. */
export const portProbeBytes = 1;

/** How many datagrams, and bytes, Linux sends with one system call (`UDP_SEGMENT`). */
export const segmentLimits = { countMax: 64, bytesMax: 65_000 } as const;

export function splitSegments({ to, bytes, segmentBytes }: OutgoingDatagram): OutgoingDatagram[] {
  const datagrams: OutgoingDatagram[] = [];
  const size = segmentBytes ?? bytes.length;
  for (let at = 0; at < bytes.length; at += size)
    datagrams.push({ to, bytes: bytes.subarray(at, at + size) });
  return datagrams;
}

/** The receiver may keep `bytes`. If it has asked for that, they can be several datagrams, which the kernel has joined. */
export type OnDatagram = (from: Address, bytes: Uint8Array) => void;

export interface Network {
  readonly address: Address;
  readonly acceptsSegments?: boolean;
  /** Whether it obeys `isMtuProbe`. */
  readonly canForbidFragments?: boolean;
  /** Does not report errors. The datagrams may be lost. */
  readonly send: (datagrams: readonly OutgoingDatagram[]) => void;
  /** Asks whether a process listens at the numeric address. The answer, if any, is a refusal, which goes to the socket's owner. */
  readonly probePort?: (to: Address) => void;
  /** For the link to an embedded node: whether it is missing because that node still replays its log. */
  readonly isNodeReplaying?: () => boolean;
  /** No datagram is received after this call. */
  readonly close: () => void;
}

/** The size of datagrams that is assumed to work by default. Streams try larger ones (protocol/stream/path-mtu.ts). */
export const datagramBytesDefault = {
  loopback: 60_000,
  /** Fits the smallest MTU of IPv6. */
  network: 1200,
} as const;

/** `addresses` are those of all nodes. */
export const defaultDatagramBytes = (addresses: Iterable<Address>): number =>
  [...addresses].every(({ host }) => isLoopback(host))
    ? datagramBytesDefault.loopback
    : datagramBytesDefault.network;
