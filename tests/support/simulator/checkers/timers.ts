/**
 * Checks that TTLs, leases and delayed jobs still come due in a healed cluster (L6).
 *
 * The state behind these timers is built in several ways: by applying entries, by loading a
 * snapshot, and anew for each term of a leader. The check therefore starts timers under one leader,
 * and waits for them in a *second life*: under a leader that has installed a snapshot in the
 * meantime, under a leader that leads again, or after the only voter has restarted.
 *
 * The check runs last and looks at the leader's store directly. A read would make the leader expire
 * an overdue key, and the reference model has no queues.
 */
import { formatAddress } from "../../../../src/base/address.ts";
import { must } from "../../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  type KeyExpiry,
  noLease,
  type Operation,
  putOperation,
  type Reply,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { restoringCaller } from "../../../../src/operations/identity.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { plainRank } from "../../../../src/operations/queues/timed-steps.ts";
import { majority } from "../../../../src/raft/quorum.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { type SimServer, storeOf } from "../../../../src/simulator/server.ts";
import type { Store } from "../../../../src/store/store.ts";
import { timeOfDay } from "../../../../src/store/time/clock.ts";
import type { CoverageName } from "../coverage.ts";
import type { StoreWorld } from "../store-world.ts";
import type { HealedCluster } from "../workload/clients.ts";
import { Violation } from "./invariants.ts";

/** Durations, as multiples of the maximum election timeout. */
const timeouts = { delay: 1.5, late: 3, change: 40 } as const;
const requestMs = 60_000;
/** The most entries that the check writes to make the leader compact its log. */
const fillerEntriesMax = 45;

const keyPrefix = "due/";
const queue = queueKeysOf("due");
const value = encodeUtf8("v");

/** The timers that the store has accepted. A full store or a low feature level rejects some. */
type Timers = {
  readonly keys: readonly string[];
  readonly jobs: number;
  readonly ms: number;
  readonly dueAt: number;
};

export class TimerChecker {
  readonly #world: StoreWorld;
  readonly #healed: HealedCluster;
  readonly #random: Random;
  readonly #client: SimClient;
  readonly #timeoutMs: number;

  constructor(world: StoreWorld, healed: HealedCluster) {
    this.#world = world;
    this.#healed = healed;
    this.#random = world.randomStream("timers");
    this.#timeoutMs = world.plan.timing.electionMsMax;
    this.#client = world.cluster.client(world.keys);
    const { delivery } = world;
    const name = formatAddress(this.#client.address);
    delivery.fullyReliableEnds = new Set([...delivery.fullyReliableEnds, name]);
  }

  run(): void {
    const first = this.#leader();
    const { voters } = this.#stateOf(first).membership.current;
    const others = this.#healed.servers.filter((one) => one !== first && voters.includes(one.id));
    // Make space in case the store has a small quota.
    this.#send({ kind: "delete-range", prefix: "", from: "", to: "" });
    if (others.length === 0) return this.#check("timers-after-restart", () => this.#restart(first));
    const second = pick(this.#random, others);
    if (others.length >= majority(voters.length) && this.#fillerEntries() <= fillerEntriesMax)
      this.#checkAfterSnapshot(second);
    else this.#check("timers-after-transfer", () => this.#transferTo(second));
    this.#check("timers-of-returned-leader", () => this.#transferTo(first));
  }

  #check(life: CoverageName, change: () => void): void {
    const timers = this.#startTimers();
    change();
    this.#awaitTimers(timers, life);
  }

  #checkAfterSnapshot(server: SimServer): void {
    this.#world.kill(server);
    // The leader keeps its log for a follower that has responded recently.
    this.#world.cluster.clock.advance(this.#timeoutMs);
    const timers = this.#startTimers(2 * this.#fillerEntries() * (this.#world.plan.syncMs + 4));
    for (let count = this.#fillerEntries(); count > 0; count--) this.#send({ kind: "noop" });
    this.#transferTo(server);
    const hasInstalled = server.replica?.counters.get("snapshots-log-discarded") !== 0;
    this.#awaitTimers(timers, hasInstalled ? "timers-after-snapshot" : "timers-after-transfer");
  }

  /** Returns the number of entries after which the leader's log no longer has the earlier ones. */
  #fillerEntries(): number {
    const { everyEntries = 0, keptEntriesMax = 0, costRule } = this.#world.plan.snapshots;
    // With a cost rule, the leader keeps as much of its log as its memory allows.
    return costRule === null ? everyEntries + keptEntriesMax + 2 : Number.POSITIVE_INFINITY;
  }

  #restart(server: SimServer): void {
    this.#world.kill(server);
    this.#waitForChange(() => (this.#readyLeader() === null ? "there is no leader" : null));
  }

  #transferTo(server: SimServer): void {
    this.#waitForChange(() => {
      const leader = this.#readyLeader();
      if (leader === server) return null;
      leader?.push({ kind: "transfer-leadership", target: server.id });
      return `n${server.id} has not taken over`;
    });
  }

  #waitForChange(findProblem: () => string | null): void {
    this.#healed.waitFor("L1", timeouts.change * this.#timeoutMs, findProblem);
  }

  /** Returns the leader if it has applied an entry of its term, and otherwise null. */
  #readyLeader(): SimServer | null {
    const isReady = ({ replica }: SimServer): boolean =>
      replica?.state.role.kind === "leader" &&
      replica.applied >= replica.state.role.firstIndexOfTerm;
    return this.#healed.servers.find(isReady) ?? null;
  }

  #leader(): SimServer {
    this.#waitForChange(() => (this.#readyLeader() === null ? "there is no leader" : null));
    return must(this.#readyLeader(), "there is a leader");
  }

  #stateOf({ replica }: SimServer) {
    return must(replica, "the server runs").state;
  }

  #storeOf({ replica }: SimServer): Store {
    return storeOf(must(replica, "the server runs"));
  }

  /** Starts timers in the forms that applications write, or in those that a restore writes. */
  #startTimers(extraMs = 0): Timers {
    const ms = Math.ceil(timeouts.delay * this.#timeoutMs + extraMs);
    const mark = "a restore by the simulator";
    const isRestore =
      this.#random.below(2) === 0 &&
      this.#send({ kind: "restore-begin", mark, successor: null })?.kind === "identity";
    const keys = this.#writeKeys(ms, isRestore);
    const jobs = this.#addJobs(ms, isRestore);
    if (isRestore) this.#send({ kind: "restore-end", mark });
    return { keys, jobs, ms, dueAt: this.#world.now + ms };
  }

  #writeKeys(ttlMs: number, isRestore: boolean): readonly string[] {
    const keys: string[] = [];
    const put = (name: string, expiry: KeyExpiry) => {
      const reply = this.#send(putOperation(keyPrefix + name, value, { expiry }));
      if (reply?.kind === "written") keys.push(keyPrefix + name);
      return reply?.kind === "written" ? reply.lease : null;
    };
    // A wrong clock would move a deadline that is given as a time of day.
    const isFixed = isRestore && this.#world.plan.faultRates["wrong-time"] === 0;
    const expiresAt = isFixed ? Math.floor(this.#timeOfDay()) + ttlMs : null;
    const shared = put(
      "ttl",
      expiresAt === null ? { kind: "ttl", ttlMs } : { kind: "at", expiresAt, ttlMs },
    );
    if (shared !== null && isRestore) put("shared", { kind: "lease", lease: shared });
    const granted = this.#send({ kind: "lease-grant", ttlMs, lease: noLease });
    if (granted?.kind === "lease-granted") put("leased", { kind: "lease", lease: granted.lease });
    return keys;
  }

  #timeOfDay(): number {
    // Do not wait for the leader here, because waiting restarts the servers that are down.
    const leader = must(this.#readyLeader(), "the leader has just answered a request");
    const { role } = this.#stateOf(leader);
    const store = this.#storeOf(leader);
    return timeOfDay(store.clock, role.kind === "leader" ? role.clusterTime : store.time);
  }

  /** Adds a plain job, a job with a priority and a job of a group. Returns how many were added. */
  #addJobs(delayMs: number, isRestore: boolean): number {
    const step = { kind: "schedule", clock: "", unique: "", time: "real", delayMs, value } as const;
    const added = this.#transact([
      { ...step, prefix: queue.waiting },
      { ...step, prefix: queue.ranked, rank: plainRank + 1 },
      { ...step, prefix: queue.grouped, rank: plainRank, group: "g" },
    ]);
    const keys = added.flatMap((reply) => (reply.kind === "scheduled" ? reply.items : []));
    if (!isRestore || keys.length === 0) return keys.length;
    // A restore writes the keys of jobs with ordinary puts.
    this.#transact(keys.map(({ key }) => ({ kind: "delete", key })));
    return this.#transact(keys.map(({ key }) => putOperation(key, value))).length;
  }

  #awaitTimers({ keys, jobs, ms, dueAt }: Timers, life: CoverageName): void {
    const { cluster, coverage } = this.#world;
    const leader = this.#leader();
    const name = `n${leader.id}`;
    const remaining = (): readonly string[] =>
      keys.filter((key) => this.#storeOf(leader).keys.get(key) != null);
    if (remaining().length > 0) coverage.add(life);
    // Cluster time stands still without a leader, so a lease may have its whole TTL left.
    const lateMs = timeouts.late * this.#timeoutMs;
    this.#healed.waitFor("L6", ms + lateMs, () =>
      remaining().length === 0 ? null : `${name} has not expired ${remaining().join(", ")}`,
    );
    if (jobs === 0) return;
    cluster.clock.advance(Math.max(0, dueAt - this.#world.now));
    let taken = 0;
    this.#healed.waitFor("L6", lateMs, () => {
      taken += this.#takeJobs();
      return taken === jobs ? null : `${name} has started ${taken} of ${jobs} due jobs`;
    });
    coverage.add("jobs-due", jobs);
    this.#send({ kind: "delete-range", prefix: queue.all, from: "", to: "" });
  }

  #takeJobs(): number {
    const { waiting: prefix, running: into, ranked } = queue;
    const [reply] = this.#transact([
      {
        kind: "take",
        prefix,
        into,
        ranked,
        clock: "",
        time: "cluster",
        label: "0~w",
        withGroups: true,
        delayMs: requestMs,
        limit: 10,
      },
    ]);
    return reply?.kind === "scheduled" ? reply.items.length : 0;
  }

  #transact(success: readonly TxnOperation[]): readonly Reply[] {
    const compare = { kind: "and", operands: [] } as const;
    const reply = this.#send({ kind: "txn", compare, success, failure: [] });
    return reply?.kind === "transacted" ? reply.replies : [];
  }

  /** Sends a write and returns its reply, or null if it needs a higher feature level. */
  #send(operation: Operation): Reply | null {
    const { cluster } = this.#world;
    const isRestoring = this.#healed.servers.some(
      ({ replica }) => replica !== null && storeOf(replica).identity.restoreMark !== null,
    );
    const onBehalfOf = isRestoring ? restoringCaller : undefined;
    const request = this.#client.submit(operation, { timeoutMs: requestMs, onBehalfOf });
    cluster.runUntil(() => request.result !== null, 2 * requestMs);
    const { result } = request;
    if (result?.kind === "committed") return result.reply;
    if (result?.kind === "rejected" && result.reason.kind === "level-too-low") return null;
    throw new Violation("L2", `a ${operation.kind} of the timer check got "${result?.kind}"`);
  }
}
