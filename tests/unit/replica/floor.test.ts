/**
 * Tests how a cluster of an earlier release reaches the floor and the previous release's level. A
 * simulated server that supports fewer levels stands for an earlier release.
 */
import { describe, expect, test } from "bun:test";
import { featureLevel, noStore } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { findDueUpgrade } from "../../../src/diagnostics/cluster-level.ts";
import { readinessProblem } from "../../../src/diagnostics/health-checks.ts";
import {
  floorLevel,
  latestLevel,
  previousReleaseLevel,
} from "../../../src/machine/feature-level.ts";
import { cachesPrefix } from "../../../src/operations/cache-keys.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { DropRule } from "../../../src/simulator/network.ts";

const all = [1, 2, 3];
const allAtPreviousLevel = all.map(() => previousReleaseLevel);
const put = (key: string, bytes = 1) => putOperation(key, new Uint8Array(bytes));
const dropsLevels: DropRule = (_, kind) => kind === "level-exchange";

/** Three servers of the release with `level`, of which n1 leads, and a client with a session. */
class OldCluster {
  readonly simulated = new SimCluster({ seed: 1, servers: 3 });
  readonly client = this.simulated.client();

  constructor(level: number) {
    for (const id of all) this.server(id).changeRelease(featureLevel(level));
    this.simulated.start();
    expect(this.call(put("old"))).toBe("written");
    this.makeLeader(1);
  }

  server(id: number) {
    return this.simulated.server(id);
  }

  get leader(): number | undefined {
    return this.simulated.leadersByTerm()[0]?.id;
  }

  advance(ms: number): void {
    this.simulated.clock.advance(ms);
  }

  makeLeader(id: number): void {
    this.simulated.leaders()[0]!.push({ kind: "transfer-leadership", target: this.server(id).id });
    this.advance(500);
  }

  /** Restarts the servers together, with the release that supports `level`. */
  install(level: number, ids: readonly number[], { waitMs = 4000 } = {}): void {
    for (const server of ids.map((id) => this.server(id))) {
      if (server.isRunning) server.kill();
      server.changeRelease(featureLevel(level));
    }
    for (const id of ids) this.server(id).start();
    this.advance(waitMs);
  }

  /** Returns the kind of the reply, or null if none arrives in time. */
  call(operation, ms = 10_000): string | null {
    const request = this.client.submit(operation);
    this.simulated.runUntil(() => request.result !== null, ms);
    return request.result?.reply?.kind ?? null;
  }

  levels(ids = all): readonly (number | undefined)[] {
    return ids.map((id) => this.server(id).replica?.applier.level);
  }

  status(id: number) {
    return parseNodeStatus(this.server(id).replica!.describe())!;
  }

  upgrade() {
    const { replica, localClock } = this.server(this.leader!);
    for (let attempt = 0; attempt < 3; attempt++) {
      replica!.adminHandler.handle(localClock.now(), { kind: "upgrade", level: latestLevel });
      this.advance(200);
    }
  }
}

test("a leader of the previous release reaches the floor, so a new follower need not lead", () => {
  const cluster = new OldCluster(4);
  cluster.server(3).kill();
  cluster.install(previousReleaseLevel, [1, 2]);
  cluster.makeLeader(1);
  cluster.install(latestLevel, [2]);
  expect([cluster.leader, ...cluster.levels([1, 2])]).toEqual([1, floorLevel, floorLevel]);
  expect(readinessProblem(cluster.status(2), ["leader", "applied"])).toBeNull();
});

test.each([1, 4, 7])("a majority serves a cluster of level %d while a member is down", (level) => {
  const cluster = new OldCluster(level);
  cluster.server(3).kill();
  cluster.install(latestLevel, [1, 2]);
  expect(cluster.call(put("new"))).toBe("written");
  expect(cluster.levels([1, 2])).toEqual([floorLevel, floorLevel]);
  expect(findDueUpgrade([1, 2].map((id) => cluster.status(id)))).toBeNull();

  cluster.install(latestLevel, [3]);
  expect(cluster.levels()).toEqual(allAtPreviousLevel);
});

describe("the raise to the floor is not refused", () => {
  test("for a store that is over its quota, which then accepts deletes", () => {
    const cluster = new OldCluster(5);
    expect(cluster.call(put("large", 50_000))).toBe("written");
    for (const id of all)
      cluster.server(id).capacity = { memoryBytes: 40_000, diskBytes: 40_000, historyBytes: 1e6 };
    cluster.install(latestLevel, all);
    expect(cluster.levels()).toEqual(allAtPreviousLevel);
    const writes = [put("more"), { kind: "delete", key: "large" }, put("more")];
    expect(writes.map((write) => cluster.call(write))).toEqual([
      "store-full",
      "deleted",
      "written",
    ]);
  });

  test("for keys under a reserved prefix, which hold back only the next level", () => {
    const cluster = new OldCluster(4);
    const key = `${cachesPrefix}mine`;
    cluster.call(put(key));
    cluster.install(latestLevel, all);
    expect([cluster.call(getOperation(key)), ...cluster.levels()]).toEqual(["found", 8, 8, 8]);
    cluster.call({ kind: "delete", key });
    cluster.advance(3000);
    expect(cluster.levels()).toEqual(allAtPreviousLevel);
  });
});

test.each([4, 9, previousReleaseLevel])(
  "a cluster of level %d can be rolled back until it is upgraded",
  (level) => {
    const cluster = new OldCluster(level);
    const dueUpgrade = () => findDueUpgrade(all.map((id) => cluster.status(id)));
    cluster.install(latestLevel, all);
    for (const id of all) cluster.makeLeader(id);
    expect(dueUpgrade()).toBe(
      `the cluster is still at feature level ${previousReleaseLevel} of ${latestLevel}`,
    );

    cluster.install(previousReleaseLevel, [1]);
    expect(dueUpgrade()).toBeNull();
    cluster.install(previousReleaseLevel, [2, 3]);
    expect([cluster.call(put("new")), ...cluster.levels()]).toEqual([
      "written",
      ...allAtPreviousLevel,
    ]);

    cluster.install(latestLevel, all);
    cluster.upgrade();
    expect([dueUpgrade(), ...cluster.levels()]).toEqual([null, ...all.map(() => latestLevel)]);
  },
);

test("an uncommitted end of the log is applied at its old level, also by a member that returns late", () => {
  const cluster = new OldCluster(2);
  const { network } = cluster.simulated;
  expect(cluster.call(put("finds the leader"))).toBe("written");
  cluster.server(3).kill();
  const dropsAnswers: DropRule = (_, kind) => kind === "append-response";
  network.rules.add(dropsAnswers);
  // At level 2, the TTL of a put is a lease, whose ID is the index of the entry.
  const expiring = { ...put("tail"), expiry: { kind: "ttl", ttlMs: 3_600_000 } };
  expect(cluster.call(expiring, 200)).toBeNull();
  const { lastIndex } = cluster.server(2).replica!.state.log;
  network.rules.delete(dropsAnswers);
  cluster.install(latestLevel, [1, 2]);
  cluster.install(latestLevel, [3]);
  const leases = all.map((id) => cluster.server(id).replica!.machine.store.keys.get("tail")?.lease);
  expect(leases).toEqual([lastIndex, lastIndex, lastIndex]);
  expect(cluster.levels()).toEqual(allAtPreviousLevel);
});

test("a new leader is not ready, and answers no call, until it has the floor and a store ID", () => {
  const cluster = new OldCluster(2);
  const { network } = cluster.simulated;
  network.rules.add(dropsLevels);
  cluster.install(latestLevel, all);
  expect(readinessProblem(cluster.status(cluster.leader!), ["leader"])).toContain("feature level");
  expect(cluster.call(getOperation("old"), 2000)).toBeNull();

  const leader = cluster.server(cluster.leader!);
  const idsAtAnswers = new Set<number>();
  leader.hooks.push({
    onSend: (datagrams) => {
      if (datagrams.some(({ kind }) => kind === "response-batch"))
        idsAtAnswers.add(leader.replica!.machine.store.identity.id);
    },
  });
  network.rules.delete(dropsLevels);
  expect(cluster.call(getOperation("old"))).toBe("found");
  expect(idsAtAnswers.has(noStore)).toBe(false);
});

test("a new leader waits for a majority that supports the floor, and does not count a dead member", () => {
  const cluster = new OldCluster(7);
  cluster.install(floorLevel, [3]);
  cluster.install(latestLevel, [2]);
  cluster.server(3).kill();
  cluster.advance(5000);
  cluster.makeLeader(2);
  expect([cluster.call(put("new")), ...cluster.levels([1, 2])]).toEqual([null, 7, 7]);
  cluster.install(latestLevel, [1]);
  expect([cluster.call(put("new")), ...cluster.levels([1, 2])]).toEqual(["written", 8, 8]);
});
