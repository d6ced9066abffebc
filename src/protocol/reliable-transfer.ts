/**
 * Sends and receives messages that are larger than a datagram, if the other process has a release without streams
 * (stream/streams.ts), or no channel to it is open yet. They are split into chunks, which are acknowledged and
 * sent again one by one. Each endpoint has one ReliableTransfer per group (peer, client); chunks of the two groups are
 * different kinds of datagram, authenticated with different keys.
 *
 * Each message is delivered once and intact, or not at all, even if chunks are lost, duplicated or reordered. Messages
 * may overtake each other and other datagrams. The sender does not learn whether a message was processed: for that, the
 * receiver must send a response. Transfer ids start at a random number, so that a transfer from before a restart is not
 * confused with a new one.
 *
 * Usage: pass every received datagram to `receive`. After every call, and when `nextDeadline()` has come, call
 * `drainDatagrams()` and send what it returns.
 */

import { assert } from "../base/assert.ts";
import { crc32 } from "../base/checksum.ts";
import { addMs, idLimits, type Millis, millis, minTime, noDeadline } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import {
  codeOfKind,
  type DatagramGroup,
  type DatagramKind,
  groupOfKind,
  kindOfCode,
} from "./datagram.ts";
import { headerBytesMax } from "./messagepack.ts";
import {
  array,
  bytes,
  integer,
  positive,
  Schema,
  struct,
  uint,
  uint32,
  type ValueOf,
} from "./schema.ts";
import { streamLimits } from "./stream/packets.ts";

export const transferLimits = {
  messageBytesMax: streamLimits.messageBytesMax,
  /** The first releases drop a longer message. */
  firstReleaseBytesMax: (1 << 20) + (1 << 17),
  chunksMax: 0xffff,
  /** Chunks after the first gap that one ack contains. */
  selectiveAcksMax: 64,
} as const;

export const senderLimits = {
  /** Unacknowledged chunks, and their bytes, per destination. */
  windowChunks: 16,
  windowBytes: 192 << 10,
  /** Chunks, and their bytes, per call of drainDatagrams, to all destinations together. */
  burstChunks: 64,
  burstBytes: 512 << 10,
  /** Destinations with transfers that have not ended. Each turn looks at all of them. */
  destinationsMax: 1024,
  /** Transfers that have not ended, per destination and in total. */
  transfersPerDestinationMax: 16,
  bytesPerDestinationMax: 8 << 20,
  bytesMax: 64 << 20,
} as const;

export const senderTiming = {
  /** Retransmission timeout before the round trip time is known, and its limits afterwards. */
  firstTimeoutMs: 200,
  timeoutMsMin: 50,
  timeoutMsMax: 500,
  /** If no new chunk is acknowledged for this long, the receiver is considered unreachable. */
  silenceMsMax: 10_000,
  /** Total time limit of a transfer. After it, the requester has retried. */
  transferMsMax: 60_000,
} as const;

export const receiverLimits = {
  /** Incomplete messages and their bytes, per sender and in total. */
  messagesPerSenderMax: 4,
  bytesPerSenderMax: 10 << 20,
  messagesMax: 256,
  bytesMax: 64 << 20,
  /** Completed messages that are remembered, so that a late duplicate is not delivered again. */
  completedMax: 16_384,
} as const;

export const receiverTiming = {
  /** An incomplete message without a new chunk for this long is discarded. By then, its sender has timed out. */
  idleMsMax: 15_000,
  /** If memory is exhausted, a message without a new chunk for this long may be discarded for a new one. */
  evictableAfterMs: 1_000,
  rememberCompletedMs: 30_000,
  cleanupIntervalMs: 5_000,
} as const;

assert(
  senderTiming.silenceMsMax >= 20 * senderTiming.timeoutMsMax,
  "a chunk is sent at least 20 times before its receiver is considered unreachable",
);
assert(
  receiverLimits.bytesPerSenderMax >= 2 * transferLimits.messageBytesMax,
  "the largest message fits beside one that its sender has abandoned",
);

export const chunkSchema = struct({
  /** Unique among the transfers of the sender. */
  transferId: uint,
  /** Kind and length of the complete message, and its crc32. */
  kind: new Schema<DatagramKind>(codeOfKind, (field) =>
    typeof field === "number" ? (kindOfCode(field) ?? undefined) : undefined,
  ),
  totalBytes: integer(1, transferLimits.messageBytesMax),
  checksum: uint32,
  /** Length of every chunk except the last. */
  chunkSize: positive,
  /** Position of this chunk, from 0. */
  index: uint,
  bytes: bytes(Number.POSITIVE_INFINITY),
}).where((chunk) => {
  const { totalBytes, chunkSize, index } = chunk;
  const count = chunkCount(chunk);
  if (count > transferLimits.chunksMax || index >= count) return false;
  return chunk.bytes.length === Math.min(chunkSize, totalBytes - index * chunkSize);
});
export type Chunk = ValueOf<typeof chunkSchema>;

export const chunkAckSchema = struct({
  transferId: uint,
  /** All chunks with a lower index have arrived. */
  cumulativeAck: uint,
  /** Indexes of other chunks that have arrived. */
  selectiveAcks: array(uint, transferLimits.selectiveAcksMax),
});
type ChunkAck = ValueOf<typeof chunkAckSchema>;

/** Largest size of a chunk message without its bytes. */
const chunkHeaderBytesMax =
  headerBytesMax.array + 6 * headerBytesMax.number + headerBytesMax.binary;

const chunkCount = (sizes: { readonly totalBytes: number; readonly chunkSize: number }): number =>
  Math.ceil(sizes.totalBytes / sizes.chunkSize);

export type TransferMessage = { readonly kind: DatagramKind; readonly body: Uint8Array };

/** The caller adds the datagram header and sends it. */
export type TransferDatagram<To> = TransferMessage & { readonly to: To };

export type ReceiveResult =
  /** The datagram contained a complete message, or the last missing chunk of one. */
  | { readonly kind: "message"; readonly message: TransferMessage }
  /** A chunk or an ack was accepted. There is nothing to deliver yet. */
  | { readonly kind: "incomplete" }
  /** The datagram is malformed or inconsistent, or there is no memory for its message. */
  | { readonly kind: "dropped" };

const incomplete: ReceiveResult = { kind: "incomplete" };
const dropped: ReceiveResult = { kind: "dropped" };
const noDatagrams: readonly TransferDatagram<never>[] = [];

/** `Peer` identifies the other endpoint: a node id, or an address as text. */
export class ReliableTransfer<Peer extends string | number> {
  readonly #chunkKind: DatagramKind;
  readonly #ackKind: DatagramKind;
  readonly #group: DatagramGroup;
  readonly #chunkSize: number;
  /** Transfers by destination. The first one of each is active. A destination without transfers is deleted. */
  readonly #outgoing = new Map<Peer, OutgoingMessage[]>();
  #nextTransferId: number;
  /** Received messages by sender and transfer id. */
  readonly #incomplete = new Map<string, IncomingMessage<Peer>>();
  /** Ordered by time of completion. */
  readonly #completed = new Map<string, CompletedMessage>();
  /** Messages with chunks that were received and not acknowledged yet, by sender and transfer id. */
  readonly #pendingAcks = new Map<string, { readonly to: Peer; readonly transferId: number }>();
  #nextCleanupAt: Millis = noDeadline;

  /** `chunkBodyBytes` is the largest body of a datagram: bodyBytesMax (datagram.ts). */
  constructor(options: {
    readonly group: DatagramGroup;
    readonly chunkBodyBytes: number;
    readonly random: Random;
  }) {
    this.#group = options.group;
    this.#chunkKind = `${options.group}-chunk`;
    this.#ackKind = `${options.group}-chunk-ack`;
    this.#chunkSize = options.chunkBodyBytes - chunkHeaderBytesMax;
    this.#nextTransferId = options.random.below(idLimits.uint48Max);
    assert(
      this.#chunkSize * transferLimits.chunksMax >= transferLimits.messageBytesMax,
      "the largest message fits into the largest number of chunks",
    );
  }

  /** Queues a message. Its body is not copied and must not change until the transfer has ended. */
  enqueue(to: Peer, message: TransferMessage): "queued" | "refused" {
    const { kind, body } = message;
    assert(
      this.#isTransferable(kind),
      "the message belongs to this group and is not itself a chunk",
    );
    assert(body.length > 0, "the body is not empty");
    const transfers = this.#outgoing.get(to) ?? [];
    const isFull =
      (transfers.length === 0 && this.#outgoing.size >= senderLimits.destinationsMax) ||
      transfers.length >= senderLimits.transfersPerDestinationMax ||
      totalBytes(transfers) + body.length > senderLimits.bytesPerDestinationMax ||
      totalBytes([...this.#outgoing.values()].flat()) + body.length > senderLimits.bytesMax;
    if (isFull || body.length > transferLimits.messageBytesMax) return "refused";
    transfers.push(new OutgoingMessage(this.#nextTransferId, message, this.#chunkSize));
    this.#nextTransferId = (this.#nextTransferId + 1) % idLimits.uint48Max;
    this.#outgoing.set(to, transfers);
    return "queued";
  }

  /** Number of transfers to this peer that have not ended. */
  pendingTo(to: Peer): number {
    return this.#outgoing.get(to)?.length ?? 0;
  }

  cancelAllTo(to: Peer): void {
    this.#outgoing.delete(to);
  }

  /** Handles a datagram of this group. Reassembled messages do not refer to `body`. */
  receive(from: Peer, { kind, body }: TransferMessage, now: Millis): ReceiveResult {
    if (kind === this.#chunkKind) {
      const chunk = chunkSchema.decode(body);
      return chunk === null || !this.#isTransferable(chunk.kind)
        ? dropped
        : this.#onChunk(from, chunk, now);
    }
    if (kind !== this.#ackKind) return { kind: "message", message: { kind, body } };
    const ack = chunkAckSchema.decode(body);
    if (ack === null) return dropped;
    const first = this.#outgoing.get(from)?.[0];
    if (first?.transferId === ack.transferId && first.onAck(ack, now)) this.#endFirst(from);
    return incomplete;
  }

  /** Whether a message of this kind is a chunk, or the acknowledgement of chunks. */
  isTransferKind(kind: DatagramKind): boolean {
    return kind === this.#chunkKind || kind === this.#ackKind;
  }

  /** Returns the datagrams to send now, acks first. The number of chunks per call is limited. */
  drainDatagrams(now: Millis): readonly TransferDatagram<Peer>[] {
    if (now >= this.#nextCleanupAt) this.#removeExpired(now);
    if (this.#pendingAcks.size + this.#outgoing.size === 0) return noDatagrams;
    const datagrams: TransferDatagram<Peer>[] = [];
    for (const [key, { to, transferId }] of this.#pendingAcks) {
      const ack = this.#completed.get(key)?.ack ?? this.#incomplete.get(key)?.createAck(transferId);
      if (ack !== undefined)
        datagrams.push({ to, kind: this.#ackKind, body: chunkAckSchema.encode(ack) });
    }
    this.#pendingAcks.clear();
    this.#drainChunksInto(datagrams, now);
    return datagrams;
  }

  /** Time of the next `drainDatagrams` call. It may be in the past. `noDeadline` if nothing is pending. */
  nextDeadline(): Millis {
    let deadline = this.#pendingAcks.size > 0 ? immediately : this.#nextCleanupAt;
    if (this.#outgoing.size === 0) return deadline;
    for (const [first] of this.#outgoing.values()) {
      deadline = minTime(deadline, first!.nextDeadline());
    }
    return deadline;
  }

  #isTransferable(kind: DatagramKind): boolean {
    return groupOfKind(kind) === this.#group && kind !== this.#chunkKind && kind !== this.#ackKind;
  }

  // Sending.

  #drainChunksInto(datagrams: TransferDatagram<Peer>[], now: Millis): void {
    for (const [to, [first]] of this.#outgoing) {
      const state = first!.checkTimeout(now);
      // All other transfers to a silent destination would time out too.
      if (state === "silent") this.cancelAllTo(to);
      else if (state === "expired") this.#endFirst(to);
    }
    const { burstChunks, burstBytes } = senderLimits;
    let budget = Math.min(burstChunks, Math.ceil(burstBytes / this.#chunkSize));
    for (const [to, transfers] of this.#outgoing) {
      if (budget === 0) return;
      const body = transfers[0]!.nextChunk(now);
      if (body === null) continue;
      datagrams.push({ to, kind: this.#chunkKind, body });
      budget--;
      // Destinations take turns: this one moves to the end, where the loop reaches it again.
      this.#outgoing.delete(to);
      this.#outgoing.set(to, transfers);
    }
  }

  #endFirst(to: Peer): void {
    const transfers = this.#outgoing.get(to);
    transfers?.shift();
    if (transfers?.length === 0) this.#outgoing.delete(to);
  }

  // Receiving.

  #onChunk(from: Peer, chunk: Chunk, now: Millis): ReceiveResult {
    const { transferId } = chunk;
    const key = `${transferId} ${from}`;
    if (!this.#completed.has(key)) {
      const message = this.#incomplete.get(key) ?? this.#startMessage(key, from, chunk, now);
      if (message === null || !message.addChunk(chunk, now)) return dropped;
      if (message.isComplete) {
        this.#incomplete.delete(key);
        if (!message.isIntact) return dropped;
        this.#remember(key, { transferId, cumulativeAck: message.count, selectiveAcks: [] }, now);
        this.#pendingAcks.set(key, { to: from, transferId });
        return { kind: "message", message: { kind: message.kind, body: message.body } };
      }
    }
    this.#pendingAcks.set(key, { to: from, transferId });
    return incomplete;
  }

  /** A sender with too many incomplete messages loses its own. Returns null if the memory is used by other senders. */
  #startMessage(key: string, from: Peer, chunk: Chunk, now: Millis): IncomingMessage<Peer> | null {
    const { messagesPerSenderMax, bytesPerSenderMax, messagesMax, bytesMax } = receiverLimits;
    const isFull = (messages: readonly IncomingMessage<Peer>[], countMax: number, max: number) =>
      messages.length >= countMax || totalBytes(messages) + chunk.totalBytes > max;
    const own = [...this.#incomplete.values()].filter((message) => message.from === from);
    own.sort((a, b) => a.progressAt - b.progressAt);
    while (isFull(own, messagesPerSenderMax, bytesPerSenderMax)) {
      this.#incomplete.delete(own.shift()!.key);
    }
    while (isFull([...this.#incomplete.values()], messagesMax, bytesMax)) {
      const stale = [...this.#incomplete.values()].find(
        ({ progressAt }) => now - progressAt >= receiverTiming.evictableAfterMs,
      );
      if (stale === undefined) return null;
      this.#incomplete.delete(stale.key);
    }
    const message = new IncomingMessage(key, from, chunk, now);
    this.#incomplete.set(key, message);
    this.#scheduleCleanup(now);
    return message;
  }

  #remember(key: string, ack: ChunkAck, now: Millis): void {
    const [oldest] = this.#completed.keys();
    if (this.#completed.size >= receiverLimits.completedMax) this.#completed.delete(oldest!);
    this.#completed.set(key, { ack, completedAt: now });
  }

  #scheduleCleanup(now: Millis): void {
    const at = addMs(now, receiverTiming.cleanupIntervalMs);
    this.#nextCleanupAt = minTime(this.#nextCleanupAt, at);
  }

  #removeExpired(now: Millis): void {
    for (const [key, { progressAt }] of this.#incomplete) {
      if (now - progressAt >= receiverTiming.idleMsMax) this.#incomplete.delete(key);
    }
    for (const [key, { completedAt }] of this.#completed) {
      if (now - completedAt < receiverTiming.rememberCompletedMs) break;
      this.#completed.delete(key);
    }
    this.#nextCleanupAt = noDeadline;
    if (this.#incomplete.size + this.#completed.size > 0) this.#scheduleCleanup(now);
  }
}

const totalBytes = (messages: readonly { readonly body: Uint8Array }[]): number =>
  messages.reduce((sum, { body }) => sum + body.length, 0);

type CompletedMessage = { readonly ack: ChunkAck; readonly completedAt: Millis };

/** Reassembles one message from its chunks, which may arrive in any order. */
class IncomingMessage<From> {
  readonly key: string;
  readonly from: From;
  readonly kind: DatagramKind;
  /** The message, with zeros in place of missing chunks. */
  readonly body: Uint8Array;
  readonly count: number;
  /** Time of the last new chunk. */
  progressAt: Millis;
  readonly #checksum: number;
  readonly #chunkSize: number;
  readonly #received = new Set<number>();
  /** All chunks with a lower index have arrived. */
  #cumulativeAck = 0;
  /** Indexes of the chunks that arrived since the last ack. */
  #receivedSinceAck: number[] = [];

  /** Takes the sizes from any chunk of the message. Does not add the chunk. */
  constructor(key: string, from: From, chunk: Chunk, now: Millis) {
    this.key = key;
    this.from = from;
    this.kind = chunk.kind;
    this.body = new Uint8Array(chunk.totalBytes);
    this.count = chunkCount(chunk);
    this.progressAt = now;
    this.#checksum = chunk.checksum;
    this.#chunkSize = chunk.chunkSize;
  }

  get isComplete(): boolean {
    return this.#received.size === this.count;
  }

  get isIntact(): boolean {
    return crc32(this.body) === this.#checksum;
  }

  /** Returns false if the chunk describes a different message than the first chunk did. */
  addChunk({ index, kind, checksum, totalBytes, chunkSize, bytes }: Chunk, now: Millis): boolean {
    if (kind !== this.kind || checksum !== this.#checksum) return false;
    if (totalBytes !== this.body.length || chunkSize !== this.#chunkSize) return false;
    if (this.#receivedSinceAck.length < transferLimits.selectiveAcksMax)
      this.#receivedSinceAck.push(index);
    if (this.#received.has(index)) return true;
    this.body.set(bytes, index * this.#chunkSize);
    this.#received.add(index);
    this.progressAt = now;
    while (this.#received.has(this.#cumulativeAck)) this.#cumulativeAck++;
    return true;
  }

  /** The selective acks contain only chunks that arrived since the last call. */
  createAck(transferId: number): ChunkAck {
    const cumulativeAck = this.#cumulativeAck;
    const selectiveAcks = this.#receivedSinceAck.filter((index) => index >= cumulativeAck);
    this.#receivedSinceAck = [];
    return { transferId, cumulativeAck, selectiveAcks };
  }
}

/** A deadline that has passed. */
const immediately = millis(Number.NEGATIVE_INFINITY);

type InflightChunk = { readonly sentAt: Millis; retryAt: Millis; attempts: number };

/**
 * Sends one message in chunks. Every ack allows new chunks, so the receiver controls the rate. A chunk that is not
 * acknowledged in time is sent again, with exponential backoff.
 */
class OutgoingMessage {
  readonly transferId: number;
  readonly body: Uint8Array;
  readonly #kind: DatagramKind;
  readonly #chunkSize: number;
  /** Maximum number of unacknowledged chunks. */
  readonly #window: number;
  readonly #checksum: number;
  readonly #count: number;
  /** Lower chunks have been sent. Those that are not in `inFlight` are acknowledged. */
  #firstUnsent = 0;
  readonly #inFlight = new Map<number, InflightChunk>();
  /** Time of the first chunk; `noDeadline` while the transfer is queued. */
  #startedAt: Millis = noDeadline;
  /** Time of the last ack of a new chunk. */
  #progressAt: Millis = noDeadline;
  /** Smoothed round trip time. null until the first ack of a chunk that was sent only once. */
  #roundTripMs: number | null = null;

  constructor(transferId: number, { kind, body }: TransferMessage, chunkSize: number) {
    const { windowChunks, windowBytes } = senderLimits;
    this.transferId = transferId;
    this.body = body;
    this.#kind = kind;
    this.#chunkSize = chunkSize;
    this.#window = Math.max(2, Math.min(windowChunks, Math.floor(windowBytes / chunkSize)));
    this.#checksum = crc32(body);
    this.#count = chunkCount({ totalBytes: body.length, chunkSize });
  }

  /** Returns the body of the next chunk to send, or null if nothing is due. */
  nextChunk(now: Millis): Uint8Array | null {
    for (const [index, chunk] of this.#inFlight) {
      if (chunk.retryAt > now) continue;
      chunk.attempts++;
      chunk.retryAt = addMs(now, this.#timeoutMs(chunk.attempts));
      return this.#encodeChunkAt(index);
    }
    if (!this.#canSendNew()) return null;
    if (this.#startedAt === noDeadline) {
      this.#startedAt = now;
      this.#progressAt = now;
    }
    const index = this.#firstUnsent++;
    const retryAt = addMs(now, this.#timeoutMs(1));
    this.#inFlight.set(index, { sentAt: now, retryAt, attempts: 1 });
    return this.#encodeChunkAt(index);
  }

  /** Returns whether the whole message has been delivered. */
  onAck(ack: ChunkAck, now: Millis): boolean {
    if (ack.cumulativeAck >= this.#count) return true;
    for (const [index, chunk] of this.#inFlight) {
      if (index >= ack.cumulativeAck && !ack.selectiveAcks.includes(index)) continue;
      this.#inFlight.delete(index);
      this.#progressAt = now;
      if (chunk.attempts === 1) this.#updateRoundTrip(now - chunk.sentAt);
    }
    // All chunks are acknowledged but the message is not: the receiver restarted and lost the first chunks. Send all
    // of them again.
    if (this.#firstUnsent === this.#count && this.#inFlight.size === 0) this.#firstUnsent = 0;
    return false;
  }

  /** "silent": the receiver is unreachable. "expired": the transfer takes too long. */
  checkTimeout(now: Millis): "active" | "silent" | "expired" {
    if (this.#startedAt === noDeadline) return "active";
    if (now - this.#progressAt >= senderTiming.silenceMsMax) return "silent";
    return now - this.#startedAt >= senderTiming.transferMsMax ? "expired" : "active";
  }

  /** Time at which `nextChunk` returns a chunk. It may be in the past. */
  nextDeadline(): Millis {
    if (this.#canSendNew()) return immediately;
    let deadline = noDeadline;
    for (const { retryAt } of this.#inFlight.values()) deadline = minTime(deadline, retryAt);
    return deadline;
  }

  #canSendNew(): boolean {
    return this.#firstUnsent < this.#count && this.#inFlight.size < this.#window;
  }

  #encodeChunkAt(index: number): Uint8Array {
    const chunkSize = this.#chunkSize;
    return chunkSchema.encode({
      transferId: this.transferId,
      kind: this.#kind,
      totalBytes: this.body.length,
      checksum: this.#checksum,
      chunkSize,
      index,
      bytes: this.body.subarray(index * chunkSize, (index + 1) * chunkSize),
    });
  }

  #updateRoundTrip(sampleMs: number): void {
    const previous = this.#roundTripMs;
    this.#roundTripMs = previous === null ? sampleMs : (7 * previous + sampleMs) / 8;
  }

  #timeoutMs(attempts: number): number {
    const { firstTimeoutMs, timeoutMsMin, timeoutMsMax } = senderTiming;
    const previous = this.#roundTripMs;
    const first = previous === null ? firstTimeoutMs : Math.max(timeoutMsMin, 3 * previous);
    return Math.min(timeoutMsMax, Math.ceil(first) * 2 ** (attempts - 1));
  }
}
