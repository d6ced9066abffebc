/**
 * Entry point of `rusty-boat/testing`, which runs a cluster inside the test process
 * (docs/guides/testing.md). The nodes and clients run the real code, but their clocks, network and
 * disks are simulated.
 */

import { type Address, formatAddress } from "./base/address.ts";
import { must } from "./base/assert.ts";
import type { Clock } from "./base/clock.ts";
import { parseDuration } from "./base/duration.ts";
import { addMs, type Millis, maxRevision, noRevision, type Revision } from "./base/ids.ts";
import type { Random } from "./base/random.ts";
import type { Client, ClientMachine, ClientTarget } from "./connection/client.ts";
import { checkFields, keysOfSecret } from "./internal.ts";
import { Boat } from "./library/boat.ts";
import { BoatError } from "./library/errors.ts";
import type { ConnectOptions } from "./library/target.ts";
import { captureSetImmediate } from "./platform/real-time.ts";
import { wellKnownKeys } from "./protocol/encryption.ts";
import { SecureChannels } from "./protocol/secure-channels.ts";
import { defaultPacking } from "./raft/log.ts";
import { defaultRaftTiming, type RaftTiming } from "./raft/state.ts";
import { SimCluster } from "./simulator/cluster.ts";
import { randomDelays, type SimNetwork } from "./simulator/network.ts";
import { type SimServer, storeOf } from "./simulator/server.ts";

/** Options for `testCluster`. */
export type TestClusterOptions = {
  /** Number of nodes. Node IDs start at 1. Default: 3. */
  readonly nodes?: number;
  /**
   * Random seed that determines network delays and which node becomes the leader. The same seed
   * always produces the same run. Default: 1.
   */
  readonly seed?: number;
};

/** A node (identified by its ID) or a client. */
export type Participant = number | Boat;

/**
 * A duration, given as a string such as `"10s"`, `"250ms"` or `"1h30m"`, or as a number of
 * milliseconds.
 */
export type Duration = number | `${number}${string}`;

/** Starts a simulated cluster and waits until it has elected a leader. */
export async function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  checkFields(options, ["nodes", "seed"], "testCluster");
  const cluster = new TestCluster(options);
  await cluster.leader();
  return cluster;
}

/**
 * The maximum time to wait for a leader to be elected. An election always finishes within this time
 * if a majority of the nodes can communicate.
 */
const electionMsMax = 60_000;
const pollMs = 10;
/**
 * The minimum and maximum time that the simulation waits for the cluster to react after the wall
 * clock changes. Time spent electing a leader does not count. `min` is long enough for a few
 * sequential requests. `max` ends the wait if a client never becomes idle.
 */
const reactionMs = { min: 100, max: 5000 };
const openChannels: ClientMachine["openChannels"] = (options) => new SecureChannels(options);
/**
 * Uses the production election timeouts but less frequent heartbeats. Simulating heartbeats
 * accounts for most of the cost of `advance`.
 */
const timing: RaftTiming = { ...defaultRaftTiming, heartbeatMs: 200 };

function msOf(duration: Duration): number {
  const ms = typeof duration === "number" ? duration : parseDuration(duration);
  if (ms === null || !(ms >= 0)) throw new RangeError(`"${duration}" is not a duration like "10s"`);
  return ms;
}

/** A simulated cluster for tests. Create one with `testCluster`. */
export class TestCluster {
  readonly #cluster: SimCluster;
  readonly #time: SimulatedTime;
  readonly #machines = new Map<Boat, SimulatedMachine>();
  /** The pairs of nodes that are separated by a partition. Each pair is stored in both orders. */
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

  /**
   * Connects a new client. Use one client for each process that the test simulates. The client has
   * operator permissions, unless you pass a `secret` from `createKey` or `childKey`.
   */
  async connect(
    options: Pick<ConnectOptions, "timeoutMs" | "secret" | "cacheMemoryBytes"> = {},
  ): Promise<Boat> {
    checkFields(options, ["timeoutMs", "secret", "cacheMemoryBytes"], "connect");
    const keys = options.secret === undefined ? wellKnownKeys : keysOfSecret(options.secret);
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
    const boat = await Boat.open(
      { ...target, cacheMemoryBytes: options.cacheMemoryBytes },
      options.timeoutMs,
    );
    // A paused client's requests and timers are frozen, so `dispose` would hang while trying to
    // release the client's locks. To avoid the hang, close a paused client first.
    const dispose = boat.dispose.bind(boat);
    boat.dispose = ((...options: []) => {
      if (machine.isPaused) boat.close();
      return dispose(...options);
    }) as Boat["dispose"];
    this.#machines.set(boat, machine);
    return boat;
  }

  /** Simulated time since the cluster started, in milliseconds. */
  get now(): number {
    return this.#cluster.clock.now();
  }

  /**
   * Advances simulated time by `duration`. Outside of this method, time only passes while a call to
   * the cluster is pending. You can use `advance` like a sleep function, even from several tasks
   * concurrently.
   */
  async advance(duration: Duration): Promise<void> {
    await this.#time.sleep(msOf(duration));
  }

  /**
   * The simulated wall-clock time of all nodes and clients, in Unix milliseconds like `Date.now()`.
   * It starts at 2030-01-01T00:00:00Z.
   */
  get timeOfDay(): number {
    return Math.floor(this.#time.unixMs());
  }

  /**
   * Moves the wall clock forward instantly, even by weeks. The skipped time counts toward key TTLs,
   * job delays and rate limit windows. However, locks, leases and running jobs are not affected and
   * do not expire.
   *
   * Resolves once the cluster and its clients have reacted to the new time. The wait takes 100 ms
   * of simulated time, or longer if an election is in progress or clients are still busy.
   */
  skip(duration: Duration): Promise<void> {
    return this.setTimeOfDay(this.#time.unixMs() + msOf(duration));
  }

  /**
   * Like `skip`, but sets the wall clock to the given time. Setting the clock back does not extend
   * TTLs or other durations, which keep counting down as before.
   */
  async setTimeOfDay(moment: Date | number): Promise<void> {
    const unixMs = moment instanceof Date ? moment.getTime() : moment;
    if (!(Number.isFinite(unixMs) && unixMs >= 0))
      throw new RangeError(`"${moment}" is not a Date or a Unix timestamp in milliseconds`);
    const { clock, servers } = this.#cluster;
    clock.epochMs = unixMs - clock.now();
    for (const server of servers.values()) server.changeClock(() => {});
    for (const machine of this.#machines.values()) machine.reportSkip();
    await this.#awaitReaction();
  }

  async #awaitReaction(): Promise<void> {
    const electionEnd = this.now + electionMsMax;
    let since = this.now;
    // A client can be briefly idle between two requests, so it must be idle in two consecutive
    // checks.
    let idleChecks = 0;
    for (;;) {
      const connected = this.#nodesWithMajority();
      const [leader] = this.#cluster.leadersByTerm().filter((node) => connected.includes(node));
      const isElecting = leader === undefined && connected.length > 0 && this.now < electionEnd;
      if (isElecting) since = this.now;
      const waitedMs = Math.round(this.now - since);
      const looks = waitedMs >= reactionMs.min - pollMs;
      idleChecks = looks && !this.#hasBusyClient(leader) ? idleChecks + 1 : 0;
      if (idleChecks === 2 || waitedMs >= reactionMs.max) return;
      await this.#time.sleep(pollMs);
    }
  }

  /** Returns the active nodes that can reach a majority, and could therefore be the leader. */
  #nodesWithMajority(): SimServer[] {
    const { servers } = this.#cluster;
    const active = [...servers.values()].filter((node) => node.isRunning && !node.isPaused);
    return active.filter((node) => {
      const reached = active.filter(({ id }) => !this.#cuts.has(`${node.id} ${id}`));
      return 2 * reached.length > servers.size;
    });
  }

  /**
   * Returns whether any client has pending requests or undelivered watch events. A client that is
   * paused or cannot reach the leader cannot make progress, so this method ignores such clients.
   */
  #hasBusyClient(leader: SimServer | undefined): boolean {
    if (leader === undefined) return false;
    const address = this.#cluster.addressName(leader.id);
    const lagging = this.#time.machinesWithUnreportedChanges();
    let isBusy = false;
    for (const machine of this.#machines.values()) {
      if (machine.isPaused || machine.unreachable.has(address)) continue;
      // A watch can appear to lag simply because none of its keys have changed. Such a watch would
      // not learn the latest revision until its next keep-alive, so request a progress update now.
      if (lagging.has(machine)) machine.client?.askForProgress();
      isBusy ||= lagging.has(machine) || machine.client?.hasPendingRequests === true;
    }
    return isBusy;
  }

  /**
   * Waits until there is a leader and returns its node ID. Throws a `no-leader` error if none is
   * elected within 60 seconds of simulated time.
   */
  async leader(): Promise<number> {
    const end = addMs(this.#cluster.clock.now(), electionMsMax);
    while (this.#cluster.clock.now() < end) {
      const [newest] = this.#cluster.leadersByTerm();
      if (newest !== undefined) return newest.id;
      await this.#time.sleep(pollMs);
    }
    throw new BoatError(
      "the cluster cannot elect a leader: a majority of its nodes must be running",
      {
        code: "no-leader",
        applied: "no",
      },
    );
  }

  /** Kills the leader's process and returns its node ID. */
  async killLeader(): Promise<number> {
    const id = await this.leader();
    this.kill(id);
    return id;
  }

  /**
   * Kills a node's process, leaving its files intact. To simulate a client process dying, close
   * that client instead.
   */
  kill(node: number): void {
    this.#cluster.server(node).kill();
  }

  /**
   * Restarts a node, killing it first if it is running. If no node is given, starts all stopped
   * nodes.
   */
  restart(node?: number): void {
    const { servers } = this.#cluster;
    if (node !== undefined && this.#cluster.server(node).isRunning) this.kill(node);
    const stopped = [...servers.values()].filter(({ isRunning }) => !isRunning);
    for (const server of node === undefined ? stopped : [this.#cluster.server(node)])
      server.start();
    this.#time.start();
  }

  /** @internal Replaces the cluster with a new, empty one at the same addresses. */
  reinstall(): void {
    this.#cluster.reinstall();
    this.#time.start();
  }

  /**
   * Creates a network partition between the groups, which lasts until `heal` is called. Nodes and
   * clients that are not in any group can still reach all nodes.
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

  /** Removes all network partitions. */
  heal(): void {
    this.#cluster.network.rules.clear();
    this.#cuts.clear();
    for (const { unreachable } of this.#machines.values()) unreachable.clear();
  }

  /**
   * Freezes a node or client until `resume` is called, simulating a long garbage collection pause
   * or a suspended machine. A paused client does not notice anything, not even the loss of its
   * lock.
   */
  pause(participant: Participant): void {
    if (typeof participant === "number") this.#cluster.server(participant).pause();
    else this.#machineOf(participant).pause();
  }

  /** Resumes a paused node or client. */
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

/** A pending promise that a client or the test is waiting for. */
type Wait = {
  /** The machine of the waiting client, or null if the test itself is waiting. */
  readonly machine: SimulatedMachine | null;
  /**
   * Returns the revision that a watch is waiting for. Only set for watches (see
   * `ClientMachine.wait`).
   */
  readonly nextChange?: (() => Revision) | undefined;
};

/**
 * Maximum number of simulated events to run in one iteration of the real event loop. The iteration
 * ends early after any event that is delivered to a client.
 */
const eventsPerTurnMax = 1000;

const nextTurn = captureSetImmediate();

/**
 * Runs the simulation while the test is waiting for it. After each event that affects a client, the
 * test's code gets to run before simulated time advances any further.
 */
class SimulatedTime implements Clock {
  readonly #cluster: SimCluster;
  readonly #waits = new Set<Wait>();
  #isRunning = false;
  #hasClientTurn = false;
  /**
   * The highest revision that any node has reached. It is stored here because a restarted node
   * reports a lower revision until it has recovered its state from disk.
   */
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

  /**
   * Starts the simulation unless it is already running. Call this method whenever a pending promise
   * may need simulated time to pass.
   */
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

  /** Returns the simulated machines that are waiting on a watch with undelivered changes. */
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

/** The simulated machine that one client runs on. */
class SimulatedMachine implements ClientMachine {
  /** Addresses of the nodes that this machine is partitioned from. */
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

  /** Returns whole milliseconds, like `Date.now`, because the library puts them into keys. */
  readonly unixMs = (): number => Math.floor(this.#time.unixMs());

  readonly onTimeSkipped = (listener: () => void): (() => void) => {
    this.#skipListeners.add(listener);
    return () => void this.#skipListeners.delete(listener);
  };

  /**
   * Remembers the first client that is opened on this machine. The first client belongs to the
   * `Boat`. Later clients are only temporary clients opened by `status`, so this callback ignores
   * them.
   */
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
