/**
 * The simulated world for one seed. It consists of the cluster, the checkers that run before and
 * after every step, the trace and the coverage counters. It also starts and stops servers, and
 * checks each restart against what was on the server's disk before.
 */

import { must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/checksum.ts";
import { OperatorError } from "../../../src/base/error.ts";
import type { NodeId } from "../../../src/base/ids.ts";
import type { NodeEventCode } from "../../../src/base/node-event.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { symbolOrString, tagged } from "../../../src/base/sexpr.ts";
import { keysOf, type RoleKeys, wellKnownKeys } from "../../../src/protocol/encryption.ts";
import type { RaftState } from "../../../src/raft/state.ts";
import type { MachineDefinition } from "../../../src/replica/machine-definition.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { PowerCut } from "../../../src/simulator/disk.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import type { MachineModel } from "./checkers/committed-log.ts";
import { DurableState } from "./checkers/durable-state.ts";
import { FirstCatchUpChecker } from "./checkers/first-catch-up.ts";
import { Violation } from "./checkers/invariants.ts";
import { MessageChecker } from "./checkers/messages.ts";
import { SafetyChecker } from "./checkers/safety.ts";
import { WipedServerChecker } from "./checkers/wiped-servers.ts";
import { Coverage, type CoverageName } from "./coverage.ts";
import { FaultyDelivery } from "./faults/network-faults.ts";
import type { SimulationPlan } from "./plan.ts";
import { receivedToSexp, sentToSexp, Trace } from "./trace.ts";

/** The reason why a server is not running, or is no longer running under its original identity. */
type DownReason =
  | "down"
  /**
   * The server is down permanently, for example because its disk is corrupted and will not be
   * repaired.
   */
  | "refused"
  /**
   * The server's directory was wiped. It runs with a new incarnation, which the other servers
   * reject.
   */
  | "wiped";

type StartOutcome =
  | { readonly kind: "started" }
  | { readonly kind: "repairing" }
  | { readonly kind: "power-cut" }
  | { readonly kind: "refused"; readonly code: string };

/** Maps the events that servers log to the coverage counters that they increment. */
const countedEvents: { readonly [Code in NodeEventCode]?: CoverageName } = {
  "quorum-lost": "quorum-lost",
  "disk-stalled": "stalled-leaders",
  "disk-full": "disk-waits",
  "log-replaced-by-snapshot": "snapshots-over-conflict",
  "follower-restarted": "match-indexes-reset",
  "transfer-campaign-started": "transfers-completed",
};

/** The state machine that the servers run, and its reference model. */
export type Subject<Model extends MachineModel> = {
  /** The state machine to run. Defaults to the key-value store. */
  readonly definition?: MachineDefinition;
  readonly createModel: (coverage: Coverage) => Model;
};

export class World<Model extends MachineModel = MachineModel> {
  readonly plan: SimulationPlan;
  readonly cluster: SimCluster;
  readonly delivery: FaultyDelivery;
  readonly trace = new Trace();
  readonly coverage = new Coverage();
  readonly durableStates = new Map<NodeId, DurableState>();
  readonly safety: SafetyChecker;
  readonly model: Model;
  readonly messages: MessageChecker;
  readonly firstCatchUp: FirstCatchUpChecker;
  readonly wiped: WipedServerChecker;
  readonly downReasons = new Map<NodeId, DownReason>();
  /** Number of server steps so far. */
  steps = 0;
  /** The number of steps that were triggered by a timer rather than a datagram or the disk. */
  timerSteps = 0;
  /** Servers that are running but still repairing their journals. */
  readonly #repairing = new Set<NodeId>();
  readonly keys: RoleKeys;
  readonly servers: readonly SimServer[];

  constructor(plan: SimulationPlan, { createModel, ...machine }: Subject<Model>) {
    this.plan = plan;
    const bytes = encodeUtf8("a secret of the seed");
    this.keys = plan.hasSecret ? keysOf({ kind: "peer", bytes }) : wellKnownKeys;
    // The plan's fields double as the server settings.
    const settings = { ...plan, ...machine, keys: this.keys };
    this.cluster = new SimCluster({ ...plan, seed: plan.seed * 2 + 1, host: "10.0.0.1", settings });
    this.servers = [...this.cluster.servers.values()];
    for (const server of this.servers)
      if (plan.oldServers.includes(server.id)) server.changeRelease(plan.oldLevel);
    this.delivery = new FaultyDelivery(
      plan.networkFaults,
      this.randomStream("network"),
      plan.bottleneck,
    );
    this.cluster.network.deliveryModel = this.delivery;
    this.cluster.network.reportsClosedPorts = plan.reportsClosedPorts;
    this.cluster.network.segmentsMax = plan.segmentsMax;
    this.model = createModel(this.coverage);
    this.safety = new SafetyChecker(this);
    this.messages = new MessageChecker(plan.datagramBytesMax, this.safety, this.coverage);
    for (const server of this.servers) this.#installHooks(server);
    this.firstCatchUp = new FirstCatchUpChecker(this);
    this.wiped = new WipedServerChecker(this);
  }

  get now() {
    return this.cluster.clock.now();
  }

  /** Calls `callback` after `ms` of simulated time, rounded up to a whole millisecond. */
  after(ms: number, callback: () => void): void {
    this.cluster.clock.after(Math.ceil(ms), callback);
  }

  /**
   * Returns a random stream derived from the seed and `purpose`. Separate streams keep the random
   * choices for one kind of fault from affecting the others.
   */
  randomStream(purpose: string): Random {
    let hash = this.plan.seed;
    for (const character of purpose) hash = (hash * 31 + character.charCodeAt(0)) % 2 ** 45;
    return seededRandom(hash);
  }

  addressNames(servers: readonly SimServer[]): readonly string[] {
    return servers.map(({ id }) => this.cluster.addressName(id));
  }

  /**
   * Returns how many more servers can be lost or have an unreliable disk before the cluster loses
   * its quorum.
   */
  tolerableLosses(): number {
    let lost = 0;
    for (const reason of this.downReasons.values()) if (reason !== "down") lost += 1;
    return Math.floor((this.plan.servers - 1) / 2) - lost;
  }

  get initialMembers(): readonly NodeId[] {
    return this.servers.slice(0, this.plan.servers).map(({ id }) => id);
  }

  /** Returns true if the server will never run again under its old identity. */
  isLostPermanently(id: NodeId): boolean {
    return (this.downReasons.get(id) ?? "down") !== "down";
  }

  /**
   * Returns true if every surviving initial member has stored the incarnations of all the others.
   * Only after that may a server be lost permanently (replica/identity-handshake.ts).
   */
  haveAllPeersConfirmed(): boolean {
    const { initialMembers } = this;
    if (initialMembers.length === 1) return true;
    // A server stores its own incarnation once all other members have confirmed it.
    const knows = (id: NodeId) =>
      this.isLostPermanently(id) ||
      initialMembers.every((other) => this.durableStates.get(id)?.peers.has(other));
    return initialMembers.every(knows);
  }

  /** Returns the servers whose disks have not lost any durable data. */
  reliableServers(): readonly NodeId[] {
    return this.servers
      .map(({ id }) => id)
      .filter((id) => !this.safety.exempt.has(id) && !this.isLostPermanently(id));
  }

  recordEvent(name: string, ...details: readonly string[]): void {
    this.trace.add(this.now, () => tagged(name, ...details.map(symbolOrString)));
  }

  start(server: SimServer): StartOutcome {
    const { id } = server;
    try {
      const recovered = startWithMisreads(server);
      if (recovered === null) {
        this.#repairing.add(id);
        this.coverage.add("repairs-started");
        this.recordEvent("repairs", `n${id}`);
        return { kind: "repairing" };
      }
      if (recovered.truncatedTail !== null) this.coverage.add("torn-tails-cut");
      this.#onStarted(server, recovered.identity.incarnation);
      this.recordEvent("starts", `n${id}`);
      return { kind: "started" };
    } catch (error) {
      this.durableStates.get(id)?.onStartFailed();
      if (error instanceof PowerCut) {
        server.disk.crash(this.cluster.random);
        this.coverage.add("opening-cuts");
        return { kind: "power-cut" };
      }
      if (!(error instanceof OperatorError)) throw error;
      this.recordEvent("refuses-to-start", `n${id}`, error.details.code);
      return { kind: "refused", code: error.details.code };
    }
  }

  #onStarted(server: SimServer, incarnation: number): void {
    const { id } = server;
    const replica = must(server.replica, "a server that has started runs");
    const after = new DurableState(server, incarnation, this.safety);
    if (!this.safety.exempt.has(id)) this.durableStates.get(id)?.checkRecovery(after);
    this.durableStates.set(id, after);
    this.safety.levels.onStarted(server);
    this.safety.onStarted(id, replica);
    this.downReasons.delete(id);
  }

  /**
   * Starts a server whose directory has been wiped. Its old `DurableState` is kept, because the
   * server had acknowledged those entries.
   */
  startWiped(server: SimServer): void {
    this.downReasons.set(server.id, "wiped");
    if (this.wiped.isWipedFounder(server)) {
      const portOf = ({ id }: SimServer): number => this.cluster.addressOf(id).port;
      this.delivery.hiddenServer = { port: portOf(server), peers: this.servers.map(portOf) };
    }
    try {
      server.start();
    } catch (error) {
      if (!(error instanceof OperatorError && error.details.code === "node-rejected")) throw error;
    }
    this.coverage.add("disks-wiped");
    this.recordEvent("starts-wiped", `n${server.id}`);
  }

  /** Returns the servers that believe they are the leader, except for a wiped first node. */
  leaders(): readonly SimServer[] {
    return this.cluster.leaders().filter((server) => !this.wiped.isWipedFounder(server));
  }

  newestLeader(): RaftState | null {
    const leader = this.cluster.leadersByTerm().find((one) => !this.wiped.isWipedFounder(one));
    return leader?.replica?.state ?? null;
  }

  crash(server: SimServer, unsynced: Random | "lose-all"): void {
    if (server.isRunning) server.crash(unsynced);
  }

  kill(server: SimServer): void {
    if (!server.isRunning) return;
    this.#onStopped(server, "is-killed");
    server.kill();
  }

  /**
   * Records that a server has stopped, and clears any pause so that it runs normally after a
   * restart.
   */
  #onStopped(server: SimServer, reason: string): void {
    this.recordEvent(reason, `n${server.id}`);
    server.resume();
    if (!this.downReasons.has(server.id)) this.downReasons.set(server.id, "down");
    // If the server stops during a journal repair, its next start is still checked against the
    // state from before the repair.
    if (this.#repairing.delete(server.id)) return;
    this.collectCounters(server);
    const durableState = this.durableStates.get(server.id);
    if (durableState !== undefined && this.#isChecked(server)) {
      this.coverage.add("rotations", durableState.rotations);
      durableState.rotations = 0;
      durableState.onStopped();
      this.safety.forgetUnrecordedTerms(server.id, durableState.hardState.term);
    }
  }

  #isChecked(server: SimServer): boolean {
    return this.downReasons.get(server.id) !== "wiped";
  }

  /** Adds a server process's counters to the coverage. Called when the process or the run ends. */
  collectCounters(server: SimServer): void {
    for (const [name, count] of server.replica?.counters.sorted() ?? []) {
      this.coverage.addIfKnown(name, count);
    }
  }

  #installHooks(server: SimServer): void {
    server.inboxMax = this.plan.inboxMax;
    server.capacity = this.plan.capacities[server.id - 1] ?? null;
    server.hooks.push({
      beforeStep: (inputs) => {
        if (inputs.length === 0) this.timerSteps += 1;
        if (!this.#isChecked(server)) return;
        this.durableStates.get(server.id)?.refresh();
        for (const input of inputs) {
          if (input.kind !== "datagram") continue;
          const datagram = withOwnBody(input.datagram);
          this.trace.add(this.now, () => receivedToSexp(server.id, datagram));
        }
      },
      onSend: (datagrams) => {
        if (!this.#isChecked(server)) return;
        const durableState = must(
          this.durableStates.get(server.id),
          "a running server has a durable state",
        );
        this.messages.check(server, durableState, datagrams);
        this.safety.levels.onSend(server, datagrams);
        for (const datagram of datagrams.map(withOwnBody)) {
          this.trace.addToHash(crc32(datagram.body) ^ datagram.to.port);
          this.trace.add(this.now, () => sentToSexp(server.id, datagram));
        }
      },
      beforeRemove: (file) => {
        if (this.#isChecked(server)) this.durableStates.get(server.id)?.checkRemoval(file);
      },
      onRepairSend: (datagrams) => this.messages.checkRepairer(server, datagrams),
      afterStep: () => {
        this.steps += 1;
        if (this.#isChecked(server)) this.safety.afterStep(server);
        else this.#checkWiped(server);
      },
      onNodeEvent: ({ code, text }) => {
        // No injected fault corrupts a server's Raft state in memory, so a rejected message
        // indicates a bug in the sender. A wiped first node is the exception, because its terms are
        // unrelated to the cluster's.
        if (code === "message-refused" && !this.wiped.isWipedFounder(server))
          throw new Violation("I12", text);
        // Injected faults never destroy every copy of a committed entry, so this event is a false
        // alarm.
        if (code === "commits-lost") throw new Violation("I22", text);
        const counter = countedEvents[code];
        if (counter !== undefined) this.coverage.add(counter);
        this.trace.add(this.now, () => tagged("logs", text));
      },
      onRepaired: (recovered) => {
        this.#repairing.delete(server.id);
        this.coverage.add("repairs-finished");
        this.recordEvent("repaired", `n${server.id}`);
        this.#onStarted(server, recovered.identity.incarnation);
      },
      beforeCrash: () => {
        this.#onStopped(server, "loses-power");
        this.coverage.add("power-cuts");
      },
      onStop: ({ details: { code, reason } }) => {
        if (code === "unknown-command")
          throw new Violation("I28", `n${server.id} stops: ${reason}`);
        this.coverage.add(coverageForStop(code));
        if (code === "store-diverged" && this.coverage.get("corrupted-stores") === 0) {
          throw new Violation("I5", `n${server.id} stops: ${reason}`);
        }
        this.#onStopped(server, "stops");
      },
    });
  }

  /**
   * Checks a wiped server. It may act as a follower, but must not become leader or commit entries
   * that differ from the committed log. A wiped first node does both until it is rejected (see
   * checkers/wiped-servers.ts).
   */
  #checkWiped(server: SimServer): void {
    const { replica } = server;
    if (replica === null || this.wiped.isWipedFounder(server)) return;
    if (replica.state.role.kind === "leader") {
      throw new Violation("I1", `n${server.id} was wiped, but leads term ${replica.state.term}`);
    }
    const { commitIndex: commit, log } = replica.state;
    if (commit === 0 || log.termAt(commit) === this.safety.termAt(commit)) return;
    throw new Violation("I5", `n${server.id} was wiped, but commits a different entry ${commit}`);
  }
}

function coverageForStop(code: string): CoverageName {
  if (code === "journal-unrepairable") return "repairs-refused";
  if (code === "release-too-old") return code;
  if (code === "node-rejected") return "founders-rejected";
  return code === "disk-full" || code === "store-diverged" ? code : "sync-errors";
}

/**
 * Starts the server and then disables injected misreads, because the checkers read the same disk
 * afterward.
 */
function startWithMisreads(server: SimServer): ReturnType<SimServer["start"]> {
  try {
    return server.start();
  } finally {
    server.disk.misreads = null;
  }
}

/** The trace decodes a message only if it is printed, and the body has been freed by then. */
const withOwnBody = <Message extends { readonly body: Uint8Array }>(message: Message): Message => ({
  ...message,
  body: message.body.slice(),
});
