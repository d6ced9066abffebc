/**
 * Encrypted channels over datagrams. A channel connects two processes and has its own keys, so a
 * datagram that decrypts successfully is authenticated as to its sender, receiver and cluster.
 * Datagrams are numbered, so that each is accepted only once. This module does no I/O. The caller
 * passes in datagrams and the current time.
 *
 *    initiator                                             responder
 *       hello      role, nonce                        ──▶
 *                                                     ◀──  challenge  nonce, cookie, identity, MAC
 *       open       role, nonce, cookie, identity, tag ──▶
 *       datagrams                                     ──▶
 *                                                     ◀──  accepted, datagrams
 *
 * - The role is peer, operator, client or reader. An identity is an `Endpoint`: cluster, node ID
 *   and incarnation (`open` omits the cluster). The tag is the cipher's authentication tag.
 * - Both processes hold the role's key (encryption.ts). The responder proves this with the MAC, and
 *   the initiator with the tag. The nonce and cookie give each channel fresh keys, so a recorded
 *   handshake cannot be replayed.
 * - With a named key, the hello and open also contain the key's ticket, from which the responder
 *   derives the key (named-keys.ts).
 * - The hello lists the IDs of the initiator's role keys, and the responder picks one that both
 *   have. This allows the secret to be rotated while the cluster is running.
 * - The cookie is a MAC of the initiator's address and nonce. It lets the responder stay stateless
 *   until the initiator returns the cookie, which proves that its address is not spoofed.
 * - The initiator resends `open` before every datagram until the responder answers.
 * - A restarted process has lost its channels. It answers a datagram on an unknown channel with
 *   `unknown`, and the sender starts a new handshake. That answer is not authenticated, but a
 *   forged one costs only a handshake.
 * - A process that listens on all addresses replies from whichever address its kernel chooses. So
 *   the initiator treats datagrams from the challenge's source address as if they came from the
 *   address to which it sent the hello.
 * - Datagrams can be lost. If both processes announce support in the handshake, a channel also has
 *   a reliable stream in each direction (stream/streams.ts).
 *
 * The wire formats are in handshake.ts and datagram.ts.
 */

import { type Address, addressesEqual } from "../base/address.ts";
import { AddressMap } from "../base/address-map.ts";
import { assert } from "../base/assert.ts";
import {
  type ByteRange,
  emptyBytes,
  freeBytes,
  sliceForReading,
  toBinaryString,
  toHex,
} from "../base/bytes.ts";
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU32, writeU48 } from "../base/little-endian.ts";
import { type OutgoingDatagram, splitSegments } from "../base/network.ts";
import type { Random } from "../base/random.ts";
import { findTopUser, type MeasuredUse, nameOfClient } from "../machine/shared-limits.ts";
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
  type Sender,
  streamCodes,
  writeHeader,
} from "./datagram.ts";
import {
  acceptedSecretsMax,
  type ChannelKeys,
  type CipherKey,
  computeMac,
  decrypt,
  encrypt,
  isSameMac,
  macBytes,
  type RoleKey,
  type RoleKeys,
  roles,
  type Secret,
} from "./encryption.ts";
import {
  challengeBytes,
  codes,
  cookieFor,
  decodeOpen,
  deriveKeys,
  encodeOpen,
  featuresOf,
  handshakeAt,
  handshakeBytesOf,
  handshakeMessage,
  helloBytes,
  helloFeaturesAt,
  helloTicketAt,
  keyIdsAt,
  namedKeyFeature,
  nonceBytes,
  readEndpoint,
  streamFeature,
  ticketInOpen,
  unknownBytes,
  verifyOpen,
  writeEndpoint,
} from "./handshake.ts";
import { addSegments, joinedDatagramBytes } from "./joined-datagrams.ts";
import { keyOfTicket, ticketBytes, ticketOf } from "./named-keys.ts";
import { basicFeatures, type PeerFeatures } from "./peer-features.ts";
import { ReplayWindow } from "./replay-window.ts";
import { SourceBudget } from "./source-budget.ts";
import {
  BurstAssembler,
  burstBytesOf,
  partIndexAt,
  partLengthAt,
  writeBurst,
} from "./stream/bursts.ts";
import type { DatagramSizes } from "./stream/path-mtu.ts";
import type { Route, StreamTo } from "./stream/status.ts";
import { type Stream, Streams, unusedStreams } from "./stream/streams.ts";

/**
 * The reasons for which a datagram can be dropped. Drops are counted separately for each reason.
 */
export const dropReasons = [
  "too-short",
  "wrong-magic",
  "wrong-version",
  "wrong-length",
  "unknown-kind",
  "unknown-channel",
  "repeated",
  "wrong-tag",
  "wrong-key",
  "no-named-keys",
  "wrong-cookie",
  "wrong-cluster",
  "wrong-sender",
  "wrong-receiver",
  "late-challenge",
  "too-many-channels",
  "too-many-from-source",
  "unsent-no-channel",
  "unsent-other-cluster",
  "unsent-other-key",
  "unsent-no-stream",
  "unsent-stream-full",
  "stream-failed",
] as const;

export type DropReason = (typeof dropReasons)[number];

export const channelLimits = {
  /**
   * Maximum number of channels. At this limit, new clients are rejected until some channel has been
   * idle for twice `cookieMs`.
   */
  channelsMax: 8192,
  /**
   * Maximum number of datagrams queued per destination while a handshake is in progress. On
   * overflow, the oldest is dropped.
   */
  waitingMax: 32,
  /** A datagram that has waited this long for a handshake is dropped. */
  waitingMsMax: 1000,
  /**
   * Minimum time before an unanswered hello is resent. The resend is triggered by the next outgoing
   * datagram.
   */
  helloMs: 100,
  /** If the responder has not answered an `open` within this time, the handshake starts over. */
  openMs: 500,
  /** Rotation interval for the cookie key. The previous key stays valid for one more interval. */
  cookieMs: 5000,
  /** Interval between checks for channels whose role key is no longer accepted. */
  keysMs: 1000,
  /**
   * Maximum number of datagrams that a channel can carry in one direction. Datagram numbers must
   * never repeat, so a new channel is needed after that.
   */
  datagramsMax: 2 ** 32 - 1,
} as const;

const { headerBytes, tagBytes } = datagramLimits;

type Channel = {
  readonly id: number;
  /** A sequence number that reflects the order in which channels were created. */
  readonly order: number;
  readonly remote: Sender;
  /**
   * The role key that the channel depends on. The channel is closed when this process stops
   * accepting that key. Named keys are derived from the key for the "peer" role, so a server stores
   * that role key here if the client uses a named key.
   */
  readonly roleKey: RoleKey;
  /**
   * `holder` identifies the client's credential (see `Address.holder`). It is set only on a
   * server's channel to a client. `source` caches an `Address` object that combines `holder` with
   * the client's latest address.
   */
  readonly holder: string | null;
  source: Address | null;
  readonly sendKey: CipherKey;
  readonly receiveKey: CipherKey;
  /** The numbers of the datagrams received so far, for dropping duplicates. */
  readonly received: ReplayWindow;
  readonly openedAt: Millis;
  sentCount: number;
  usedAt: Millis;
  /** The `Link` entry for the address from which this channel's most recent datagram arrived. */
  link: Link | null;
  /**
   * The `open` message, which the initiator resends before every datagram until the responder
   * answers. It is null after that, and is always null on the responder's side.
   */
  openMessage: Uint8Array | null;
  /**
   * The destination for the channel's stream: the remote address of the last datagram sent or
   * received.
   */
  address: Address;
  /**
   * Non-null if this process initiated the channel and the peer answered from a different address.
   * `asked` is the address that the hello was sent to, and `source` is the address that the
   * challenge came from.
   */
  readonly alias: { readonly source: Address; readonly asked: Address } | null;
  readonly hasStream: boolean;
  readonly features: PeerFeatures;
  /** A placeholder route that is reported while `stream` is null. Created on demand. */
  idleRoute: Route | null;
  /** The channel's stream. Null until its first use. */
  stream: Stream<Channel> | null;
  /**
   * A closed channel is treated as unknown. It stays in the table so that a replayed `open` cannot
   * recreate it.
   */
  isClosed: boolean;
};

/** A destination, and the channel that is currently used for sending to it. */
type Link = {
  readonly to: Address;
  /**
   * The ID of the node that is expected at address `to`. The value is 0 if the destination is a
   * client, or if any node is acceptable.
   */
  readonly receiver: NodeId | 0;
  channel: Channel | null;
  /** Nonce of the handshake in progress. */
  nonce: Uint8Array | null;
  helloAt: Millis;
  waiting: { readonly datagram: DatagramToSend; readonly since: Millis }[];
};

export type SecureChannelsOptions = {
  readonly me: Endpoint;
  readonly keys: RoleKeys;
  /** The source of nonces and cookie keys. It must be unpredictable in production. */
  readonly random: Random;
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
  /** Overrides `channelLimits.datagramsMax`. Only tests set it. */
  readonly datagramsMax?: number;
  /**
   * Stream settings. If omitted, the process does not announce stream support, so it behaves like
   * an older release without streams.
   */
  readonly streams?: {
    readonly sizes: DatagramSizes;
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

const keyKinds = [...roles, "named"] as const;

const noMessages: readonly ReceivedDatagram[] = [];

export class SecureChannels {
  readonly #options: SecureChannelsOptions;
  /** The role that this process uses for the channels that it initiates. */
  readonly #role: Secret["kind"];
  readonly #channels = new Map<number, Channel>();
  readonly #links = new AddressMap<Link>();
  /** The links that have a handshake in progress, keyed by the handshake's nonce. */
  readonly #pendingHandshakes = new Map<string, Link>();
  #channelCount = 0;
  #cookieKeys: readonly [current: Uint8Array, previous: Uint8Array];
  #cookieKeysAt: Millis = distantPast;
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
    const isServer = options.me.node !== 0;
    const role = keyKinds.find(
      (role) => (role === "peer") === isServer && options.keys.of(role).length > 0,
    );
    assert(role !== undefined, "a process has a key for the channels that it initiates");
    this.#role = role;
    this.#cookieKeys = [this.#randomBytes(32), this.#randomBytes(32)];
    this.#sourceBudget = new SourceBudget(readU32(this.#cookieKeys[0], 0));
    this.#streams = new Streams({
      sizes: options.streams?.sizes ?? { base: 0, max: 0 },
      clientBytesMax: options.streams?.clientBytesMax,
      sendPacket: (channel, packet, datagrams) => this.#sendBurst(channel, packet, datagrams),
      sendAck: (channel, ack) => {
        if (this.#isExhausted(channel)) return;
        const bytes = this.#encrypt(channel, streamCodes["stream-ack"], ack);
        this.#outgoing.push({ to: channel.address, bytes });
      },
      onFailed: (channel) => {
        options.onDropped?.("stream-failed", channel.address);
        this.#close(channel);
        // The channel is now closed, so the next datagram to or from the other process leads to a
        // new handshake. If that process is a client, its link is removed here, and only the client
        // can start the handshake.
        this.#removeLink(channel);
      },
    });
  }

  /**
   * The time at which `send` must next be called so that the streams' timers run. The call is
   * needed even if there are no datagrams to send.
   */
  get nextDeadline(): Millis {
    return this.#streams.nextDeadline;
  }

  /** The number of destinations being tracked. Used only by tests. */
  get linkCount(): number {
    return [...this.#links.values()].length;
  }

  readonly streamTo: StreamTo = (to, receiver) => {
    const channel = this.#links.get(to, receiver)?.channel ?? null;
    if (channel === null || channel.isClosed || channel.openMessage !== null) return null;
    if (!channel.hasStream) return "first-release";
    if (channel.stream !== null) return channel.stream;
    const unused = unusedStreams[receiver === 0 ? "client" : "peer"];
    channel.idleRoute ??= { ...unused, features: channel.features };
    return channel.idleRoute;
  };

  /**
   * Encrypts and transmits datagrams. If a destination has no channel yet, its datagrams are queued
   * until the handshake completes.
   */
  send(now: Millis, datagrams: readonly DatagramToSend[]): void {
    this.#advanceTo(now);
    for (let at = 0; at < datagrams.length; at++) this.#send(datagrams[at]!);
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
    const size = joinedDatagramBytes(bytes, this.#isChannelId);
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

  readonly #isChannelId = (id: number): boolean => this.#channels.has(id);

  #advanceTo(now: Millis): void {
    if (now > this.#now) this.#now = now;
    if (this.#now - this.#keysCheckedAt >= channelLimits.keysMs) this.#checkKeys();
  }

  /** Closes the channels whose role key is no longer accepted. */
  #checkKeys(): void {
    this.#keysCheckedAt = this.#now;
    const { keys, me } = this.#options;
    // A client checks only the keys for its own role, because all of its channels use that role.
    // Skipping the other roles saves `keys.of` calls, each of which may access the key file.
    const kinds = me.node === 0 ? [this.#role] : keyKinds;
    const accepted = new Set(kinds.flatMap((role) => keys.of(role)).map(({ id }) => id));
    for (const channel of this.#channels.values()) {
      if (accepted.has(channel.roleKey.id)) continue;
      this.#channels.delete(channel.id);
      this.#close(channel);
      this.#stopSendingIn(channel);
      // Invalidate all cookies. If they stayed valid and the role key were accepted again later, a
      // replayed `open` could recreate the channel that was just closed.
      this.#cookieKeysAt = distantPast;
    }
  }

  #close(channel: Channel): void {
    channel.isClosed = true;
    if (channel.stream !== null) this.#streams.remove(channel.stream);
    channel.stream = null;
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
    const link = mayInitiate ? this.#linkTo(to, receiver) : this.#links.get(to, receiver);
    const channel = link === undefined ? null : this.#usableChannel(link);
    if (link !== undefined && channel !== null) return this.#sendIn(channel, datagram);
    if (link === undefined || !mayInitiate)
      return this.#options.onDropped?.("unsent-no-channel", to);
    if (datagram.streamedAt !== undefined) return this.#sendHello(link);
    if (link.waiting.length >= channelLimits.waitingMax) link.waiting.shift();
    const copy = { ...datagram, body: datagram.body.slice() };
    link.waiting.push({ datagram: copy, since: this.#now });
    this.#sendHello(link);
  }

  #linkTo(to: Address, receiver: NodeId | 0): Link {
    const known = this.#links.get(to, receiver);
    if (known !== undefined) return known;
    const state = { channel: null, nonce: null, helloAt: distantPast, waiting: [] };
    const link: Link = { to, receiver, ...state };
    this.#links.set(to, receiver, link);
    return link;
  }

  #usableChannel(link: Link): Channel | null {
    const { channel } = link;
    if (channel === null) return null;
    const isUnanswered =
      channel.openMessage !== null && this.#now >= addMs(channel.openedAt, channelLimits.openMs);
    // Close a channel that has run out of datagram numbers. We then answer the remote process's
    // next datagram with `unknown`, and that process starts a new handshake. A server has no other
    // way to get a new channel to a client, because it cannot start a handshake with a client.
    if (this.#isExhausted(channel)) this.#close(channel);
    if (isUnanswered || channel.isClosed) link.channel = null;
    return link.channel;
  }

  #isExhausted({ sentCount }: Channel): boolean {
    return sentCount >= (this.#options.datagramsMax ?? channelLimits.datagramsMax);
  }

  #sendIn(channel: Channel, { to, cluster = 0, kind, body, streamedAt }: DatagramToSend): void {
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
    if (channel.openMessage !== null) this.#outgoing.push({ to, bytes: channel.openMessage });
    if (streamedAt === undefined)
      this.#outgoing.push({ to, bytes: this.#encrypt(channel, codeOfKind(kind), body) });
    else if (!channel.hasStream) this.#options.onDropped?.("unsent-no-stream", to);
    else if (!this.#streams.enqueue(this.#streamOf(channel), { kind, body, at: streamedAt }))
      this.#options.onDropped?.("unsent-stream-full", to);
  }

  #streamOf(channel: Channel): Stream<Channel> {
    const group = channel.remote.role === "peer" ? "peer" : "client";
    channel.stream ??= this.#streams.create(channel, group);
    channel.stream.features = channel.features;
    return channel.stream;
  }

  #sendBurst(
    channel: Channel,
    packet: Uint8Array,
    { datagramBytes, isMtuProbe }: { readonly datagramBytes: number; readonly isMtuProbe: boolean },
  ): void {
    if (this.#isExhausted(channel)) return;
    channel.sentCount += 1;
    const bytes = this.#buffer.allocate(burstBytesOf(packet.length, datagramBytes));
    writeHeader(bytes, streamCodes.stream, channel.id, channel.sentCount);
    const sealed = encrypt(channel.sendKey, nonceIn(bytes), packet);
    writeBurst(bytes, sealed, datagramBytes);
    freeBytes(sealed.ciphertext);
    const to = channel.address;
    const burst = { to, bytes, segmentBytes: datagramBytes };
    if (isMtuProbe) this.#outgoing.push({ to, bytes, isMtuProbe });
    else if (this.#options.streams?.acceptsSegments === true) addSegments(this.#outgoing, burst);
    else this.#outgoing.push(...splitSegments(burst));
  }

  #encrypt(channel: Channel, code: number, body: Uint8Array): Uint8Array {
    channel.sentCount += 1;
    const bytes = this.#buffer.allocate(headerBytes + body.length + tagBytes);
    assert(
      bytes.length <= datagramLimits.datagramBytesMax,
      "a body that does not fit one datagram is streamed, or sent in chunks",
    );
    writeHeader(bytes, code, channel.id, channel.sentCount);
    const { ciphertext, tag } = encrypt(channel.sendKey, nonceIn(bytes), body);
    bytes.set(ciphertext, headerBytes);
    bytes.set(tag, headerBytes + body.length);
    return bytes;
  }

  #sendHello(link: Link): void {
    if (link.nonce !== null && this.#now < addMs(link.helloAt, channelLimits.helloMs)) return;
    if (link.nonce === null) {
      link.nonce = this.#randomBytes(nonceBytes);
      this.#pendingHandshakes.set(toBinaryString(link.nonce), link);
    }
    link.helloAt = this.#now;
    const bytes = handshakeMessage(codes.hello, helloBytes);
    bytes[handshakeAt] = roles.indexOf(roleInHandshake(this.#role));
    bytes.set(link.nonce, handshakeAt + 1);
    const keys = this.#options.keys.of(this.#role).slice(0, acceptedSecretsMax);
    for (const [at, { id }] of keys.entries()) writeU32(bytes, keyIdsAt + 4 * at, id);
    if (this.#options.streams !== undefined) bytes[helloFeaturesAt] = streamFeature;
    const keyInfo = keys[0]?.keyInfo;
    if (keyInfo !== undefined) {
      bytes[helloFeaturesAt]! |= namedKeyFeature;
      bytes.set(ticketOf(keyInfo), helloTicketAt);
    }
    this.#outgoing.push({ to: link.to, bytes });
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
    switch (bytes[3]) {
      case codes.hello:
        return this.#mayAnswer(from) ? this.#onHello(from, bytes) : "too-many-from-source";
      case codes.challenge:
      case codes.challengeWithStream:
        return this.#onChallenge(from, bytes);
      case codes.open:
      case codes.openNamed:
        return this.#mayAnswer(from) ? this.#onOpen(from, bytes) : "too-many-from-source";
      case codes.unknown:
        return this.#onUnknownChannel(bytes);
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
    const channel = this.#channels.get(id);
    return channel === undefined || channel.isClosed ? null : channel;
  }

  #answerUnknown(to: Address, id: number): DropReason {
    if (!this.#mayAnswer(to)) return "too-many-from-source";
    const answer = handshakeMessage(codes.unknown, unknownBytes);
    writeU48(answer, handshakeAt, id);
    this.#outgoing.push({ to, bytes: answer, isForUnauthenticated: true });
    return "unknown-channel";
  }

  #onDatagram(source: Address, bytes: Uint8Array): DropReason | null {
    if (bytes.length < headerBytes + tagBytes) return "too-short";
    const code = bytes[3]!;
    const kind = kindOfCode(code);
    const isAck = code === streamCodes["stream-ack"];
    if (kind === null && code !== codes.accepted && !isAck) return "unknown-kind";
    const channel = this.#openChannel(readU48(bytes, 4));
    if (channel === null) return this.#answerUnknown(source, readU48(bytes, 4));
    const from = resolveAlias(channel, source);
    const number = readU32(bytes, 10);
    if (channel.received.isRepeated(number)) return "repeated";
    const body = decryptSealed(channel.receiveKey, nonceIn(bytes), bytes, headerBytes);
    if (body === null) return "wrong-tag";
    this.#onAuthentic(channel, from, number);
    if (isAck && channel.stream !== null) this.#streams.onAck(this.#now, channel.stream, body);
    if (kind === null) return null;
    return this.#deliver({ from: sourceOf(channel, from), sender: channel.remote, kind, body });
  }

  #onPartOfBurst(origin: Address, { bytes, from: at, to }: ByteRange): DropReason | null {
    if (partLengthAt(bytes, at) !== to - at) return "wrong-length";
    const id = readU48(bytes, at + 4);
    const channel = this.#openChannel(id);
    if (channel === null)
      return partIndexAt(bytes, at) === 0 ? this.#answerUnknown(origin, id) : "unknown-channel";
    const from = resolveAlias(channel, origin);
    if (!channel.hasStream) return "unknown-kind";
    const number = readU32(bytes, at + 10);
    if (channel.received.isRepeated(number)) return "repeated";
    const sealed = this.#bursts.add((channel.order % 2 ** 20) * 2 ** 32 + number, bytes, at);
    if (sealed === null) return null;
    const packet = decryptSealed(channel.receiveKey, nonceIn(bytes, at), sealed, 0);
    if (packet === null) return "wrong-tag";
    this.#onAuthentic(channel, from, number);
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

  #onAuthentic(channel: Channel, from: Address, number: number): void {
    channel.received.add(number);
    channel.usedAt = this.#now;
    channel.openMessage = null;
    if (!this.#isFrom(channel, from)) this.#bindToAddress(channel, from);
    // Send stream acknowledgements to the address that this datagram came from. The address that we
    // last sent to may be outdated.
    channel.address = from;
    if (channel.stream !== null) this.#streams.onContact(channel.stream);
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
    return link.channel === channel || !this.#isClient(channel);
  }

  #isClient({ remote }: Channel): boolean {
    return this.#options.me.node !== 0 && remote.role !== "peer";
  }

  /**
   * Binds the channel to an address and decides which channel to use for sending to that address.
   * For a client, we use the channel on which its most recent datagram arrived. For a server, we
   * always use the newest channel, so that a delayed datagram from before a restart cannot switch
   * us back to the server's old channel.
   */
  #bindToAddress(channel: Channel, from: Address): void {
    const { node, role } = channel.remote;
    this.#removeLink(channel);
    const link = this.#linkTo(from, role === "peer" ? node : 0);
    channel.link = link;
    channel.address = from;
    const current = link.channel;
    const isNewer = current?.remote.node === node && current.order < channel.order;
    if (current === null || current.isClosed || isNewer || this.#isClient(channel))
      this.#use(link, channel);
  }

  /**
   * Makes `channel` the link's channel, and sends the datagrams that were queued during the
   * handshake.
   */
  #use(link: Link, channel: Channel): void {
    link.channel = channel;
    this.#endHandshake(link);
    const { waiting } = link;
    link.waiting = [];
    for (const { datagram, since } of waiting) {
      if (this.#now < addMs(since, channelLimits.waitingMsMax)) this.#sendIn(channel, datagram);
    }
  }

  #endHandshake(link: Link): void {
    if (link.nonce !== null) this.#pendingHandshakes.delete(toBinaryString(link.nonce));
    link.nonce = null;
  }

  // The handshake.

  #onHello(from: Address, bytes: Uint8Array): DropReason | null {
    const { me, keys } = this.#options;
    const role = roles[bytes[handshakeAt]!];
    const hasTicket = (bytes[helloFeaturesAt]! & namedKeyFeature) !== 0;
    const ticket = hasTicket ? bytes.subarray(helloTicketAt, helloTicketAt + ticketBytes) : null;
    const known = role === undefined ? [] : acceptedKeys(keys, role, ticket).map(({ key }) => key);
    const named = [readU32(bytes, keyIdsAt), readU32(bytes, keyIdsAt + 4)];
    // If the two sides have no key in common, authenticate the answer with any of our keys. The
    // initiator will then fail to verify the MAC and will report "wrong-key".
    const key = known.find(({ id }) => named.includes(id)) ?? known[0];
    if (me.node === 0 || key === undefined) return "wrong-receiver";
    const nonce = bytes.subarray(handshakeAt + 1, handshakeAt + 1 + nonceBytes);
    const hasStream =
      this.#options.streams !== undefined && (bytes[helloFeaturesAt]! & streamFeature) !== 0;
    const code = hasStream ? codes.challengeWithStream : codes.challenge;
    const answer = handshakeMessage(code, challengeBytes);
    answer.set(nonce, handshakeAt);
    answer.set(cookieFor(this.#currentCookieKeys()[0], from, nonce), handshakeAt + nonceBytes);
    writeEndpoint(answer, handshakeAt + nonceBytes + macBytes, me);
    const macAt = challengeBytes - macBytes;
    answer.set(computeMac(key.bytes, answer.subarray(0, macAt)), macAt);
    this.#outgoing.push({ to: from, bytes: answer, isForUnauthenticated: true });
    return null;
  }

  #onChallenge(from: Address, bytes: Uint8Array): DropReason | null {
    const nonce = bytes.slice(handshakeAt, handshakeAt + nonceBytes);
    const link = this.#pendingHandshakes.get(toBinaryString(nonce));
    if (link === undefined) return "late-challenge";
    const dropped = this.#answerChallenge(link, { from, nonce, bytes });
    if (dropped !== null) this.#options.onDropped?.(dropped, link.to);
    return null;
  }

  #answerChallenge(
    link: Link,
    {
      from,
      nonce,
      bytes,
    }: { readonly from: Address; readonly nonce: Uint8Array; readonly bytes: Uint8Array },
  ): DropReason | null {
    const { me, keys: roleKeys } = this.#options;
    const macAt = challengeBytes - macBytes;
    const roleKey = roleKeys
      .of(this.#role)
      .find((key) =>
        isSameMac(computeMac(key.bytes, bytes.subarray(0, macAt)), bytes.subarray(macAt)),
      );
    // A challenge that does not announce stream support comes from an old release. We use this to
    // detect releases that lack named keys, since none of them supports streams either.
    const isOld = this.#options.streams !== undefined && bytes[3] === codes.challenge;
    if (roleKey === undefined)
      return isOld && this.#role === "named" ? "no-named-keys" : "wrong-key";
    const cookieAt = handshakeAt + nonceBytes;
    const responder = readEndpoint(bytes, cookieAt + macBytes);
    if (link.receiver !== 0 && responder.cluster !== me.cluster) return "wrong-cluster";
    if (link.receiver !== 0 && responder.node !== link.receiver) return "wrong-receiver";
    const cookie = bytes.slice(cookieAt, cookieAt + macBytes);
    const hasStream = this.#options.streams !== undefined && bytes[3] === codes.challengeWithStream;
    const role = roleInHandshake(this.#role);
    const { keyInfo } = roleKey;
    const proof = { role, nonce, cookie, hasStream, knowsTimes: hasStream && me.node === 0 };
    const keys = deriveKeys(roleKey, proof, { initiator: me, responder });
    const channel = this.#addChannel(keys, {
      remote:
        keyInfo === undefined ? { ...responder, role } : { ...responder, role: "named", keyInfo },
      roleKey,
      holder: null,
      sendKey: keys.toResponder,
      receiveKey: keys.toInitiator,
      openMessage: encodeOpen(keys, proof, me, keyInfo),
      address: link.to,
      alias: addressesEqual(from, link.to) ? null : { source: from, asked: link.to },
      hasStream,
      features: basicFeatures,
    });
    this.#use(link, channel);
    return null;
  }

  #onOpen(from: Address, bytes: Uint8Array): DropReason | null {
    const { me, keys: roleKeys } = this.#options;
    const { proof, initiator } = decodeOpen(bytes, me.cluster);
    const { role, nonce, cookie } = proof;
    if (me.node === 0 || role === undefined) return "wrong-receiver";
    const isServer = initiator.node !== 0;
    if (isServer !== (role === "peer") || initiator.node === me.node) return "wrong-sender";
    const isValid = this.#currentCookieKeys().some((key) =>
      isSameMac(cookieFor(key, from, nonce), cookie),
    );
    if (!isValid) return "wrong-cookie";
    const ticket = ticketInOpen(bytes);
    const [proven] = acceptedKeys(roleKeys, role, ticket).flatMap(({ key, roleKey }) => {
      const keys = deriveKeys(key, { nonce, cookie }, { initiator, responder: me });
      const verified = verifyOpen(keys, bytes);
      return verified === null ? [] : [{ roleKey, keys, keyInfo: verified.keyInfo }];
    });
    if (proven === undefined) return "wrong-key";
    const { roleKey, keys, keyInfo } = proven;
    let channel = this.#channels.get(keys.id);
    if (channel === undefined) {
      if (role !== "peer" && !this.#makeRoom()) return "too-many-channels";
      channel = this.#addChannel(keys, {
        remote:
          keyInfo === null ? { ...initiator, role } : { ...initiator, role: "named", keyInfo },
        roleKey,
        holder: isServer ? null : ticket === null ? role : toHex(ticket),
        sendKey: keys.toInitiator,
        receiveKey: keys.toResponder,
        openMessage: null,
        address: from,
        alias: null,
        hasStream: proof.hasStream && this.#options.streams !== undefined,
        features: featuresOf(proof),
      });
      this.#bindToAddress(channel, from);
    }
    if (channel.isClosed || this.#isExhausted(channel)) return "unknown-channel";
    this.#outgoing.push({ to: from, bytes: this.#encrypt(channel, codes.accepted, emptyBytes) });
    return null;
  }

  /**
   * Handles an `unknown` message, which means that the other process has restarted or has dropped
   * the channel.
   */
  #onUnknownChannel(bytes: Uint8Array): DropReason | null {
    const channel = this.#channels.get(readU48(bytes, handshakeAt));
    // Keep the channel if its `open` message has not been answered yet. The other process may
    // simply have received one of our datagrams before the `open` message.
    if (channel === undefined || channel.openMessage !== null) return "unknown-channel";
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
    for (const link of this.#links.values()) {
      if (link.channel !== channel) continue;
      link.channel = null;
      destinations.push(link.to);
      if (me.node === 0 || link.receiver !== 0) this.#sendHello(link);
      else this.#links.delete(link.to, link.receiver);
    }
    return destinations;
  }

  #addChannel(
    { id }: ChannelKeys,
    parts: Pick<
      Channel,
      | "remote"
      | "roleKey"
      | "holder"
      | "sendKey"
      | "receiveKey"
      | "openMessage"
      | "address"
      | "alias"
      | "hasStream"
      | "features"
    >,
  ): Channel {
    this.#makeRoom();
    this.#channelCount += 1;
    const channel: Channel = {
      id,
      order: this.#channelCount,
      ...parts,
      received: new ReplayWindow(),
      openedAt: this.#now,
      usedAt: this.#now,
      sentCount: 0,
      link: null,
      source: null,
      idleRoute: null,
      stream: null,
      isClosed: false,
    };
    this.#channels.set(id, channel);
    return channel;
  }

  /**
   * Reports how close the number of channels is to `channelsMax`. Idle channels are not counted,
   * because `#makeRoom` can evict them.
   */
  readonly limitUse = (now: Millis): MeasuredUse => {
    const busy = [...this.#channels.values()].filter(
      ({ usedAt }) => now < addMs(usedAt, 2 * channelLimits.cookieMs),
    );
    const findTop = () => findTopUser(busy, ({ remote, address }) => nameOfClient(remote, address));
    return { limit: "channels", used: busy.length, max: channelLimits.channelsMax, findTop };
  };

  /**
   * Evicts the least recently used channel if `channelsMax` has been reached. Returns true if there
   * is space for a new channel.
   *
   * A channel is never evicted while its handshake cookie may still be valid. If it were, a
   * replayed `open` could recreate the channel with the same keys and an empty `ReplayWindow`. The
   * channel would then accept recorded datagrams a second time.
   */
  #makeRoom(): boolean {
    if (this.#channels.size < channelLimits.channelsMax) return true;
    let oldest: Channel | null = null;
    for (const channel of this.#channels.values()) {
      if (oldest === null || channel.usedAt < oldest.usedAt) oldest = channel;
    }
    if (oldest === null || this.#now < addMs(oldest.usedAt, 2 * channelLimits.cookieMs))
      return false;
    this.#removeLink(oldest);
    this.#close(oldest);
    this.#channels.delete(oldest.id);
    return true;
  }

  /**
   * If the channel belongs to a client, removes the `Link` entry that points to the channel. As a
   * result, a server never has more client links than channels.
   */
  #removeLink(channel: Channel): void {
    const { link } = channel;
    if (link?.channel === channel && this.#isClient(channel))
      this.#links.delete(link.to, link.receiver);
  }

  #currentCookieKeys(): readonly [current: Uint8Array, previous: Uint8Array] {
    const ageMs = this.#now - this.#cookieKeysAt;
    if (ageMs >= channelLimits.cookieMs) {
      const [current] = this.#cookieKeys;
      const isStillValid = ageMs < 2 * channelLimits.cookieMs;
      const previous = isStillValid ? current : this.#randomBytes(32);
      this.#cookieKeys = [this.#randomBytes(32), previous];
      // Measure the new cookie key's age from when the rotation was due. If we measured it from
      // now, a late rotation would extend the previous key's lifetime. `#makeRoom` relies on
      // cookies expiring on time.
      this.#cookieKeysAt = isStillValid
        ? addMs(this.#cookieKeysAt, channelLimits.cookieMs)
        : this.#now;
    }
    return this.#cookieKeys;
  }

  #randomBytes(length: number): Uint8Array {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += 4) writeU32(bytes, at, this.#options.random.below(2 ** 32));
    return bytes;
  }
}

const roleInHandshake = (kind: Secret["kind"]): (typeof roles)[number] =>
  kind === "named" ? "reader" : kind;

/**
 * Returns the candidate keys that the initiator of a handshake might be using. If a candidate `key`
 * is a named key, `roleKey` is the local role key that it was derived from. For any other
 * candidate, the two fields are the same.
 */
function acceptedKeys(
  keys: RoleKeys,
  role: (typeof roles)[number],
  ticket: Uint8Array | null,
): readonly { readonly key: RoleKey; readonly roleKey: RoleKey }[] {
  if (ticket === null) return keys.of(role).map((key) => ({ key, roleKey: key }));
  if (role !== roleInHandshake("named")) return [];
  return keys.of("peer").map((roleKey) => ({ key: keyOfTicket(roleKey, ticket), roleKey }));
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

/**
 * Decrypts `bytes` from offset `at`, where the ciphertext is followed by its tag. Returns null if
 * authentication fails.
 */
function decryptSealed(
  key: CipherKey,
  nonce: Uint8Array,
  bytes: Uint8Array,
  at: number,
): Uint8Array | null {
  const tagAt = bytes.length - tagBytes;
  for (let byte = 0; byte < tagBytes; byte++) receivedTag[byte] = bytes[tagAt + byte]!;
  return decrypt(key, nonce, { ciphertext: sliceForReading(bytes, at, tagAt), tag: receivedTag });
}

/**
 * Scratch buffer for the authentication tag of a received datagram. The cipher keeps no reference
 * to the buffer, so all datagrams can share it.
 */
const receivedTag = new Uint8Array(tagBytes);
