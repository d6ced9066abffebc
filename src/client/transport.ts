/**
 * Encodes requests and decodes responses. Does not know about leaders and sessions.
 *
 * Also keeps the list of nodes up to date: each node that responds is asked for its status
 * from time to time, which contains the addresses of the members.
 */

import { type Address, addressesEqual, type ResolveHost } from "../base/address.ts";
import { must, unreachable } from "../base/assert.ts";
import { addMs, type Millis, type NodeId, noStore, type StoreId } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { activityRequestSchema, activitySchema } from "../protocol/activity.ts";
import { adminRequestSchema, adminResponseSchema } from "../protocol/admin-messages.ts";
import { backupRequestSchema, backupResponseSchema } from "../protocol/backup-messages.ts";
import {
  bodyBytesMax,
  type DatagramKind,
  type DatagramToSend,
  type ReceivedDatagram,
} from "../protocol/datagram.ts";
import type { TransferMessage } from "../protocol/reliable-transfer.ts";
import { Routes, splitMessageBytes } from "../protocol/routes.ts";
import {
  membersRequestId,
  statusRequestSchema,
  statusResponseSchema,
  stopNoticeSchema,
} from "../protocol/status-messages.ts";
import { type StreamTo, smallBatchBytes, smallFirst } from "../protocol/stream/status.ts";
import { noIdentity, type StoreTag } from "../store/operations/identity.ts";
import {
  type OutgoingRequest,
  packRequests,
  storeCodec,
  type TaggedResponses,
} from "../store/operations/messages.ts";
import {
  type WatchEnd,
  type WatchEvents,
  type WatchFilters,
  type WatchPart,
  type WatchRequest,
  watchCancelSchema,
  watchEndSchema,
  watchEventsSchema,
  watchFiltersSchema,
  watchPartSchema,
  watchRequestSchema,
} from "../store/operations/watch-messages.ts";
import type { Node, Nodes } from "./nodes.ts";
import type { NodeQuery, NodeResponse } from "./request.ts";
import { parseStoreStatus, type StoreStatus } from "./status/node-status.ts";
import { clientLimits, clientTiming } from "./timing.ts";

export type ClientTransportOptions = {
  /** 0: use the cluster of the first node that responds. */
  readonly cluster: number;
  readonly datagramBytesMax: number;
  /** Default: no channel has a stream. */
  readonly streamTo?: StreamTo;
  /** See `Network`. The refusal goes to `ClientCore.onConnectionRefused`. */
  readonly probePort?: ((address: Address) => void) | undefined;
  readonly random: Random;
  /** Nodes given by host name. If such a node moves, its name resolves to a new address. */
  readonly namedNodes?: {
    readonly addresses: readonly Address[];
    readonly resolveHost: ResolveHost;
  };
};

export type ServerMessage =
  | ({ readonly kind: "responses" } & TaggedResponses)
  /** Any message from a node of another cluster. `parent`: the parent of its store, if reported. */
  | { readonly kind: "other-cluster"; readonly cluster: number; readonly parent: StoreId }
  | {
      readonly kind: "node-response";
      readonly id: number;
      readonly response: NodeResponse;
      /** Only with a status. null: its text cannot be read. */
      readonly status?: StoreStatus | null;
    }
  | { readonly kind: "watch-events"; readonly batch: WatchEvents }
  | { readonly kind: "watch-part"; readonly part: WatchPart }
  | { readonly kind: "watch-end"; readonly end: WatchEnd }
  | {
      readonly kind: "stop-notice";
      readonly leader: NodeId | null;
      readonly address: string | null;
    }
  /** A chunk of an incomplete message, or the acknowledgement of a chunk. */
  | { readonly kind: "chunk" }
  | { readonly kind: "dropped" };

/** Bytes reserved in a batch for the fields around one request. */
const requestHeaderBytes = 64;

export class ClientTransport {
  readonly #options: ClientTransportOptions;
  readonly #nodes: Nodes;
  readonly #bodyBytes: number;
  readonly routes: Routes<Node, number>;
  #datagrams: DatagramToSend[] = [];
  /** The nodes for which `#datagrams` contains that request. */
  readonly #askedForMembers = new Set<Node>();
  /**
   * Only nodes of this cluster get requests: at the address of a node, another cluster may run
   * later. 0: unknown.
   */
  #cluster: number;
  #firstResponseAt: Millis | null = null;
  #namesDueAt: Millis | null = null;

  constructor(options: ClientTransportOptions, nodes: Nodes) {
    this.#options = options;
    this.#nodes = nodes;
    this.#cluster = options.cluster;
    this.#bodyBytes = bodyBytesMax(options.datagramBytesMax);
    this.routes = new Routes({
      group: "client",
      bodyBytesMax: this.#bodyBytes,
      random: options.random,
      keyOf: (node) => node.index,
      destinationOf: (index) => must(nodes.all[index], "a transfer has a known destination"),
      streamTo: (node) => options.streamTo?.(this.#numericAddress(node), 0) ?? null,
      emit: (node, kind, body, streamedAt) => {
        const cluster = kindsForAnyCluster.includes(kind) ? 0 : this.#cluster;
        const to = this.#numericAddress(node);
        this.#datagrams.push({ to, receiver: 0, cluster, kind, body, streamedAt });
      },
    });
  }

  /** From now on, requests go to this cluster. */
  changeCluster(cluster: number): void {
    this.#cluster = cluster;
  }

  /** Whether a command of this size does not fit in one datagram. */
  isLarge(bytes: number): boolean {
    return bytes + requestHeaderBytes > this.#bodyBytes;
  }

  /** A batch that is dropped because too many wait counts as a lost attempt. */
  sendRequests(node: Node, requests: readonly OutgoingRequest[]): void {
    const batchBytes = requests.length > 1 ? this.routes.batchBytesTo(node) : this.#bodyBytes;
    const bodies = packRequests(requests, batchBytes, splitMessageBytes);
    if (bodies.length === 1) return void this.routes.send(node, "request-batch", bodies[0]!);
    // A last batch that fits a datagram would overtake the others.
    const inOrder = batchBytes > this.#bodyBytes;
    for (const body of smallFirst(bodies)) this.routes.send(node, "request-batch", body, inOrder);
  }

  sendNodeQuery(node: Node, id: number, query: NodeQuery): void {
    this.routes.send(node, `${query.kind}-request`, encodeNodeQuery(id, query));
  }

  /** The response updates the list of nodes. It also shows if the node belongs to another cluster. */
  requestMembers(node: Node): void {
    if (this.#askedForMembers.has(node)) return;
    this.#askedForMembers.add(node);
    this.sendNodeQuery(node, membersRequestId, { kind: "status" });
  }

  /** Like `requestMembers`, and restarts the interval after which the node is asked again. */
  refreshMembers(node: Node, now: Millis): void {
    node.membersRequestedAt = now;
    this.requestMembers(node);
  }

  /** If the node's process has ended, its kernel says so sooner than a further timeout would. */
  probePort(node: Node, now: Millis): void {
    if (now < addMs(node.probedAt, clientTiming.timeoutMsMin)) return;
    node.probedAt = now;
    this.#options.probePort?.(this.#numericAddress(node));
  }

  /** Finds a node by the numeric address to which its datagrams are sent. */
  nodeAt(address: Address): Node | null {
    const isThere = (node: Node): boolean => addressesEqual(this.#numericAddress(node), address);
    const nodes = this.#nodes.all.filter(isThere);
    return nodes.sort((a, b) => b.lastRequestAt - a.lastRequestAt)[0] ?? null;
  }

  sendWatchRequest(node: Node, request: WatchRequest): void {
    this.routes.send(node, "watch-request", watchRequestSchema.encode(request));
  }

  sendWatchFilters(node: Node, message: WatchFilters): void {
    this.routes.send(node, "watch-filters", watchFiltersSchema.encode(message));
  }

  sendWatchCancel(node: Node, id: number): void {
    this.routes.send(node, "watch-cancel", watchCancelSchema.encode({ id }));
  }

  /** An address from the list of members can contain a host name. */
  #numericAddress(node: Node): Address {
    const { address } = node;
    if (node.isNumeric) return address;
    const host = this.#options.namedNodes?.resolveHost(address.host)[0];
    node.isNumeric = host === address.host;
    return host === undefined ? address : { host, port: address.port };
  }

  /** Returns null if the datagram is from an unknown node. */
  receive(
    datagram: ReceivedDatagram,
    now: Millis,
  ): { readonly node: Node; readonly message: ServerMessage } | null {
    const { from, sender, body, isStreamed } = datagram;
    const { cluster } = sender;
    const id = sender.node as NodeId; // Clients have channels to nodes only.
    const node = this.#nodes.findSender(from, id);
    if (node === null) return null;
    if (this.#cluster === 0) this.#cluster = cluster;
    const message = this.#decodeMessage(node, datagram, now);
    if (cluster !== this.#cluster) {
      node.otherCluster = cluster;
      const parent = statusIn(message)?.identity?.parent ?? noStore;
      return { node, message: { kind: "other-cluster", cluster, parent } };
    }
    this.#nodes.onDatagram(node, id, now);
    if (isStreamed && message.kind === "responses") {
      const attempt = message.responses[0]?.id ?? 0;
      node.lastStreamedAttempt = Math.max(node.lastStreamedAttempt, attempt);
      if (body.length > smallBatchBytes)
        node.lastLargeAttempt = Math.max(node.lastLargeAttempt, attempt);
    }
    if (message.kind === "node-response" && message.status !== undefined)
      this.#onStatus(node, message.status, now);
    if (message.kind !== "stop-notice") this.#requestMembersIfDue(node, now);
    return { node, message };
  }

  #onStatus(node: Node, status: StoreStatus | null, now: Millis): void {
    if (status === null) {
      node.unreadableStatusAt = now;
      return;
    }
    node.supportedLevel = status.supportedLevel;
    node.isRestoring = (status.identity?.restoreMark ?? null) !== null;
    node.slowdown = status.slowdown;
    if (status.isReplaying === true) node.reportedRole = { kind: "replaying" };
    else if (node.reportedRole?.kind === "replaying") node.reportedRole = null;
    node.statusAt = now;
    if (status.level > this.#nodes.levelMax) this.#nodes.levelMax = Number.POSITIVE_INFINITY;
    this.#nodes.onMembers(status.addresses, now);
  }

  /**
   * Each node has its own interval. With a common one, the client could ask the same removed node again and again, and never
   * the one that knows the new members. A short-lived client asks no node.
   */
  #requestMembersIfDue(node: Node, now: Millis): void {
    this.#firstResponseAt ??= now;
    const since = node.membersRequestedAt ?? this.#firstResponseAt;
    if (now - since >= clientTiming.membersMs) this.refreshMembers(node, now);
  }

  #decodeMessage(node: Node, datagram: TransferMessage, now: Millis): ServerMessage {
    const received = this.routes.receive(node, datagram, now);
    if (received.kind === "message") return decodeServerMessage(received.message, this.#cluster);
    return received.kind === "incomplete" ? { kind: "chunk" } : dropped;
  }

  /** Finds nodes that have moved although no other node responds. */
  #addNamedNodes(now: Millis): void {
    const { namedNodes } = this.#options;
    if (namedNodes === undefined || (this.#namesDueAt !== null && now < this.#namesDueAt)) return;
    this.#namesDueAt = addMs(now, clientTiming.namesMs);
    for (const { host, port } of namedNodes.addresses) {
      for (const numeric of namedNodes.resolveHost(host)) {
        if (this.#nodes.all.length >= clientLimits.nodesMax) return;
        this.#nodes.getOrAdd({ host: numeric, port });
      }
    }
  }

  drainDatagrams(now: Millis): readonly DatagramToSend[] {
    this.#addNamedNodes(now);
    this.routes.flush(now);
    const datagrams = this.#datagrams;
    this.#datagrams = [];
    if (this.#askedForMembers.size > 0) this.#askedForMembers.clear();
    return datagrams;
  }
}

/** Nodes of any cluster answer these kinds, so the client can recognize another cluster. */
const kindsForAnyCluster: readonly DatagramKind[] = ["status-request", "client-chunk-ack"];

function encodeNodeQuery(id: number, query: NodeQuery): Uint8Array {
  switch (query.kind) {
    case "status":
      return statusRequestSchema.encode({ id });
    case "activity":
      return activityRequestSchema.encode({ ...query, id });
    case "backup":
      return backupRequestSchema.encode({ ...query, id });
    case "admin":
      return adminRequestSchema.encode({ id, command: query.command });
    default:
      return unreachable(query);
  }
}

const statusIn = (message: ServerMessage): StoreStatus | null =>
  message.kind === "node-response" ? (message.status ?? null) : null;

/** Which store the sender has; null if the message does not say it. */
export function storeTagIn(message: ServerMessage): StoreTag | null {
  if (message.kind === "responses") return message.tag;
  const status = statusIn(message);
  return status === null ? null : (status.identity ?? noIdentity);
}

const dropped: ServerMessage = { kind: "dropped" };

function decodeServerMessage({ kind, body }: TransferMessage, cluster: number): ServerMessage {
  switch (kind) {
    case "response-batch": {
      // A response that only a later release can decode counts as lost. The rest of its batch is used.
      const batch = storeCodec.decodeTagged(body, () => undefined);
      if (batch === null) return dropped;
      return { kind: "responses", responses: batch.responses, tag: batch.tag };
    }
    case "watch-events": {
      const batch = watchEventsSchema.decode(body);
      return batch === null ? dropped : { kind, batch };
    }
    case "watch-part": {
      const part = watchPartSchema.decode(body);
      return part === null ? dropped : { kind, part };
    }
    case "watch-end": {
      const end = watchEndSchema.decode(body);
      return end === null ? dropped : { kind, end };
    }
    case "stop-notice": {
      const notice = stopNoticeSchema.decode(body);
      return notice === null ? dropped : { kind, ...notice };
    }
    case "status-response": {
      const status = statusResponseSchema.decode(body);
      if (status === null) return dropped;
      const { id, text } = status;
      const response: NodeResponse = { kind: "status", text, cluster };
      return { kind: "node-response", id, response, status: parseStoreStatus(text) };
    }
    case "activity-response": {
      const activity = activitySchema.decode(body);
      if (activity === null) return dropped;
      return nodeResponse(activity.id, { kind: "activity", activity });
    }
    case "backup-response": {
      const backup = backupResponseSchema.decode(body);
      if (backup === null) return dropped;
      return nodeResponse(backup.id, { kind: "backup", answer: backup.answer });
    }
    case "admin-response": {
      const admin = adminResponseSchema.decode(body);
      if (admin === null) return dropped;
      return nodeResponse(admin.id, { kind: "admin", outcome: admin.outcome });
    }
    default:
      return dropped;
  }
}

const nodeResponse = (id: number, response: NodeResponse): ServerMessage => ({
  kind: "node-response",
  id,
  response,
});
