/**
 * Checks that a cluster heals while it is in use. The liveness phase cannot show that, because it
 * stops the clients and lifts the limits of the links.
 *
 * One member falls behind by more than the log holds, and calls for locks give up during a stall.
 * Then all faults end, but the writes continue and the links keep their bandwidth. The member must
 * catch up with one snapshot while no write fails (L7), and the locks must become free (L8). The
 * safety checkers run as usual.
 */

import { formatAddress } from "../../../../src/base/address.ts";
import { must } from "../../../../src/base/assert.ts";
import { emptyBytes } from "../../../../src/base/bytes.ts";
import { queuePrefix } from "../../../../src/client/locks/lock-queue.ts";
import {
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
} from "../../../../src/operations/command.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { dropOneWay } from "../../../../src/simulator/network.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import { type Invariant, Violation } from "../checkers/invariants.ts";
import { StoreChecker } from "../checkers/store-checker.ts";
import { accessOf, holdLock } from "../lock-access.ts";
import { World } from "../world.ts";
import { chunkBytes, drawHealingPlan, type HealingPlan, toSimulationPlan } from "./plan.ts";

const limits = {
  /** The time for an election, or for a request in a healthy cluster. */
  responseMs: 15_000,
  /** The timeout of a write, which is the library's default. */
  writeMs: 5000,
  /** Catching up may take this many times as long as the link's spare bandwidth requires. */
  catchUpFactor: 3,
  /** Extra time for the backoffs that a fault leaves behind. */
  backoffMs: 5000,
} as const;

/** The TTL outlasts the scenario, so an abandoned lock is free only if it has been withdrawn. */
const lockOptions = { value: emptyBytes, ttlMs: 3_600_000, requestTimeoutMs: 1000 } as const;

export function checkHealing(seed: number, changes: Partial<HealingPlan> = {}): void {
  new HealingScenario({ ...drawHealingPlan(seed), ...changes }).run();
}

class HealingScenario {
  readonly #plan: HealingPlan;
  readonly #world: World;
  readonly #writer: SimClient;
  readonly #laggard: SimServer;
  #writeCount = 0;
  #pendingWrites = 0;
  #isWriting = true;

  constructor(plan: HealingPlan) {
    const settings = toSimulationPlan(plan);
    const world = new World(settings, {
      createModel: (coverage) => new StoreChecker(settings, coverage),
    });
    this.#plan = plan;
    this.#world = world;
    this.#writer = world.cluster.client();
    this.#laggard =
      plan.absence === "new" ? world.servers.at(-1)! : pick(world.cluster.random, world.servers);
  }

  run(): void {
    const world = this.#world;
    const { keys, linkBytesPerMs, queuedDatagrams } = this.#plan;
    for (const server of world.servers) world.start(server);
    this.#request(this.#nextWrite());
    this.#waitFor("L1", limits.responseMs, () =>
      world.haveAllPeersConfirmed() ? null : "the members have not met",
    );
    this.#beginAbsence();
    // The leader must have given up on the member, or it would keep the log for it.
    world.cluster.clock.advance(world.plan.timing.electionMsMax);
    while (this.#writeCount < keys) this.#request(this.#nextWrite());
    const { datagramBytesMax } = world.plan;
    world.delivery.queues.bottleneck = {
      bytesPerMs: linkBytesPerMs,
      queueBytes: queuedDatagrams * datagramBytesMax,
      datagramBytesMax,
    };
    this.#abandonLocks();
    this.#request(this.#nextWrite());

    this.#allowOneSnapshot();
    this.#keepWriting();
    this.#endAbsence();
    this.#checkLocks();
    this.#checkCatchUp();
    this.#isWriting = false;
    this.#waitFor("L7", limits.responseMs, () =>
      this.#pendingWrites === 0 ? null : "a write has no result",
    );
  }

  #beginAbsence(): void {
    const world = this.#world;
    const { absence } = this.#plan;
    if (absence === "killed") world.kill(this.#laggard);
    if (absence === "power-cut") world.crash(this.#laggard, world.cluster.random);
    if (absence === "partitioned")
      world.delivery.disconnectedPorts.add(world.cluster.addressOf(this.#laggard.id).port);
  }

  #endAbsence(): void {
    const world = this.#world;
    const { id, isRunning } = this.#laggard;
    world.delivery.disconnectedPorts.clear();
    if (!isRunning) world.start(this.#laggard);
    if (this.#plan.absence !== "new") return;
    const { incarnation } = must(world.durableStates.get(id), "the new server is running");
    const member = { id, incarnation, address: world.cluster.addressOf(id) };
    const founder = world.servers[0]!;
    const { adminHandler, state } = must(founder.replica, "the only voter is running");
    const expectedVersion = state.membership.configurationIndex;
    const command = {
      kind: "change",
      changes: [{ kind: "add", member }],
      expectedVersion,
    } as const;
    this.#waitFor("L2", limits.responseMs, () => {
      // The checkers date an entry by the server's next step.
      founder.push({ kind: "tick" });
      return adminHandler.handle(world.now, command).kind === "done"
        ? null
        : `n${id} was not added`;
    });
  }

  /** Lets a client give up on acquiring two locks and on releasing a third during a stall. */
  #abandonLocks(): void {
    const { cluster } = this.#world;
    const { clock, random } = cluster;
    const client = cluster.client();
    const open = new Map<string, "waiting" | "held">();
    const lock = (name: string, waitMs: number): (() => void) => {
      open.set(name, "waiting");
      return holdLock(
        accessOf(client, clock),
        { ...lockOptions, prefix: queuePrefix({ kind: "lock", name }), waitMs, random },
        { onHeld: () => open.set(name, "held"), onEnd: () => open.delete(name) },
      );
    };
    this.#request({ kind: "delete", key: "opens a session" }, client);
    const release = lock("released", 0);
    this.#waitFor("L2", limits.responseMs, () =>
      open.get("released") === "held" ? null : "a free lock was not acquired",
    );
    const endStall = this.#beginStall(client);
    lock("tried", 0);
    lock("awaited", 200);
    clock.advance(300);
    release();
    clock.advance(this.#plan.stallMs - 300);
    if (open.size > 0) this.#fail("L8", `the calls for ${[...open.keys()]} have not timed out`);
    endStall();
  }

  /** Returns a function that ends the stall. */
  #beginStall(client: SimClient): () => void {
    const world = this.#world;
    const { stall } = this.#plan;
    const present = world.servers.filter((server) => server !== this.#laggard);
    const followers = present.filter((server) => !world.leaders().includes(server));
    if (stall === "lost-replies") {
      const { rules } = world.cluster.network;
      rules.add(dropOneWay(world.addressNames(present), [formatAddress(client.address)]));
      return () => rules.clear();
    }
    const paused = stall === "no-quorum" && followers.length > 0 ? followers : present;
    for (const server of paused) server.pause();
    return () => {
      for (const server of paused) server.resume();
    };
  }

  #nextWrite(): Operation {
    const { keys, valueBytes } = this.#plan;
    const count = this.#writeCount++;
    return putOperation(`key/${count % keys}`, new Uint8Array(valueBytes).fill(count));
  }

  /** Writes at a fixed rate without waiting for the replies, as independent users do. */
  #keepWriting(): void {
    if (!this.#isWriting) return;
    const { valueBytes, linkBytesPerMs, loadPercent } = this.#plan;
    this.#pendingWrites += 1;
    this.#writer.submit(this.#nextWrite(), {
      timeoutMs: limits.writeMs,
      onResult: (result) => {
        this.#pendingWrites -= 1;
        const outcome = result.kind === "committed" ? result.reply.kind : result.kind;
        if (outcome !== "written") this.#fail("L7", `a write has failed: ${outcome}`);
      },
    });
    this.#world.after((100 * valueBytes) / (linkBytesPerMs * loadPercent), () =>
      this.#keepWriting(),
    );
  }

  /** A transfer counts from its second chunk, because a late first chunk costs next to nothing. */
  #allowOneSnapshot(): void {
    const laggard = this.#laggard;
    let first: number | null = null;
    const afterStep = (): void => {
      const { snapshots, applied } = must(laggard.replica, "a server that takes a step is running");
      const { receiving } = snapshots.inProgress;
      if (receiving === null || receiving.receivedBytes <= chunkBytes) return;
      first ??= receiving.id.last.index;
      if (receiving.id.last.index === first) return;
      const when = applied >= first ? "after" : "before";
      this.#fail(
        "L7",
        `n${laggard.id} is sent a second snapshot ${when} it has installed the first`,
      );
    };
    laggard.hooks.push({ afterStep });
  }

  #checkCatchUp(): void {
    const { keys, valueBytes, linkBytesPerMs, loadPercent } = this.#plan;
    const { id } = this.#laggard;
    const replica = must(this.#laggard.replica, "the member has returned");
    const idealMs = (keys * valueBytes) / (linkBytesPerMs * (1 - loadPercent / 100));
    this.#waitFor("L7", limits.catchUpFactor * idealMs + limits.backoffMs, () => {
      const leader = this.#world.newestLeader();
      if (leader === null || leader === replica.state) return "no other member leads";
      const lag = leader.commitIndex - replica.applied;
      return lag <= 1 ? null : `n${id} is ${lag} entries behind`;
    });
  }

  #checkLocks(): void {
    const deadline = this.#world.now + limits.backoffMs;
    for (;;) {
      const reply = this.#request({ ...listAllKeys, prefix: "lock/" });
      if (reply.kind !== "listed") this.#fail("L2", `a list has failed: ${reply.kind}`);
      if (reply.items.length === 0) return;
      if (this.#world.now >= deadline)
        this.#fail("L8", `no caller can release ${reply.items.map(({ key }) => key).join(", ")}`);
      this.#world.cluster.clock.advance(250);
    }
  }

  #request(operation: Operation, client = this.#writer): Reply {
    const request = client.submit(operation, { timeoutMs: limits.responseMs });
    this.#world.cluster.runUntil(() => request.result !== null, limits.responseMs);
    if (request.result?.kind !== "committed")
      this.#fail("L2", `a ${operation.kind} was not answered`);
    return request.result.reply;
  }

  #waitFor(invariant: Invariant, ms: number, findProblem: () => string | null): void {
    if (!this.#world.cluster.runUntil(() => findProblem() === null, ms))
      this.#fail(invariant, `after ${Math.round(ms)} ms, ${findProblem()}`);
  }

  #fail(invariant: Invariant, problem: string): never {
    throw new Violation(
      invariant,
      `${problem}\n  at ${Math.floor(this.#world.now)} ms of ${JSON.stringify(this.#plan)}`,
    );
  }
}
