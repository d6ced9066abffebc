/**
 * Encrypted channels over datagrams. A channel connects two processes and has its own keys, so a
 * datagram that decrypts successfully is authenticated as to its sender, receiver and cluster.
 * Datagrams are numbered, so that each is accepted only once. This module does no I/O. The caller
 * passes in datagrams and the current time.
 *
 *    initiator                                             responder
 *       hello      role, nonce                        ──▶
 *                                                     ◀──  challenge  nonce, cookie, identity, MAC
 *       initiate   role, nonce, cookie, ephemeral key ──▶
 *                                                     ◀──  respond    ephemeral key
 *       confirm    identity                           ──▶
 *       datagrams                                     ──▶
 *                                                     ◀──  accepted, datagrams
 *
 * - The role is peer, operator, client or reader. An identity is an `Endpoint`: cluster, node ID
 *   and incarnation (`confirm` omits the cluster).
 * - `initiate` and `respond` carry a Noise handshake, in which both processes prove that they hold
 *   the role's key (encryption.ts). The ephemeral keys give each channel fresh keys, so a recorded
 *   channel can be neither replayed nor decrypted later.
 * - With a named key, `hello` and `initiate` also contain the key's ticket, from which the
 *   responder derives the key (named-keys.ts).
 * - The hello lists the IDs of the initiator's role keys, and the responder picks one that both
 *   have. This allows the secret to be rotated while the cluster is running.
 * - The cookie proves that the initiator's address is not spoofed.
 * - The initiator resends `confirm` before every datagram until the responder answers.
 * - Messages wait for the handshake, whatever their size (channel/waiting-messages.ts).
 * - A restarted process has lost its channels. It answers a datagram on an unknown channel with
 *   `unknown`, and the sender starts a new handshake. That answer is not authenticated, but a
 *   forged one costs only a handshake.
 * - A process that listens on all addresses replies from whichever address its kernel chooses. So
 *   the initiator treats datagrams from the challenge's source address as if they came from the
 *   address to which it sent the hello.
 * - A channel that is in use repeats its key exchange about every ten minutes
 *   (channel/re-exchange.ts).
 * - Datagrams can be lost. A channel therefore also has a reliable stream in each direction
 *   (stream/streams.ts).
 *
 * This file routes datagrams to and from channels. The handshakes, the ciphers and the table of
 * channels are in channel/, and the format of a datagram is in datagram.ts.
 */

import { type Address, addressesEqual, isLoopback } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { type ByteRange, emptyBytes, freeBytes } from "../base/bytes.ts";
import { addMs, distantPast, type Millis } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU32 } from "../base/little-endian.ts";
import { type OutgoingDatagram, splitSegments } from "../base/network.ts";
import type { Random } from "../base/random.ts";
import type { MeasuredUse } from "../machine/shared-limits.ts";
import { codes, encodeUnknown, handshakeAt, unknownBytes } from "./channel/handshake.ts";
import type { HandshakeHost } from "./channel/host.ts";
import { Initiator } from "./channel/initiator.ts";
import type { ChannelKeys } from "./channel/keys.ts";
import { channelLimits, type DropReason } from "./channel/limits.ts";
import { handshakeBytesOf } from "./channel/message-lengths.ts";
import { ReExchanges } from "./channel/re-exchange.ts";
import { Responder } from "./channel/responder.ts";
import { type Channel, ChannelTable, keysWithId, type Link } from "./channel/table.ts";
import { type EphemeralKey, ephemeralKeyOf } from "./channel/x25519.ts";
import {
  codeOfKind,
  type DatagramToSend,
  datagramLimits,
  datagramMagic,
  datagramVersion,
  type Endpoint,
  groupOfKind,
  kindOfCode,
  nonceIn,
  type ReceivedDatagram,
  SendBuffer,
  streamCodes,
  writeHeader,
} from "./datagram.ts";
import { keyKinds, type RoleKey, type RoleKeys } from "./encryption.ts";
import { addSegments, joinedDatagramBytes } from "./joined-datagrams.ts";
import { SourceBudget } from "./source-budget.ts";
import {
  BurstAssembler,
  burstBytesOf,
  partIndexAt,
  partLengthAt,
  writeBurst,
} from "./stream/bursts.ts";
import type { DatagramSizes } from "./stream/path-mtu.ts";
import type { SendMode } from "./stream/sender.ts";
import { type StreamTo, unusedStreams } from "./stream/status.ts";
import { type Stream, Streams } from "./stream/streams.ts";

export type { DropReason };

const { headerBytes, tagBytes } = datagramLimits;

export type SecureChannelsOptions = {
  readonly me: Endpoint;
  readonly keys: RoleKeys;
  /** The source of nonces and cookie keys. It must be unpredictable in production. */
  readonly random: Random;
  /**
   * Generates the key pair for one handshake. By default, the private key comes from `random`, so
   * that a simulation can be repeated.
   */
  readonly newEphemeralKey?: () => EphemeralKey;
  /** Sends encrypted datagrams. Their bytes are valid only during the call. */
  readonly transmit: (datagrams: readonly OutgoingDatagram[]) => void;
  /**
   * Called for each dropped datagram. `address` is the source of an incoming datagram, or the
   * destination of an outgoing one.
   */
  readonly onDropped?: (reason: DropReason, address: Address) => void;
  /**
   * Called when the process at `address` reports that it does not know our channel. The datagrams
   * that we recently sent on the channel were therefore lost. However, the report is
   * unauthenticated and could be forged.
   */
  readonly onChannelLost?: (address: Address) => void;
  /** These override the values in `channelLimits`. Only tests set them. */
  readonly datagramsMax?: number;
  readonly channelsMax?: number;
  readonly streams: {
    readonly sizes: DatagramSizes;
    /** Replaces `sizes` for the streams to addresses other than loopback. */
    readonly remoteSizes?: DatagramSizes | undefined;
    /** Overrides `streamBudgets.clientBytesMax`, the memory limit for all client streams. */
    readonly clientBytesMax?: number | undefined;
    /**
     * Whether `transmit` accepts several datagrams in one buffer (see
     * `OutgoingDatagram.segmentBytes`).
     */
    readonly acceptsSegments: boolean;
  };
};

export type Channels = Pick<
  SecureChannels,
  "send" | "receive" | "streamTo" | "limitUse" | "nextDeadline" | "prepareClose"
>;

/** The codes of the encrypted datagrams that carry no message for the layers above. */
const controlCodes: readonly number[] = [
  codes.confirm,
  codes.confirmNamed,
  codes.accepted,
  codes.exchangeRequest,
  codes.exchangeResponse,
];

const noMessages: readonly ReceivedDatagram[] = [];

export class SecureChannels {
  readonly #options: SecureChannelsOptions;
  readonly #table: ChannelTable;
  readonly #initiator: Initiator;
  readonly #responder: Responder;
  readonly #reExchanges: ReExchanges;
  readonly #datagramsMax: number;
  #keysCheckedAt: Millis = distantPast;
  readonly #sourceBudget: SourceBudget;
  #outgoing: OutgoingDatagram[] = [];
  readonly #buffer = new SendBuffer();
  #now: Millis = distantPast;
  readonly #streams: Streams<Channel>;
  readonly #bursts = new BurstAssembler();
  /**
   * The messages collected by the current `receive` call. `#hasAnswered` records whether that call
   * has already answered an unauthenticated sender.
   */
  #received: ReceivedDatagram[] | null = null;
  #hasAnswered = false;

  constructor(options: SecureChannelsOptions) {
    this.#options = options;
    this.#table = new ChannelTable({
      isServer: options.me.node !== 0,
      channelsMax: options.channelsMax ?? channelLimits.channelsMax,
      removeStream: (stream) => this.#streams.remove(stream),
    });
    const host = createHost(options, this.#table, (datagram) => this.#outgoing.push(datagram));
    this.#initiator = new Initiator(host, (link, channel) =>
      this.#use(link, this.#table.add(this.#now, channel)),
    );
    this.#responder = new Responder(host);
    this.#datagramsMax = options.datagramsMax ?? channelLimits.datagramsMax;
    this.#reExchanges = new ReExchanges({
      ...host,
      datagramsMax: this.#datagramsMax,
      responder: this.#responder,
      send: (channel, code, body) => this.#sendControl(channel, code, body),
    });
    this.#sourceBudget = new SourceBudget(options.random.below(2 ** 32));
    this.#streams = new Streams({
      sizes: options.streams.sizes,
      acceptsSegments: options.streams.acceptsSegments,
      clientBytesMax: options.streams.clientBytesMax,
      sendPacket: (channel, packet, datagrams) => this.#sendBurst(channel, packet, datagrams),
      sendAck: (channel, ack) => this.#sendControl(channel, streamCodes["stream-ack"], ack),
      onFailed: (channel) => {
        options.onDropped?.("stream-failed", channel.address);
        this.#table.close(channel);
        // The channel is now closed, so the next datagram to or from the other process leads to a
        // new handshake. If that process is a client, its link is removed here, and only the client
        // can start the handshake.
        this.#table.removeLink(channel);
      },
    });
  }

  /**
   * The time at which `send` must next be called so that the streams' timers run and queued
   * handshakes continue. The call is needed even if there are no datagrams to send.
   */
  get nextDeadline(): Millis {
    return this.#responder.hasQueue ? this.#now : this.#streams.nextDeadline;
  }

  /** The number of destinations being tracked. Used only by tests. */
  get linkCount(): number {
    return [...this.#table.links.values()].length;
  }

  readonly streamTo: StreamTo = (to, receiver) => {
    const link = this.#table.links.get(to, receiver);
    const unused = unusedStreams[receiver === 0 ? "client" : "peer"];
    return link === undefined ? unused : (link.channel?.stream ?? link.waiting.routeLike(unused));
  };

  /**
   * Encrypts and transmits datagrams. If a destination has no channel yet, its datagrams are queued
   * until the handshake completes.
   */
  send(now: Millis, datagrams: readonly DatagramToSend[]): void {
    this.#advanceTo(now);
    for (let at = 0; at < datagrams.length; at++) this.#send(datagrams[at]!);
    this.#responder.startTurn(this.#now);
    this.#transmit();
  }

  /**
   * Processes received bytes and returns the decrypted messages. `bytes` holds either a single
   * datagram or several datagrams coalesced by the kernel. This method never throws, whatever the
   * input, and does not keep a reference to `bytes`.
   */
  receive(now: Millis, from: Address, bytes: Uint8Array): readonly ReceivedDatagram[] {
    this.#advanceTo(now);
    this.#hasAnswered = false;
    const size = joinedDatagramBytes(bytes, this.#table.has);
    let at = 0;
    do {
      const to = Math.min(at + size, bytes.length);
      const dropped = this.#receive(from, { bytes, from: at, to });
      if (dropped !== null) this.#options.onDropped?.(dropped, from);
      at = to;
    } while (at < bytes.length);
    this.#transmit();
    const received = this.#received ?? noMessages;
    this.#received = null;
    return received;
  }

  /** Sends any delayed acknowledgements. Call it before closing the socket. */
  prepareClose(now: Millis): void {
    this.#advanceTo(now);
    this.#streams.expediteAcks(this.#now);
    this.#transmit();
  }

  readonly limitUse = (now: Millis): MeasuredUse => this.#table.limitUse(now);

  #advanceTo(now: Millis): void {
    if (now > this.#now) this.#now = now;
    if (this.#now - this.#keysCheckedAt >= channelLimits.keysMs) this.#checkKeys();
  }

  /**
   * Renews the channels' cipher keys, closes the channels whose role key is no longer accepted, and
   * frees the messages that have waited too long for a channel.
   */
  #checkKeys(): void {
    this.#keysCheckedAt = this.#now;
    const { keys, me } = this.#options;
    // A client checks only the keys for its own role, because all of its channels use that role.
    // Skipping the other roles saves `keys.of` calls, each of which may access the key file.
    const kinds = me.node === 0 ? [this.#initiator.keyKind] : keyKinds;
    const accepted = new Set(kinds.flatMap((role) => keys.of(role)).map(({ id }) => id));
    const isAccepted = ({ id }: RoleKey): boolean => accepted.has(id);
    this.#responder.expire(this.#now, isAccepted);
    for (const { waiting } of this.#table.links.values()) waiting.dropExpired(this.#now);
    for (const channel of this.#table.all()) {
      const { previous } = channel;
      const { cipher } = channel.keys;
      cipher.renew(this.#now);
      previous?.keys.cipher.renew(this.#now);
      if (previous !== null && this.#now >= previous.expiresAt)
        this.#table.erasePreviousKeys(channel);
      if (isAccepted(channel.roleKey)) continue;
      this.#table.remove(channel);
      this.#stopSendingIn(channel);
      // Invalidate all cookies. If they stayed valid and the role key were accepted again later, a
      // replayed `initiate` could claim the ID of the channel that was just closed.
      this.#responder.invalidateCookies();
    }
  }

  /**
   * Transmits all pending datagrams. Stream packets go last, so that they do not delay other
   * messages.
   */
  #transmit(): void {
    this.#streams.flush(this.#now);
    if (this.#outgoing.length === 0) return;
    const outgoing = this.#outgoing;
    this.#outgoing = [];
    this.#options.transmit(outgoing);
    this.#buffer.endTurn();
  }

  // Sending.

  #send(datagram: DatagramToSend): void {
    const { to, receiver } = datagram;
    // A server cannot initiate a channel to a client.
    const mayInitiate = receiver !== 0 || this.#options.me.node === 0;
    const link = mayInitiate
      ? this.#table.linkTo(to, receiver)
      : this.#table.links.get(to, receiver);
    const channel = link === undefined ? null : this.#usableChannel(link);
    if (link !== undefined && channel !== null) return this.#sendIn(channel, datagram);
    if (link === undefined || !mayInitiate)
      return this.#options.onDropped?.("unsent-no-channel", to);
    link.waiting.add(this.#now, datagram);
    this.#initiator.advance(this.#now, link);
  }

  #usableChannel(link: Link): Channel | null {
    const { channel } = link;
    if (channel === null) return null;
    const isUnanswered =
      channel.opening !== null && this.#now >= addMs(channel.openedAt, channelLimits.openMs);
    // A channel runs out of datagram numbers only if it cannot repeat its key exchange. Once it is
    // closed, we answer the remote process's next datagram with `unknown`, and that process starts
    // a new handshake. A server has no other way to get a new channel to a client.
    if (!this.#canSend(channel)) this.#table.close(channel);
    if (isUnanswered || channel.isClosed) link.channel = null;
    return link.channel;
  }

  #canSend({ isClosed, keys }: Channel): boolean {
    return !isClosed && keys.sentCount < this.#datagramsMax;
  }

  /** Sends a datagram that belongs to the channel itself, such as an acknowledgement. */
  #sendControl(channel: Channel, code: number, body: Uint8Array): void {
    if (!this.#canSend(channel)) return;
    this.#outgoing.push({ to: channel.address, bytes: this.#encrypt(channel, code, body) });
  }

  #sendIn(channel: Channel, datagram: DatagramToSend): void {
    const { to, cluster = 0, kind, body, streamedAt: at, usesReserve } = datagram;
    if (cluster !== 0 && cluster !== channel.remote.cluster)
      return this.#options.onDropped?.("unsent-other-cluster", to);
    const isForHolder =
      to.holder === undefined
        ? channel.holder === null || channel.remote.role !== "named"
        : to.holder === channel.holder;
    if (!isForHolder) return this.#options.onDropped?.("unsent-other-key", to);
    // A delayed datagram may have reset the stream's destination to an old address, so update it
    // here. We cannot rely on the next incoming datagram to correct it, because the remote process
    // may have switched to a different channel.
    channel.address = to;
    const { opening } = channel;
    if (opening !== null)
      this.#outgoing.push({ to, bytes: this.#encrypt(channel, opening.code, opening.body) });
    if (at === undefined)
      this.#outgoing.push({ to, bytes: this.#encrypt(channel, codeOfKind(kind), body) });
    else if (!this.#streams.enqueue(this.#streamOf(channel), { kind, body, at, usesReserve }))
      this.#options.onDropped?.("unsent-stream-full", to);
    this.#reExchanges.onTraffic(this.#now, channel, channel.keys.sentCount);
  }

  #streamOf(channel: Channel): Stream<Channel> {
    const group = channel.remote.role === "peer" ? "peer" : "client";
    if (channel.stream === null) {
      const { remoteSizes } = this.#options.streams;
      const sizes = isLoopback(channel.address.host) ? undefined : remoteSizes;
      channel.stream = this.#streams.create(channel, group, sizes);
    }
    return channel.stream;
  }

  #sendBurst(
    channel: Channel,
    packet: Uint8Array,
    { datagramBytes, mode }: { readonly datagramBytes: number; readonly mode: SendMode },
  ): void {
    if (!this.#canSend(channel)) return;
    const { keys } = channel;
    keys.sentCount += 1;
    const bytes = this.#buffer.allocate(burstBytesOf(packet.length, datagramBytes));
    writeHeader(bytes, streamCodes.stream, keys.id, keys.sentCount);
    const sealed = keys.cipher.seal(bytes, packet);
    writeBurst(bytes, sealed, datagramBytes);
    freeBytes(sealed.ciphertext);
    const to = channel.address;
    const burst = { to, bytes, segmentBytes: datagramBytes };
    if (mode === "mtu-probe") this.#outgoing.push({ to, bytes, isMtuProbe: true });
    else if (mode === "segmented") addSegments(this.#outgoing, burst);
    else this.#outgoing.push(...splitSegments(burst));
  }

  #encrypt({ keys }: Channel, code: number, body: Uint8Array): Uint8Array {
    keys.sentCount += 1;
    const bytes = this.#buffer.allocate(headerBytes + body.length + tagBytes);
    assert(
      bytes.length <= datagramLimits.datagramBytesMax,
      "a body that does not fit one datagram is streamed",
    );
    writeHeader(bytes, code, keys.id, keys.sentCount);
    const { ciphertext, tag } = keys.cipher.seal(bytes, body);
    bytes.set(ciphertext, headerBytes);
    bytes.set(tag, headerBytes + body.length);
    return bytes;
  }

  // Receiving.

  #receive(from: Address, range: ByteRange): DropReason | null {
    const length = range.to - range.from;
    if (length < unknownBytes) return "too-short";
    if (readU16(range.bytes, range.from) !== datagramMagic) return "wrong-magic";
    if (range.bytes[range.from + 2] !== datagramVersion) return "wrong-version";
    const code = range.bytes[range.from + 3]!;
    if (code === streamCodes.stream) return this.#onPartOfBurst(from, range);
    const bytes =
      length === range.bytes.length ? range.bytes : range.bytes.subarray(range.from, range.to);
    const handshakeBytes = handshakeBytesOf(code);
    if (handshakeBytes === undefined) return this.#onDatagram(from, bytes);
    return length === handshakeBytes ? this.#onHandshakeMessage(from, bytes) : "wrong-length";
  }

  #onHandshakeMessage(from: Address, bytes: Uint8Array): DropReason | null {
    const now = this.#now;
    switch (bytes[3]) {
      case codes.hello:
        if (!this.#mayAnswer(from)) return "too-many-from-source";
        return this.#responder.onHello(now, from, bytes);
      case codes.challenge:
        return this.#initiator.onChallenge(now, from, bytes);
      case codes.initiate:
        if (!this.#mayAnswer(from)) return "too-many-from-source";
        return this.#responder.onInitiate(now, from, bytes);
      case codes.respond:
        return this.#initiator.onRespond(now, bytes);
      case codes.confirm:
      case codes.confirmNamed:
        return this.#onConfirm(from, bytes);
      case codes.unknown:
        return this.#onUnknownChannel(readU48(bytes, handshakeAt));
      default:
        return "unknown-kind";
    }
  }

  /**
   * Returns true if an unauthenticated datagram from this host may be answered. Answers are
   * rate-limited so that a flood cannot overload the process. Each received buffer gets at most one
   * answer, even if it contains several datagrams.
   */
  #mayAnswer({ host }: Address): boolean {
    if (this.#hasAnswered) return false;
    this.#hasAnswered = true;
    return this.#sourceBudget.take(this.#now, host);
  }

  #openChannel(id: number): Channel | null {
    const channel = this.#table.get(id);
    return channel === undefined || channel.isClosed ? null : channel;
  }

  #answerUnknown(to: Address, id: number): DropReason {
    if (!this.#mayAnswer(to)) return "too-many-from-source";
    this.#outgoing.push({ to, bytes: encodeUnknown(id), isForUnauthenticated: true });
    return "unknown-channel";
  }

  /**
   * Handles a datagram that fails authentication. If the two sides may have lost track of each
   * other's keys, the sender is told that the channel is unknown, so that it starts a new handshake.
   * A server cannot start a handshake with a client, so a client also starts one itself.
   */
  #onWrongTag({ id, cipher }: ChannelKeys, source: Address): DropReason {
    if (!cipher.mayBeOutOfStep(this.#now)) return "wrong-tag";
    const dropped = this.#answerUnknown(source, id);
    if (dropped === "unknown-channel" && this.#options.me.node === 0) this.#onUnknownChannel(id);
    return dropped;
  }

  #onDatagram(source: Address, bytes: Uint8Array): DropReason | null {
    if (bytes.length < headerBytes + tagBytes) return "too-short";
    const code = bytes[3]!;
    const kind = kindOfCode(code);
    const isAck = code === streamCodes["stream-ack"];
    if (kind === null && !isAck && !controlCodes.includes(code)) return "unknown-kind";
    const id = readU48(bytes, 4);
    const channel = this.#openChannel(id);
    if (channel === null) return this.#answerUnknown(source, id);
    const from = resolveAlias(channel, source);
    const keys = keysWithId(channel, id);
    const number = readU32(bytes, 10);
    if (keys.received.isRepeated(number)) return "repeated";
    const { cipher } = keys;
    const body = cipher.unseal(this.#now, nonceIn(bytes), bytes, headerBytes);
    if (body === null) return this.#onWrongTag(keys, source);
    this.#onAuthentic(channel, keys, from, number);
    if (isAck && channel.stream !== null) this.#streams.onAck(this.#now, channel.stream, body);
    if (kind !== null)
      return this.#deliver({ from: sourceOf(channel, from), sender: channel.remote, kind, body });
    // An exchange message with earlier keys is a late copy from an exchange that has finished.
    if (keys !== channel.keys) return null;
    if (code === codes.exchangeRequest)
      return this.#reExchanges.onRequest(this.#now, channel, body);
    if (code === codes.exchangeResponse)
      return this.#reExchanges.onResponse(this.#now, channel, body);
    return null;
  }

  #onPartOfBurst(origin: Address, { bytes, from: at, to }: ByteRange): DropReason | null {
    if (partLengthAt(bytes, at) !== to - at) return "wrong-length";
    const id = readU48(bytes, at + 4);
    const channel = this.#openChannel(id);
    if (channel === null)
      return partIndexAt(bytes, at) === 0 ? this.#answerUnknown(origin, id) : "unknown-channel";
    const from = resolveAlias(channel, origin);
    const number = readU32(bytes, at + 10);
    const keys = keysWithId(channel, id);
    if (keys.received.isRepeated(number)) return "repeated";
    const sealed = this.#bursts.add((keys.order % 2 ** 20) * 2 ** 32 + number, bytes, at);
    if (sealed === null) return null;
    const { cipher } = keys;
    const packet = cipher.unseal(this.#now, nonceIn(bytes, at), sealed, 0);
    if (packet === null) return this.#onWrongTag(keys, origin);
    this.#onAuthentic(channel, keys, from, number);
    const source = sourceOf(channel, from);
    this.#streams.onPacket(this.#now, this.#streamOf(channel), packet, (code, body) => {
      const kind = kindOfCode(code);
      const dropped =
        kind === null
          ? "unknown-kind"
          : this.#deliver({ from: source, sender: channel.remote, kind, body, isStreamed: true });
      if (dropped !== null) this.#options.onDropped?.(dropped, from);
    });
    return null;
  }

  #onAuthentic(channel: Channel, keys: ChannelKeys, from: Address, number: number): void {
    keys.received.add(number);
    channel.usedAt = this.#now;
    channel.opening = null;
    if (!this.#isFrom(channel, from)) this.#bindToAddress(channel, from);
    // Send stream acknowledgements to the address that this datagram came from. The address that we
    // last sent to may be outdated.
    channel.address = from;
    if (channel.stream !== null) this.#streams.onContact(channel.stream);
    this.#reExchanges.onReceived(this.#now, channel, keys, number);
  }

  #deliver(message: ReceivedDatagram): DropReason | null {
    const isPeerChannel = message.sender.role === "peer";
    if ((groupOfKind(message.kind) === "peer") !== isPeerChannel) return "wrong-sender";
    if (this.#received === null) this.#received = [message];
    else this.#received.push(message);
    return null;
  }

  /**
   * Returns true if the channel is already bound to this address, so that `#bindToAddress` is not
   * needed.
   */
  #isFrom(channel: Channel, from: Address): boolean {
    const { link } = channel;
    if (link === null || !addressesEqual(link.to, from)) return false;
    return link.channel === channel || !this.#table.isClient(channel);
  }

  /**
   * Binds the channel to an address and decides which channel to use for sending to that address.
   * For a client, we use the channel on which its most recent datagram arrived. For a server, we
   * always use the newest channel, so that a delayed datagram from before a restart cannot switch
   * us back to the server's old channel.
   */
  #bindToAddress(channel: Channel, from: Address): void {
    const { node, role } = channel.remote;
    this.#table.removeLink(channel);
    const link = this.#table.linkTo(from, role === "peer" ? node : 0);
    channel.link = link;
    channel.address = from;
    const current = link.channel;
    const isNewer = current?.remote.node === node && current.order < channel.order;
    if (current === null || current.isClosed || isNewer || this.#table.isClient(channel))
      this.#use(link, channel);
  }

  /**
   * Makes `channel` the link's channel, and sends the datagrams that were queued during the
   * handshake.
   */
  #use(link: Link, channel: Channel): void {
    link.channel = channel;
    this.#initiator.stop(link);
    for (const message of link.waiting.take(this.#now)) this.#sendIn(channel, message);
  }

  // The handshake.

  #onConfirm(from: Address, bytes: Uint8Array): DropReason | null {
    if (!this.#table.has(readU48(bytes, handshakeAt))) {
      const dropped = this.#responder.onConfirm(this.#now, from, bytes);
      if (dropped !== null) return dropped;
    }
    const channel = this.#openChannel(readU48(bytes, handshakeAt));
    if (channel === null) return "unknown-channel";
    return this.#onDatagram(from, bytes) ?? this.#sendAccepted(channel, from);
  }

  #sendAccepted(channel: Channel, to: Address): DropReason | null {
    if (!this.#canSend(channel)) return "unknown-channel";
    this.#outgoing.push({ to, bytes: this.#encrypt(channel, codes.accepted, emptyBytes) });
    return null;
  }

  /**
   * Handles an `unknown` message, which means that the other process has restarted or has dropped
   * the channel.
   */
  #onUnknownChannel(id: number): DropReason | null {
    const channel = this.#table.get(id);
    // Keep the channel if its opening message has not been answered yet. The other process may
    // simply have received one of our datagrams before that message. Also keep it if the ID is not
    // the one that we send with, because the other process erases old IDs after an exchange.
    if (channel?.keys.id !== id || channel.opening !== null) return "unknown-channel";
    for (const address of this.#stopSendingIn(channel)) this.#options.onChannelLost?.(address);
    return null;
  }

  /**
   * Stops sending on the channel and returns the destinations that were using it. Starts a new
   * handshake with each destination that is not a client.
   */
  #stopSendingIn(channel: Channel): readonly Address[] {
    const { me } = this.#options;
    const destinations: Address[] = [];
    for (const link of this.#table.links.values()) {
      if (link.channel !== channel) continue;
      link.channel = null;
      destinations.push(link.to);
      if (me.node === 0 || link.receiver !== 0) this.#initiator.advance(this.#now, link);
      else this.#table.links.delete(link.to, link.receiver);
    }
    return destinations;
  }
}

function createHost(
  options: SecureChannelsOptions,
  table: ChannelTable,
  send: HandshakeHost["send"],
): HandshakeHost {
  const { me, keys, random } = options;
  const randomBytes = (length: number): Uint8Array => {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += 4) writeU32(bytes, at, random.below(2 ** 32));
    return bytes;
  };
  return {
    me,
    keys,
    table,
    send,
    onDropped: (reason, address) => options.onDropped?.(reason, address),
    randomBytes,
    newEphemeralKey: options.newEphemeralKey ?? (() => ephemeralKeyOf(randomBytes(32))),
  };
}

const resolveAlias = ({ alias }: Channel, source: Address): Address =>
  alias !== null && addressesEqual(alias.source, source) ? alias.asked : source;

/**
 * Returns the sender's address. If the sender is a client, the address's `holder` field identifies
 * its credential. As with addresses from sockets, the same object is reused until the address
 * changes.
 */
function sourceOf(channel: Channel, from: Address): Address {
  const { holder, source } = channel;
  if (holder === null) return from;
  if (source !== null && addressesEqual(source, from)) return source;
  channel.source = { host: from.host, port: from.port, holder };
  return channel.source;
}
