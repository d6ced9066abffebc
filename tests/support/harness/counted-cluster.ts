/**
 * Runs nodes and a client with their production drivers, sockets and channels on a simulated clock,
 * network and disk. For each call, it counts the steps that would be expensive in a real process.
 * Syncs complete immediately, as they would on a fast disk.
 */
import { spyOn } from "bun:test";
import { type Address, formatAddress } from "../../../src/base/address.ts";
import { assert, must } from "../../../src/base/assert.ts";
import type { Clock } from "../../../src/base/clock.ts";
import { addMs, nodeId } from "../../../src/base/ids.ts";
import { type OnDatagram, splitSegments } from "../../../src/base/network.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { Client } from "../../../src/connection/client.ts";
import { type Batch, DirectClients, DirectServer } from "../../../src/embedded/direct-route.ts";
import type { Operation } from "../../../src/operations/command.ts";
import { ReplicaDriver } from "../../../src/platform/replica-driver.ts";
import { type Machine, openSecureSocket } from "../../../src/platform/secure-socket.ts";
import * as encryption from "../../../src/protocol/encryption.ts";
import { packer } from "../../../src/protocol/messagepack.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { Replica } from "../../../src/replica/replica.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { addressOf, clientAddress, cluster } from "./lone-replica.ts";

/**
 * The kinds of step that are counted. A send is a system call or a message to the other thread.
 * Each encryption implies a decryption by the receiver, and each encoding allocates a buffer.
 */
type Step = "turns" | "deferrals" | "timers" | "sends" | "encodings" | "encryptions" | "syncs";
export type Steps = Partial<Record<Step, number>>;

const keys = encryption.wellKnownKeys;
const datagramBytesMax = 1200;
const networkMs = 0.01;
const callCount = 21;

export class CountedCluster {
  readonly clock = new SimClock();
  readonly replicas: Replica[] = [];
  #client: Client | null = null;
  /** The step counts of each process, indexed by node ID. Index 0 is the client. */
  #steps: Steps[] = [];
  #running = 0;
  readonly #beforeInput: (() => void)[] = [];
  readonly #sockets = new Map<string, OnDatagram>();

  /**
   * Starts a cluster and its client. An "embedded" cluster is a single node with a client in the
   * same process.
   */
  static async start(kind: "embedded" | "three nodes"): Promise<CountedCluster> {
    const counted = new CountedCluster();
    await counted.#start(kind === "embedded");
    return counted;
  }

  get client(): Client {
    return must(this.#client, "it has started");
  }

  async #start(isEmbedded: boolean): Promise<void> {
    const ids = (isEmbedded ? [1] : [1, 2, 3]).map(nodeId);
    const portTo = (id: number, receiver: () => DirectClients | DirectServer) => ({
      postMessage: (batch: Batch): void => {
        this.#count("sends");
        this.clock.after(
          networkMs,
          this.#in(id, () => receiver().receive(batch)),
        );
      },
    });
    const clients = new DirectClients();
    const server = new DirectServer(
      portTo(0, () => clients),
      this.clock,
    );
    for (const id of ids)
      await this.#startNode(id, ids, isEmbedded ? { openDirectRoute: server.open } : {});
    if (isEmbedded)
      clients.connect(
        server.access,
        null,
        portTo(1, () => server),
      );
    const machine = { ...this.#machine(0), openDirectRoute: clients.open };
    this.#client = await Client.open({
      ...{ cluster, keys, datagramBytesMax },
      nodes: ids.map((id) => ({ id, address: addressOf(id) })),
      machine: { ...machine, wait: (promise) => promise },
    });
    this.clock.advance(3000);
  }

  async #startNode(id: number, ids: readonly number[], ways: Partial<Machine>): Promise<void> {
    const machine = { ...this.#machine(id), ...ways };
    const [me, voters, definition] = [nodeId(id), ids.map(nodeId), storeDefinition()];
    const disk: SimDisk = new SimDisk({
      folder: `n${id}`,
      onSyncStarted: (operationId) => {
        this.#count("syncs");
        driver.push(disk.finishSync(operationId));
      },
    });
    const create = { incarnation: id, configuration: { voters, outgoing: [], learners: [] } };
    const opened = openJournal({ restore: definition.restore, disk, node: me, cluster, create });
    const socket = await openSecureSocket(machine, addressOf(id), {
      ...{ me: opened.journal.identity, keys, datagramBytesMax, isMtuFixed: true },
      onDatagram: (datagram) => driver.onDatagram(datagram),
    });
    const settings = {
      ...{ me, cluster, incarnation: id, datagramBytesMax, streamTo: socket.streamTo },
      ...{ timing: defaultRaftTiming, preVote: true },
      addresses: new Map(voters.map((voter) => [voter, addressOf(voter)])),
    };
    const [random, now] = [machine.random(), this.clock.now()];
    const replica = new Replica({ ...opened, definition, settings, random, now });
    this.replicas.push(replica);
    const driver = new ReplicaDriver({
      ...{ replica, disk, clock: machine.clock, send: socket.send, log: () => {} },
      beforeTurn: () => this.#count("turns"),
      onStopped: (error) => assert(false, `no node stops: ${error}`),
    });
  }

  #machine(id: number): Machine {
    const random = seededRandom(id + 1);
    const clock: Clock = {
      now: this.clock.now,
      scheduleAt: (time, callback) => {
        this.#count("timers");
        return this.clock.scheduleAt(time, this.#in(id, callback));
      },
      defer: (callback) => {
        this.#count("deferrals");
        this.clock.defer(this.#in(id, callback));
      },
      beforeInput: (callback) => void this.#beforeInput.push(this.#in(id, callback)),
    };
    const address: Address = id === 0 ? clientAddress : addressOf(id);
    return {
      ...{ clock, random: () => random, openChannels: (options) => new SecureChannels(options) },
      openSocket: async (_, { onDatagram }) => {
        this.#sockets.set(formatAddress(address), (from, bytes) =>
          this.#in(id, () => onDatagram(from, bytes))(),
        );
        return {
          ...{ address, acceptsSegments: true, close: () => {} },
          send: (datagrams) => {
            this.#count("sends");
            for (const { to, bytes } of datagrams.flatMap(splitSegments)) {
              const copy = bytes.slice();
              this.clock.after(networkMs, () =>
                this.#sockets.get(formatAddress(to))?.(address, copy),
              );
            }
          },
        };
      },
    };
  }

  #in(id: number, callback: () => void): () => void {
    return () => {
      this.#running = id;
      callback();
    };
  }

  #count(step: Step): void {
    this.#steps[this.#running] ??= {};
    const steps = this.#steps[this.#running]!;
    steps[step] = (steps[step] ?? 0) + 1;
  }

  #countCalls(owner, name: string, step: Step) {
    const original = owner[name];
    return spyOn(owner, name).mockImplementation((...parameters) => {
      this.#count(step);
      return original(...parameters);
    });
  }

  /**
   * Submits the operations together, from outside a client turn, as the library does. Returns when
   * all processes are idle again.
   */
  call(...operations: readonly Operation[]): void {
    const deadline = addMs(this.clock.now(), 5000);
    let openCount = operations.length;
    this.#running = 0;
    for (const operation of operations)
      this.client.submit(
        { operation, deadline, consistency: "linearizable", retryOf: null },
        ({ kind }) => {
          assert(kind === "committed", "a call succeeds");
          openCount -= 1;
        },
      );
    for (const callback of this.#beforeInput.splice(0)) callback();
    while (openCount > 0) this.clock.runNext();
    this.clock.advance(5 * networkMs);
  }

  /**
   * Repeats a call and returns the step counts that most repetitions share, which filters out
   * heartbeats. `follower` is the follower whose acknowledgement the commit needs.
   */
  stepsOf(...operations: readonly Operation[]): Record<string, Steps | undefined> {
    const spies = [
      this.#countCalls(encryption, "encrypt", "encryptions"),
      ...["toBytes", "toBytesWithBinary", "endBatch"].map((name) =>
        this.#countCalls(packer, name, "encodings"),
      ),
    ];
    const results: string[] = [];
    try {
      for (let count = 0; count < callCount; count++) {
        this.#steps = [];
        this.call(...operations);
        const [client, ...nodes] = Array.from(this.#steps);
        const leader = this.replicas.findIndex(({ state }) => state.role.kind === "leader");
        const follower = nodes.find((steps, at) => at !== leader && steps !== undefined);
        results.push(JSON.stringify({ client, leader: nodes[leader], follower }));
      }
    } finally {
      for (const spy of spies) spy.mockRestore();
    }
    const countOf = (result: string): number => results.filter((one) => one === result).length;
    const usual = results.find((result) => 2 * countOf(result) > callCount);
    return JSON.parse(must(usual, `most calls take the same steps: ${results.join("\n")}`));
  }
}
