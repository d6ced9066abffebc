/**
 * The responder's side of the handshake. The work that it does grows with what the initiator has
 * proved:
 *
 * - A `hello` proves nothing. It gets a shorter answer and leaves no state behind.
 * - An `initiate` is checked for a valid cookie and then for a valid key. Only if it has both does
 *   the responder compute a key exchange, once per cookie, and store a half-open channel.
 * - A `confirm` proves that the initiator has the channel's keys, and opens the channel.
 *
 * A thousand clients that reconnect at once must not keep a node from sending its heartbeats. Their
 * key exchanges therefore wait in a queue, and are computed a few at a time. Repeated exchanges
 * (re-exchange.ts) use the same queue.
 */

import type { Address } from "../../base/address.ts";
import type { Millis } from "../../base/ids.ts";
import { readU48 } from "../../base/little-endian.ts";
import { datagramLimits, nonceIn } from "../datagram.ts";
import type { Role, RoleKey } from "../encryption.ts";
import { keyOfTicket } from "../named-keys.ts";
import { ChannelCipher } from "./cipher.ts";
import { Cookies } from "./cookies.ts";
import {
  type Credential,
  decodeHello,
  encodeChallenge,
  handshakeAt,
  type Introduction,
  roleOfNamedKeys,
} from "./handshake.ts";
import type { HandshakeHost } from "./host.ts";
import { channelLimits, type DropReason } from "./limits.ts";
import { channelIdOf, decodeConfirm, decodeInitiate, writeRespond } from "./noise-handshake.ts";
import type { NewChannel } from "./table.ts";

/** A channel whose initiator has proved which key it holds. */
type Authenticated = Pick<NewChannel, "id" | "roleKey" | "cipher"> & {
  readonly role: Role;
  readonly ticket: Uint8Array | null;
};

/** A channel that is waiting for its `confirm`. */
type HalfOpen = Authenticated & { readonly respond: Uint8Array; readonly createdAt: Millis };

/** An `initiate` message with a valid cookie. */
type Initiate = Pick<Authenticated, "id" | "role" | "ticket"> & {
  readonly from: Address;
  readonly bytes: Uint8Array;
};

/** A key exchange that is ready to be computed. */
type Exchange = {
  /** The ID of the channel, which has at most one exchange in the queue. */
  readonly id: number;
  readonly from: Address;
  readonly isPeer: boolean;
  readonly run: (now: Millis) => DropReason | null;
};

export class Responder {
  readonly #host: HandshakeHost;
  readonly #cookies: Cookies;
  /** The half-open channels by ID, oldest first. */
  readonly #halfOpen = new Map<number, HalfOpen>();
  /** The clients' key exchanges that are waiting for a later turn, by channel ID. */
  readonly #queue = new Map<number, Exchange>();
  #exchangesInTurn = 0;

  constructor(host: HandshakeHost) {
    this.#host = host;
    this.#cookies = new Cookies(() => host.randomBytes(32));
  }

  onHello(now: Millis, from: Address, bytes: Uint8Array): DropReason | null {
    const { me } = this.#host;
    const hello = decodeHello(bytes);
    const known = this.#candidateKeys(hello).map(({ key }) => key);
    // If the two sides have no key in common, authenticate the answer with any of our keys. The
    // initiator will then fail to verify the MAC and will report "wrong-key".
    const key = known.find(({ id }) => hello.keyIds.includes(id)) ?? known[0];
    if (me.node === 0 || key === undefined) return "wrong-receiver";
    const answer = encodeChallenge(key, {
      nonce: hello.nonce,
      cookie: this.#cookies.issue(now, from, hello.nonce),
      responder: me,
    });
    this.#host.send({ to: from, bytes: answer, isForUnauthenticated: true });
    return null;
  }

  onInitiate(now: Millis, from: Address, bytes: Uint8Array): DropReason | null {
    const { me, table } = this.#host;
    const initiate = decodeInitiate(bytes);
    const { role, ticket } = initiate;
    if (me.node === 0 || role === undefined) return "wrong-receiver";
    if (!this.#cookies.isValid(now, from, initiate)) return "wrong-cookie";
    const id = channelIdOf(initiate.cookie);
    if (table.has(id)) return "repeated";
    const halfOpen = this.#halfOpen.get(id);
    if (halfOpen !== undefined) {
      this.#host.send({ to: from, bytes: halfOpen.respond });
      return null;
    }
    const message = { id, role, ticket, from, bytes: Uint8Array.from(bytes) };
    const run = (at: Millis): DropReason | null => this.#exchangeKeys(at, message);
    return this.runExchange(now, { id, from, isPeer: role === "peer", run });
  }

  /** Computes a key exchange now, or queues it if the allowance of this turn is spent. */
  runExchange(now: Millis, exchange: Exchange): DropReason | null {
    if (exchange.isPeer || this.#exchangesInTurn < channelLimits.exchangesPerTurn) {
      this.#exchangesInTurn += 1;
      return exchange.run(now);
    }
    if (this.#queue.has(exchange.id)) return "repeated";
    if (this.#queue.size >= channelLimits.halfOpenMax) return "too-many-channels";
    this.#queue.set(exchange.id, exchange);
    return null;
  }

  /** True if `startTurn` should be called again as soon as the process has done its other work. */
  get hasQueue(): boolean {
    return this.#queue.size > 0;
  }

  /** Renews the allowance of key exchanges, and spends it on the queue first. */
  startTurn(now: Millis): void {
    this.#exchangesInTurn = 0;
    if (!this.hasQueue) return;
    for (const exchange of this.#queue.values()) {
      if (this.#exchangesInTurn >= channelLimits.exchangesPerTurn) return;
      this.#queue.delete(exchange.id);
      const dropped = this.runExchange(now, exchange);
      if (dropped !== null) this.#host.onDropped(dropped, exchange.from);
    }
  }

  #exchangeKeys(now: Millis, { from, bytes, ...claimed }: Initiate): DropReason | null {
    const { me, newEphemeralKey } = this.#host;
    for (const { key, roleKey } of this.#candidateKeys(claimed)) {
      const answer = writeRespond(bytes, { me, key }, newEphemeralKey);
      if (answer === null) continue;
      const { toInitiator: send, toResponder: receive } = answer.session;
      const cipher = new ChannelCipher({ send, receive }, now);
      const halfOpen = { ...claimed, roleKey, cipher, respond: answer.bytes, createdAt: now };
      if (this.#halfOpen.size >= channelLimits.halfOpenMax)
        this.#halfOpen.delete(this.#halfOpen.keys().next().value!);
      this.#halfOpen.set(claimed.id, halfOpen);
      this.#queue.delete(claimed.id);
      this.#host.send({ to: from, bytes: answer.bytes });
      return null;
    }
    return "wrong-key";
  }

  /** Handles a `confirm` for a channel that is not in the table yet, and adds the channel. */
  onConfirm(now: Millis, from: Address, bytes: Uint8Array): DropReason | null {
    const halfOpen = this.#halfOpen.get(readU48(bytes, handshakeAt));
    if (halfOpen === undefined) return "unknown-channel";
    const { cipher, role, ticket } = halfOpen;
    const body = cipher.unseal(now, nonceIn(bytes), bytes, datagramLimits.headerBytes);
    if (body === null) return "wrong-tag";
    const introduction = decodeConfirm(body, ticket);
    if (introduction === null) return "wrong-key";
    if (!this.#mayHaveRole(introduction, role)) return "wrong-sender";
    const { table } = this.#host;
    if (role !== "peer" && !table.makeRoom(now)) return "too-many-channels";
    table.add(now, this.#describe(halfOpen, introduction, from));
    this.#halfOpen.delete(halfOpen.id);
    return null;
  }

  /** Discards the half-open channels whose cookie has expired or whose role key was retired. */
  expire(now: Millis, isAccepted: (key: RoleKey) => boolean): void {
    for (const { id, createdAt, roleKey } of this.#halfOpen.values()) {
      if (now - createdAt >= 2 * channelLimits.cookieMs || !isAccepted(roleKey))
        this.#halfOpen.delete(id);
    }
  }

  invalidateCookies(): void {
    this.#cookies.invalidateAll();
  }

  #mayHaveRole({ node }: Pick<Introduction, "node">, role: Role): boolean {
    return (node !== 0) === (role === "peer") && node !== this.#host.me.node;
  }

  #describe(
    { id, role, ticket, roleKey, cipher }: Authenticated,
    { node, incarnation, keyInfo }: Introduction,
    address: Address,
  ): NewChannel {
    const initiator = { cluster: this.#host.me.cluster, node, incarnation };
    return {
      id,
      remote: keyInfo === null ? { ...initiator, role } : { ...initiator, role: "named", keyInfo },
      roleKey,
      holder: role === "peer" ? null : ticket === null ? role : ticket.toHex(),
      cipher,
      exchange: { kind: "listening" },
      opening: null,
      address,
      alias: null,
    };
  }

  /**
   * Returns the keys that the initiator of a handshake might be using. If a candidate `key` is a
   * named key, `roleKey` is the local role key that it was derived from. For any other candidate,
   * the two fields are the same.
   */
  #candidateKeys({
    role,
    ticket,
  }: Credential): readonly { readonly key: RoleKey; readonly roleKey: RoleKey }[] {
    const { keys } = this.#host;
    if (role === undefined) return [];
    if (ticket === null) return keys.of(role).map((key) => ({ key, roleKey: key }));
    if (role !== roleOfNamedKeys) return [];
    return keys.of("peer").map((roleKey) => ({ key: keyOfTicket(roleKey, ticket), roleKey }));
  }
}
