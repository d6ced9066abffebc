/**
 * Tests the checkers. Each test plants a bug in a server, disk or network of the simulated cluster,
 * and expects a specific invariant to fail.
 */

import { describe, expect, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { type LogIndex, millis, noDeadline } from "../../../src/base/ids.ts";
import { LevelKeeper } from "../../../src/replica/level-keeper.ts";
import { RejectionMonitor } from "../../../src/replica/rejection-monitor.ts";
import { fetchTiming } from "../../../src/replica/repair/server.ts";
import type { Replica } from "../../../src/replica/replica.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { syncSucceeded } from "../../../src/storage/disk.ts";
import { snapshotName } from "../../../src/storage/file-names.ts";
import { drawPlan, faultKinds } from "../../support/simulator/plan.ts";
import { runSeed, type SimulationFailure, shrink } from "../../support/simulator/run.ts";
import type { World } from "../../support/simulator/world.ts";

type Tamper = (world: World) => void;

const steps = 1500;

/**
 * Runs seeds with the bug and returns their failures. Stops when the `wanted` invariant fails, or
 * after three failures if `wanted` is null.
 */
function failures(tamper: Tamper, wanted: string | null, seeds = 12): readonly SimulationFailure[] {
  const found: SimulationFailure[] = [];
  for (let seed = 1; seed <= seeds && (wanted !== null || found.length < 3); seed++) {
    const { failure } = runSeed(seed, { steps, observe: tamper });
    if (failure !== null) found.push(failure);
    if (failure?.invariant === wanted) break;
  }
  return found;
}

/** Modifies every replica when it starts. */
const withEveryReplica =
  (change: (replica: Replica, server: SimServer, world: World) => void): Tamper =>
  (world) => {
    for (const server of world.servers) {
      const begun = server.createProcess.bind(server);
      server.createProcess = (opening) => {
        const running = begun(opening);
        if (running.kind === "replica") change(running.replica, server, world);
        return running;
      };
    }
  };

const invariantsOf = (found: readonly SimulationFailure[]): readonly string[] =>
  found.map(({ invariant }) => invariant);

describe("the checkers detect", () => {
  test("a leader that serves clients below the floor (I28)", () => {
    const original = Object.getOwnPropertyDescriptor(LevelKeeper.prototype, "holdsRequests")!;
    Object.defineProperty(LevelKeeper.prototype, "holdsRequests", { get: () => false });
    try {
      expect(invariantsOf(failures(() => {}, "I28", 200))).toContain("I28");
    } finally {
      Object.defineProperty(LevelKeeper.prototype, "holdsRequests", original);
    }
  });

  test("a leader that proposes a level 2 command at level 1 (I28)", () => {
    const { admitsCommand } = LevelKeeper.prototype;
    const admits = spyOn(LevelKeeper.prototype, "admitsCommand");
    admits.mockImplementation(function (level) {
      return level === 2 ? "yes" : admitsCommand.call(this, level);
    });
    try {
      expect(invariantsOf(failures(() => {}, "I28", 40))).toContain("I28");
    } finally {
      admits.mockRestore();
    }
  });

  test("a disk that acknowledges syncs but loses the data (I12)", () => {
    const found = failures((world) => {
      for (const { disk } of world.servers) {
        const finish = disk.finishSync.bind(disk);
        disk.finishSync = (operationId) => {
          disk.pendingSyncs.set(operationId, {
            ...must(disk.pendingSyncs.get(operationId), "it"),
            fails: true,
          });
          finish(operationId);
          return { kind: "synced", operationId, outcome: syncSucceeded };
        };
      }
    }, "I12");
    expect(invariantsOf(found)).toContain("I12");
  });

  test("a durability gate that holds nothing back (I12)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        replica.persister.durabilityGate.holdBack = (messages) => messages;
      }),
      "I12",
    );
    expect(invariantsOf(found)).toContain("I12");
  });

  test("a leader that counts sent entries as durable (I14)", () => {
    const found = failures(
      withEveryReplica((replica, server) => {
        const afterEffects = () => {
          const { role, log } = replica.state;
          if (role.kind !== "leader") return;
          for (const progress of role.followers.values()) {
            progress.matchIndex = log.lastIndex;
            progress.nextIndex = (log.lastIndex + 1) as LogIndex;
          }
        };
        server.hooks.push({ afterEffects });
      }),
      "I14",
    );
    expect(invariantsOf(found)).toContain("I14");
  });

  test("a leader that answers linearizable reads without a heartbeat round (I19)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        const service = replica.clientService;
        const handleOne = service.handleOne.bind(service);
        service.handleOne = (now, from, caller, request) => {
          const { body } = request;
          if (body.kind === "write") return handleOne(now, from, caller, request);
          const stale = { kind: "read", operation: body.operation, consistency: "stale" } as const;
          return handleOne(now, from, caller, { ...request, body: stale });
        };
      }),
      "I19",
      40,
    );
    expect(invariantsOf(found)).toContain("I19");
  });

  test("sessions that forget their replies (I18)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        // Disable snapshots, because a snapshot of these sessions would violate I17 first.
        replica.snapshots.dueReason = () => null;
        const machine = replica.applier;
        const apply = machine.apply.bind(machine);
        machine.apply = (entry, listener) => {
          for (const { replies } of replica.machine.store.sessions.byId.values())
            for (const [sequence] of replies.entries()) replies.remove(sequence);
          return apply(entry, listener);
        };
      }),
      "I18",
      40,
    );
    expect(invariantsOf(found)).toContain("I18");
  });

  test("replies that are sent before the commit (I21)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        const { state } = replica;
        const service = replica.applier;
        const applyCommitted = service.applyCommitted.bind(service);
        service.applyCommitted = (...parts) => {
          const { commitIndex: commit } = state;
          // The leader replies early, with the result that will be correct once the entries are
          // committed.
          if (state.role.kind === "leader")
            Object.assign(state, { commitIndex: state.log.lastIndex });
          const isApplied = applyCommitted(...parts);
          Object.assign(state, { commitIndex: commit });
          return isApplied;
        };
      }),
      "I21",
    );
    expect(found.length).toBeGreaterThan(0);
    expect(["I21", "I5", "crash"]).toContain(must(found[0], "one").invariant);
  });

  test("damage that is repaired without being reported (I22)", () => {
    const corruptionPrevented: Tamper = (world) => {
      for (const { disk } of world.servers) disk.overwrite = () => {};
    };
    const seedsWithBitRot = Array.from({ length: 200 }, (_, at) => at + 1)
      .filter((seed) => drawPlan(seed).faultRates["bit-rot"] > 1)
      .slice(0, 8);
    const isDetected = (seed: number) =>
      runSeed(seed, { observe: corruptionPrevented }).failure?.invariant === "I22";
    expect(seedsWithBitRot.some(isDetected)).toBe(true);
  });

  test("a vote that is forgotten on restart (the server's own assertions)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        Object.assign(replica.state, { votedFor: null });
      }),
      "crash",
      40,
    );
    expect(invariantsOf(found)).toContain("crash");
  });

  test("servers that never start an election (L1)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        Object.defineProperty(replica.state, "electionDeadline", {
          get: () => millis(Number.POSITIVE_INFINITY),
          set: () => {},
        });
      }),
      null,
      2,
    );
    expect(invariantsOf(found)).toEqual(["L1", "L1"]);
  });

  test("followers that never confirm a read, although clients can use the leader (L2)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        const { clientService, state } = replica;
        const confirm = clientService.onReadsConfirmed.bind(clientService);
        clientService.onReadsConfirmed = (reads) => {
          if (state.role.kind === "leader") confirm(reads);
        };
      }),
      "L2",
      3,
    );
    expect(found.map(({ description }) => description).join()).toContain("got no read index");
  });

  /** Returns true if one of the first short runs whose plan fits violates the invariant. */
  function isDetected(invariant: string, fits, observe: Tamper, steps = 600): boolean {
    const without = new Set(faultKinds.filter((kind) => kind !== "membership"));
    return Array.from({ length: 400 }, (_, at) => at + 1)
      .filter((seed) => fits(drawPlan(seed)))
      .slice(0, 12)
      .some((seed) => runSeed(seed, { steps, without, observe }).failure?.invariant === invariant);
  }

  /** Stops the leader's timer once `hasSecondLife` is true. */
  const withoutTimer = (hasSecondLife: (replica: Replica, terms: number) => boolean): Tamper =>
    withEveryReplica((replica, server) => {
      const terms = new Set<number>();
      const afterStep = () => {
        if (replica.state.role.kind === "leader") terms.add(replica.state.term);
        if (hasSecondLife(replica, terms.size)) replica.machine.timer.dueAt = () => noDeadline;
      };
      server.hooks.push({ afterStep });
    });

  test("a timer that does not run if a server leads again (L6)", () => {
    const tamper = withoutTimer((_, terms) => terms > 1);
    expect(isDetected("L6", (plan) => plan.checksTimers && plan.servers > 1, tamper)).toBe(true);
  });

  test("a timer that does not run after a server has installed a snapshot (L6)", () => {
    const tamper = withoutTimer(({ counters }) => counters.get("snapshots-log-discarded") > 0);
    const fits = ({ checksTimers, servers, snapshots }) =>
      checksTimers && servers > 2 && snapshots.costRule === null && snapshots.everyEntries < 25;
    expect(isDetected("L6", fits, tamper)).toBe(true);
  });

  test("a wiped first node that ignores its rejection (I32)", () => {
    const ignores = spyOn(RejectionMonitor.prototype, "onRejection").mockImplementation(() => {});
    try {
      // Every fourth seed changes its members at random from the start, and grows more slowly.
      const fits = ({ growsFromOne, seed }) => growsFromOne && seed % 4 !== 0;
      expect(isDetected("I32", fits, () => {}, steps)).toBe(true);
    } finally {
      ignores.mockRestore();
    }
  });

  test("a missing response (L2)", () => {
    const found = failures(
      withEveryReplica((replica) => {
        const service = replica.clientService;
        const answer = service.answer.bind(service);
        let count = 0;
        service.answer = (origin, outcome) => {
          count += 1;
          if (outcome.kind !== "replied" || count < 30) answer(origin, outcome);
        };
      }),
      "L2",
      3,
    );
    expect(invariantsOf(found)).toContain("L2");
  });
});

test("a failing run is shrunk to fewer steps and only the faults that it needs", () => {
  const tamper = withEveryReplica((replica) => {
    replica.persister.durabilityGate.holdBack = (messages) => messages;
  });
  const first = runSeed(2, { observe: tamper });
  const failure = must(first.failure, "it fails");
  const smallest = shrink(2, { failure, steps: first.plan.steps }, { observe: tamper });
  expect(smallest.steps).toBeLessThanOrEqual(failure.step + 1);
  expect(smallest.kinds).toEqual([]);
  const again = runSeed(2, { observe: tamper, steps: smallest.steps, without: smallest.without });
  expect(again.failure?.invariant).toBe(smallest.failure.invariant);
});

test("a cluster without faults stays idle", () => {
  const without = new Set(faultKinds);
  const { failure, coverage } = runSeed(4, { steps, without });
  expect(failure).toBeNull();
  expect(coverage.get("power-cuts") + coverage.get("partitions") + coverage.get("duplicated")).toBe(
    0,
  );
});

test("an idle server may delay removing an obsolete snapshot, but must remove it eventually (L4)", () => {
  const options = { steps: 300, without: new Set(faultKinds) };
  const checkedAt = runSeed(4, options).simulatedMs;
  const failureWithSnapshot = (keptMs: number): string | undefined => {
    const tamper: Tamper = ({ servers: [server], cluster: { clock } }) => {
      const { id, disk } = must(server, "a cluster has servers");
      for (const index of [1, 2]) {
        const name = snapshotName(id, { last: { index }, extension: "snapshot" });
        clock.scheduleAt(millis(checkedAt - 1), () => disk.create(name, new Uint8Array(0)));
        clock.scheduleAt(millis(checkedAt + keptMs), () => disk.remove(name));
      }
    };
    return runSeed(4, { ...options, observe: tamper }).failure?.description;
  };
  expect(failureWithSnapshot(fetchTiming.keepAfterRequestMs)).toBeUndefined();
  expect(failureWithSnapshot(60_000)).toContain("obsolete snapshots");
});
