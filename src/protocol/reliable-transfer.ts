/**
 * Transfers messages that are larger than a datagram when no stream (stream/streams.ts) is
 * available. There is no stream if the remote process runs a release without streams, or if no
 * channel to that process is open yet. A message is split into chunks, which are acknowledged and
 * retransmitted individually. Each endpoint has one ReliableTransfer for peer messages and one for
 * client messages. These two groups use different datagram kinds and are authenticated with
 * different keys.
 *
 * A message is delivered once and intact, or not at all, even if chunks are lost, duplicated or
 * reordered. Messages may overtake each other and other datagrams. The sender is not told whether a
 * message was processed. If the sender needs to know, the receiver must send a response. Transfer
 * IDs start at a random number, so that a transfer from before a restart is not mistaken for a new
 * transfer.
 *
 * Pass every received datagram to `receive`. After calling any method, and whenever
 * `nextDeadline()` is reached, call `drainDatagrams()` and send the result.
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
  /**
   * Size of the largest message that the earliest releases of rusty-boat accept. They drop longer
   * messages.
   */
  firstReleaseBytesMax: (1 << 20) + (1 << 17),
  chunksMax: 0xffff,
  /**
   * Maximum number of chunks that one ack can list individually. An ack lists a chunk individually
   * if an earlier chunk is still missing.
   */
  selectiveAcksMax: 64,
} as const;

export const senderLimits = {
  /**
   * Maximum number of unacknowledged chunks per destination. `windowBytes` limits their total size.
   */
  windowChunks: 16,
  windowBytes: 192 << 10,
  /**
   * Maximum number of chunks per `drainDatagrams` call, across all destinations. `burstBytes`
   * limits their total size.
   */
  burstChunks: 64,
  burstBytes: 512 << 10,
  /**
   * Maximum number of destinations with unfinished transfers. The number is limited because every
   * `drainDatagrams` call iterates over all of them.
   */
  destinationsMax: 1024,
  /**
   * Maximum number of unfinished transfers per destination. The two fields below limit the size of
   * unfinished transfers, per destination and in total.
   */
  transfersPerDestinationMax: 16,
  bytesPerDestinationMax: 8 << 20,
  bytesMax: 64 << 20,
} as const;

export const senderTiming = {
  /**
   * The initial retransmission timeout, used until the round-trip time has been measured. After
   * that, the timeout stays between `timeoutMsMin` and `timeoutMsMax`.
   */
  firstTimeoutMs: 200,
  timeoutMsMin: 50,
  timeoutMsMax: 500,
  /** If no new chunk is acknowledged for this long, the receiver is considered unreachable. */
  silenceMsMax: 10_000,
  /** Time limit for a whole transfer. By then, the requester will have retried anyway. */
  transferMsMax: 60_000,
} as const;

export const receiverLimits = {
  /**
   * Maximum number of incomplete messages per sender. The fields below limit the bytes per sender,
   * and the number of messages and bytes across all senders.
   */
  messagesPerSenderMax: 4,
  bytesPerSenderMax: 10 << 20,
  messagesMax: 256,
  bytesMax: 64 << 20,
  /**
   * Maximum number of completed messages to remember, so that a late duplicate is not delivered
   * again.
   */
  completedMax: 16_384,
} as const;

export const receiverTiming = {
  /**
   * An incomplete message is discarded if no new chunk arrives for this long. By then, its sender
   * has timed out.
   */
  idleMsMax: 15_000,
  /**
   * When memory is exhausted, a message that has received no new chunk for this long may be evicted
   * to make room for a new message.
   */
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
  /** Identifies the transfer. It is unique per sender. */
  transferId: uint,
  /** The kind of the complete message. The next two fields are its length and CRC-32. */
  kind: new Schema<DatagramKind>(codeOfKind, (field) =>
    typeof field === "number" ? (kindOfCode(field) ?? undefined) : undefined,
  ),
  totalBytes: integer(1, transferLimits.messageBytesMax),
  checksum: uint32,
  /** Length of every chunk except the last. */
  chunkSize: positive,
  /** Zero-based position of this chunk in the message. */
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
  /** Indexes of chunks beyond `cumulativeAck` that have also arrived. */
  selectiveAcks: array(uint, transferLimits.selectiveAcksMax),
});
type ChunkAck = ValueOf<typeof chunkAckSchema>;

/** Maximum size of a chunk message, not counting its payload. */
const chunkHeaderBytesMax =
  headerBytesMax.array + 6 * headerBytesMax.number + headerBytesMax.binary;

const chunkCount = (sizes: { readonly totalBytes: number; readonly chunkSize: number }): number =>
  Math.ceil(sizes.totalBytes / sizes.chunkSize);

export type TransferMessage = { readonly kind: DatagramKind; readonly body: Uint8Array };

/** A chunk or ack to send. The caller adds the datagram header. */
export type TransferDatagram<To> = TransferMessage & { readonly to: To };

export type ReceiveResult =
  /** The datagram contained a complete message, or the last missing chunk of one. */
  | { readonly kind: "message"; readonly message: TransferMessage }
  /** The datagram was a valid chunk or ack, but there is no message to deliver yet. */
  | { readonly kind: "incomplete" }
  /** The datagram is malformed or inconsistent, or there is no memory for its message. */
  | { readonly kind: "dropped" };

const incomplete: ReceiveResult = { kind: "incomplete" };
const dropped: ReceiveResult = { kind: "dropped" };
const noDatagrams: readonly TransferDatagram<never>[] = [];

/**
 * Sends and receives large messages in chunks. `Peer` is the type that identifies the other
 * endpoint: a node ID or an address string.
 */
export class ReliableTransfer<Peer extends string | number> {
  readonly #chunkKind: DatagramKind;
  readonly #ackKind: DatagramKind;
  readonly #group: DatagramGroup;
  #chunkSize = 0;
  /**
   * Queued transfers by destination. Only the first in each queue is active, and empty queues are
   * removed.
   */
  readonly #outgoing = new Map<Peer, OutgoingMessage[]>();
  #nextTransferId: number;
  /** Partially received messages, keyed by sender and transfer ID. */
  readonly #incomplete = new Map<string, IncomingMessage<Peer>>();
  /** Recently completed messages, oldest first. */
  readonly #completed = new Map<string, CompletedMessage>();
  /**
   * Messages with received chunks that have not been acknowledged yet, keyed by sender and transfer
   * ID.
   */
  readonly #pendingAcks = new Map<string, { readonly to: Peer; readonly transferId: number }>();
  #nextCleanupAt: Millis = noDeadline;

  /**
   * `chunkBodyBytes` is the maximum body size of a datagram (see `bodyBytesMax` in datagram.ts).
   */
  constructor(options: {
    readonly group: DatagramGroup;
    readonly chunkBodyBytes: number;
    readonly random: Random;
  }) {
    this.#group = options.group;
    this.#chunkKind = `${options.group}-chunk`;
    this.#ackKind = `${options.group}-chunk-ack`;
    this.#nextTransferId = options.random.below(idLimits.uint48Max);
    this.setChunkBodyBytes(options.chunkBodyBytes);
  }

  /** Sets the size of the datagram bodies for messages that are queued from now on. */
  setChunkBodyBytes(bytes: number): void {
    this.#chunkSize = bytes - chunkHeaderBytesMax;
    assert(
      this.#chunkSize * transferLimits.chunksMax >= transferLimits.messageBytesMax,
      "the largest message fits into the largest number of chunks",
    );
  }

  /**
   * Queues a message, or returns "refused" if that would exceed a limit. The body is not copied, so
   * it must not change until the transfer has finished.
   */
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

  /** Returns the number of unfinished transfers to this peer. */
  pendingTo(to: Peer): number {
    return this.#outgoing.get(to)?.length ?? 0;
  }

  cancelAllTo(to: Peer): void {
    this.#outgoing.delete(to);
  }

  /**
   * Handles an incoming datagram that belongs to this instance's group (peer or client messages).
   * Reassembled messages do not share memory with `body`.
   */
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

  /** Returns true if this kind of message is a chunk or a chunk acknowledgement. */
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

  /**
   * Returns when `drainDatagrams` should be called next, which may be in the past. Returns
   * `noDeadline` if nothing is pending.
   */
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
      // Cancel every transfer to a silent destination, because the queued ones would time out too.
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
      // Serve the destinations round-robin. Moving the current destination to the end of the map
      // makes the loop visit it again after the other destinations.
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

  /**
   * Starts reassembling a new message. If the sender has reached the per-sender limits, this method
   * makes space by discarding that sender's least recently active messages. Returns null if all of
   * the memory is in use for messages that other senders are still transmitting.
   */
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
  /** When the last new chunk arrived. */
  progressAt: Millis;
  readonly #checksum: number;
  readonly #chunkSize: number;
  readonly #received = new Set<number>();
  /** All chunks with a lower index have arrived. */
  #cumulativeAck = 0;
  /** Indexes of the chunks that arrived since the last ack. */
  #receivedSinceAck: number[] = [];

  /**
   * Initializes the message from the metadata in any of its chunks. The chunk's data must be added
   * separately with `addChunk`.
   */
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

  /** Stores a chunk. Returns false if its metadata does not match the first chunk's. */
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

  /**
   * Builds an ack. Its selective acks list only the chunks that arrived since the previous call.
   */
  createAck(transferId: number): ChunkAck {
    const cumulativeAck = this.#cumulativeAck;
    const selectiveAcks = this.#receivedSinceAck.filter((index) => index >= cumulativeAck);
    this.#receivedSinceAck = [];
    return { transferId, cumulativeAck, selectiveAcks };
  }
}

/** A deadline that is always in the past. */
const immediately = millis(Number.NEGATIVE_INFINITY);

type InflightChunk = { readonly sentAt: Millis; retryAt: Millis; attempts: number };

/**
 * Sends one message in chunks. Each ack opens the window for more chunks, so the receiver controls
 * the rate. A chunk that is not acknowledged in time is retransmitted with exponential backoff.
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
  /**
   * Index of the first chunk that has not been sent. Earlier chunks are either in `#inFlight` or
   * acknowledged.
   */
  #firstUnsent = 0;
  readonly #inFlight = new Map<number, InflightChunk>();
  /** When the first chunk was sent, or `noDeadline` while the transfer is still queued. */
  #startedAt: Millis = noDeadline;
  /** The last time that an acknowledgement covered a new chunk. */
  #progressAt: Millis = noDeadline;
  /**
   * Smoothed round-trip time. Null until a chunk is acknowledged without having been retransmitted.
   */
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

  /** Processes an ack. Returns true if the whole message has been delivered. */
  onAck(ack: ChunkAck, now: Millis): boolean {
    if (ack.cumulativeAck >= this.#count) return true;
    for (const [index, chunk] of this.#inFlight) {
      if (index >= ack.cumulativeAck && !ack.selectiveAcks.includes(index)) continue;
      this.#inFlight.delete(index);
      this.#progressAt = now;
      if (chunk.attempts === 1) this.#updateRoundTrip(now - chunk.sentAt);
    }
    // Each chunk has been acknowledged at some point, yet the receiver still reports the message as
    // incomplete. The receiver must have restarted and lost the earlier chunks, so send all chunks
    // again.
    if (this.#firstUnsent === this.#count && this.#inFlight.size === 0) this.#firstUnsent = 0;
    return false;
  }

  /**
   * Returns "silent" if the receiver appears to be unreachable, "expired" if the transfer has
   * exceeded its time limit, and "active" otherwise.
   */
  checkTimeout(now: Millis): "active" | "silent" | "expired" {
    if (this.#startedAt === noDeadline) return "active";
    if (now - this.#progressAt >= senderTiming.silenceMsMax) return "silent";
    return now - this.#startedAt >= senderTiming.transferMsMax ? "expired" : "active";
  }

  /**
   * Returns the earliest time at which `nextChunk` will have a chunk to send. That time may be in
   * the past.
   */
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
