/**
 * Defines the datagram format and the kinds of messages that datagrams carry. Encryption and
 * decryption are done in secure-channels.ts.
 *
 * ```
 * DATAGRAM, version 1. All integers are little-endian.
 *    0  u16  magic 0x4252 (the bytes "RB")
 *    2  u8   version 1
 *    3  u8   kind (see `codes`): below 0x80 between servers, from 0x80 between clients and servers
 *    4  u48  channel ID
 *   10  u32  datagram number, counted from 1 for each channel ID and direction
 *   14       body, MessagePack, encrypted with AES-256-GCM
 *   end-16   authentication tag
 * ```
 *
 * The channel ID selects the key, and the version, kind and number form the cipher's nonce, so the
 * tag also authenticates the header. A channel's keys are specific to one pair of processes, so a
 * datagram does not need to name its cluster, sender or receiver. The first three bytes have the
 * same meaning in every version.
 */

import type { Address } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { readU16, writeU16, writeU32, writeU48 } from "../base/little-endian.ts";
import type { KeyInfo } from "../machine/access.ts";
import { cipherNonceBytes, cipherTagBytes, type Role } from "./encryption.ts";

export const datagramVersion = 1;
export const datagramMagic = 0x4252;

export const datagramLimits = {
  headerBytes: 14,
  tagBytes: cipherTagBytes,
  /** Largest UDP payload over IPv4. */
  datagramBytesMax: 65_507,
} as const;

/**
 * Returns a datagram's AES-GCM nonce. In terms of the Noise protocol, the datagram is a transport
 * message with the nonce `version * 2^40 + kind * 2^32 + number`, which is encoded as 12 big-endian
 * bytes. This nonce is unrelated to the handshake nonce. The returned array is reused and stays
 * valid only until the next call.
 */
export function nonceIn(datagram: Uint8Array, at = 0): Uint8Array {
  sharedNonce[6] = datagram[at + 2]!;
  sharedNonce[7] = datagram[at + 3]!;
  for (let byte = 0; byte < 4; byte++) sharedNonce[11 - byte] = datagram[at + 10 + byte]!;
  return sharedNonce;
}

const sharedNonce = new Uint8Array(cipherNonceBytes);

export function writeHeader(bytes: Uint8Array, code: number, id: number, number: number): void {
  writeU16(bytes, 0, datagramMagic);
  bytes[2] = datagramVersion;
  bytes[3] = code;
  writeU48(bytes, 4, id);
  writeU32(bytes, 10, number);
}

/** Returns the largest body size that fits in a datagram of the given size. */
export const bodyBytesMax = (datagramBytes: number): number =>
  Math.min(datagramBytes, datagramLimits.datagramBytesMax) -
  datagramLimits.headerBytes -
  datagramLimits.tagBytes;

/**
 * Messages between servers belong to the "peer" group, and messages between clients and servers to
 * the "client" group. A channel carries messages of only one group, so a client cannot forge a Raft
 * message.
 */
export type DatagramGroup = "peer" | "client";

const firstClientCode = 0x80;

/**
 * The wire code of each message kind. Codes are never reused in any version, so the code of a
 * removed kind must stay unassigned. These are 0x10, 0x11, 0x90 and 0x91.
 */
const codes = {
  "pre-vote-request": 0x01,
  "pre-vote-response": 0x02,
  "vote-request": 0x03,
  "vote-response": 0x04,
  "append-request": 0x05,
  "append-response": 0x06,
  heartbeat: 0x07,
  "heartbeat-response": 0x08,
  "timeout-now": 0x09,
  "snapshot-request": 0x0a,
  "snapshot-response": 0x0b,
  "read-index-request": 0x0c,
  "read-index-response": 0x0d,
  "store-hash": 0x0e,
  "identity-exchange": 0x0f,
  "repair-request": 0x12,
  "repair-response": 0x13,
  "link-probe": 0x14,
  "client-address": 0x15,
  "level-exchange": 0x16,
  "request-batch": 0x81,
  "response-batch": 0x82,
  "status-request": 0x83,
  "status-response": 0x84,
  "admin-request": 0x89,
  "admin-response": 0x8a,
  "watch-request": 0x85,
  "watch-events": 0x86,
  "watch-end": 0x87,
  "watch-cancel": 0x88,
  "activity-request": 0x8b,
  "activity-response": 0x8c,
  "watch-filters": 0x8d,
  "backup-request": 0x8e,
  "backup-response": 0x8f,
  "watch-part": 0x92,
  "stop-notice": 0x93,
} as const;

export type DatagramKind = keyof typeof codes;

export const datagramKinds = Object.keys(codes) as readonly DatagramKind[];

const kindsByCode = new Map<number, DatagramKind>(datagramKinds.map((kind) => [codes[kind], kind]));
assert(kindsByCode.size === datagramKinds.length, "every datagram kind has a code of its own");

export const codeOfKind = (kind: DatagramKind): number => codes[kind];

/** Returns the message kind for a wire code, or null if this release does not know the code. */
export const kindOfCode = (code: number): DatagramKind | null => kindsByCode.get(code) ?? null;

export const groupOfKind = (kind: DatagramKind): DatagramGroup =>
  codes[kind] < firstClientCode ? "peer" : "client";

/**
 * Wire codes of the datagrams that carry a stream, on both peer and client channels. The kinds of
 * the messages inside a stream are encrypted.
 */
export const streamCodes = { stream: 0xf6, "stream-ack": 0xf7 } as const;

/** The kind of a datagram as it appears in the unencrypted header. */
export type VisibleKind = DatagramKind | keyof typeof streamCodes;

/**
 * Returns a datagram's kind without decrypting it. Returns null for handshake messages and unknown
 * kinds.
 */
export function kindOfDatagram(datagram: Uint8Array): VisibleKind | null {
  if (datagram.length <= 3 || readU16(datagram, 0) !== datagramMagic) return null;
  const code = datagram[3]!;
  if (code === streamCodes.stream) return "stream";
  return code === streamCodes["stream-ack"] ? "stream-ack" : kindOfCode(code);
}

/** Identifies a server or client process. */
export type Endpoint = {
  /** The cluster ID, or 0 for a client that does not know it. */
  readonly cluster: number;
  /** The node ID, or 0 for a client. */
  readonly node: NodeId | 0;
  /** A random number that identifies a server's data folder or a client's process. */
  readonly incarnation: number;
};

/** The process at the other end of a channel, and the key with which it opened the channel. */
export type Sender = Endpoint &
  (
    | { readonly role: "peer" }
    | { readonly role: Exclude<Role, "peer"> }
    | { readonly role: "named"; readonly keyInfo: KeyInfo }
  );

/**
 * A decrypted datagram, or a message received through a stream. The channel has authenticated its
 * sender. The transport that decodes it frees the body.
 */
export type ReceivedDatagram = {
  readonly from: Address;
  readonly sender: Sender;
  readonly kind: DatagramKind;
  readonly body: Uint8Array;
  /** Set if the message arrived through the channel's stream. */
  readonly isStreamed?: true;
};

/** A message without its sender. */
export type EncodedMessage = Pick<ReceivedDatagram, "kind" | "body">;

export type DatagramToSend = {
  readonly to: Address;
  /**
   * The ID of the node that is expected at address `to`. The datagram is not sent if a different
   * node is at that address. The value is 0 if the receiver is a client, or if any node is
   * acceptable.
   */
  readonly receiver: NodeId | 0;
  /** If set, the datagram is sent only if the receiving node belongs to this cluster. */
  readonly cluster?: number;
  readonly kind: DatagramKind;
  readonly body: Uint8Array;
  /**
   * Set this field to the current time to send the message through the channel's stream
   * (stream/streams.ts). `Route.pendingSince` reports this time as long as the message is the
   * oldest undelivered message in the stream.
   *
   * A streamed message may be larger than a datagram. The stream owns its body and frees it, so the
   * same body must not be sent twice.
   */
  readonly streamedAt?: Millis | undefined;
  /**
   * Set for a streamed message that could not be produced again. It is queued even if other messages
   * have filled the stream, up to `streamLimits.reserveFactor` times the usual limits.
   */
  readonly usesReserve?: boolean | undefined;
};

/**
 * Datagrams shorter than this bypass the shared buffer, because the runtime allocates small arrays
 * cheaply.
 */
const pooledBytesMin = 1000;
const initialBytes = 1 << 13;
const bytesMax = 1 << 20;

/**
 * A buffer for the datagrams produced in one event loop iteration. The next iteration reuses the
 * buffer, because by then all of those datagrams have been sent. Without this reuse, a busy leader
 * would allocate megabytes per second.
 */
export class SendBuffer {
  #bytes = new Uint8Array(0);
  #used = 0;
  #isInUse = false;

  /**
   * Returns a writable buffer of `length` bytes. After `endTurn` has been called, the next
   * `allocate` call may reuse the buffer's memory.
   */
  allocate(length: number): Uint8Array {
    if (length < pooledBytesMin) return new Uint8Array(length);
    if (!this.#isInUse) this.#startTurn();
    const from = this.#used;
    this.#used += length;
    // The shared buffer is full, so allocate a separate array. The shared buffer will be enlarged
    // for the next event loop iteration.
    if (this.#used > this.#bytes.length) return new Uint8Array(length);
    return this.#bytes.subarray(from, this.#used);
  }

  endTurn(): void {
    this.#isInUse = false;
  }

  #startTurn(): void {
    this.#isInUse = true;
    if (this.#used > this.#bytes.length && this.#bytes.length < bytesMax) {
      let length = Math.max(initialBytes, this.#bytes.length);
      while (length < this.#used && length < bytesMax) length *= 2;
      this.#bytes = new Uint8Array(length);
    }
    this.#used = 0;
  }
}
