/**
 * Runs a cluster in the browser, using the production replicas on a simulated network. A run
 * depends only on its scenario, so the URL is enough to reproduce it.
 */

import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import { millis } from "../../../../src/base/ids.ts";
import { between, type Random, seededRandom } from "../../../../src/base/random.ts";
import {
  type Operation,
  putOperation,
  type ReadOperation,
  type Reply,
} from "../../../../src/operations/command.ts";
import { toKey } from "../../../../src/page/format.ts";
import { Recording } from "../../../../src/page/model/recording.ts";
import {
  type ClientWrite,
  type ClusterSource,
  type Control,
  cutsAfter,
  type Note,
  noteOf,
} from "../../../../src/page/model/source.ts";
import { defaultRaftTiming } from "../../../../src/raft/state.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import { dropOneWay, randomDelays } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import { storeOf } from "../../../../src/simulator/server.ts";
import { readStore } from "../../../../src/store/store.ts";
import { LockUsers } from "./lock-users.ts";
import { ClusterObserver } from "./observer.ts";

/** A control command from the web UI, or a change in the number of writes per second. */
export type Action = Control | { readonly kind: "load"; readonly perSecond: number };
export type TimedAction = { readonly at: number; readonly action: Action };

export type Scenario = {
  readonly seed: number;
  readonly nodes: number;
  /** The average delay of a datagram. */
  readonly delayMs: number;
  readonly actions: readonly TimedAction[];
};

export const defaultScenario: Scenario = { seed: 1, nodes: 5, delayMs: 4, actions: [] };

const syncMs = 3;
/** The interval at which the nodes are polled, in simulated time. */
const observeMs = 50;
const sliceMs = 10;
/** The wall-clock time that the simulation may use per animation frame. */
const budgetMs = 30;
/**
 * Heartbeats are less frequent than in production, because they dominate the cost of the
 * simulation.
 */
const timing = { ...defaultRaftTiming, heartbeatMs: 100 };
const keys = ["cart", "orders", "stock", "users", "sessions", "config", "queue", "prices"];
const defaultWritesPerSecond = 2;

export class Simulation implements ClusterSource {
  readonly scenario: Scenario;
  readonly recording = new Recording();
  readonly permissions = { writes: true, members: true, processes: true };
  readonly problem = null;
  readonly writes: ClientWrite[] = [];
  readonly notes: Note[] = [];
  readonly actions: TimedAction[] = [];
  readonly #cluster: SimCluster;
  readonly #observer: ClusterObserver;
  readonly #client: SimClient;
  readonly #random: Random;
  /** The scenario's actions that have not been performed yet. */
  #pending: TimedAction[];
  writesPerSecond = defaultWritesPerSecond;
  #writeCount = 0;
  #loadNumber = 0;

  constructor(scenario: Scenario) {
    const { seed, nodes, delayMs } = scenario;
    this.scenario = scenario;
    this.#pending = [...scenario.actions].sort((a, b) => a.at - b.at);
    this.#cluster = new SimCluster({ seed, servers: nodes, settings: { syncMs, timing } });
    this.#random = seededRandom(seed + 1);
    const { network, random } = this.#cluster;
    network.deliveryModel = randomDelays(random, { min: delayMs / 2, max: delayMs * 1.5 });
    this.#observer = new ClusterObserver(this.#cluster, this.recording);
    this.#cluster.start();
    this.#client = this.#cluster.client();
    this.#scheduleWrite(this.#loadNumber);
    new LockUsers(this.#cluster, this.#random).start();
    this.#observer.observeAll(0);
  }

  readonly now = (): number => this.#cluster.clock.now();

  /**
   * Advances the simulation to `time`, performing the scenario's actions along the way. Stops early
   * if `isLate` returns true, so that the web UI stays responsive under a heavy write load.
   */
  advanceTo(time: number, isLate: () => boolean = () => false): void {
    while (this.now() < time && !isLate()) {
      const [next] = this.#pending;
      const end = Math.min(time, this.now() + sliceMs, next?.at ?? time);
      this.#cluster.clock.advance(Math.max(0, end - this.now()));
      this.#observer.observeAll(observeMs);
      if (next === undefined || next.at > this.now()) continue;
      this.#pending.shift();
      this.perform(next.action);
    }
    this.#observer.observeAll(0);
  }

  readonly simulate = (ms: number): void => {
    const deadline = performance.now() + budgetMs;
    this.advanceTo(this.now() + ms, () => performance.now() > deadline);
  };

  readonly simulateNextEvent = (): void => {
    const count = (): number =>
      this.recording.nodes.reduce(
        (sum, { states, progress, reports }) =>
          sum + states.length + progress.length + reports.length,
        0,
      );
    const before = count();
    const end = this.now() + 2000;
    while (count() === before && this.now() < end && this.#cluster.clock.runNext())
      this.#observer.observeAll(0);
  };

  readonly control = async (control: Control): Promise<string | null> => {
    this.perform(control);
    return null;
  };

  perform(requested: Action): void {
    const action = this.#withLeader(requested);
    this.#observer.observeAll(0);
    this.actions.push({ at: this.now(), action });
    if (action.kind !== "load") this.notes.push(noteOf(this.now(), action));
    this.#perform(action);
    this.#observer.observeAll(0);
  }

  /**
   * Replaces node 0 in an action with the current leader. In a `resume` action, node 0 stands for
   * the paused node instead.
   */
  #withLeader(action: Action): Action {
    const paused = [...this.#cluster.servers.values()].find(({ isPaused }) => isPaused);
    const leader = (action.kind === "resume" ? paused : this.#leader())?.id ?? 1;
    const resolve = (id: number): number => (id === 0 ? leader : id);
    if ("node" in action) return { ...action, node: resolve(action.node) };
    if (action.kind !== "partition") return action;
    return { ...action, groups: action.groups.map((group) => group.map(resolve)) };
  }

  #perform(action: Action): void {
    switch (action.kind) {
      case "load":
        this.writesPerSecond = action.perSecond;
        this.#loadNumber += 1;
        return this.#scheduleWrite(this.#loadNumber);
      case "put":
        return this.#submit(putOperation(toKey(action.key), encodeUtf8(action.value)), action.key);
      case "delete":
        return this.#submit({ kind: "delete", key: toKey(action.key) }, action.key);
      case "cut":
      case "join":
      case "heal":
      case "partition":
        return this.#changeLinks(action);
      default:
        return this.#changeNode(action.kind, this.#cluster.server(action.node));
    }
  }

  #changeNode(kind: Extract<Control, { node: number }>["kind"], server: SimServer): void {
    const leader = this.#leader();
    if (kind === "kill" && server.isRunning) server.kill();
    else if (kind === "stop") server.shutDown();
    else if (kind === "restart" && !server.isRunning) server.start();
    else if (kind === "pause") server.pause();
    else if (kind === "transfer") leader?.push({ kind: "transfer-leadership", target: server.id });
    // A process that is killed while paused must not be paused when it restarts. A graceful stop
    // (SIGTERM) also resumes it.
    if (kind !== "pause" && kind !== "transfer" && server.isPaused) server.resume();
  }

  #changeLinks(control: Control): void {
    const cluster = this.#cluster;
    const at = this.now();
    const links = cutsAfter(control, {
      cuts: this.recording.cutLinksAt(at),
      nodes: [...cluster.servers.keys()],
    });
    // The observer sees at once when a simulated node halts.
    this.recording.faults = [...this.recording.faults, { at, halted: [], cutLinks: [...links] }];
    cluster.network.rules.clear();
    for (const link of links) {
      const [from, to] = link.split(">").map((id) => cluster.addressName(Number(id)));
      cluster.network.rules.add(dropOneWay([from!], [to!]));
    }
  }

  #submit(operation: Operation, key: string): void {
    const write: ClientWrite = { key, sentAt: this.now(), answeredAt: null, index: null };
    this.writes.push(write);
    this.#client.submit(operation, {
      onResult: (result) => {
        write.answeredAt = this.now();
        write.index = result.kind === "committed" ? result.index : null;
      },
    });
  }

  /**
   * Schedules the next background write. `number` identifies the current load setting, so that the
   * old schedule stops when the load changes.
   */
  #scheduleWrite(number: number): void {
    if (this.writesPerSecond === 0) return;
    const waitMs = between(this.#random, { min: 500, max: 1500 }) / this.writesPerSecond;
    this.#cluster.clock.after(waitMs, () => {
      if (number !== this.#loadNumber) return;
      this.#writeCount += 1;
      const key = `${keys[this.#random.below(keys.length)]}/${1 + this.#random.below(40)}`;
      this.#submit(putOperation(toKey(key), encodeUtf8(`value ${this.#writeCount}`)), key);
      this.#scheduleWrite(number);
    });
  }

  #leader(): SimServer | null {
    return this.#cluster.leadersByTerm().find(({ isPaused }) => !isPaused) ?? null;
  }

  /**
   * Reads from the leader's store or, if there is no leader, from the node with the highest applied
   * index.
   */
  readonly read = async (operation: ReadOperation): Promise<Reply> => {
    const running = [...this.#cluster.servers.values()].flatMap(({ replica }) => replica ?? []);
    const replica = this.#leader()?.replica ?? running.toSorted((a, b) => b.applied - a.applied)[0];
    if (replica === undefined) throw new Error("no node can answer");
    const { role } = replica.state;
    const time = role.kind === "leader" ? role.clusterTime : storeOf(replica).time;
    return readStore(storeOf(replica), operation, time);
  };

  readonly linkTo = (at: number): string => {
    const { seed, nodes, delayMs } = this.scenario;
    const parameters = new URLSearchParams({
      seed: `${seed}`,
      nodes: `${nodes}`,
      delay: `${delayMs}`,
    });
    for (const { at: time, action } of [...this.actions, ...this.#pending])
      parameters.append("do", `${time} ${formatAction(action)}`);
    parameters.set("at", at.toFixed(1));
    return `#${parameters}`;
  };
}

function formatAction(action: Action): string {
  switch (action.kind) {
    case "load":
      return `load ${action.perSecond}`;
    case "put":
      return `put ${encodeURIComponent(action.key)} ${encodeURIComponent(action.value)}`;
    case "delete":
      return `delete ${encodeURIComponent(action.key)}`;
    case "cut":
    case "join":
      return `${action.kind} ${action.from} ${action.to}`;
    case "partition":
      return `partition ${action.groups.map((group) => group.join(",")).join("/")}`;
    case "heal":
      return "heal";
    default:
      return `${action.kind} ${action.node}`;
  }
}

/**
 * Parses a timed action from the URL. Returns null for an unknown action, so that a typo in the URL
 * does not break the web UI.
 */
export function parseAction(text: string): TimedAction | null {
  const [time = "", kind = "", first = "", second = ""] = text.split(" ");
  const at = Number(time);
  const [one, two] = [Number(first), Number(second)];
  const timed = (action: Action): TimedAction => ({ at: millis(at), action });
  if (!Number.isFinite(at)) return null;
  switch (kind) {
    case "load":
      return timed({ kind, perSecond: one });
    case "put":
      return timed({ kind, key: decodeURIComponent(first), value: decodeURIComponent(second) });
    case "delete":
      return timed({ kind, key: decodeURIComponent(first) });
    case "cut":
    case "join":
      return timed({ kind, from: one, to: two });
    case "partition":
      return timed({ kind, groups: first.split("/").map((group) => group.split(",").map(Number)) });
    case "heal":
      return timed({ kind });
    case "kill":
    case "stop":
    case "restart":
    case "pause":
    case "resume":
    case "transfer":
      return timed({ kind, node: one });
    default:
      return null;
  }
}
