/**
 * The channels of one process, and the links that say which channel to use for each destination.
 * The table limits the number of channels.
 */

import type { Address } from "../../base/address.ts";
import { AddressMap } from "../../base/address-map.ts";
import { assert } from "../../base/assert.ts";
import { addMs, type Millis, type NodeId } from "../../base/ids.ts";
import { findTopUser, type MeasuredUse, nameOfClient } from "../../machine/shared-limits.ts";
import type { Sender } from "../datagram.ts";
import type { RoleKey } from "../encryption.ts";
import type { Stream } from "../stream/streams.ts";
import type { ChannelCipher } from "./cipher.ts";
import { ChannelKeys } from "./keys.ts";
import { channelLimits } from "./limits.ts";
import type { NoiseInitiator } from "./noise.ts";
import { WaitingMessages } from "./waiting-messages.ts";

/** The `confirm` message that opens a channel, before it is encrypted. */
export type Opening = { readonly code: number; readonly body: Uint8Array };

/**
 * The state of a channel's next key exchange (re-exchange.ts). The initiator alternates between
 * "scheduled" and "requested", and the responder between "listening" and "responded".
 */
export type ExchangeState =
  /** The channel is closed. */
  | { readonly kind: "never" }
  | { readonly kind: "scheduled"; readonly dueAt: Millis }
  /** The request is sent again after `dueAt`. */
  | { readonly kind: "requested"; readonly dueAt: Millis; readonly noise: NoiseInitiator }
  | { readonly kind: "listening" }
  /** The responder accepts the `next` keys, but does not send with them yet. */
  | { readonly kind: "responded"; readonly response: Uint8Array; readonly next: ChannelKeys };

export function scheduleExchange(now: Millis, channelId: number): ExchangeState {
  const { min, max } = channelLimits.exchangeMs;
  return { kind: "scheduled", dueAt: addMs(now, min + (channelId % (max - min))) };
}

/** The part of a channel that its handshake determines. */
export type NewChannel = {
  readonly id: number;
  readonly remote: Sender;
  /**
   * The role key that the channel depends on. The channel is closed when this process stops
   * accepting that key. Named keys are derived from the key for the "peer" role, so a server stores
   * that role key here if the client uses a named key.
   */
  readonly roleKey: RoleKey;
  /**
   * Identifies the client's credential (see `Address.holder`). It is set only on a server's channel
   * to a client.
   */
  readonly holder: string | null;
  readonly cipher: ChannelCipher;
  exchange: ExchangeState;
  /**
   * The message that the initiator resends before every datagram until the responder answers. It is
   * null after that, and is always null on the responder's side.
   */
  opening: Opening | null;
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
};

export type Channel = Omit<NewChannel, "id" | "cipher"> & {
  /** The keys that are used for sending. */
  keys: ChannelKeys;
  /** The keys from before the last exchange, for the datagrams that are still on their way. */
  previous: { readonly keys: ChannelKeys; expiresAt: Millis } | null;
  /** A sequence number that reflects the order in which channels were created. */
  readonly order: number;
  /** Caches an `Address` object that combines `holder` with the client's latest address. */
  source: Address | null;
  readonly openedAt: Millis;
  usedAt: Millis;
  /** The `Link` entry for the address from which this channel's most recent datagram arrived. */
  link: Link | null;
  /** The channel's stream. Null until its first use. */
  stream: Stream<Channel> | null;
  /**
   * A closed channel is treated as unknown. It stays in the table so that a replayed handshake
   * cannot recreate it.
   */
  isClosed: boolean;
};

/** A destination, and the channel that is currently used for sending to it. */
export type Link = {
  readonly to: Address;
  /**
   * The ID of the node that is expected at address `to`. The value is 0 if the destination is a
   * client, or if any node is acceptable.
   */
  readonly receiver: NodeId | 0;
  channel: Channel | null;
  readonly waiting: WaitingMessages;
};

type TableOptions = {
  readonly isServer: boolean;
  readonly channelsMax: number;
  /** Called when a channel that has a stream is closed. */
  readonly removeStream: (stream: Stream<Channel>) => void;
};

export class ChannelTable {
  readonly #options: TableOptions;
  readonly #channels = new Set<Channel>();
  /** A channel has more than one ID while it changes keys. */
  readonly #channelsById = new Map<number, Channel>();
  readonly links = new AddressMap<Link>();
  #addedCount = 0;

  constructor(options: TableOptions) {
    this.#options = options;
  }

  /** Returns true if a channel has this ID, even if the channel is closed. */
  readonly has = (id: number): boolean => this.#channelsById.has(id);

  get(id: number): Channel | undefined {
    return this.#channelsById.get(id);
  }

  all(): Iterable<Channel> {
    return this.#channels.values();
  }

  add(now: Millis, parts: NewChannel): Channel {
    this.makeRoom(now);
    const keys = new ChannelKeys(parts, ++this.#addedCount);
    // The fields are listed one by one, so that all channels have the same hidden class.
    const channel: Channel = {
      keys,
      previous: null,
      remote: parts.remote,
      roleKey: parts.roleKey,
      holder: parts.holder,
      exchange: parts.exchange,
      opening: parts.opening,
      address: parts.address,
      alias: parts.alias,
      order: keys.order,
      openedAt: now,
      usedAt: now,
      link: null,
      source: null,
      stream: null,
      isClosed: false,
    };
    this.#channels.add(channel);
    this.#channelsById.set(keys.id, channel);
    return channel;
  }

  /** Gives a channel another ID. The caller must store the result in the channel. */
  addKeys(channel: Channel, parts: Pick<NewChannel, "id" | "cipher">): ChannelKeys {
    this.#channelsById.set(parts.id, channel);
    return new ChannelKeys(parts, ++this.#addedCount);
  }

  erasePreviousKeys(channel: Channel): void {
    if (channel.previous !== null) this.#eraseKeys(channel.previous.keys);
    channel.previous = null;
  }

  #eraseKeys({ id, cipher }: ChannelKeys): void {
    cipher.erase();
    this.#channelsById.delete(id);
  }

  close(channel: Channel): void {
    channel.isClosed = true;
    channel.keys.cipher.erase();
    this.erasePreviousKeys(channel);
    if (channel.exchange.kind === "responded") this.#eraseKeys(channel.exchange.next);
    channel.exchange = { kind: "never" };
    if (channel.stream !== null) this.#options.removeStream(channel.stream);
    channel.stream = null;
  }

  /** Closes a channel and forgets it. The cookie that opened the channel must be invalid. */
  remove(channel: Channel): void {
    this.close(channel);
    this.#channels.delete(channel);
    this.#channelsById.delete(channel.keys.id);
  }

  /**
   * Evicts the least recently used channel if `channelsMax` has been reached. Returns true if there
   * is space for a new channel.
   *
   * A channel is never evicted while its handshake cookie may still be valid. If it were, a
   * replayed `initiate` could claim the channel's ID again.
   */
  makeRoom(now: Millis): boolean {
    if (this.#channels.size < this.#options.channelsMax) return true;
    let oldest: Channel | null = null;
    for (const channel of this.#channels.values()) {
      if (oldest === null || channel.usedAt < oldest.usedAt) oldest = channel;
    }
    if (oldest === null || isBusy(oldest, now)) return false;
    this.removeLink(oldest);
    this.remove(oldest);
    return true;
  }

  /**
   * Reports how close the number of channels is to `channelsMax`. Idle channels are not counted,
   * because `makeRoom` can evict them.
   */
  limitUse(now: Millis): MeasuredUse {
    const busy = [...this.#channels.values()].filter((channel) => isBusy(channel, now));
    const findTop = () => findTopUser(busy, ({ remote, address }) => nameOfClient(remote, address));
    return { limit: "channels", used: busy.length, max: this.#options.channelsMax, findTop };
  }

  /** Returns true if this process is a server and the other end of the channel is a client. */
  isClient({ remote }: Channel): boolean {
    return this.#options.isServer && remote.role !== "peer";
  }

  /** Returns the link to a destination, and creates the link if necessary. */
  linkTo(to: Address, receiver: NodeId | 0): Link {
    const known = this.links.get(to, receiver);
    if (known !== undefined) return known;
    const link: Link = { to, receiver, channel: null, waiting: new WaitingMessages() };
    this.links.set(to, receiver, link);
    return link;
  }

  /**
   * If the channel belongs to a client, removes the `Link` entry that points to the channel. As a
   * result, a server never has more client links than channels.
   */
  removeLink(channel: Channel): void {
    const { link } = channel;
    if (link?.channel === channel && this.isClient(channel))
      this.links.delete(link.to, link.receiver);
  }
}

/** Returns the keys for one of the IDs of an open channel. */
export function keysWithId({ keys, previous, exchange }: Channel, id: number): ChannelKeys {
  if (id === keys.id) return keys;
  if (id === previous?.keys.id) return previous.keys;
  assert(exchange.kind === "responded" && id === exchange.next.id, "each ID has its keys");
  return exchange.next;
}

const isBusy = ({ usedAt }: Channel, now: Millis): boolean =>
  now < addMs(usedAt, 2 * channelLimits.cookieMs);
