/** What a sender may know about the way to another process (routes.ts). It does not repeat a message that is still being delivered. */

import type { Address } from "../../base/address.ts";
import { distantPast, type Millis, type NodeId, noDeadline } from "../../base/ids.ts";
import type { DatagramKind } from "../datagram.ts";
import { basicFeatures, type PeerFeatures } from "../peer-features.ts";
import { streamLimits } from "./packets.ts";

export type Route = {
  readonly features: PeerFeatures;
  /** Whether messages arrive in order. If not, one above `wholeBytesMax` can also arrive twice. */
  readonly keepsOrder: boolean;
  /** The largest message that the other process accepts. */
  readonly messageBytesMax: number;
  /** A larger message is split into chunks, which is slow. */
  readonly wholeBytesMax: number;
  /** A sender should not have more bytes on their way. */
  readonly windowBytes: number;
  /** From here on, chunks do not count. Bytes that have not arrived, and those of them that were not sent yet. */
  readonly pendingBytes: number;
  readonly unsentBytes: number;
  /** `streamedAt` of the oldest message that has not arrived; `noDeadline` if all have. */
  readonly pendingSince: Millis;
  /** When the other process last acknowledged new bytes, and when new bytes last arrived from it. */
  readonly acknowledgedAt: Millis;
  readonly receivedAt: Millis;
  /** A time within which an acknowledgement usually arrives. */
  readonly timeoutMs: number;
  /** The size of the message that arrives now, or that arrived last. */
  readonly receivingBytes: number;
  /** Whether the bytes that arrived last can belong to a message of this kind. */
  mayBeReceiving(kind: DatagramKind): boolean;
  /**
   * Removes the messages of which nothing was sent yet. The others wait until the other process is heard again, or gets a
   * further message: probes to a dead one cause ICMP errors, which a client cannot tell from those of another node.
   */
  cancelUnsent(): void;
};

/** Returns null if there is no open channel to the destination. */
export type StreamTo = (to: Address, receiver: NodeId | 0) => Route | "first-release" | null;

/** A stream that has not been used. */
export const idleRoute = (windowBytes: number): Route => ({
  features: basicFeatures,
  keepsOrder: true,
  messageBytesMax: streamLimits.messageBytesMax,
  wholeBytesMax: streamLimits.messageBytesMax,
  windowBytes,
  pendingBytes: 0,
  unsentBytes: 0,
  pendingSince: noDeadline,
  acknowledgedAt: distantPast,
  receivedAt: distantPast,
  timeoutMs: 0,
  receivingBytes: 0,
  mayBeReceiving: () => false,
  cancelUnsent: () => {},
});

export const smallBatchBytes = 16 << 10;

/** Moves the batches of small requests or responses before those with large ones. */
export const smallFirst = (batches: readonly Uint8Array[]): readonly Uint8Array[] =>
  batches.length === 1
    ? batches
    : batches.toSorted(
        (a, b) => Number(a.length > smallBatchBytes) - Number(b.length > smallBatchBytes),
      );
