/**
 * Decodes incoming messages and encodes outgoing messages for peers and clients. The transport
 * drops and counts malformed messages. It does the same with messages from a peer that has lost its
 * data and therefore has a new incarnation.
 */

import type { Address } from "../base/address.ts";
import { must } from "../base/assert.ts";
import { freeBytes } from "../base/bytes.ts";
import {
  addMs,
  distantPast,
  type FeatureLevel,
  type Millis,
  type NodeId,
  noDeadline,
} from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import {
  type ActivityRequest,
  activityRequestSchema,
  activitySchema,
  type NodeActivity,
} from "../protocol/activity.ts";
import type { AdminRequest, AdminResponse } from "../protocol/admin-messages.ts";
import {
  adminRequestSchema,
  adminResponseSchema,
  decodeAdminRequestId,
} from "../protocol/admin-messages.ts";
import { type BackupRequest, backupRequestSchema } from "../protocol/backup-messages.ts";
import {
  bodyBytesMax,
  type DatagramKind,
  type DatagramToSend,
  type EncodedMessage,
  groupOfKind,
  type ReceivedDatagram,
} from "../protocol/datagram.ts";
import {
  AppendCache,
  clientAddressSchema,
  decodeMessage,
  encodeMessage,
  entriesBytesMax,
  type IdentityMessage,
  identityMessageSchema,
  type LevelMessage,
  type LinkProbe,
  levelMessageSchema,
  linkProbeSchema,
  type RepairRequest,
  type RepairResponse,
  repairRequestSchema,
  repairResponseSchema,
  type StoreHash,
  storeHashSchema,
} from "../protocol/peer-messages.ts";
import type { RequestOf, ResponseOf } from "../protocol/requests.ts";
import { largeBatchBytes, Routes } from "../protocol/routes.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
  stopNoticeSchema,
} from "../protocol/status-messages.ts";
import { type Route, type StreamTo, smallFirst, unusedStreams } from "../protocol/stream/status.ts";
import type { Message } from "../raft/message.ts";
import type { FollowerRoute } from "../raft/state.ts";
import type { Configuration, MemberInfo } from "../raft/types.ts";
import type { Counters } from "./counters.ts";
import type { ServerCodec } from "./machine-definition.ts";
import { type AddressSettings, clientAddressIntervalMs } from "./peer-addresses.ts";
import { Peers } from "./peers.ts";

export type ReplicaTransportSettings = AddressSettings & {
  readonly cluster: number;
  readonly incarnation: number;
  readonly datagramBytesMax: number;
  /** Looks up the route to another process. If omitted, every stream counts as idle. */
  readonly streamTo?: StreamTo;
  /**
   * Returns the IDs of the cluster secrets that this server accepts. They appear in its status, so
   * that an operator can follow the progress of a secret rotation.
   */
  readonly secretIds?: () => readonly string[];
  /**
   * Returns any problems that prevent clients from using this server's gateways. The problems are
   * included in the server's status.
   */
  readonly gatewayProblems?: (() => readonly string[]) | undefined;
  /** The software version to report in the status. */
  readonly release?: string;
  /**
   * The highest feature level that this server supports. Defaults to `latestLevel`. The simulator
   * and tests lower it to emulate earlier releases.
   */
  readonly supportedLevel?: FeatureLevel;
  /**
   * Memory limit for pending writes. Entries in flight to a follower may use at most half of this.
   */
  readonly pendingBytesMax?: number;
};

/**
 * A decoded message from a client. The replica handles only the parts that its `AccessGate` admits.
 */
export type ClientMessage =
  | { readonly kind: "requests"; readonly requests: readonly RequestOf<unknown>[] }
  | { readonly kind: "status-request"; readonly id: number }
  | { readonly kind: "activity-request"; readonly request: ActivityRequest }
  | { readonly kind: "admin-request"; readonly request: AdminRequest }
  | { readonly kind: "backup-request"; readonly request: BackupRequest }
  /** Any other client message. It is passed on to the state machine's service. */
  | { readonly kind: "service"; readonly message: EncodedMessage };

export type IncomingMessage = ClientMessage | PeerMessage;

export type PeerMessage =
  | { readonly kind: "message"; readonly message: Message }
  /**
   * Generated locally when a peer's first datagram reveals its incarnation, which must then be
   * recorded in the journal.
   */
  | { readonly kind: "new-peer"; readonly peer: NodeId; readonly incarnation: number }
  | { readonly kind: "identity"; readonly from: NodeId; readonly identity: IdentityMessage }
  /** A peer with an unexpected incarnation has asked whether this server rejects it. */
  | { readonly kind: "wrong-incarnation"; readonly from: NodeId; readonly incarnation: number }
  | { readonly kind: "level-exchange"; readonly from: NodeId; readonly message: LevelMessage }
  | { readonly kind: "store-hash"; readonly from: NodeId; readonly hash: StoreHash }
  | { readonly kind: "link-probe"; readonly from: NodeId; readonly probe: LinkProbe }
  | { readonly kind: "repair-request"; readonly from: NodeId; readonly request: RepairRequest }
  | { readonly kind: "repair-response"; readonly from: NodeId; readonly response: RepairResponse };

const nothing: readonly never[] = [];

/** The kinds of client messages that a server still handles while it is repairing its journal. */
const kindsWhileRepairing: readonly DatagramKind[] = ["status-request", "activity-request"];

/**
 * Message kinds that use ordered delivery regardless of their size, either because their order
 * matters or because losing one would cost a timeout.
 */
const orderedKinds: ReadonlySet<DatagramKind> = new Set([
  "append-request",
  "snapshot-request",
  "snapshot-response",
]);

/**
 * Repair responses are dropped while more than this many bytes are queued for the peer. A repairing
 * server keeps retrying its requests, so the responses would otherwise pile up.
 */
const repairBytesMax = 1 << 20;

type ResponsesByClient = Map<Address, ResponseOf<unknown>[]>;

export class ReplicaTransport {
  /** Maximum total size of the entries in an append that fits in one datagram. */
  readonly appendBytesMax: number;
  readonly #settings: ReplicaTransportSettings;
  readonly #codec: ServerCodec;
  readonly #appendCache = new AppendCache();
  readonly #counters: Counters;
  readonly #report: (event: NodeEvent) => void;
  readonly #servesClients: boolean;
  readonly peers: Peers;
  /** Maximum size of a message body that fits in one datagram. */
  readonly bodyBytesMax: number;
  readonly #peerRoutes: Routes<NodeId>;
  readonly clients: Routes<Address>;
  /**
   * Encoded response to append to every batch of responses. See
   * `MachineDefinition.responseTrailer`.
   */
  responseTrailer: Uint8Array | null = null;
  /**
   * Responses queued in this turn, by client. Comparing addresses by identity works because the
   * socket reuses a single `Address` object per sender.
   */
  #responses: ResponsesByClient = new Map();
  /** The same for the responses that may use the reserve of their stream. */
  #reserveResponses: ResponsesByClient = new Map();
  /** The values in this turn's responses that have no other use. */
  readonly #spentValues: Uint8Array[] = [];
  /**
   * The time at which this server next announces its client-facing address to the other members, or
   * `noDeadline` if `clientAddress` is not set.
   */
  #clientAddressDueAt: Millis;
  #outgoing: DatagramToSend[] = [];

  constructor(options: {
    settings: ReplicaTransportSettings;
    codec: ServerCodec;
    /** Peer incarnations recovered from the journal. */
    incarnations: ReadonlyMap<NodeId, number>;
    configuration: Configuration;
    counters: Counters;
    /** Called for each event that the operator should see. */
    report: (event: NodeEvent) => void;
    /**
     * False while the journal is being repaired. Clients can then request only the status and the
     * activity report. The server ignores other requests, so the client moves on to another node.
     */
    servesClients: boolean;
  }) {
    const { settings, incarnations, configuration, counters, report } = options;
    this.#settings = settings;
    this.#codec = options.codec;
    this.#counters = counters;
    this.#report = report;
    this.#servesClients = options.servesClients;
    this.#clientAddressDueAt = settings.clientAddress == null ? noDeadline : distantPast;
    this.bodyBytesMax = bodyBytesMax(settings.datagramBytesMax);
    this.appendBytesMax = entriesBytesMax(this.bodyBytesMax);
    this.peers = new Peers({ ...settings, configuration, incarnations, report });
    const { streamTo } = settings;
    this.#peerRoutes = new Routes({
      bodyBytesMax: this.bodyBytesMax,
      routeTo: (peer) => {
        const address = this.peers.addresses.streamTargetOf(peer);
        return (address && streamTo?.(address, peer)) ?? unusedStreams.peer;
      },
      emit: (receiver, kind, body, streamedAt) => {
        // Until the peer has responded, a streamed message also goes to each of its addresses.
        const to = streamedAt === undefined ? null : this.peers.addresses.streamTargetOf(receiver);
        if (to === null) this.#sendToAllTargets({ receiver, kind, body, streamedAt });
        else this.#outgoing.push({ to, receiver, kind, body, streamedAt });
      },
    });
    this.clients = new Routes({
      bodyBytesMax: this.bodyBytesMax,
      routeTo: (client) => streamTo?.(client, 0) ?? unusedStreams.client,
      emit: (to, kind, body, streamedAt, usesReserve) =>
        this.#outgoing.push({ to, receiver: 0, kind, body, streamedAt, usesReserve }),
    });
  }

  applyConfiguration(configuration: Configuration): void {
    this.peers.applyConfiguration(configuration);
  }

  /** Returns the address and incarnation of a member, which may be this server. */
  memberInfo(node: NodeId): MemberInfo | null {
    const member = this.peers.memberInfo(node);
    const { me, incarnation } = this.#settings;
    return member !== null && node === me ? { ...member, incarnation } : member;
  }

  /** Returns the `host:port` at which clients can reach the node, or null if it is unknown. */
  addressText(node: NodeId | null): string | null {
    return this.peers.addressText(node);
  }

  readonly streamTo = (peer: NodeId): Route => this.#peerRoutes.routeTo(peer);

  readonly routeTo = (follower: NodeId): FollowerRoute => {
    const { windowBytes, pendingSince } = this.#peerRoutes.routeTo(follower);
    return {
      appendBytesMax: largeBatchBytes,
      inflightBytesMax: Math.min(windowBytes, (this.#settings.pendingBytesMax ?? Infinity) / 2),
      pendingSince,
    };
  };

  // Receiving messages.

  receive(now: Millis, datagram: ReceivedDatagram): readonly IncomingMessage[] {
    return groupOfKind(datagram.kind) === "peer"
      ? this.receiveFromPeer(now, datagram)
      : this.receiveFromClient(now, datagram);
  }

  receiveFromPeer(now: Millis, datagram: ReceivedDatagram): readonly PeerMessage[] {
    this.peers.addresses.advanceTo(now);
    const { from, sender } = datagram;
    // A node ID of 0 would mean a client, but only servers can send peer messages.
    const peer = sender.node as NodeId;
    const check = this.peers.validateSender(peer, sender.incarnation, from);
    if (check.kind === "refused") {
      this.#counters.add("dropped-wrong-incarnation");
      this.#reportWrongIncarnation(peer);
      return this.#decodeIdentityRequest(datagram, peer);
    }
    const messages = this.#decodePeerMessage(datagram, peer);
    freeBytes(datagram.body);
    return check.kind === "new-peer" ? [check, ...messages] : messages;
  }

  #reportWrongIncarnation(sender: NodeId): void {
    if (!this.peers.shouldReport(sender)) return;
    const text =
      `n${this.#settings.me} is ignoring n${sender}: the data folder of n${sender} was replaced, so its votes are lost. ` +
      "Use the original data folder (not a backup), or replace the node";
    this.#report({ code: "peer-rejected", text });
  }

  /**
   * Decodes a message from a peer whose incarnation has changed. The only messages accepted from
   * such a peer are questions about its own identity. From the response, the peer learns why its
   * other messages are being ignored (see identity-handshake.ts and rejection-monitor.ts).
   */
  #decodeIdentityRequest(
    { kind, body, sender: { incarnation } }: ReceivedDatagram,
    from: NodeId,
  ): readonly PeerMessage[] {
    const identity = kind === "identity-exchange" ? identityMessageSchema.decode(body) : null;
    if (identity?.kind === "check") return [{ kind: "wrong-incarnation", from, incarnation }];
    return identity?.kind === "request" ? [{ kind: "identity", from, identity }] : nothing;
  }

  #decodePeerMessage({ kind, body }: EncodedMessage, from: NodeId): readonly PeerMessage[] {
    if (kind === "identity-exchange") {
      const identity = identityMessageSchema.decode(body);
      return identity === null ? this.#drop("malformed") : [{ kind: "identity", from, identity }];
    }
    if (kind === "level-exchange") {
      const message = levelMessageSchema.decode(body);
      return message === null ? this.#drop("malformed") : [{ kind, from, message }];
    }
    if (kind === "store-hash") {
      const hash = storeHashSchema.decode(body);
      return hash === null ? this.#drop("malformed") : [{ kind, from, hash }];
    }
    if (kind === "link-probe") {
      const probe = linkProbeSchema.decode(body);
      return probe === null ? this.#drop("malformed") : [{ kind, from, probe }];
    }
    if (kind === "client-address") {
      const announced = clientAddressSchema.decode(body);
      if (announced === null) return this.#drop("malformed");
      this.peers.addresses.onClientAddress(from, announced.address);
      return nothing;
    }
    if (kind === "repair-request") {
      const request = repairRequestSchema.decode(body);
      return request === null ? this.#drop("malformed") : [{ kind, from, request }];
    }
    if (kind === "repair-response") {
      const response = repairResponseSchema.decode(body);
      return response === null ? this.#drop("malformed") : [{ kind, from, response }];
    }
    const message = decodeMessage(kind, body, { from, to: this.#settings.me });
    return message === null ? this.#drop("malformed") : [{ kind: "message", message }];
  }

  receiveFromClient(now: Millis, datagram: ReceivedDatagram): readonly ClientMessage[] {
    this.peers.addresses.advanceTo(now);
    const { from, sender, kind } = datagram;
    // A server that is repairing its journal has no state machine, so it cannot validate named
    // keys. The server therefore ignores all messages from clients that use a named key.
    if (!this.#servesClients && (sender.role === "named" || !kindsWhileRepairing.includes(kind))) {
      this.#counters.add("ignored-while-repairing");
      return nothing;
    }
    return this.#decodeClientMessage(datagram, from);
  }

  /**
   * Decodes a message from a client. An unrecognized request, such as one from a later release, is
   * rejected explicitly so that the client does not have to wait for a timeout.
   */
  #decodeClientMessage({ kind, body }: EncodedMessage, from: Address): readonly ClientMessage[] {
    if (kind === "request-batch") {
      const requests = this.#codec.decodeRequests(body, (id) => {
        this.#counters.add("requests-unknown");
        this.respond(from, { id, outcome: { kind: "refused", reason: "malformed" } });
      });
      freeBytes(body);
      return requests === null ? this.#drop("malformed") : [{ kind: "requests", requests }];
    }
    if (kind === "admin-request") {
      const request = adminRequestSchema.decode(body);
      if (request !== null) return [{ kind: "admin-request", request }];
      const id = decodeAdminRequestId(body);
      const outcome = { kind: "refused", reason: "unknown-request" } as const;
      if (id !== null) this.sendAdminResponse(from, { id, outcome });
      return this.#drop("malformed");
    }
    if (kind === "activity-request") {
      const request = activityRequestSchema.decode(body);
      return request === null ? this.#drop("malformed") : [{ kind, request }];
    }
    if (kind === "backup-request") {
      const request = backupRequestSchema.decode(body);
      return request === null ? this.#drop("malformed") : [{ kind, request }];
    }
    if (kind !== "status-request") return [{ kind: "service", message: { kind, body } }];
    const request = statusRequestSchema.decode(body);
    return request === null ? this.#drop("malformed") : [{ kind, id: request.id }];
  }

  #drop(reason: string): readonly never[] {
    this.#counters.add(`dropped-${reason}`);
    return nothing;
  }

  // Sending messages.

  sendMessage(message: Message): void {
    this.#sendToPeer(message.to, message.kind, encodeMessage(message, this.#appendCache));
  }

  sendRepairRequest(to: NodeId, request: RepairRequest): void {
    this.#sendToPeer(to, "repair-request", repairRequestSchema.encode(request));
  }

  sendRepairResponse(to: NodeId, response: RepairResponse): void {
    if (this.#peerRoutes.routeTo(to).pendingBytes > repairBytesMax) return;
    this.#sendToPeer(to, "repair-response", repairResponseSchema.encode(response));
  }

  #sendToPeer(to: NodeId, kind: DatagramKind, body: Uint8Array): void {
    this.#peerRoutes.send(to, kind, body, orderedKinds.has(kind));
  }

  #sendPeerDatagram(to: NodeId, kind: DatagramKind, body: Uint8Array): void {
    this.#sendToAllTargets({ receiver: to, kind, body, streamedAt: undefined });
  }

  #sendToAllTargets(message: Omit<DatagramToSend, "to"> & { readonly receiver: NodeId }): void {
    const { receiver, kind, body, streamedAt } = message;
    const addresses = this.peers.addresses.targetsOf(receiver);
    if (addresses.length === 0) this.#counters.add("unsent-unknown-address");
    for (const [at, to] of addresses.entries()) {
      // Each stream frees its own body.
      const own = at === 0 ? body : body.slice();
      this.#outgoing.push({ to, receiver, kind, body: own, streamedAt });
    }
  }

  sendIdentityMessage(to: NodeId, identity: IdentityMessage): void {
    this.#sendToPeer(to, "identity-exchange", identityMessageSchema.encode(identity));
  }

  sendLevelMessage(to: NodeId, message: LevelMessage): void {
    this.#sendPeerDatagram(to, "level-exchange", levelMessageSchema.encode(message));
  }

  sendStoreHash(to: NodeId, hash: StoreHash): void {
    this.#sendPeerDatagram(to, "store-hash", storeHashSchema.encode(hash));
  }

  sendLinkProbe(to: NodeId, probe: LinkProbe): void {
    this.#sendPeerDatagram(to, "link-probe", linkProbeSchema.encode(probe));
  }

  #announceClientAddress(now: Millis): void {
    this.#clientAddressDueAt = addMs(now, clientAddressIntervalMs);
    const address = must(this.addressText(this.#settings.me), "the server has such an address");
    const body = clientAddressSchema.encode({ address });
    for (const id of this.peers.memberAddresses().keys())
      if (id !== this.#settings.me) this.#sendPeerDatagram(id, "client-address", body);
  }

  /**
   * Queues a response. Responses to the same client are batched into shared datagrams at the end of
   * the turn. For `usesReserve`, see `DatagramToSend`.
   */
  respond(to: Address, response: ResponseOf<unknown>, usesReserve = false): void {
    const byClient = usesReserve ? this.#reserveResponses : this.#responses;
    const responses = byClient.get(to);
    if (responses === undefined) byClient.set(to, [response]);
    else responses.push(response);
  }

  /** Frees values at the end of the turn, when the responses that contain them have been encoded. */
  freeAfterSending(values: readonly Uint8Array[]): void {
    for (const value of values) this.#spentValues.push(value);
  }

  #sendResponses(): void {
    if (this.#responses.size > 0) this.#responses = this.#sendAll(this.#responses, false);
    if (this.#reserveResponses.size > 0)
      this.#reserveResponses = this.#sendAll(this.#reserveResponses, true);
  }

  /** Sends the responses, and returns an empty map for the next turn. */
  #sendAll(byClient: ResponsesByClient, usesReserve: boolean): ResponsesByClient {
    for (const [to, responses] of byClient) {
      const batchBytes = responses.length > 1 ? this.clients.batchBytesTo(to) : this.bodyBytesMax;
      const bodies = this.#codec.packResponses(responses, batchBytes, this.responseTrailer);
      for (const body of smallFirst(bodies))
        this.clients.send(to, "response-batch", body, false, usesReserve);
    }
    // Allocate a new Map, because calling `clear()` would keep old responses in memory. On each
    // `clear()`, the runtime links the Map's old hash table to the new one, so the tables form a
    // chain. If any table in the chain were promoted to the garbage collector's old generation, all
    // later tables and their responses would survive until the next full collection.
    return new Map();
  }

  sendStatus(status: { to: Address; id: number; text: string }): void {
    this.clients.send(status.to, "status-response", statusResponseSchema.encode(status));
  }

  /**
   * Tells the clients that this server is stopping and which node to use next. Queued responses are
   * sent first.
   */
  sendStopNotice(clients: ReadonlySet<Address>, leader: NodeId | null): void {
    this.#sendResponses();
    const body = stopNoticeSchema.encode({ leader, address: this.addressText(leader) });
    for (const to of clients) this.clients.send(to, "stop-notice", body);
  }

  sendActivity(to: Address, activity: NodeActivity): void {
    this.clients.send(to, "activity-response", activitySchema.encode(activity));
  }

  sendAdminResponse(to: Address, response: AdminResponse): void {
    this.clients.send(to, "admin-response", adminResponseSchema.encode(response));
  }

  /** Flushes all queued messages and returns the datagrams to send now. */
  drainDatagrams(now: Millis): readonly DatagramToSend[] {
    this.peers.addresses.advanceTo(now);
    if (now >= this.#clientAddressDueAt) this.#announceClientAddress(now);
    this.#sendResponses();
    if (this.#spentValues.length > 0)
      for (const value of this.#spentValues.splice(0)) freeBytes(value);
    this.#appendCache.clear();
    this.#peerRoutes.flush(now);
    this.clients.flush(now);
    const outgoing = this.#outgoing;
    this.#outgoing = [];
    return outgoing;
  }

  nextDeadline(): Millis {
    return this.#clientAddressDueAt;
  }
}
