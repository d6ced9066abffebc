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
};

/** The receiver may keep `bytes`. */
export type OnDatagram = (from: Address, bytes: Uint8Array) => void;

export interface Network {
  readonly address: Address;
  /** Does not report errors. The datagrams may be lost. */
  readonly send: (datagrams: readonly OutgoingDatagram[]) => void;
  /** No datagram is received after this call. */
  readonly close: () => void;
}

/** Default size limit of datagrams between the nodes, and between clients and nodes. */
export const datagramBytesDefault = {
  loopback: 60_000,
  /** Fits into one Ethernet frame. */
  network: 1200,
} as const;

/** `addresses` are those of all nodes. */
export const defaultDatagramBytes = (addresses: Iterable<Address>): number =>
  [...addresses].every(({ host }) => isLoopback(host))
    ? datagramBytesDefault.loopback
    : datagramBytesDefault.network;
