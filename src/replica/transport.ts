/**
 * Decodes received messages and encodes messages to peers and clients. Drops and counts messages that are malformed or
 * from a peer with a changed incarnation (it has lost its data).
 */

import type { Address } from "../base/address.ts";
import { must } from "../base/assert.ts";
import {
  addMs,
  distantPast,
  type FeatureLevel,
  type Millis,
  minTime,
  type NodeId,
  noDeadline,
} from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { Random } from "../base/random.ts";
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
import type { TransferMessage } from "../protocol/reliable-transfer.ts";
import type { RequestOf, ResponseOf } from "../protocol/requests.ts";
import { Routes, splitMessageBytes } from "../protocol/routes.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
  stopNoticeSchema,
} from "../protocol/status-messages.ts";
import { type StreamTo, smallFirst } from "../protocol/stream/status.ts";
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
  /** Default: every other process has one of the first releases. */
  readonly streamTo?: StreamTo;
  /**
   * Ids of the cluster secrets that this server accepts. Its status lists them, so that an operator can follow the
   * replacement of a secret.
   */
  readonly secretIds?: () => readonly string[];
  /** Why clients cannot use the gateways of this server, for the status. */
  readonly gatewayProblems?: (() => readonly string[]) | undefined;
  /** The version of the program, for the status. */
  readonly release?: string;
  /** Default: `latestLevel`. The simulator and tests run servers of earlier releases with a lower one. */
  readonly supportedLevel?: FeatureLevel;
  /** The copies of entries on their way to a follower take at most half of this. */
  readonly pendingBytesMax?: number;
};

/** A decoded message of a client. The replica handles it only as far as its `AccessGate` admits it. */
export type ClientMessage =
  | { readonly kind: "requests"; readonly requests: readonly RequestOf<unknown>[] }
  | { readonly kind: "status-request"; readonly id: number }
  | { readonly kind: "activity-request"; readonly request: ActivityRequest }
  | { readonly kind: "admin-request"; readonly request: AdminRequest }
  | { readonly kind: "backup-request"; readonly request: BackupRequest }
  /** Any other message of a client. It is for the state machine's service. */
  | { readonly kind: "service"; readonly message: TransferMessage };

export type IncomingMessage = ClientMessage | PeerMessage;

export type PeerMessage =
  | { readonly kind: "message"; readonly message: Message }
  /** Not sent by the peer: its first datagram has revealed its incarnation, which the journal must record. */
  | { readonly kind: "new-peer"; readonly peer: NodeId; readonly incarnation: number }
  | { readonly kind: "identity"; readonly from: NodeId; readonly identity: IdentityMessage }
  | { readonly kind: "level-exchange"; readonly from: NodeId; readonly message: LevelMessage }
  | { readonly kind: "store-hash"; readonly from: NodeId; readonly hash: StoreHash }
  | { readonly kind: "link-probe"; readonly from: NodeId; readonly probe: LinkProbe }
  | { readonly kind: "repair-request"; readonly from: NodeId; readonly request: RepairRequest }
  | { readonly kind: "repair-response"; readonly from: NodeId; readonly response: RepairResponse };

const nothing: readonly never[] = [];

/** Messages of clients that a server handles while it repairs its journal. */
const kindsWhileRepairing: readonly DatagramKind[] = [
  "status-request",
  "activity-request",
  "client-chunk-ack",
];

/**
 * Maximum number of messages that are being sent in chunks to one peer. Further ones are dropped like lost datagrams,
 * and are sent again after a timeout.
 */
const chunkedMessagesMax = 4;

/** These kinds are sent in order whatever their size is, because their order matters, or their loss costs a timeout. */
const orderedKinds: ReadonlySet<DatagramKind> = new Set([
  "append-request",
  "snapshot-request",
  "snapshot-response",
]);

/** A server that repairs its journal repeats its requests. The answers must not pile up. */
const repairBytesMax = 1 << 20;

export class ReplicaTransport {
  /** Maximum size of the entries in an append that fits one datagram. */
  readonly appendBytesMax: number;
  readonly #settings: ReplicaTransportSettings;
  readonly #codec: ServerCodec;
  readonly #appendCache = new AppendCache();
  readonly #counters: Counters;
  readonly #report: (event: NodeEvent) => void;
  readonly #servesClients: boolean;
  readonly peers: Peers;
  /** Maximum size of a message that fits one datagram. */
  readonly bodyBytesMax: number;
  readonly #peerRoutes: Routes<NodeId, NodeId>;
  readonly clients: Routes<Address, string>;
  /** See `MachineDefinition.responseTrailer`. */
  responseTrailer: Uint8Array | null = null;
  /** The responses of this turn, by client. `Address` works as a key, because a socket reuses one object per sender. */
  #responses = new Map<Address, ResponseOf<unknown>[]>();
  /** When this server next tells the other members the address at which clients reach it. `noDeadline` if `clientAddress` is not set. */
  #clientAddressDueAt: Millis;
  #outgoing: DatagramToSend[] = [];

  constructor(options: {
    settings: ReplicaTransportSettings;
    codec: ServerCodec;
    /** Incarnations of peers from the journal. */
    incarnations: ReadonlyMap<NodeId, number>;
    configuration: Configuration;
    random: Random;
    counters: Counters;
    /** Called for each event that the operator should see. */
    report: (event: NodeEvent) => void;
    /**
     * False while the journal is repaired. Clients then get only status and activity. Chunks of their requests are not
     * acknowledged, so they try another node.
     */
    servesClients: boolean;
  }) {
    const { settings, incarnations, configuration, random, counters, report } = options;
    this.#settings = settings;
    this.#codec = options.codec;
    this.#counters = counters;
    this.#report = report;
    this.#servesClients = options.servesClients;
    this.#clientAddressDueAt = settings.clientAddress == null ? noDeadline : distantPast;
    this.bodyBytesMax = bodyBytesMax(settings.datagramBytesMax);
    this.appendBytesMax = entriesBytesMax(this.bodyBytesMax);
    this.peers = new Peers({ ...settings, configuration, incarnations, report });
    const { streamTo = () => "first-release" } = settings;
    const common = { bodyBytesMax: this.bodyBytesMax, random };
    this.#peerRoutes = new Routes({
      ...common,
      group: "peer",
      keyOf: (peer) => peer,
      destinationOf: (peer) => peer,
      streamTo: (peer) => {
        const address = this.peers.addresses.streamTargetOf(peer);
        return address && streamTo(address, peer);
      },
      emit: (receiver, kind, body, streamedAt) => {
        if (streamedAt === undefined) return this.#sendPeerDatagram(receiver, kind, body);
        const to = this.peers.addresses.streamTargetOf(receiver);
        if (to !== null) this.#outgoing.push({ to, receiver, kind, body, streamedAt });
      },
      splitMessagesMax: chunkedMessagesMax,
      onSplit: (isAccepted) =>
        counters.add(isAccepted ? "chunked-appends" : "chunked-appends-dropped"),
    });
    this.clients = new Routes({
      ...common,
      group: "client",
      keyOf: clientKey,
      destinationOf: addressOfClientKey,
      streamTo: (client) => streamTo(client, 0),
      emit: (to, kind, body, streamedAt) =>
        this.#outgoing.push({ to, receiver: 0, kind, body, streamedAt }),
      onSplit: (isAccepted) => isAccepted || counters.add("chunked-responses-refused"),
    });
  }

  applyConfiguration(configuration: Configuration): void {
    this.peers.applyConfiguration(configuration);
  }

  /** Address and incarnation of a member, this server included. */
  memberInfo(node: NodeId): MemberInfo | null {
    const member = this.peers.memberInfo(node);
    const { me, incarnation } = this.#settings;
    return member !== null && node === me ? { ...member, incarnation } : member;
  }

  /** The `host:port` at which clients reach the node; null if unknown. */
  addressText(node: NodeId | null): string | null {
    return this.peers.addressText(node);
  }

  readonly routeTo = (follower: NodeId): FollowerRoute => {
    const { wholeBytesMax, windowBytes, keepsOrder, pendingSince } =
      this.#peerRoutes.routeTo(follower);
    return {
      appendBytesMax: Math.min(entriesBytesMax(wholeBytesMax), splitMessageBytes),
      splitBytesMax: splitMessageBytes,
      inflightBytesMax: Math.min(windowBytes, (this.#settings.pendingBytesMax ?? Infinity) / 2),
      keepsOrder,
      pendingSince,
    };
  };

  // Receiving.

  receive(now: Millis, datagram: ReceivedDatagram): readonly IncomingMessage[] {
    return groupOfKind(datagram.kind) === "peer"
      ? this.receiveFromPeer(now, datagram)
      : this.receiveFromClient(now, datagram);
  }

  receiveFromPeer(now: Millis, datagram: ReceivedDatagram): readonly PeerMessage[] {
    this.peers.addresses.advanceTo(now);
    const { from, sender, kind, body } = datagram;
    const peer = sender.node as NodeId; // Only servers can send peer messages, so it is not 0.
    const check = this.peers.validateSender(peer, sender.incarnation, from);
    if (check.kind === "refused") {
      this.#counters.add("dropped-wrong-incarnation");
      this.#reportWrongIncarnation(peer);
      return this.#decodeIdentityRequest(kind, body, peer);
    }
    const received = this.#peerRoutes.receive(peer, { kind, body }, now);
    const messages =
      received.kind === "message" ? this.#decodePeerMessage(received.message, peer) : nothing;
    return check.kind === "new-peer" ? [check, ...messages] : messages;
  }

  #reportWrongIncarnation(sender: NodeId): void {
    if (!this.peers.shouldReport(sender)) return;
    const text =
      `n${this.#settings.me} ignores n${sender}: the data folder of n${sender} was replaced, so its votes are lost. ` +
      "Use the original data folder (not a backup), or replace the node";
    this.#report({ code: "peer-rejected", text });
  }

  /**
   * A peer with a changed incarnation may only ask which incarnation this server has stored for it. The answer tells
   * the peer why it is ignored (identity-handshake.ts).
   */
  #decodeIdentityRequest(
    kind: DatagramKind,
    body: Uint8Array,
    from: NodeId,
  ): readonly PeerMessage[] {
    const identity = kind === "identity-exchange" ? identityMessageSchema.decode(body) : null;
    return identity?.kind === "request" ? [{ kind: "identity", from, identity }] : nothing;
  }

  #decodePeerMessage({ kind, body }: TransferMessage, from: NodeId): readonly PeerMessage[] {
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
    const { from, sender, kind, body } = datagram;
    // Without its state, a server cannot tell whether a named key is valid.
    if (!this.#servesClients && (sender.role === "named" || !kindsWhileRepairing.includes(kind))) {
      this.#counters.add("ignored-while-repairing");
      return nothing;
    }
    const received = this.clients.receive(from, { kind, body }, now);
    if (received.kind !== "message") return nothing;
    return this.#decodeClientMessage(received.message, from);
  }

  /** A request of a later release is refused, so that its client does not wait for a timeout. */
  #decodeClientMessage({ kind, body }: TransferMessage, from: Address): readonly ClientMessage[] {
    if (kind === "request-batch") {
      const requests = this.#codec.decodeRequests(body, (id) => {
        this.#counters.add("requests-unknown");
        this.respond(from, { id, outcome: { kind: "refused", reason: "malformed" } });
      });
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

  // Sending.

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
    const addresses = this.peers.addresses.targetsOf(to);
    if (addresses.length === 0) this.#counters.add("unsent-unknown-address");
    for (const address of addresses)
      this.#outgoing.push({ to: address, receiver: to, kind, body, streamedAt: undefined });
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

  /** Responses to one client share datagrams, which are sent at the end of the turn. */
  respond(to: Address, response: ResponseOf<unknown>): void {
    const responses = this.#responses.get(to);
    if (responses === undefined) this.#responses.set(to, [response]);
    else responses.push(response);
  }

  #sendResponses(): void {
    if (this.#responses.size === 0) return;
    for (const [to, responses] of this.#responses) {
      const batchBytes = responses.length > 1 ? this.clients.batchBytesTo(to) : this.bodyBytesMax;
      const features = () => this.clients.routeTo(to).features;
      const bodies = this.#codec.packResponses(
        responses,
        batchBytes,
        features,
        this.responseTrailer,
      );
      for (const body of smallFirst(bodies)) this.clients.send(to, "response-batch", body);
    }
    // A new Map, not `clear()`: after `clear()`, the runtime links the Map's old hash table to the new one. Once one of
    // these tables is in the garbage collector's old generation, all later tables and their responses survive until a
    // full collection.
    this.#responses = new Map();
  }

  sendStatus(status: { to: Address; id: number; text: string }): void {
    this.clients.send(status.to, "status-response", statusResponseSchema.encode(status));
  }

  /** The notice follows the responses of this turn. */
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

  /** Returns all datagrams to send now. */
  drainDatagrams(now: Millis): readonly DatagramToSend[] {
    this.peers.addresses.advanceTo(now);
    if (now >= this.#clientAddressDueAt) this.#announceClientAddress(now);
    this.#sendResponses();
    this.#peerRoutes.flush(now);
    this.clients.flush(now);
    const outgoing = this.#outgoing;
    this.#outgoing = [];
    return outgoing;
  }

  nextDeadline(): Millis {
    const transfers = minTime(this.#peerRoutes.nextDeadline(), this.clients.nextDeadline());
    return minTime(transfers, this.#clientAddressDueAt);
  }
}

/**
 * Identifies a client in chunked transfers. `addressOfClientKey` converts the key back, so the transport needs no table of
 * addresses, whose entries could be evicted during a transfer.
 */
const clientKey = ({ host, port, holder = "" }: Address): string => `${port} ${host} ${holder}`;

function addressOfClientKey(key: string): Address {
  const [port, host = "", holder = ""] = key.split(" ");
  return holder === "" ? { host, port: Number(port) } : { host, port: Number(port), holder };
}
