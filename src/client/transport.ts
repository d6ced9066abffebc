/**
 * Encodes requests and decodes responses. Messages larger than a datagram go through the stream of the channel,
 * or in chunks if the node has a release without streams. Does not know about leaders and sessions.
 *
 * Also keeps the list of nodes up to date: each node that responds is asked for its status
 * from time to time, which contains the addresses of the members.
 */

import type { Address, ResolveHost } from "../base/address.ts";
import { must, unreachable } from "../base/assert.ts";
import { addMs, type Millis, type NodeId } from "../base/ids.ts";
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
import { ReliableTransfer, type TransferMessage } from "../protocol/reliable-transfer.ts";
import { statusRequestSchema, statusResponseSchema } from "../protocol/status-messages.ts";
import {
  batchBytesFor,
  type StreamStatus,
  type StreamTo,
  smallBatchBytes,
  smallFirst,
} from "../protocol/stream/status.ts";
import {
  type ClientResponse,
  type OutgoingRequest,
  packRequests,
  storeCodec,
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
import { levelIn, memberAddressesIn, supportedLevelIn } from "./cluster-status.ts";
import type { Node, Nodes } from "./nodes.ts";
import type { NodeQuery, NodeResponse } from "./request.ts";
import { clientLimits, clientTiming } from "./timing.ts";

export type ClientTransportOptions = {
  /** 0: that of the first node that responds. */
  readonly cluster: number;
  readonly datagramBytesMax: number;
  /** Default: no channel has a stream. */
  readonly streamTo?: StreamTo;
  readonly random: Random;
  /** Nodes whose hosts are names: when they move, their names have other addresses. */
  readonly namedNodes?: {
    readonly addresses: readonly Address[];
    readonly resolveHost: ResolveHost;
  };
};

export type ServerMessage =
  | { readonly kind: "responses"; readonly responses: readonly ClientResponse[] }
  | { readonly kind: "node-response"; readonly id: number; readonly response: NodeResponse }
  | { readonly kind: "watch-events"; readonly batch: WatchEvents }
  | { readonly kind: "watch-part"; readonly part: WatchPart }
  | { readonly kind: "watch-end"; readonly end: WatchEnd }
  /** A chunk of an incomplete message, or the acknowledgement of a chunk. */
  | { readonly kind: "chunk" }
  | { readonly kind: "dropped" };

/** Id of the status requests for the list of members. Other requests have ids above 0. */
export const membersRequestId = 0;

/** Bytes reserved in a batch for the fields around one request. */
const requestHeaderBytes = 64;

export class ClientTransport {
  readonly #options: ClientTransportOptions;
  readonly #nodes: Nodes;
  readonly #bodyBytes: number;
  /** Transfers by `Node.index`. */
  readonly #transfers: ReliableTransfer<number>;
  #datagrams: DatagramToSend[] = [];
  /** They follow `#datagrams`. */
  readonly #streamed: DatagramToSend[] = [];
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
    const { random } = options;
    this.#transfers = new ReliableTransfer({
      group: "client",
      chunkBodyBytes: this.#bodyBytes,
      random,
    });
  }

  /** Whether a command of this size does not fit in one datagram. */
  needsChunks(bytes: number): boolean {
    return bytes + requestHeaderBytes > this.#bodyBytes;
  }

  sendRequests(node: Node, requests: readonly OutgoingRequest[]): void {
    const batchBytes = batchBytesFor(
      requests.length > 1 ? this.streamTo(node) : null,
      this.#bodyBytes,
    );
    const bodies = packRequests(requests, batchBytes, clientLimits.largeBatchBytes);
    // A last batch that fits a datagram would overtake the others.
    const keepsOrder = bodies.length > 1 && batchBytes > this.#bodyBytes;
    for (const body of smallFirst(bodies)) {
      if (keepsOrder) this.#streamed.push(this.#addressed(node, "request-batch", body));
      else this.#send(node, "request-batch", body);
    }
  }

  sendNodeQuery(node: Node, id: number, query: NodeQuery): void {
    switch (query.kind) {
      case "status":
        return this.#sendDatagram(node, "status-request", statusRequestSchema.encode({ id }));
      case "activity":
        return this.#sendDatagram(
          node,
          "activity-request",
          activityRequestSchema.encode({ ...query, id }),
        );
      case "backup":
        return this.#send(node, "backup-request", backupRequestSchema.encode({ ...query, id }));
      case "admin":
        return this.#send(
          node,
          "admin-request",
          adminRequestSchema.encode({ id, command: query.command }),
        );
      default:
        return unreachable(query);
    }
  }

  /** The response updates the list of nodes. It also shows if the node belongs to another cluster. */
  requestMembers(node: Node): void {
    if (this.#askedForMembers.has(node)) return;
    this.#askedForMembers.add(node);
    this.sendNodeQuery(node, membersRequestId, { kind: "status" });
  }

  sendWatchRequest(node: Node, request: WatchRequest): void {
    this.#sendDatagram(node, "watch-request", watchRequestSchema.encode(request));
  }

  sendWatchFilters(node: Node, message: WatchFilters): void {
    this.#send(node, "watch-filters", watchFiltersSchema.encode(message));
  }

  sendWatchCancel(node: Node, id: number): void {
    this.#sendDatagram(node, "watch-cancel", watchCancelSchema.encode({ id }));
  }

  #send(node: Node, kind: DatagramKind, body: Uint8Array): void {
    if (body.length <= this.#bodyBytes) this.#sendDatagram(node, kind, body);
    else if (this.streamTo(node) !== null) this.#streamed.push(this.#addressed(node, kind, body));
    // If the transfer queue is full, the request is dropped. That counts as a lost attempt.
    else this.#transfers.enqueue(node.index, { kind, body });
  }

  #sendDatagram(node: Node, kind: DatagramKind, body: Uint8Array): void {
    this.#datagrams.push(this.#addressed(node, kind, body));
  }

  #addressed(node: Node, kind: DatagramKind, body: Uint8Array): DatagramToSend {
    const cluster = kindsForAnyCluster.includes(kind) ? 0 : this.#cluster;
    return { to: this.#numericAddress(node), receiver: 0, cluster, kind, body };
  }

  /** An address from the list of members can contain a host name. */
  #numericAddress(node: Node): Address {
    const { address } = node;
    if (node.isNumeric) return address;
    const host = this.#options.namedNodes?.resolveHost(address.host)[0];
    node.isNumeric = host === address.host;
    return host === undefined ? address : { host, port: address.port };
  }

  streamTo(node: Node): StreamStatus | null {
    return this.#options.streamTo?.(this.#numericAddress(node), 0) ?? null;
  }

  /** Whether large requests are in transfer to the node. */
  hasTransfers(node: Node): boolean {
    return (
      this.#transfers.pendingTo(node.index) > 0 || (this.streamTo(node)?.pendingBytes ?? 0) > 0
    );
  }

  /** Whether a further large request can be sent, after others with this many bytes that are not in the transport yet. */
  hasRoom(node: Node, comingBytes: number): boolean {
    const stream = this.streamTo(node);
    if (stream !== null) return stream.pendingBytes + comingBytes < clientLimits.streamedBytesMax;
    const coming = comingBytes / clientLimits.largeBatchBytes;
    return this.#transfers.pendingTo(node.index) + coming < clientLimits.transfersMax;
  }

  cancelTransfers(node: Node): void {
    this.#transfers.cancelAllTo(node.index);
    this.streamTo(node)?.cancelUnsent();
  }

  /** Returns null if the datagram is from an unknown node or another cluster. */
  receive(
    { from, sender, kind, body, isStreamed }: ReceivedDatagram,
    now: Millis,
  ): { readonly node: Node; readonly message: ServerMessage } | null {
    const { cluster } = sender;
    const id = sender.node as NodeId; // Clients have channels to nodes only.
    const node = this.#nodes.findSender(from, id);
    if (node === null) return null;
    if (this.#cluster === 0) this.#cluster = cluster;
    const message = this.#decodeMessage(node, { kind, body }, now);
    if (cluster !== this.#cluster) {
      node.otherCluster = cluster;
      return null;
    }
    this.#nodes.onDatagram(node, id, now);
    if (isStreamed && message.kind === "responses") {
      const attempt = message.responses[0]?.id ?? 0;
      node.lastStreamedAttempt = Math.max(node.lastStreamedAttempt, attempt);
      if (body.length > smallBatchBytes)
        node.lastLargeAttempt = Math.max(node.lastLargeAttempt, attempt);
    }
    if (message.kind === "node-response" && message.response.kind === "status") {
      const { text } = message.response;
      node.supportedLevel = supportedLevelIn(text);
      node.statusAt = now;
      if (levelIn(text) > this.#nodes.levelMax) this.#nodes.levelMax = Number.POSITIVE_INFINITY;
      this.#nodes.onMembers(memberAddressesIn(text), now);
    }
    this.#requestMembersIfDue(node, now);
    return { node, message };
  }

  /**
   * Each node has its own interval. With a common one, the client could ask the same removed node again and again, and never
   * the one that knows the new members. A short-lived client asks no node.
   */
  #requestMembersIfDue(node: Node, now: Millis): void {
    this.#firstResponseAt ??= now;
    const since = node.membersRequestedAt ?? this.#firstResponseAt;
    if (now < addMs(since, clientTiming.membersMs)) return;
    node.membersRequestedAt = now;
    this.requestMembers(node);
  }

  #decodeMessage(node: Node, datagram: TransferMessage, now: Millis): ServerMessage {
    const received = this.#transfers.receive(node.index, datagram, now);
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
    for (const { to, kind, body } of this.#transfers.drainDatagrams(now)) {
      this.#sendDatagram(
        must(this.#nodes.all[to], "a transfer has a known destination"),
        kind,
        body,
      );
    }
    const datagrams = this.#datagrams;
    this.#datagrams = [];
    while (this.#streamed.length > 0)
      datagrams.push({ ...this.#streamed.shift()!, streamedAt: now });
    if (this.#askedForMembers.size > 0) this.#askedForMembers.clear();
    return datagrams;
  }

  nextDeadline(): Millis {
    return this.#transfers.nextDeadline();
  }
}

/** Nodes of any cluster answer these, so the client can recognize another cluster. */
const kindsForAnyCluster: readonly DatagramKind[] = ["status-request", "client-chunk-ack"];

const dropped: ServerMessage = { kind: "dropped" };

function decodeServerMessage({ kind, body }: TransferMessage, cluster: number): ServerMessage {
  switch (kind) {
    case "response-batch": {
      // A response of a later release is ignored like a lost one. The others of its batch count.
      const responses = storeCodec.decodeResponses(body, () => undefined);
      return responses === null ? dropped : { kind: "responses", responses };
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
    case "status-response": {
      const status = statusResponseSchema.decode(body);
      if (status === null) return dropped;
      return nodeResponse(status.id, { kind: "status", text: status.text, cluster });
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
