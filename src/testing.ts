/**
 * The package `rusty-boat/testing`: a cluster for tests, in the process of the test (docs/guides/testing.md). The nodes and the
 * clients are the real ones. Their clock, network and disks are simulated.
 */

import { type Address, formatAddress } from "./base/address.ts";
import { must } from "./base/assert.ts";
import type { Clock } from "./base/clock.ts";
import { parseDuration } from "./base/duration.ts";
import { addMs, type Millis, maxRevision, noRevision, type Revision } from "./base/ids.ts";
import type { Random } from "./base/random.ts";
import type { Client, ClientMachine, ClientTarget } from "./connection/client.ts";
import { Boat } from "./library/boat.ts";
import { BoatError } from "./library/errors.ts";
import type { ConnectOptions } from "./library/target.ts";
import { wellKnownKeys } from "./protocol/encryption.ts";
import { SecureChannels } from "./protocol/secure-channels.ts";
import { defaultPacking } from "./raft/log.ts";
import { defaultRaftTiming, type RaftTiming } from "./raft/state.ts";
import { SimCluster } from "./simulator/cluster.ts";
import { randomDelays, type SimNetwork } from "./simulator/network.ts";
import { type SimServer, storeOf } from "./simulator/server.ts";

/** Options of `testCluster`. */
export type TestClusterOptions = {
  /** Number of nodes. Their ids begin at 1. Default: 3. */
  readonly nodes?: number;
  /** Decides how long datagrams take, and which node becomes the leader. The same seed gives the same run. Default: 1. */
  readonly seed?: number;
};

/** A node by its id, or a client. */
export type Participant = number | Boat;

/** `"10s"`, `"250ms"`, `"1h30m"`, or a number of milliseconds. */
export type Duration = number | `${number}${string}`;

/** Starts a cluster and waits until it has a leader. */
export async function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  Boat.checkFields(options, ["nodes", "seed"], "testCluster");
  const cluster = new TestCluster(options);
  await cluster.leader();
  return cluster;
}

/** Time in which a cluster elects a leader if a majority of its nodes can communicate. */
const electionMsMax = 60_000;
const pollMs = 10;
/**
 * Time that passes after a change of the time of day, while there is a leader. `min` is enough for
 * a few requests, one after the other. `max` ends the wait for clients that are never idle.
 */
const reactionMs = { min: 100, max: 5000 };
const openChannels: ClientMachine["openChannels"] = (options) => new SecureChannels(options);
/** The elections of production with fewer heartbeats, which take most of the time of `advance`. */
const timing: RaftTiming = { ...defaultRaftTiming, heartbeatMs: 200 };

function msOf(duration: Duration): number {
  const ms = typeof duration === "number" ? duration : parseDuration(duration);
  if (ms === null || !(ms >= 0)) throw new RangeError(`"${duration}" is not a duration like "10s"`);
  return ms;
}

/** A simulated cluster, from `testCluster`. */
export class TestCluster {
  readonly #cluster: SimCluster;
  readonly #time: SimulatedTime;
  readonly #machines = new Map<Boat, SimulatedMachine>();
  /** The pairs of nodes that a partition separates, in both orders. */
  readonly #cuts = new Set<`${number} ${number}`>();
  #clientCount = 0;

  /** @internal */
  constructor({ nodes = 3, seed = 1 }: TestClusterOptions) {
    this.#cluster = new SimCluster({
      seed,
      servers: nodes,
      settings: { timing, syncMs: 0, packing: defaultPacking },
    });
    const { network, random } = this.#cluster;
    network.deliveryModel = randomDelays(random, { min: 1, max: 3 });
    this.#time = new SimulatedTime(this.#cluster);
    this.#cluster.start();
  }

  /** Opens a client. Use one for each process that the test simulates. It is an operator, unless `secret` is from `createKey` or `childKey`. */
  async connect(options: Pick<ConnectOptions, "timeoutMs" | "secret"> = {}): Promise<Boat> {
    Boat.checkFields(options, ["timeoutMs", "secret"], "connect");
    const keys = options.secret === undefined ? wellKnownKeys : Boat.keysOfSecret(options.secret);
    if (keys !== wellKnownKeys && keys.of("named").length === 0)
      throw new BoatError("a test cluster has no role keys: pass a key from `createKey`", {
        code: "bad-secret",
        applied: "no",
      });
    const { servers, clusterId, network, random } = this.#cluster;
    this.#clientCount += 1;
    const host = `127.0.1.${this.#clientCount}`;
    const machine = new SimulatedMachine({ time: this.#time, network, random, host });
    const target: ClientTarget = {
      nodes: [...servers.keys()].map((id) => ({ id, address: this.#cluster.addressOf(id) })),
      cluster: clusterId,
      keys,
      datagramBytesMax: 60_000,
      machine,
    };
    const boat = await Boat.open(target, options.timeoutMs);
    // A paused client cannot release anything, and time does not pass for it.
    const dispose = boat.dispose.bind(boat);
    boat.dispose = ((...options: []) => {
      if (machine.isPaused) boat.close();
      return dispose(...options);
    }) as Boat["dispose"];
    this.#machines.set(boat, machine);
    return boat;
  }

  /** Simulated milliseconds since the start. */
  get now(): number {
    return this.#cluster.clock.now();
  }

  /**
   * Lets this much time pass. Otherwise time passes only while a call to the cluster has not ended. It may be used like a sleep, also
   * several times at once.
   */
  async advance(duration: Duration): Promise<void> {
    await this.#time.sleep(msOf(duration));
  }

  /** The time of day of all nodes and clients, in milliseconds like `Date.now()`. It begins at 2030-01-01T00:00:00Z. */
  get timeOfDay(): number {
    return Math.floor(this.#time.unixMs());
  }

  /**
   * Moves the time of day forward at once, by weeks if need be. TTLs, delays of jobs and windows of rate limits count this time.
   * Locks, leases and running jobs do not, so their holders keep them. Then it waits until the cluster and
   * its clients have reacted: 100 ms, or longer if they elect a leader or are still busy.
   */
  skip(duration: Duration): Promise<void> {
    return this.setTimeOfDay(this.#time.unixMs() + msOf(duration));
  }

  /** Like `skip`, to this moment. If it is earlier, the clocks are set back, and durations keep running. */
  async setTimeOfDay(moment: Date | number): Promise<void> {
    const unixMs = moment instanceof Date ? moment.getTime() : moment;
    if (!(Number.isFinite(unixMs) && unixMs >= 0))
      throw new RangeError(`"${moment}" is not a Date or a number like that of Date.now()`);
    const { clock, servers } = this.#cluster;
    clock.epochMs = unixMs - clock.now();
    for (const server of servers.values()) server.changeClock(() => {});
    for (const machine of this.#machines.values()) machine.reportSkip();
    await this.#awaitReaction();
  }

  async #awaitReaction(): Promise<void> {
    const electionEnd = this.now + electionMsMax;
    let since = this.now;
    // A client can be idle for a moment between two requests, so one look is not enough.
    let idleLooks = 0;
    for (;;) {
      const connected = this.#nodesWithMajority();
      const [leader] = this.#cluster.leadersByTerm().filter((node) => connected.includes(node));
      const isElecting = leader === undefined && connected.length > 0 && this.now < electionEnd;
      if (isElecting) since = this.now;
      const waitedMs = Math.round(this.now - since);
      const looks = waitedMs >= reactionMs.min - pollMs;
      idleLooks = looks && !this.#hasBusyClient(leader) ? idleLooks + 1 : 0;
      if (idleLooks === 2 || waitedMs >= reactionMs.max) return;
      await this.#time.sleep(pollMs);
    }
  }

  /** The nodes that can be the leader. */
  #nodesWithMajority(): SimServer[] {
    const { servers } = this.#cluster;
    const active = [...servers.values()].filter((node) => node.isRunning && !node.isPaused);
    return active.filter((node) => {
      const reached = active.filter(({ id }) => !this.#cuts.has(`${node.id} ${id}`));
      return 2 * reached.length > servers.size;
    });
  }

  /** A client that is paused, or cannot reach a leader, cannot react. */
  #hasBusyClient(leader: SimServer | undefined): boolean {
    if (leader === undefined) return false;
    const address = this.#cluster.addressName(leader.id);
    const lagging = this.#time.machinesWithUnreportedChanges();
    let isBusy = false;
    for (const machine of this.#machines.values()) {
      if (machine.isPaused || machine.unreachable.has(address)) continue;
      // A watch whose keys have not changed would learn that only with its next keep-alive.
      if (lagging.has(machine)) machine.client?.askForProgress();
      isBusy ||= lagging.has(machine) || machine.client?.hasPendingRequests === true;
    }
    return isBusy;
  }

  /** Waits until there is a leader, and returns its id. */
  async leader(): Promise<number> {
    const end = addMs(this.#cluster.clock.now(), electionMsMax);
    while (this.#cluster.clock.now() < end) {
      const [newest] = this.#cluster.leadersByTerm();
      if (newest !== undefined) return newest.id;
      await this.#time.sleep(pollMs);
    }
    throw new BoatError("the cluster elects no leader: a majority of its nodes must run", {
      code: "no-leader",
      applied: "no",
    });
  }

  /** Kills the process of the leader, and returns its id. */
  async killLeader(): Promise<number> {
    const id = await this.leader();
    this.kill(id);
    return id;
  }

  /** Kills the process of a node. Its files remain. To simulate the death of a client's process, close the client. */
  kill(node: number): void {
    this.#cluster.server(node).kill();
  }

  /** Starts a node again; if it runs, kills it first. Without an argument: starts all nodes that do not run. */
  restart(node?: number): void {
    const { servers } = this.#cluster;
    if (node !== undefined && this.#cluster.server(node).isRunning) this.kill(node);
    const stopped = [...servers.values()].filter(({ isRunning }) => !isRunning);
    for (const server of node === undefined ? stopped : [this.#cluster.server(node)])
      server.start();
    this.#time.start();
  }

  /** @internal Replaces the cluster by a new, empty one at the same addresses. */
  reinstall(): void {
    this.#cluster.reinstall();
    this.#time.start();
  }

  /**
   * Cuts the connections between the groups, until `heal`. Nodes and clients in no group reach all others.
   *
   *     cluster.partition([1, worker], [2, 3]);
   */
  partition(...groups: readonly (readonly Participant[])[]): void {
    const nodes = groups.map((group) => group.filter((one) => typeof one === "number"));
    groups.forEach((group, at) => {
      const others = nodes.filter((_, other) => other !== at).flat();
      this.#cluster.partition(nodes[at]!, others);
      for (const one of group) {
        for (const id of others) {
          if (typeof one === "number") this.#cuts.add(`${one} ${id}`);
          else this.#machineOf(one).unreachable.add(this.#cluster.addressName(id));
        }
      }
    });
  }

  /** Ends all partitions. */
  heal(): void {
    this.#cluster.network.rules.clear();
    this.#cuts.clear();
    for (const { unreachable } of this.#machines.values()) unreachable.clear();
  }

  /**
   * Stops a node or a client until `resume`, like a long garbage collection or a suspended machine. A client that is paused
   * notices nothing, not even that its lock is lost.
   */
  pause(participant: Participant): void {
    if (typeof participant === "number") this.#cluster.server(participant).pause();
    else this.#machineOf(participant).pause();
  }

  /** Continues a node or a client that was paused. */
  resume(participant: Participant): void {
    if (typeof participant === "number") this.#cluster.server(participant).resume();
    else this.#machineOf(participant).resume();
    this.#time.start();
  }

  /** Closes all clients. */
  close(): void {
    for (const boat of this.#machines.keys()) boat.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  #machineOf(boat: Boat): SimulatedMachine {
    return must(this.#machines.get(boat), "the client belongs to this cluster");
  }
}

/** A promise that is waited for. */
type Wait = {
  /** null: the test itself. */
  readonly machine: SimulatedMachine | null;
  /** Only for a watch: see `ClientMachine.wait`. */
  readonly nextChange?: (() => Revision) | undefined;
};

/** Events between two turns of the runtime's event loop, if no client gets anything. */
const eventsPerTurnMax = 1000;

/** `setImmediate` as it is before a test replaces the timers. */
const { setImmediate: nextTurn } = globalThis;

/**
 * Runs the simulation while the code of the test waits for it. After each event that concerns a client, the code of the test continues before the
 * time does.
 */
class SimulatedTime implements Clock {
  readonly #cluster: SimCluster;
  readonly #waits = new Set<Wait>();
  #isRunning = false;
  #hasClientTurn = false;
  /** Highest revision that a node has had. A node that starts again reads it from its disk, for which time must pass. */
  #lastChange = noRevision;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
  }

  readonly now = (): Millis => this.#cluster.clock.now();

  readonly unixMs = (): number => this.#cluster.clock.unixMs();

  readonly scheduleAt = (time: Millis, callback: () => void): (() => void) =>
    this.#cluster.clock.scheduleAt(time, () => {
      this.#hasClientTurn = true;
      callback();
    });

  readonly defer = (callback: () => void): void => void this.scheduleAt(this.now(), callback);

  sleep(ms: number): Promise<void> {
    const promise = new Promise<void>((resolve) => {
      this.scheduleAt(addMs(this.now(), ms), resolve);
    });
    return this.wait(promise, { machine: null });
  }

  wait<T>(promise: Promise<T>, wait: Wait): Promise<T> {
    const onSettled = (): void => void this.#waits.delete(wait);
    this.#waits.add(wait);
    promise.then(onSettled, onSettled);
    this.start();
    return promise;
  }

  /** Call it when a promise may be waited for from now on. */
  start(): void {
    if (!this.#isRunning) nextTurn(this.#run);
    this.#isRunning = true;
  }

  readonly #run = (): void => {
    this.#isRunning = this.#isAwaited();
    if (!this.#isRunning) return;
    const { clock, servers } = this.#cluster;
    this.#hasClientTurn = false;
    for (let count = 0; count < eventsPerTurnMax && !this.#hasClientTurn; count++) clock.runNext();
    for (const { replica } of servers.values()) {
      if (replica !== null)
        this.#lastChange = maxRevision(this.#lastChange, storeOf(replica).keys.revision);
    }
    nextTurn(this.#run);
  };

  /** The machines with a loop over a watch that has not reached the last revision. */
  machinesWithUnreportedChanges(): Set<SimulatedMachine | null> {
    const machines = new Set<SimulatedMachine | null>();
    for (const { machine, nextChange } of this.#waits)
      if (nextChange !== undefined && nextChange() <= this.#lastChange) machines.add(machine);
    return machines;
  }

  #isAwaited(): boolean {
    for (const { machine, nextChange } of this.#waits) {
      if (machine?.isPaused === true) continue;
      if (nextChange === undefined || nextChange() <= this.#lastChange) return true;
    }
    return false;
  }
}

/** The machine of one client. */
class SimulatedMachine implements ClientMachine {
  /** Addresses of nodes. */
  readonly unreachable = new Set<string>();
  isPaused = false;
  client: Client | null = null;
  readonly clock: Clock;
  readonly holder: string;
  readonly #time: SimulatedTime;
  readonly #network: SimNetwork;
  readonly #random: Random;
  readonly #host: string;
  readonly #skipListeners = new Set<() => void>();
  #socketCount = 0;
  #delayed: (() => void)[] = [];

  constructor(options: {
    readonly time: SimulatedTime;
    readonly network: SimNetwork;
    readonly random: Random;
    readonly host: string;
  }) {
    const { time, network, random, host } = options;
    this.#time = time;
    this.#network = network;
    this.#random = random;
    this.#host = host;
    this.holder = `${host}/1`;
    this.clock = {
      now: time.now,
      scheduleAt: (at, callback) => time.scheduleAt(at, () => this.#run(callback)),
      defer: (callback) => time.defer(() => this.#run(callback)),
    };
  }

  readonly openChannels = openChannels;

  readonly unixMs = (): number => this.#time.unixMs();

  readonly onTimeSkipped = (listener: () => void): (() => void) => {
    this.#skipListeners.add(listener);
    return () => void this.#skipListeners.delete(listener);
  };

  /** The first client belongs to the Boat. `status` opens further clients for a moment. */
  readonly onOpened = (client: Client): void => {
    this.client ??= client;
  };

  reportSkip(): void {
    for (const listener of [...this.#skipListeners]) this.#run(listener);
  }

  readonly random = (): Random => this.#random;

  readonly openSocket: ClientMachine["openSocket"] = async (_, { onDatagram }) => {
    this.#socketCount += 1;
    const address = { host: this.#host, port: this.#socketCount };
    const isReachable = (node: Address): boolean =>
      this.unreachable.size === 0 || !this.unreachable.has(formatAddress(node));
    const socket = this.#network.open(address, (from, bytes) => {
      if (isReachable(from)) this.#run(() => onDatagram(from, bytes));
    });
    return {
      ...socket,
      send: (datagrams) => socket.send(datagrams.filter(({ to }) => isReachable(to))),
    };
  };

  readonly wait = <T>(promise: Promise<T>, nextChange?: () => Revision): Promise<T> =>
    this.#time.wait(promise, { machine: this, nextChange });

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
    for (const callback of this.#delayed.splice(0)) callback();
  }

  #run(callback: () => void): void {
    if (this.isPaused) this.#delayed.push(callback);
    else callback();
  }
}
