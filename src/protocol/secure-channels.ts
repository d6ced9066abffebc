/**
 * Encrypted channels over datagrams. A channel connects two processes and has its own keys. So a datagram that decrypts
 * proves its sender, its receiver and its cluster. Datagrams are numbered, so each is accepted once.
 * This module does no I/O: the caller passes in datagrams and the time.
 *
 *    initiator                                             responder
 *       hello      role, nonce                        ──▶
 *                                                     ◀──  challenge  nonce, cookie, identity, MAC
 *       open       role, nonce, cookie, identity, tag ──▶
 *       datagrams                                     ──▶
 *                                                     ◀──  accepted, datagrams
 *
 * - The role is peer, operator, client or reader. An identity is an `Endpoint`: cluster, node id and incarnation
 *   (`open` omits the cluster). A tag is the cipher's authentication tag.
 * - Both processes have the key of the role (encryption.ts). The responder proves that with the MAC, the initiator with the
 *   tag. The nonce and the cookie give each channel fresh keys, so a recorded handshake cannot be replayed.
 * - A hello names the role keys that the initiator has, and the responder chooses one that both have. So the secret can be
 *   replaced while the cluster runs.
 * - The cookie is a MAC over the initiator's address and nonce. So the responder keeps no state until the initiator has
 *   returned the cookie, which shows that the address is not forged.
 * - `open` is repeated before every datagram until the responder has answered.
 * - After a restart, a process has no channels. It answers a datagram of an unknown channel with `unknown`, and the sender
 *   starts a new handshake. This answer is not authenticated, but a forged one costs only a handshake.
 *
 * HANDSHAKE MESSAGES. Magic and version as in datagram.ts, then u8 code, and these fields (a bare number counts bytes):
 *    f0 hello      u8 role, 16 nonce, u32 ids of up to two keys (0: none), zeros up to 68 bytes
 *    f1 challenge  16 nonce, 16 cookie, u48 cluster, u16 node, u48 incarnation, 16 MAC over all bytes before it
 *    f2 open       u48 channel id, u32 0, u8 role, 16 nonce, 16 cookie, u16 node, u48 incarnation, 16 tag of an empty body
 *    f3 accepted   a datagram of the channel with an empty body
 *    f4 unknown    u48 channel id
 */
import { type Address, addressesEqual, formatAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { emptyBytes, encodeUtf8, sliceForReading, toBinaryString } from "../base/bytes.ts";
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { readU16, readU32, readU48, writeU16, writeU32, writeU48 } from "../base/little-endian.ts";
import type { OutgoingDatagram } from "../base/network.ts";
import type { Random } from "../base/random.ts";
import {
  codeOfKind,
  type DatagramToSend,
  datagramLimits,
  datagramMagic,
  datagramVersion,
  type Endpoint,
  groupOfKind,
  kindOfCode,
  type ReceivedDatagram,
  SendBuffer,
} from "./datagram.ts";
import {
  acceptedSecretsMax,
  type ChannelKeys,
  type CipherKey,
  cipherNonceBytes,
  computeMac,
  decrypt,
  deriveChannelKeys,
  encrypt,
  isSameMac,
  macBytes,
  type Role,
  type RoleKey,
  type RoleKeys,
  roles,
} from "./encryption.ts";
import { ReplayWindow } from "./replay-window.ts";
import { SourceBudget } from "./source-budget.ts";

/** Why a datagram was dropped. Each reason has a counter. */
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
  "wrong-cookie",
  "wrong-cluster",
  "wrong-sender",
  "wrong-receiver",
  "late-challenge",
  "too-many-channels",
  "too-many-from-source",
  "unsent-no-channel",
  "unsent-other-cluster",
] as const;

export type DropReason = (typeof dropReasons)[number];

export const channelLimits = {
  /** At this number, further clients are rejected until some channel has been idle for twice `cookieMs`. */
  channelsMax: 8192,
  /** Datagrams that wait for a handshake, per destination. A further one replaces the oldest. */
  waitingMax: 32,
  /** A datagram that has waited this long for a handshake is dropped. */
  waitingMsMax: 1000,
  /** An unanswered hello is repeated, with the next datagram, after this time. */
  helloMs: 100,
  /** If the responder has not answered an `open` after this time, the handshake starts again. */
  openMs: 500,
  /** Interval at which the key for cookies is replaced. The previous key stays valid for one more interval. */
  cookieMs: 5000,
  /** Interval of the check that closes channels whose role key is no longer accepted. */
  keysMs: 1000,
  /**
   * Maximum number of datagrams in one direction of a channel. Their numbers must not repeat, so a new channel is
   * needed then.
   */
  datagramsMax: 2 ** 32 - 1,
} as const;

const { headerBytes, tagBytes } = datagramLimits;
const nonceBytes = 16;
/** Offset of the first field of a handshake message, after magic, version and code. */
const handshakeAt = 4;
const keyIdsAt = handshakeAt + 1 + nonceBytes;
const codes = { hello: 0xf0, challenge: 0xf1, open: 0xf2, accepted: 0xf3, unknown: 0xf4 } as const;

export const identityBytes = 14;
const challengeBytes = handshakeAt + nonceBytes + macBytes + identityBytes + macBytes;
/** A hello is longer than its answer, so that a forged source address cannot amplify traffic. */
const helloBytes = challengeBytes + 2;
const openBytes = headerBytes + 1 + nonceBytes + macBytes + 8 + tagBytes;
const unknownBytes = handshakeAt + 6;

type Channel = {
  readonly id: number;
  /** Channels are numbered in the order in which they began. */
  readonly order: number;
  readonly remote: Endpoint & { readonly role: Role };
  readonly roleKey: RoleKey;
  readonly sendKey: CipherKey;
  readonly receiveKey: CipherKey;
  /** The numbers of the received datagrams, to drop duplicates. */
  readonly received: ReplayWindow;
  readonly openedAt: Millis;
  sentCount: number;
  usedAt: Millis;
  /** The link for the address from which the channel's last datagram came. */
  link: Link | null;
  /** The initiator's `open`, sent before every datagram. Null once the responder has answered, and at the responder. */
  openMessage: Uint8Array | null;
};

/** A destination, and the channel in which datagrams are sent to it. */
type Link = {
  readonly to: Address;
  /** The node that must be at `to`. 0: a client, or any node. */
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
  /** The source of nonces and cookie keys, so it must be unpredictable in production. */
  readonly random: Random;
  /** Sends encrypted datagrams. Their bytes are valid only during the call. */
  readonly transmit: (datagrams: readonly OutgoingDatagram[]) => void;
  /** `address`: the source of a received datagram, or the destination of one that was not sent. */
  readonly onDropped?: (reason: DropReason, address: Address) => void;
  /** Default: `channelLimits.datagramsMax`. Only tests change it. */
  readonly datagramsMax?: number;
};

export type Channels = Pick<SecureChannels, "send" | "receive">;

export class SecureChannels {
  readonly #options: SecureChannelsOptions;
  /** The role in channels that this process initiates. */
  readonly #role: Role;
  readonly #channels = new Map<number, Channel>();
  readonly #links = new Map<string, Link>();
  /** Links with a handshake in progress, by nonce. */
  readonly #pendingHandshakes = new Map<string, Link>();
  #channelCount = 0;
  #cookieKeys: readonly [current: Uint8Array, previous: Uint8Array];
  #cookieKeysAt: Millis = distantPast;
  #keysCheckedAt: Millis = distantPast;
  readonly #sourceBudget: SourceBudget;
  #outgoing: OutgoingDatagram[] = [];
  readonly #buffer = new SendBuffer();
  #now: Millis = distantPast;

  constructor(options: SecureChannelsOptions) {
    this.#options = options;
    const isServer = options.me.node !== 0;
    const role = roles.find(
      (role) => (role === "peer") === isServer && options.keys.of(role).length > 0,
    );
    assert(role !== undefined, "a process has a key for the channels that it initiates");
    this.#role = role;
    this.#cookieKeys = [this.#randomBytes(32), this.#randomBytes(32)];
    this.#sourceBudget = new SourceBudget(readU32(this.#cookieKeys[0], 0));
  }

  /** Datagrams for a destination without a channel wait until there is one. */
  send(now: Millis, datagrams: readonly DatagramToSend[]): void {
    this.#advanceTo(now);
    for (const datagram of datagrams) this.#send(datagram);
    this.#transmit();
  }

  /** Returns null if the datagram contains no message for the caller. Never throws, whatever the bytes are. */
  receive(now: Millis, from: Address, bytes: Uint8Array): ReceivedDatagram | null {
    this.#advanceTo(now);
    const received = this.#receive(from, bytes);
    this.#transmit();
    if (typeof received !== "string") return received;
    this.#options.onDropped?.(received, from);
    return null;
  }

  #advanceTo(now: Millis): void {
    if (now > this.#now) this.#now = now;
    if (this.#now >= addMs(this.#keysCheckedAt, channelLimits.keysMs)) this.#checkKeys();
  }

  /** Closes the channels whose role key is not accepted any more. */
  #checkKeys(): void {
    this.#keysCheckedAt = this.#now;
    const { keys } = this.#options;
    const accepted = new Set(roles.flatMap((role) => keys.of(role)).map(({ id }) => id));
    for (const channel of this.#channels.values()) {
      if (accepted.has(channel.roleKey.id)) continue;
      this.#channels.delete(channel.id);
      this.#stopSendingIn(channel);
      // Invalidates all cookies. Otherwise, if the role key is accepted again, a recorded `open` could recreate this
      // channel.
      this.#cookieKeysAt = distantPast;
    }
  }

  #transmit(): void {
    if (this.#outgoing.length === 0) return;
    const outgoing = this.#outgoing;
    this.#outgoing = [];
    this.#options.transmit(outgoing);
    this.#buffer.endTurn();
  }

  // Sending.

  #send(datagram: DatagramToSend): void {
    const { to, receiver } = datagram;
    // A server cannot start a channel with a client.
    const mayInitiate = receiver !== 0 || this.#options.me.node === 0;
    const link = mayInitiate ? this.#linkTo(to, receiver) : this.#links.get(keyOf(datagram));
    const channel = link === undefined ? null : this.#usableChannel(link);
    if (link !== undefined && channel !== null) return this.#sendIn(channel, datagram);
    if (link === undefined || !mayInitiate)
      return this.#options.onDropped?.("unsent-no-channel", to);
    if (link.waiting.length >= channelLimits.waitingMax) link.waiting.shift();
    const copy = { ...datagram, body: datagram.body.slice() };
    link.waiting.push({ datagram: copy, since: this.#now });
    this.#sendHello(link);
  }

  #linkTo(to: Address, receiver: NodeId | 0): Link {
    const key = keyOf({ to, receiver });
    const known = this.#links.get(key);
    if (known !== undefined) return known;
    const state = { channel: null, nonce: null, helloAt: distantPast, waiting: [] };
    const link: Link = { to, receiver, ...state };
    this.#links.set(key, link);
    return link;
  }

  #usableChannel(link: Link): Channel | null {
    const { channel } = link;
    if (channel === null) return null;
    const isUnanswered =
      channel.openMessage !== null && this.#now >= addMs(channel.openedAt, channelLimits.openMs);
    const { datagramsMax = channelLimits.datagramsMax } = this.#options;
    const isUsedUp = channel.sentCount >= datagramsMax;
    // The other process gets `unknown` for its next datagram and starts a handshake. A server depends on that, because
    // it cannot start a channel with a client.
    if (isUsedUp) this.#channels.delete(channel.id);
    if (isUnanswered || isUsedUp) link.channel = null;
    return link.channel;
  }

  #sendIn(channel: Channel, { to, cluster = 0, kind, body }: DatagramToSend): void {
    if (cluster !== 0 && cluster !== channel.remote.cluster)
      return this.#options.onDropped?.("unsent-other-cluster", to);
    if (channel.openMessage !== null) this.#outgoing.push({ to, bytes: channel.openMessage });
    this.#outgoing.push({ to, bytes: this.#encrypt(channel, codeOfKind(kind), body) });
  }

  #encrypt(channel: Channel, code: number, body: Uint8Array): Uint8Array {
    channel.sentCount += 1;
    const bytes = this.#buffer.allocate(headerBytes + body.length + tagBytes);
    assert(
      bytes.length <= datagramLimits.datagramBytesMax,
      "a body that does not fit one datagram is sent in chunks",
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
    bytes[handshakeAt] = roles.indexOf(this.#role);
    bytes.set(link.nonce, handshakeAt + 1);
    const keys = this.#options.keys.of(this.#role).slice(0, acceptedSecretsMax);
    for (const [at, { id }] of keys.entries()) writeU32(bytes, keyIdsAt + 4 * at, id);
    this.#outgoing.push({ to: link.to, bytes });
  }

  // Receiving.

  #receive(from: Address, bytes: Uint8Array): ReceivedDatagram | DropReason | null {
    if (bytes.length < unknownBytes) return "too-short";
    if (readU16(bytes, 0) !== datagramMagic) return "wrong-magic";
    if (bytes[2] !== datagramVersion) return "wrong-version";
    switch (bytes[3]) {
      case codes.hello:
        if (bytes.length !== helloBytes) return "wrong-length";
        return this.#mayAnswer(from) ? this.#onHello(from, bytes) : "too-many-from-source";
      case codes.challenge:
        return bytes.length === challengeBytes ? this.#onChallenge(bytes) : "wrong-length";
      case codes.open:
        if (bytes.length !== openBytes) return "wrong-length";
        return this.#mayAnswer(from) ? this.#onOpen(from, bytes) : "too-many-from-source";
      case codes.unknown:
        return bytes.length === unknownBytes ? this.#onUnknownChannel(bytes) : "wrong-length";
      default:
        return this.#onDatagram(from, bytes);
    }
  }

  /**
   * Limits the answers to hosts that have not proven a key, so that a flood of such datagrams cannot overload the
   * process.
   */
  #mayAnswer = ({ host }: Address): boolean => this.#sourceBudget.take(this.#now, host);

  #onDatagram(from: Address, bytes: Uint8Array): ReceivedDatagram | DropReason | null {
    if (bytes.length < headerBytes + tagBytes) return "too-short";
    const code = bytes[3]!;
    const kind = kindOfCode(code);
    if (kind === null && code !== codes.accepted) return "unknown-kind";
    const channel = this.#channels.get(readU48(bytes, 4));
    if (channel === undefined) {
      if (!this.#mayAnswer(from)) return "too-many-from-source";
      const answer = handshakeMessage(codes.unknown, unknownBytes);
      answer.set(bytes.subarray(4, 10), handshakeAt);
      this.#outgoing.push({ to: from, bytes: answer, isForUnauthenticated: true });
      return "unknown-channel";
    }
    const number = readU32(bytes, 10);
    if (channel.received.isRepeated(number)) return "repeated";
    const tagAt = bytes.length - tagBytes;
    const body = decrypt(channel.receiveKey, nonceIn(bytes), {
      ciphertext: sliceForReading(bytes, headerBytes, tagAt),
      tag: bytes.slice(tagAt),
    });
    if (body === null) return "wrong-tag";
    channel.received.add(number);
    channel.usedAt = this.#now;
    channel.openMessage = null;
    if (!this.#isFrom(channel, from)) this.#bindToAddress(channel, from);
    if (kind === null) return null;
    const { remote } = channel;
    const isPeerChannel = remote.role === "peer";
    if ((groupOfKind(kind) === "peer") !== isPeerChannel) return "wrong-sender";
    return { from, sender: remote, kind, body };
  }

  /** Whether the channel is already bound to this address, so that #bindToAddress is not needed. */
  #isFrom(channel: Channel, from: Address): boolean {
    const { link } = channel;
    if (link === null || !addressesEqual(link.to, from)) return false;
    return link.channel === channel || !this.#isClient(channel);
  }

  #isClient({ remote }: Channel): boolean {
    return this.#options.me.node !== 0 && remote.role !== "peer";
  }

  /**
   * Links the channel to the address, and chooses the channel for sending there. If the other process is a client, that is
   * the channel of its last datagram. If it is a server, that is the newest channel: after the server has restarted, a
   * late datagram in its old channel must not displace the new one.
   */
  #bindToAddress(channel: Channel, from: Address): void {
    const { node, role } = channel.remote;
    this.#removeLink(channel);
    const link = this.#linkTo(from, role === "peer" ? node : 0);
    channel.link = link;
    const current = link.channel;
    const isNewer = current?.remote.node === node && current.order < channel.order;
    if (current === null || isNewer || this.#isClient(channel)) this.#use(link, channel);
  }

  /** Makes `channel` the link's channel, and sends the datagrams that waited for it. */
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
    const known = role === undefined ? [] : keys.of(role);
    const named = [readU32(bytes, keyIdsAt), readU32(bytes, keyIdsAt + 4)];
    // Without a common key, any key is used: the initiator then cannot verify the MAC, and reports "wrong-key".
    const key = known.find(({ id }) => named.includes(id)) ?? known[0];
    if (me.node === 0 || key === undefined) return "wrong-receiver";
    const nonce = bytes.subarray(handshakeAt + 1, handshakeAt + 1 + nonceBytes);
    const answer = handshakeMessage(codes.challenge, challengeBytes);
    answer.set(nonce, handshakeAt);
    answer.set(cookieFor(this.#currentCookieKeys()[0], from, nonce), handshakeAt + nonceBytes);
    writeEndpoint(answer, handshakeAt + nonceBytes + macBytes, me);
    const macAt = challengeBytes - macBytes;
    answer.set(computeMac(key.bytes, answer.subarray(0, macAt)), macAt);
    this.#outgoing.push({ to: from, bytes: answer, isForUnauthenticated: true });
    return null;
  }

  #onChallenge(bytes: Uint8Array): DropReason | null {
    const { me, keys: roleKeys } = this.#options;
    const nonce = bytes.slice(handshakeAt, handshakeAt + nonceBytes);
    const link = this.#pendingHandshakes.get(toBinaryString(nonce));
    if (link === undefined) return "late-challenge";
    const macAt = challengeBytes - macBytes;
    const roleKey = roleKeys
      .of(this.#role)
      .find((key) =>
        isSameMac(computeMac(key.bytes, bytes.subarray(0, macAt)), bytes.subarray(macAt)),
      );
    if (roleKey === undefined) return "wrong-key";
    const cookieAt = handshakeAt + nonceBytes;
    const responder = readEndpoint(bytes, cookieAt + macBytes);
    if (link.receiver !== 0 && responder.cluster !== me.cluster) return "wrong-cluster";
    if (link.receiver !== 0 && responder.node !== link.receiver) return "wrong-receiver";
    const proof = { role: this.#role, nonce, cookie: bytes.slice(cookieAt, cookieAt + macBytes) };
    const keys = deriveKeys(roleKey, proof, { initiator: me, responder });
    const channel = this.#addChannel(keys, {
      remote: { ...responder, role: this.#role },
      roleKey,
      sendKey: keys.toResponder,
      receiveKey: keys.toInitiator,
      openMessage: encodeOpen(keys, proof, me),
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
    const tag = bytes.subarray(openBytes - tagBytes);
    const proven = roleKeys
      .of(role)
      .map((roleKey) => {
        const keys = deriveKeys(roleKey, { nonce, cookie }, { initiator, responder: me });
        return { roleKey, keys };
      })
      .find(
        ({ keys }) =>
          keys.id === readU48(bytes, 4) &&
          decrypt(keys.toResponder, nonceIn(bytes), { ciphertext: emptyBytes, tag }) !== null,
      );
    if (proven === undefined) return "wrong-key";
    const { roleKey, keys } = proven;
    let channel = this.#channels.get(keys.id);
    if (channel === undefined) {
      if (role !== "peer" && !this.#makeRoom()) return "too-many-channels";
      channel = this.#addChannel(keys, {
        remote: { ...initiator, role },
        roleKey,
        sendKey: keys.toInitiator,
        receiveKey: keys.toResponder,
        openMessage: null,
      });
      this.#bindToAddress(channel, from);
    }
    this.#outgoing.push({ to: from, bytes: this.#encrypt(channel, codes.accepted, emptyBytes) });
    return null;
  }

  /** The other process has been restarted, or has forgotten the channel. */
  #onUnknownChannel(bytes: Uint8Array): DropReason | null {
    const channel = this.#channels.get(readU48(bytes, handshakeAt));
    // If the `open` is unanswered, a datagram may only have overtaken it, so the channel is kept.
    if (channel === undefined || channel.openMessage !== null) return "unknown-channel";
    this.#stopSendingIn(channel);
    return null;
  }

  /** Stops sending in the channel. Starts a new handshake, unless the other process is a client. */
  #stopSendingIn(channel: Channel): void {
    const { me } = this.#options;
    for (const link of this.#links.values()) {
      if (link.channel !== channel) continue;
      link.channel = null;
      if (me.node === 0 || link.receiver !== 0) this.#sendHello(link);
      else this.#links.delete(keyOf(link));
    }
  }

  #addChannel(
    { id }: ChannelKeys,
    parts: Pick<Channel, "remote" | "roleKey" | "sendKey" | "receiveKey" | "openMessage">,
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
    };
    this.#channels.set(id, channel);
    return channel;
  }

  /**
   * At `channelsMax`, removes the least recently used channel. Returns whether there is room. A channel stays while its
   * cookie may be valid: otherwise a recorded `open` would recreate it with the same keys and an empty `ReplayWindow`,
   * and recorded datagrams would be accepted again.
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
    this.#channels.delete(oldest.id);
    return true;
  }

  /** Removes the link of a client's channel. So a server never has more links to clients than channels. */
  #removeLink(channel: Channel): void {
    const { link } = channel;
    if (link?.channel === channel && this.#isClient(channel)) this.#links.delete(keyOf(link));
  }

  #currentCookieKeys(): readonly [current: Uint8Array, previous: Uint8Array] {
    const ageMs = this.#now - this.#cookieKeysAt;
    if (ageMs >= channelLimits.cookieMs) {
      const [current] = this.#cookieKeys;
      const previous = ageMs < 2 * channelLimits.cookieMs ? current : this.#randomBytes(32);
      this.#cookieKeys = [this.#randomBytes(32), previous];
      this.#cookieKeysAt = this.#now;
    }
    return this.#cookieKeys;
  }

  #randomBytes(length: number): Uint8Array {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += 4) writeU32(bytes, at, this.#options.random.below(2 ** 32));
    return bytes;
  }
}

const keyOf = ({ to, receiver }: Pick<Link, "to" | "receiver">): string =>
  `${receiver} ${formatAddress(to)}`;

/**
 * The cipher's nonce, not that of the handshake. It is bytes 2 to 13 of the header: version, kind, channel id and
 * datagram number.
 */
const nonceIn = (datagram: Uint8Array): Uint8Array => datagram.slice(2, 2 + cipherNonceBytes);

function writeHeader(bytes: Uint8Array, code: number, id: number, number: number): void {
  writeU16(bytes, 0, datagramMagic);
  bytes[2] = datagramVersion;
  bytes[3] = code;
  writeU48(bytes, 4, id);
  writeU32(bytes, 10, number);
}

function handshakeMessage(code: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  writeU16(bytes, 0, datagramMagic);
  bytes[2] = datagramVersion;
  bytes[3] = code;
  return bytes;
}

const cookieFor = (key: Uint8Array, from: Address, nonce: Uint8Array): Uint8Array =>
  computeMac(key, nonce, encodeUtf8(formatAddress(from)));

export function writeEndpoint(bytes: Uint8Array, at: number, endpoint: Endpoint): void {
  writeU48(bytes, at, endpoint.cluster);
  writeU16(bytes, at + 6, endpoint.node);
  writeU48(bytes, at + 8, endpoint.incarnation);
}

export const readEndpoint = (bytes: Uint8Array, at: number): Endpoint => ({
  cluster: readU48(bytes, at),
  node: readU16(bytes, at + 6) as NodeId | 0,
  incarnation: readU48(bytes, at + 8),
});

/** The keys of a channel between these two processes. */
function deriveKeys(
  roleKey: RoleKey,
  { nonce, cookie }: Pick<OpenProof, "nonce" | "cookie">,
  { initiator, responder }: { readonly initiator: Endpoint; readonly responder: Endpoint },
): ChannelKeys {
  const transcript = new Uint8Array(nonceBytes + macBytes + 2 * identityBytes);
  transcript.set(nonce);
  transcript.set(cookie, nonceBytes);
  writeEndpoint(transcript, nonceBytes + macBytes, responder);
  writeEndpoint(transcript, nonceBytes + macBytes + identityBytes, {
    ...initiator,
    cluster: responder.cluster,
  });
  return deriveChannelKeys(roleKey.bytes, transcript);
}

/** The fields of an `open` that repeat the hello and the challenge. */
type OpenProof = {
  readonly role: Role;
  readonly nonce: Uint8Array;
  readonly cookie: Uint8Array;
};

function encodeOpen(
  { id, toResponder }: ChannelKeys,
  { role, nonce, cookie }: OpenProof,
  { node, incarnation }: Endpoint,
): Uint8Array {
  const bytes = new Uint8Array(openBytes);
  writeHeader(bytes, codes.open, id, 0);
  bytes[headerBytes] = roles.indexOf(role);
  bytes.set(nonce, headerBytes + 1);
  bytes.set(cookie, headerBytes + 1 + nonceBytes);
  writeU16(bytes, openBytes - tagBytes - 8, node);
  writeU48(bytes, openBytes - tagBytes - 6, incarnation);
  bytes.set(encrypt(toResponder, nonceIn(bytes), emptyBytes).tag, openBytes - tagBytes);
  return bytes;
}

function decodeOpen(bytes: Uint8Array, cluster: number) {
  const nonceAt = headerBytes + 1;
  const cookieAt = nonceAt + nonceBytes;
  const node = readU16(bytes, openBytes - tagBytes - 8) as NodeId | 0;
  const incarnation = readU48(bytes, openBytes - tagBytes - 6);
  return {
    proof: {
      role: roles[bytes[headerBytes]!],
      nonce: bytes.subarray(nonceAt, cookieAt),
      cookie: bytes.subarray(cookieAt, cookieAt + macBytes),
    },
    initiator: { cluster, node, incarnation } satisfies Endpoint,
  };
}
