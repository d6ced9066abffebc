/** What the users of a stream may know about it. They do not repeat a message that the stream is still delivering. */
import type { Address } from "../../base/address.ts";
import { distantPast, type Millis, type NodeId, noDeadline } from "../../base/ids.ts";
import type { DatagramKind } from "../datagram.ts";

export type StreamStatus = {
  /** Bytes that have not arrived, and those of them that were not sent yet. */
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

/** Returns null if there is no open channel to the destination, or if the other process has a release without streams. */
export type StreamTo = (to: Address, receiver: NodeId | 0) => StreamStatus | null;

export const unusedStream: StreamStatus = {
  pendingBytes: 0,
  unsentBytes: 0,
  pendingSince: noDeadline,
  acknowledgedAt: distantPast,
  receivedAt: distantPast,
  timeoutMs: 0,
  receivingBytes: 0,
  mayBeReceiving: () => false,
  cancelUnsent: () => {},
};

export const smallBatchBytes = 16 << 10;

/**
 * The size of the batches in which small requests or responses travel. One batch in the stream costs less than several
 * datagrams. But small messages must not wait behind large ones, so they use datagrams while the stream has a backlog.
 */
export const batchBytesFor = (stream: StreamStatus | null, datagramBodyBytes: number): number =>
  stream === null || stream.unsentBytes > 0
    ? datagramBodyBytes
    : Math.max(datagramBodyBytes, smallBatchBytes);

/** Moves the batches of small requests or responses before those with large ones. */
export const smallFirst = (batches: readonly Uint8Array[]): readonly Uint8Array[] =>
  batches.length === 1
    ? batches
    : batches.toSorted(
        (a, b) => Number(a.length > smallBatchBytes) - Number(b.length > smallBatchBytes),
      );
