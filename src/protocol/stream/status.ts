/**
 * The state of the route to another process, as seen by code that sends messages (see routes.ts).
 * Senders use it to avoid resending a message that is still being delivered.
 */

import type { Address } from "../../base/address.ts";
import { distantPast, type Millis, type NodeId, noDeadline } from "../../base/ids.ts";
import type { DatagramKind } from "../datagram.ts";
import { streamLimits } from "./packets.ts";

export type Route = {
  /** The maximum number of undelivered bytes that a sender should have outstanding. */
  readonly windowBytes: number;
  /**
   * The number of bytes that have not been delivered yet. `unsentBytes` counts the undelivered
   * bytes that have not even been sent.
   */
  readonly pendingBytes: number;
  readonly unsentBytes: number;
  /**
   * The `streamedAt` time of the oldest undelivered message, or `noDeadline` if all have been
   * delivered.
   */
  readonly pendingSince: Millis;
  /**
   * Since when the stream has waited for an acknowledgement without getting any, or `noDeadline` if
   * it has nothing to deliver.
   */
  readonly unacknowledgedSince: Millis;
  /**
   * When the other process last acknowledged new bytes. `receivedAt` is when new bytes last arrived
   * from it.
   */
  readonly acknowledgedAt: Millis;
  readonly receivedAt: Millis;
  /** The time within which an acknowledgement normally arrives. */
  readonly timeoutMs: number;
  /**
   * Size in bytes of the message that is currently arriving. Between messages, this is the size of
   * the previous message.
   */
  readonly receivingBytes: number;
  /** Returns true if the most recently received bytes could belong to a message of this kind. */
  mayBeReceiving(kind: DatagramKind): boolean;
  /**
   * Drops the queued messages that we have not started to send, and pauses the rest. Sending
   * resumes when we hear from the remote process again or queue another message for it.
   *
   * If the stream were not paused, it would keep probing a process that may be dead. The probes
   * would cause ICMP errors, and a client cannot tell which node an ICMP error came from.
   */
  cancelUnsent(): void;
};

/** Returns the `Route` to a destination, whether or not a channel to it is open. */
export type StreamTo = (to: Address, receiver: NodeId | 0) => Route;

/** Returns the route state of a stream that has not been used yet. */
export const idleRoute = (windowBytes: number): Route => ({
  windowBytes,
  pendingBytes: 0,
  unsentBytes: 0,
  pendingSince: noDeadline,
  unacknowledgedSince: noDeadline,
  acknowledgedAt: distantPast,
  receivedAt: distantPast,
  timeoutMs: 0,
  receivingBytes: 0,
  mayBeReceiving: () => false,
  cancelUnsent: () => {},
});

/**
 * The initial route state of peer and client streams, before their first use. The send window is
 * only half of `pendingBytesMax`. The other half is headroom, because the last message sent may
 * overshoot the window, and some messages ignore the window altogether.
 */
export const unusedStreams = {
  peer: idleRoute(streamLimits.pendingBytesMax.peer / 2),
  client: idleRoute(streamLimits.pendingBytesMax.client / 2),
} as const;

export const smallBatchBytes = 16 << 10;

/**
 * Reorders batches of requests or responses so that the small batches come before the large ones.
 */
export const smallFirst = (batches: readonly Uint8Array[]): readonly Uint8Array[] =>
  batches.length === 1
    ? batches
    : batches.toSorted(
        (a, b) => Number(a.length > smallBatchBytes) - Number(b.length > smallBatchBytes),
      );
