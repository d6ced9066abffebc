/**
 * The simulated cluster and client machines on which a program runs. Microtasks are drained after
 * each event, so a run is synchronous and depends only on the program.
 */
import { drainMicrotasks } from "bun:jsc";
import { Backup } from "../../../../src/backup/backup.ts";
import { Destination, type DestinationOptions } from "../../../../src/backup/destination.ts";
import { restoreBackup } from "../../../../src/backup/restore/restore.ts";
import type { BackupTarget } from "../../../../src/backup/target.ts";
import type { Clock } from "../../../../src/base/clock.ts";
import { addMs, featureLevel } from "../../../../src/base/ids.ts";
import {
  Client,
  type ClientMachine,
  type ClientTarget,
} from "../../../../src/connection/client.ts";
import { Connection } from "../../../../src/connection/connection.ts";
import type { Boat } from "../../../../src/index.ts";
import { latestLevel } from "../../../../src/machine/feature-level.ts";
import { chooseStoreId } from "../../../../src/operations/revision-jump.ts";
import { defaultPacking } from "../../../../src/raft/log.ts";
import { defaultRaftTiming } from "../../../../src/raft/state.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { randomDelays } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { StoreMachine } from "../../../../src/store/machine.ts";
import { memoryTarget } from "../memory-target.ts";
import { demand } from "../reference/replies.ts";
import type { Setup } from "./program.ts";
import { type Build, ownBuild, releasedBuild } from "./released.ts";

/** The call timeout. It is longer than any fault, so every call gets a reply. */
const callMsMax = 30_000;
/**
 * Enough time for the store to notice a clock change, or for a worker that wakes up to check its
 * queue.
 */
export const upkeepMs = 100;
/**
 * The heartbeat interval. It is longer than the default, because simulating heartbeats dominates
 * the run time.
 */
export const heartbeatMs = 200;

/** Unlike `storeOf`, this also accepts a node that runs the store of another release. */
export const machineOf = ({ replica }: SimServer): StoreMachine => replica!.machine as StoreMachine;

export class Machine {
  /** The timers that are scheduled and have not fired yet. */
  readonly timers = new Set<object>();
  readonly skipListeners = new Set<() => void>();
  readonly build: Build;
  readonly parts: ClientMachine & { readonly unixMs: () => number };
  /**
   * Incoming datagrams are held back while the machine is unreachable or paused. A paused machine
   * also fires no timers.
   */
  state: "running" | "unreachable" | "paused" = "running";
  readonly #delayed: (() => void)[] = [];
  /** The datagram handler of the process that most recently opened the machine's address. */
  #onDatagram: Parameters<ClientMachine["openSocket"]>[1]["onDatagram"] | null = null;

  constructor(cluster: SimCluster, host: string, build: Build) {
    this.build = build;
    const scheduleAt: Clock["scheduleAt"] = (time, callback) => {
      const timer = {};
      this.timers.add(timer);
      const cancel = cluster.clock.scheduleAt(time, () =>
        this.run(() => this.timers.delete(timer) && callback()),
      );
      return () => {
        this.timers.delete(timer);
        cancel();
      };
    };
    const { now, unixMs } = cluster.clock;
    this.parts = {
      clock: { now, scheduleAt, defer: (callback) => void scheduleAt(now(), callback) },
      holder: `${host}/1`,
      unixMs: () => Math.floor(unixMs()),
      random: () => cluster.random,
      wait: (promise) => promise,
      onTimeSkipped: (listener) => {
        this.skipListeners.add(listener);
        return () => void this.skipListeners.delete(listener);
      },
      openChannels: (options) => new build.SecureChannels(options),
      openSocket: async (_, { onDatagram }) => {
        this.#onDatagram = onDatagram;
        const socket = cluster.network.open({ host, port: 1 }, (from, bytes) => {
          const deliver = (): void => this.#onDatagram?.(from, bytes);
          if (this.state === "unreachable") this.#delayed.push(deliver);
          else this.run(deliver);
        });
        const close = (): void => {
          this.#onDatagram = null;
          socket.close();
        };
        return { ...socket, close };
      },
    };
  }

  /** Runs `callback` as one event loop iteration, or queues it if the machine is paused. */
  run(callback: () => unknown): void {
    if (this.state === "paused") return void this.#delayed.push(callback);
    callback();
    drainMicrotasks();
  }

  resume(): void {
    this.state = "running";
    for (const callback of this.#delayed.splice(0)) this.run(callback);
  }
}

export class Testbed {
  readonly cluster: SimCluster;
  readonly machines: Machine[] = [];
  readonly servers: readonly SimServer[];

  constructor({ seed, nodes, releasedNodes = 0, syncMs }: Setup, level?: number) {
    const timing = { ...defaultRaftTiming, heartbeatMs };
    this.cluster = new SimCluster({
      seed,
      servers: nodes,
      settings: { timing, syncMs, idles: true, packing: defaultPacking },
    });
    this.cluster.network.deliveryModel = randomDelays(this.cluster.random, { min: 1, max: 3 });
    this.servers = [...this.cluster.servers.values()];
    if (level !== undefined)
      for (const server of this.servers) server.changeRelease(featureLevel(level));
    for (const server of this.servers.slice(0, releasedNodes)) {
      const definition = releasedBuild().storeDefinition({
        capacity: () => server.capacity,
        chooseId: () => chooseStoreId(this.cluster.random, server.unixMs()),
        unixMs: server.unixMs,
      });
      server.changeRelease(releasedBuild().latestLevel);
      // The released store runs inside this build's replica, whose transport needs this codec.
      const { codec } = server.definition;
      Object.assign(server, { definition: { ...definition, codec } });
    }
    this.cluster.start();
  }

  get now(): number {
    return this.cluster.clock.now();
  }

  advance(ms: number): void {
    drainMicrotasks();
    this.cluster.clock.advance(ms);
  }

  /**
   * Advances the simulation until the promise settles, then returns its value or throws its error.
   */
  await<T>(promise: Promise<T>): T {
    let outcome = null as { value: T } | { error: unknown } | null;
    promise.then(
      (value) => (outcome = { value }),
      (error: unknown) => (outcome = { error }),
    );
    drainMicrotasks();
    for (const end = this.now + 2 * callMsMax; outcome === null;)
      demand(this.now < end && this.cluster.clock.runNext(), "progress", "a call does not return");
    if ("error" in outcome) throw outcome.error;
    return outcome.value;
  }

  addMachine(build = ownBuild): Machine {
    const machine = new Machine(this.cluster, `10.0.1.${this.machines.length + 1}`, build);
    this.machines.push(machine);
    return machine;
  }

  #targetOf({ parts, build }: Machine, secret: string | null): ClientTarget {
    return {
      nodes: this.servers.map(({ id }) => ({ id, address: this.cluster.addressOf(id) })),
      cluster: this.cluster.clusterId,
      keys: secret === null ? build.wellKnownKeys : build.keysOfSecret(secret),
      datagramBytesMax: 60_000,
      machine: parts,
    };
  }

  /** Connects a client from the machine. If `secret` is null, the client has operator rights. */
  connect(machine: Machine, secret: string | null): Boat {
    return this.await(machine.build.library.Boat.open(this.#targetOf(machine, secret), callMsMax));
  }

  /**
   * Moves the wall clock of every machine by `ms` and notifies the clients, as `testCluster` does.
   */
  stepClocks(ms: number): void {
    this.cluster.clock.epochMs += ms;
    this.#onClockChanged();
    this.advance(upkeepMs);
    for (const machine of this.machines)
      for (const listener of [...machine.skipListeners]) machine.run(listener);
    this.advance(upkeepMs);
  }

  skewFirstNode(ms: number): void {
    this.servers[0]!.skewMs = ms;
    this.#onClockChanged();
  }

  #onClockChanged(): void {
    for (const server of this.servers) server.changeClock(() => {});
  }

  /** Cuts the leader's power after `afterMs`, and restarts it shortly afterward. */
  failOver(afterMs: number): void {
    this.advance(afterMs);
    const [leader] = this.cluster.leadersByTerm();
    leader?.crash(this.cluster.random);
    this.advance(200);
    leader?.start();
  }

  /** Asks the leader to raise the feature level, as `cluster upgrade` does. The request can fail. */
  requestUpgrade(): void {
    const query = { kind: "admin", command: { kind: "upgrade", level: latestLevel } } as const;
    const [leader = this.servers[0]!] = this.cluster.leadersByTerm();
    const address = this.cluster.addressOf(leader.id);
    const client = this.await(Client.open(this.#targetOf(this.addMachine(), null)));
    this.await(client.submitToNode({ address, query, deadline: addMs(client.now, 1000) }));
    client.close();
  }

  /** Holds back all datagrams to the machine for `ms`, then delivers them. */
  cutOff(machine: Machine, ms: number): void {
    machine.state = "unreachable";
    this.advance(ms);
    machine.resume();
  }

  setCapacity(bytes: number, surchargeBytes?: number): void {
    const capacity = { memoryBytes: bytes, diskBytes: bytes, historyBytes: 32 << 20 };
    for (const server of this.servers)
      server.capacity = surchargeBytes === undefined ? capacity : { ...capacity, surchargeBytes };
  }

  backUp(): BackupTarget {
    const target = memoryTarget(new Map(), async () => undefined);
    this.#operate((options, { clock, unixMs }) => {
      const { source } = new Destination("the backup", options);
      return new Backup({ source, target, keepMs: 1e12, report() {}, clock, unixMs }).once();
    });
    return target;
  }

  restore(target: BackupTarget, overwrites: boolean): Awaited<ReturnType<typeof restoreBackup>> {
    const { random } = this.cluster;
    const batchKeysMax = 2 + random.below(20);
    return this.#operate((options) =>
      restoreBackup({ ...options, target, random, overwrites, batchKeysMax }),
    );
  }

  removeQuota(name: string): void {
    const change = { kind: "set-key-quota", name, quotaBytes: undefined } as const;
    this.#operate((options) =>
      new Destination("the key", options).send({ kind: "access", change }),
    );
  }

  #operate<T>(command: (options: DestinationOptions, parts: Machine["parts"]) => Promise<T>): T {
    const machine = this.addMachine();
    const { parts } = machine;
    const client = this.await(Client.open(this.#targetOf(machine, null)));
    const connection = new Connection(client);
    const options = { connection, nodes: client, unixMs: parts.unixMs, timeoutMs: callMsMax };
    return this.await(command(options, parts).finally(() => client.close()));
  }
}
