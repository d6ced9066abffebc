/**
 * A single replica on a simulated disk. The test acts as the replica's peers and clients by feeding
 * it messages and examining its decoded output.
 */

import type { Address } from "../../../src/base/address.ts";
import { assert, must } from "../../../src/base/assert.ts";
import {
  addMs,
  type FeatureLevel,
  featureLevel,
  logIndex,
  millis,
  type NodeId,
  nodeId,
  noIndex,
  noTerm,
  term as toTerm,
} from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { StoreCommand } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import {
  type ClientRequest,
  type ClientResponse,
  storeCodec,
} from "../../../src/operations/messages.ts";
import type { WatchFilters } from "../../../src/operations/watch-messages.ts";
import {
  type WatchEnd,
  type WatchEvents,
  type WatchRequest,
  watchEndSchema,
  watchEventsSchema,
  watchFiltersSchema,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import {
  type AdminCommand,
  type AdminOutcome,
  adminRequestSchema,
  adminResponseSchema,
} from "../../../src/protocol/admin-messages.ts";
import type { DatagramKind } from "../../../src/protocol/datagram.ts";
import type { Role } from "../../../src/protocol/encryption.ts";
import {
  decodeMessage,
  encodeMessage,
  type IdentityMessage,
  identityMessageSchema,
  type LevelMessage,
  levelMessageSchema,
  type StoreHash,
  storeHashSchema,
} from "../../../src/protocol/peer-messages.ts";
import { emptyConfiguration } from "../../../src/raft/membership.ts";
import type { Message } from "../../../src/raft/message.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { ReplicaEffects, ReplicaInput } from "../../../src/replica/inputs-and-effects.ts";
import { Replica } from "../../../src/replica/replica.ts";
import type { SnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { type DiskError, performDiskEffect } from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { encodeRequestBatch } from "./batches.ts";

export const cluster = 0xc1;
export const clientAddress: Address = { host: "127.0.0.1", port: 30_000 };
export const addressOf = (id: number): Address => ({ host: "127.0.0.1", port: 7100 + id });
/** Returns the incarnation that the tests use for peer `id`. */
export const incarnationOf = (id: number): number => 1000 + id;

export type ReplicaOutput = {
  readonly messages: readonly Message[];
  readonly responses: readonly ClientResponse[];
  readonly outcomes: readonly AdminOutcome[];
  /** The batches of watch events that the replica sent. */
  readonly batches: readonly WatchEvents[];
  readonly ends: readonly WatchEnd[];
};

export type LoneOptions = {
  readonly peers?: number;
  readonly disk?: SimDisk;
  /** If true, the replica starts before its peers have confirmed its incarnation. */
  readonly unconfirmed?: boolean;
  /** If true, the replica starts without a configuration and waits for a leader to add it. */
  readonly joining?: boolean;
  readonly snapshots?: Partial<SnapshotSettings>;
  readonly segmentBytesMax?: number;
  readonly pacesWrites?: boolean;
  /**
   * The highest feature level that the replica supports. Defaults to 2, because at higher levels a
   * new leader does not register sessions until its peers have announced their levels.
   */
  readonly supportedLevel?: FeatureLevel;
};

export class LoneReplica {
  readonly disk: SimDisk;
  readonly replica: Replica;
  readonly me: NodeId = nodeId(1);
  last: ReplicaEffects | null = null;
  /** The store hashes that the replica has sent. */
  readonly hashes: ({ readonly to: NodeId } & StoreHash)[] = [];
  /** The identity requests and responses that the replica has sent. */
  readonly identityMessages: ({ readonly to: NodeId } & IdentityMessage)[] = [];
  /** The feature level requests and responses that the replica has sent. */
  readonly levelMessages: ({ readonly to: NodeId } & LevelMessage)[] = [];
  #now = millis(0);
  readonly #syncs: number[] = [];

  constructor(options: LoneOptions = {}) {
    const { peers = 3, segmentBytesMax } = options;
    this.disk =
      options.disk ??
      new SimDisk({ folder: "n1", onSyncStarted: (operationId) => this.#syncs.push(operationId) });
    const ids = Array.from({ length: peers }, (_, at) => nodeId(at + 1));
    const { journal, recovered } = openJournal({
      restore: storeDefinition().restore,
      disk: this.disk,
      node: this.me,
      cluster,
      ...(segmentBytesMax === undefined ? {} : { segmentBytesMax }),
      create: {
        incarnation: 77,
        configuration:
          options.joining === true
            ? emptyConfiguration
            : { voters: ids, outgoing: [], learners: [] },
      },
    });
    this.replica = new Replica({
      definition: storeDefinition(),
      settings: {
        ...{ me: this.me, cluster, incarnation: 77, datagramBytesMax: 60_000 },
        addresses: new Map(
          (options.joining === true ? [this.me] : ids).map((id) => [id, addressOf(id)]),
        ),
        timing: defaultRaftTiming,
        preVote: true,
        pacesWrites: options.pacesWrites,
        supportedLevel: options.supportedLevel ?? featureLevel(2),
        snapshots: options.snapshots ?? {},
      },
      journal,
      recovered,
      random: seededRandom(5),
      now: this.#now,
    });
    if (options.unconfirmed !== true && options.joining !== true) this.#exchangeIdentities(ids);
  }

  /** Makes every peer confirm the replica's incarnation, and syncs the confirmations to disk. */
  #exchangeIdentities(ids: readonly NodeId[]): void {
    for (const from of ids) {
      if (from === this.me) continue;
      this.receiveIdentity(from, { kind: "response", incarnation: 77 });
    }
    this.finishSyncs();
  }

  receiveIdentity(
    sender: NodeId,
    identityMessage: IdentityMessage,
    incarnation = incarnationOf(sender),
  ): ReplicaOutput {
    const body = identityMessageSchema.encode(identityMessage);
    return this.handle(fromNode(sender, "identity-exchange", body, incarnation));
  }

  /** Passes inputs to the replica, performs its disk effects and decodes its datagrams. */
  handle(...inputs: readonly ReplicaInput[]): ReplicaOutput {
    const first = this.#handleOnce(inputs);
    // As the real drivers do, run another turn immediately if the replica has deferred any work.
    if (first.stop !== null || first.wakeAt > this.#now) return this.#decode(first);
    const second = this.#handleOnce([{ kind: "tick" }]);
    return this.#decode({
      ...second,
      datagrams: [...first.datagrams, ...second.datagrams],
      disk: [...first.disk, ...second.disk],
      events: [...first.events, ...second.events],
    });
  }

  #handleOnce(inputs: readonly ReplicaInput[]): ReplicaEffects {
    const handled = this.replica.handle(this.#now, inputs);
    const datagrams = handled.datagrams.map((datagram) => ({
      ...datagram,
      body: datagram.body.slice(),
    }));
    const effects = { ...handled, datagrams };
    for (const effect of effects.disk) performDiskEffect(this.disk, effect);
    this.last = effects;
    return effects;
  }

  receive(message: Message): ReplicaOutput {
    return this.handle(this.fromPeer(message));
  }

  receiveHash(sender: NodeId, hash: StoreHash): ReplicaOutput {
    return this.handle(fromNode(sender, "store-hash", storeHashSchema.encode(hash)));
  }

  fromPeer(
    message: Message,
    incarnation = incarnationOf(message.from),
    from = addressOf(message.from),
  ): ReplicaInput {
    // Copy the body, because a received datagram always has its own buffer.
    const body = encodeMessage(message).slice();
    return fromNode(message.from, message.kind, body, incarnation, from);
  }

  request(...requests: readonly ClientRequest[]): ReplicaOutput {
    return this.handle(this.fromClient(...requests));
  }

  /** Sends an admin command as an operator, and returns its outcome. */
  administer(command: AdminCommand): AdminOutcome {
    const input = fromClient("admin-request", adminRequestSchema.encode({ id: 1, command }));
    return must(this.handle(input).outcomes[0], "an admin request is answered at once");
  }

  fromClient(...requests: readonly ClientRequest[]): ReplicaInput {
    return fromClient("request-batch", encodeRequestBatch(requests));
  }

  watch(...requests: readonly WatchRequest[]): ReplicaOutput {
    const inputs = requests.map((request) =>
      fromClient("watch-request", watchRequestSchema.encode(request)),
    );
    return this.handle(...inputs);
  }

  /** Delivers a watch request in a turn that begins `ms` later. */
  watchAfter(ms: number, request: WatchRequest): ReplicaOutput {
    this.#now = addMs(this.#now, ms);
    return this.watch(request);
  }

  watchFilters(message: WatchFilters): ReplicaOutput {
    return this.handle(fromClient("watch-filters", watchFiltersSchema.encode(message)));
  }

  wait(ms: number): ReplicaOutput {
    this.#now = addMs(this.#now, ms);
    return this.handle({ kind: "tick" });
  }

  get syncsInFlight(): number {
    return this.#syncs.length;
  }

  /** Fails the oldest in-flight fsync with `error`. */
  failSync(error: DiskError): ReplicaOutput {
    const operationId = must(this.#syncs.shift(), "an fsync is in flight");
    return this.handle({ kind: "synced", operationId, outcome: { kind: "failed", error } });
  }

  finishSyncs(): void {
    while (this.#syncs.length > 0) this.finishSync();
  }

  /**
   * Completes an in-flight fsync, by default the oldest. The inputs in `others` are handled in the
   * same replica turn.
   */
  finishSync(at = 0, ...others: readonly ReplicaInput[]): ReplicaOutput {
    const [operationId] = this.#syncs.splice(at, 1);
    assert(operationId !== undefined, "an fsync is in flight");
    return this.handle(this.disk.finishSync(operationId), ...others);
  }

  /** Makes the replica win the election for the next term, completing every fsync immediately. */
  winElection(): void {
    this.wait(defaultRaftTiming.electionMsMax);
    const { state } = this.replica;
    const term = (state.term + 1) as typeof state.term;
    const two = { from: nodeId(2), to: this.me, answer: "granted" } as const;
    this.receive({ kind: "pre-vote-response", ...two, term });
    this.finishSyncs();
    this.receive({ kind: "vote-response", ...two, term });
    this.finishSyncs();
    assert(state.role.kind === "leader", "the election is won");
  }

  /** Makes a new replica follow n2 in term 1, and apply a first entry. */
  followWithEntry(): void {
    const [index, term] = [logIndex(1), toTerm(1)];
    const entries = [{ index, term, time: millis(0), kind: "noop", body: null } as const];
    const append = { kind: "append-request", from: nodeId(2), to: this.me, term, entries } as const;
    this.receive({ ...append, previous: { index: noIndex, term: noTerm }, commitIndex: index });
    this.finishSyncs();
  }

  #decode(effects: ReplicaEffects): ReplicaOutput {
    const messages: Message[] = [];
    const responses: ClientResponse[] = [];
    const outcomes: AdminOutcome[] = [];
    const batches: WatchEvents[] = [];
    const ends: WatchEnd[] = [];
    for (const { receiver, kind, body } of effects.datagrams) {
      const me = receiver === 0 ? null : receiver;
      if (me !== null && kind === "store-hash") {
        this.hashes.push({
          to: me,
          ...must(storeHashSchema.decode(body), "the hash can be decoded"),
        });
      } else if (me !== null && kind === "identity-exchange") {
        this.identityMessages.push({
          to: me,
          ...must(identityMessageSchema.decode(body), "the identity message can be decoded"),
        });
      } else if (me !== null && kind === "level-exchange") {
        this.levelMessages.push({
          to: me,
          ...must(levelMessageSchema.decode(body), "the level message can be decoded"),
        });
      } else if (me !== null && kind !== "link-probe") {
        const message = decodeMessage(kind, body, { from: this.me, to: me });
        messages.push(must(message, "a datagram to a peer contains a Raft message"));
      } else if (kind === "response-batch") {
        responses.push(...must(storeCodec.decodeResponses(body), "the responses can be decoded"));
      } else if (kind === "admin-response") {
        outcomes.push(
          must(adminResponseSchema.decode(body), "the admin response can be decoded").outcome,
        );
      } else if (kind === "watch-events") {
        batches.push(must(watchEventsSchema.decode(body), "the watch events can be decoded"));
      } else if (kind === "watch-end") {
        ends.push(must(watchEndSchema.decode(body), "the end of the watch can be decoded"));
      }
    }
    return { messages, responses, outcomes, batches, ends };
  }
}

/** Builds the replica input for a datagram from another node. */
export function fromNode(
  node: NodeId,
  kind: DatagramKind,
  body: Uint8Array,
  incarnation = incarnationOf(node),
  from = addressOf(node),
): ReplicaInput {
  const sender = { cluster, node, incarnation, role: "peer" } as const;
  return { kind: "datagram", datagram: { from, sender, kind, body: body.slice() } };
}

export function fromClient(
  kind: DatagramKind,
  body: Uint8Array,
  { from = clientAddress, role = "operator" }: { from?: Address; role?: Role } = {},
): ReplicaInput {
  const sender = { cluster, node: 0, incarnation: 9, role } as const;
  return { kind: "datagram", datagram: { from, sender, kind, body } };
}

export const writeRequest = (id: number, command: StoreCommand): ClientRequest => ({
  id,
  body: { kind: "write", command: encodeCommand(command) },
});
