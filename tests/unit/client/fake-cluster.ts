/**
 * A scripted cluster for client tests. It has a single store, and the test decides which node is
 * the leader, which nodes are down and how they respond.
 *
 * The network drops, delays and reorders datagrams according to a seed. Like an encrypted channel,
 * it never delivers a datagram twice. The cluster uses the real protocol, and time jumps from one
 * event to the next.
 */

import { type Address, formatAddress } from "../../../src/base/address.ts";
import { assert, must } from "../../../src/base/assert.ts";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import {
  type LogIndex,
  logIndex,
  type Millis,
  millis,
  type NodeId,
  nodeId,
  term,
} from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import type {
  Request,
  RequestHandle,
  RequestId,
  RequestResult,
} from "../../../src/client/request.ts";
import type { SessionLimits } from "../../../src/machine/sessions.ts";
import type { Operation, StoreCommand } from "../../../src/operations/command.ts";
import { decodeCommand } from "../../../src/operations/encoding.ts";
import {
  type ClientRequest,
  type ClientResponse,
  type RequestOutcome,
  storeCodec,
} from "../../../src/operations/messages.ts";
import {
  bodyBytesMax,
  type DatagramKind,
  type DatagramToSend,
} from "../../../src/protocol/datagram.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
} from "../../../src/protocol/status-messages.ts";
import type { StreamTo } from "../../../src/protocol/stream/status.ts";
import { applyCommand, createStore, readStore, type Store } from "../../../src/store/store.ts";

export type NetworkFaults = {
  /** Percentage of datagrams that are dropped. */
  readonly lost: number;
  readonly delayMsMax: number;
};

export const noFaults: NetworkFaults = { lost: 0, delayMsMax: 1 };

export type Behavior =
  /** Normal operation: the leader commits writes, and the other nodes redirect to it. */
  | { readonly kind: "normal" }
  /**
   * The node receives nothing. If `port` is `refusing`, the client gets ICMP connection refusals.
   */
  | { readonly kind: "down"; readonly port: "silent" | "refusing" }
  /**
   * The node responds to every request with this outcome. This applies only to the leader, unless
   * the outcome is `refused`.
   */
  | { readonly kind: "responds"; readonly outcome: RequestOutcome }
  /** The node accepts writes as the leader, but its disk never completes them. */
  | { readonly kind: "stalled" }
  /** The node runs an older release. As the leader, it rejects writes that use this operation. */
  | { readonly kind: "does-not-know"; readonly operation: Operation["kind"] };

type Node = {
  readonly id: NodeId;
  readonly address: Address;
  behavior: Behavior;
  /** The leader that this node redirects clients to. */
  knownLeader: NodeId | null;
};

type Event = { readonly at: number; readonly order: number; readonly run: () => void };

type Entry = { readonly node: Node; readonly epoch: number; readonly command: StoreCommand };

const commitMs = 3;

export class FakeCluster {
  now: Millis = millis(0);
  network: NetworkFaults;
  readonly nodes: readonly Node[];
  readonly store: Store;
  readonly random: Random;
  readonly results = new Map<RequestHandle, RequestResult>();
  readonly completedAt = new Map<RequestHandle, Millis>();
  /** Number of times that each put was applied, keyed by the value it wrote. */
  readonly applyCounts = new Map<string, number>();
  /** The request ID of each log entry. */
  readonly requestIds = new Map<LogIndex, RequestId>();
  /** Number of requests that each node has received. */
  readonly requestCounts = new Map<NodeId, number>();
  /** IDs of the status requests that the nodes have received. */
  readonly statusRequestIds: number[] = [];
  registrations = 0;
  /** Number of bytes that the client has sent. */
  bytesSent = 0;
  datagramsSent = 0;
  /** ID of the cluster that is running at the nodes' addresses. */
  clusterId = 77;
  client: ClientCore;
  readonly datagramBytesMax: number;
  #leader: Node | null = null;
  #epoch = 1;
  #index = 0;
  #order = 0;
  #events: Event[] = [];
  #wakeAt = Number.POSITIVE_INFINITY;

  constructor(options: {
    size: number;
    seed?: number;
    network?: NetworkFaults;
    sessions?: SessionLimits;
    datagramBytesMax?: number;
  }) {
    this.random = seededRandom(options.seed ?? 1);
    this.network = options.network ?? noFaults;
    this.store = createStore(options.sessions);
    this.datagramBytesMax = options.datagramBytesMax ?? 60_000;
    this.nodes = Array.from({ length: options.size }, (_, at) => ({
      id: nodeId(at + 1),
      address: { host: `10.0.0.${at + 1}`, port: 7101 },
      behavior: { kind: "normal" } as const,
      knownLeader: null,
    }));
    this.client = this.newClient(options.sessions?.sessionWindow);
  }

  /** Replaces the client with a new one that has no state, as if its process had restarted. */
  newClient(
    sessionWindow?: number,
    nodes = this.nodes,
    streamTo: StreamTo = () => null,
  ): ClientCore {
    const options = {
      nodes: nodes.map(({ address }) => ({ id: null, address })),
      cluster: 0,
      datagramBytesMax: this.datagramBytesMax,
      random: this.random,
      streamTo,
      ...(sessionWindow === undefined ? {} : { sessionWindow }),
    };
    this.client = new ClientCore(options, this.now);
    return this.client;
  }

  node(id: number): Node {
    return must(this.nodes[id - 1], "the node exists");
  }

  /**
   * Makes node `id` the leader, or leaves the cluster without a leader if `id` is null. Only the
   * nodes in `informed` (by default, all nodes) learn of the change.
   */
  elect(id: number | null, informed: readonly number[] = this.nodes.map((node) => node.id)): void {
    this.#leader = id === null ? null : this.node(id);
    this.#epoch++;
    for (const node of informed) this.node(node).knownLeader = id === null ? null : nodeId(id);
  }

  submit(request: Partial<Request> & Pick<Request, "operation">, timeoutMs = 5_000): RequestHandle {
    const deadline = millis(this.now + timeoutMs);
    const defaults = { consistency: "linearizable", retryOf: null, deadline } as const;
    const handle = this.client.submit({ ...defaults, ...request }, this.now);
    this.#drain();
    return handle;
  }

  submitStatus(id: number, timeoutMs: number, form: { isShort?: true } = {}): RequestHandle {
    const { address } = this.node(id);
    const deadline = millis(this.now + timeoutMs);
    const query = { kind: "status", ...form } as const;
    const handle = this.client.submitToNode({ address, deadline, query }, this.now);
    this.#drain();
    return handle;
  }

  timeOutAll(): void {
    this.client.timeOutAll(this.now);
    this.#drain();
  }

  at(ms: number, run: () => void): void {
    this.#events.push({ at: this.now + ms, order: this.#order++, run });
  }

  /** Advances the clock by `ms`, running all events and client timers that become due. */
  advance(ms: number): void {
    const end = this.now + ms;
    for (;;) {
      const next = this.#nextEvent(end);
      const at = Math.min(next?.at ?? end, Math.max(this.#wakeAt, this.now));
      if (at > end || (next === null && this.#wakeAt > end)) break;
      this.now = millis(at);
      if (next !== null && next.at <= at) {
        this.#events.splice(this.#events.indexOf(next), 1);
        next.run();
      } else {
        this.client.tick(this.now);
        this.#drain();
      }
    }
    this.now = millis(end);
  }

  #nextEvent(end: number): Event | null {
    let first: Event | null = null;
    for (const event of this.#events) {
      if (event.at > end) continue;
      const earlier = first === null || event.at < first.at;
      if (earlier || (event.at === first?.at && event.order < first.order)) first = event;
    }
    return first;
  }

  #drain(): void {
    const { client } = this;
    const { datagrams, completed, wakeAt } = client.drainOutput();
    for (const { handle, result } of completed) {
      assert(!this.results.has(handle), "a request completes once");
      this.results.set(handle, result);
      this.completedAt.set(handle, this.now);
    }
    for (const datagram of datagrams) {
      this.bytesSent += datagram.body.length;
      this.datagramsSent++;
      this.#carry(() => this.#arrive(datagram));
    }
    // A deadline that has already passed is handled slightly later, so that time always advances.
    this.#wakeAt = wakeAt <= this.now ? this.now + 0.1 : wakeAt;
  }

  #carry(deliver: () => void): void {
    const { lost, delayMsMax } = this.network;
    if (this.random.below(100) < lost) return;
    this.at(0.05 + (this.random.below(1_000) / 1_000) * delayMsMax, deliver);
  }

  #arrive({ to, cluster, kind, body }: DatagramToSend): void {
    const node = this.nodes.find((node) => node.address.host === to.host);
    if (node === undefined) return;
    if (node.behavior.kind === "down") {
      if (node.behavior.port === "silent") return;
      this.client.onConnectionRefused(null, this.now);
      this.#drain();
      return;
    }
    // The real channel layer would not send this datagram to a node of a different cluster.
    if (cluster !== undefined && cluster !== 0 && cluster !== this.clusterId) return;
    this.#handle(node, kind, body);
  }

  #handle(node: Node, kind: DatagramKind, body: Uint8Array): void {
    if (kind === "status-request") {
      const id = must(statusRequestSchema.decode(body), "a status request").id;
      this.statusRequestIds.push(id);
      const addresses = this.nodes.map(({ id, address }) => `(${id} "${formatAddress(address)}")`);
      const text = `(node ${node.id} (addresses ${addresses.join(" ")}))`;
      this.#reply(node, "status-response", statusResponseSchema.encode({ id, text }));
    } else {
      const responses: ClientResponse[] = [];
      for (const request of must(storeCodec.decodeRequests(body), "a batch")) {
        this.requestCounts.set(node.id, (this.requestCounts.get(node.id) ?? 0) + 1);
        const outcome = this.#outcomeOf(node, request);
        if (outcome !== null) responses.push({ id: request.id, outcome });
      }
      this.#respond(node, responses);
    }
  }

  /** Returns the outcome of a request, or null if the node does not respond immediately. */
  #outcomeOf(node: Node, { id, body }: ClientRequest): RequestOutcome | null {
    const { behavior } = node;
    const leads = node === this.#leader;
    if (behavior.kind === "responds" && (leads || behavior.outcome.kind === "refused")) {
      return behavior.outcome;
    }
    const isStale = body.kind === "read" && body.consistency === "stale";
    const isForAnyNode =
      isStale || (body.kind === "bounded-staleness-read" && this.#leader !== null);
    if (!leads && !isForAnyNode) {
      const address = node.knownLeader === null ? null : this.node(node.knownLeader).address;
      const text = address === null ? null : formatAddress(address);
      return { kind: "not-leader", leader: node.knownLeader, address: text };
    }
    if (body.kind !== "write") {
      const index = logIndex(this.#index);
      const answer = { reply: readStore(this.store, body.operation), index, term: term(1) };
      return body.kind === "read"
        ? { kind: "replied", ...answer }
        : { kind: "stale-read", ...answer, ageMs: 0 };
    }
    const command = must(decodeCommand(body.command), "a command");
    const isUnknown =
      behavior.kind === "does-not-know" &&
      command.kind === "request" &&
      command.operation.kind === behavior.operation;
    if (isUnknown) return { kind: "refused", reason: "malformed" };
    if (behavior.kind === "stalled") return null;
    const entry: Entry = { node, epoch: this.#epoch, command };
    this.at(commitMs, () => this.#decide(entry, id));
    return null;
  }

  /**
   * Commits the entry. If its leader has been replaced or is down, a coin flip decides whether the
   * entry is committed.
   */
  #decide({ node, epoch, command }: Entry, id: number): void {
    const isUp = node.behavior.kind !== "down";
    if (epoch !== this.#epoch || !isUp) {
      if (this.random.below(2) === 0) this.#apply(command);
      else if (isUp) this.#respond(node, [{ id, outcome: { kind: "replaced" } }]);
      return;
    }
    const outcome = this.#apply(command);
    this.#respond(node, [{ id, outcome }]);
  }

  #apply(command: StoreCommand): RequestOutcome {
    const index: LogIndex = logIndex(++this.#index);
    const before = this.store.keys.revision;
    const reply = applyCommand(this.store, { index, time: this.now }, command);
    if (command.kind === "request") {
      const { session, sequence } = command;
      this.requestIds.set(index, { session, sequence });
    }
    if (command.kind === "register") this.registrations++;
    else if (
      command.kind === "request" &&
      command.operation.kind === "put" &&
      reply.kind === "written" &&
      reply.revision > before
    ) {
      const value = decodeUtf8(command.operation.value) ?? "";
      this.applyCounts.set(value, (this.applyCounts.get(value) ?? 0) + 1);
    }
    return { kind: "replied", reply, index, term: term(1) };
  }

  #respond(node: Node, responses: readonly ClientResponse[]): void {
    const room = bodyBytesMax(this.datagramBytesMax);
    for (const body of storeCodec.packResponses(responses, room))
      this.#reply(node, "response-batch", body);
  }

  #reply(node: Node, kind: DatagramKind, body: Uint8Array): void {
    const { clusterId } = this;
    const sender = { cluster: clusterId, node: node.id, incarnation: 1, role: "client" } as const;
    this.#carry(() => {
      if (node.behavior.kind === "down") return;
      this.client.receive({ from: node.address, sender, kind, body }, this.now);
      this.#drain();
    });
  }
}
