/**
 * Runs a client and three replicas in one process to measure the cost of our own code. Datagrams
 * are passed directly and unencrypted, and disk operations complete immediately without storing
 * anything.
 */

import { must } from "../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { addMs, type Millis, millis, type NodeId, nodeId } from "../../src/base/ids.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import { ClientCore } from "../../src/client/client-core.ts";
import { type Operation, putOperation } from "../../src/operations/command.ts";
import type { DatagramToSend, Endpoint, ReceivedDatagram } from "../../src/protocol/datagram.ts";
import { defaultRaftTiming } from "../../src/raft/state.ts";
import type { ReplicaEffects, ReplicaInput } from "../../src/replica/inputs-and-effects.ts";
import { Replica } from "../../src/replica/replica.ts";
import { SimDisk } from "../../src/simulator/disk.ts";
import { openJournal } from "../../src/storage/open-journal.ts";
import { storeDefinition } from "../../src/store/machine.ts";

const cluster = 5;
const datagramBytesMax = 60_000;
const deadlineMs = 5000;
/** Simulated time that passes per round. */
const roundMs = { electing: 5, serving: 0.3 } as const;
const startUnixMs = Date.now();
const firstPort = 7101;
const ids = [1, 2, 3].map(nodeId);
const addressOf = (id: NodeId) => ({ host: "127.0.0.1", port: firstPort + id - 1 });
const clientAddress = { host: "127.0.0.1", port: 30_000 };

export type PipelineLoad = {
  readonly clients: number;
  readonly puts: number;
  readonly keys: number;
  readonly valueBytes: number;
};

/** Time per put, in microseconds. `follower` is the mean of the two followers. */
export type Shares = Readonly<Record<"all" | "client" | "leader" | "follower", number>>;

/**
 * Runs the whole load, calling `observe` after each tenth of the puts. Call it only once per
 * process, because memory left over from one run slows down the next.
 */
export function runPipeline(load: PipelineLoad, observe: (done: number) => void): Shares {
  const pipeline = new Pipeline(load);
  while (pipeline.leader === null) pipeline.round(roundMs.electing);
  pipeline.forgetTimes();
  for (let client = 0; client < load.clients; client++) pipeline.submit();
  let tenth = 1;
  while (pipeline.done < load.puts) {
    pipeline.clientTurn();
    pipeline.round(roundMs.serving);
    if (pipeline.done < (tenth * load.puts) / 10) continue;
    tenth += 1;
    observe(pipeline.done);
  }
  return pipeline.shares();
}

type Spent = { us: number };

class Pipeline {
  done = 0;
  #now: Millis = millis(0);
  #asked = 0;
  readonly #load: PipelineLoad;
  readonly #spentByNode = new Map<NodeId, Spent>(ids.map((id) => [id, { us: 0 }]));
  readonly #spentByClient: Spent = { us: 0 };
  readonly #replicas = new Map(ids.map((id) => [id, newReplica(id, () => this.#now)]));
  readonly #inboxes = new Map<NodeId, ReplicaInput[]>(ids.map((id) => [id, [{ kind: "tick" }]]));
  #answers: ReceivedDatagram[] = [];
  readonly #client: ClientCore;
  readonly #random: Random = seededRandom(8);
  readonly #value: Uint8Array;
  /** Operations built in advance, so that building them is not counted as client time. */
  readonly #nextOperations: Operation[] = [];

  constructor(load: PipelineLoad) {
    this.#load = load;
    this.#value = new Uint8Array(load.valueBytes).fill(0x76);
    const nodes = ids.map((id) => ({ id, address: addressOf(id) }));
    const random = seededRandom(3);
    const options = { nodes, cluster, random, datagramBytesMax };
    this.#client = new ClientCore(options, this.#now);
  }

  get leader(): NodeId | null {
    const leads = (id: NodeId): boolean => {
      const { role, commitIndex: commit } = this.#replica(id).state;
      return role.kind === "leader" && commit > 0;
    };
    return ids.find(leads) ?? null;
  }

  #replica(id: NodeId): Replica {
    return must(this.#replicas.get(id), "a replica for each id");
  }

  #inbox(id: NodeId): ReplicaInput[] {
    return must(this.#inboxes.get(id), "an inbox for each id");
  }

  forgetTimes(): void {
    for (const spent of [...this.#spentByNode.values(), this.#spentByClient]) spent.us = 0;
  }

  shares(): Shares {
    const { puts } = this.#load;
    const of = (id: NodeId): number => must(this.#spentByNode.get(id), "each id").us / puts;
    const leading = must(this.leader, "the leader stays");
    const client = this.#spentByClient.us / puts;
    const nodes = ids.reduce((sum, id) => sum + of(id), 0);
    const leader = of(leading);
    return { all: client + nodes, client, leader, follower: (nodes - leader) / 2 };
  }

  /** Advances the clock by `ms` and runs the replicas until their inboxes are empty. */
  round(ms: number): void {
    this.#now = addMs(this.#now, ms);
    for (const id of ids) this.#inbox(id).push({ kind: "tick" });
    while (ids.some((id) => this.#inbox(id).length > 0)) for (const id of ids) this.#nodeTurn(id);
  }

  #nodeTurn(id: NodeId): void {
    const inputs = this.#inbox(id).splice(0);
    if (inputs.length === 0) return;
    const spent = must(this.#spentByNode.get(id), "each id");
    const effects = timed(spent, () => this.#replica(id).handle(this.#now, inputs));
    this.#deliver(id, effects);
  }

  #deliver(id: NodeId, effects: ReplicaEffects): void {
    const me = { cluster, node: id, incarnation: 70 + id };
    for (const sent of effects.datagrams) {
      const datagram = received(me, sent);
      if (sent.receiver === 0) this.#answers.push(datagram);
      else this.#pushInput(sent.to.port, { kind: "datagram", datagram });
    }
    for (const effect of effects.disk) {
      if (effect.kind !== "sync") continue;
      const { operationId } = effect;
      this.#inbox(id).push({ kind: "synced", operationId, outcome: { kind: "durable" } });
    }
  }

  #pushInput(port: number, input: ReplicaInput): void {
    this.#inbox(nodeId(port - firstPort + 1)).push(input);
  }

  #newPut(): Operation {
    const key = toBinaryString(encodeUtf8(`bench-${this.#random.below(this.#load.keys)}`));
    return putOperation(key, this.#value);
  }

  submit(): void {
    this.#asked += 1;
    const operation = this.#nextOperations.pop() ?? this.#newPut();
    const deadline = addMs(this.#now, deadlineMs);
    const request = { operation, consistency: "linearizable", deadline, retryOf: null } as const;
    this.#client.submit(request, this.#now);
  }

  /** Delivers responses to the client, and submits a new put for each one that completed. */
  clientTurn(): void {
    const answers = this.#answers;
    this.#answers = [];
    while (this.#nextOperations.length < this.#load.clients)
      this.#nextOperations.push(this.#newPut());
    const sent = timed(this.#spentByClient, () => {
      for (const answer of answers) this.#client.receive(answer, this.#now);
      this.#client.tick(this.#now);
      const { datagrams, completed } = this.#client.drainOutput();
      for (const { result } of completed) {
        if (result.kind !== "committed") throw new Error(`a put is ${result.kind}`);
        this.done += 1;
        if (this.#asked < this.#load.puts) this.submit();
      }
      return completed.length === 0
        ? datagrams
        : [...datagrams, ...this.#client.drainOutput().datagrams];
    });
    const me = { cluster, node: 0, incarnation: 9 } as const;
    for (const datagram of sent) {
      this.#pushInput(datagram.to.port, { kind: "datagram", datagram: received(me, datagram) });
    }
  }
}

/** Converts an outgoing datagram to the form in which its receiver sees it. */
const received = (me: Endpoint, { kind, body }: DatagramToSend): ReceivedDatagram => ({
  from: me.node === 0 ? clientAddress : addressOf(me.node),
  sender: { ...me, role: me.node === 0 ? "client" : "peer" },
  ...{ kind, body: body.slice() },
});

function timed<T>(spent: Spent, work: () => T): T {
  const began = performance.now();
  const result = work();
  spent.us += (performance.now() - began) * 1000;
  return result;
}

function newReplica(me: NodeId, clock: () => Millis): Replica {
  const incarnation = 70 + me;
  const configuration = { voters: ids, outgoing: [], learners: [] };
  const disk = new SimDisk({ folder: `n${me}`, onSyncStarted: () => {} });
  const definition = storeDefinition({ unixMs: () => startUnixMs + clock() });
  const opened = openJournal({
    restore: definition.restore,
    disk,
    node: me,
    cluster,
    create: { incarnation, configuration },
  });
  return new Replica({
    settings: {
      ...{ me, cluster, incarnation, datagramBytesMax },
      ...{ timing: defaultRaftTiming, preVote: true },
      addresses: new Map(ids.map((id) => [id, addressOf(id)])),
    },
    ...{ ...opened, definition, random: seededRandom(me), now: clock() },
  });
}
