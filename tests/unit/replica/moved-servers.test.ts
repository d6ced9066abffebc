/**
 * Tests servers that restart at a different address, as containers do. The new addresses are only
 * available from command-line flags and host names.
 */

import { describe, expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import { type NodeId, nodeId } from "../../../src/base/ids.ts";
import { firstLevel } from "../../../src/machine/feature-level.ts";
import { adminRequestSchema } from "../../../src/protocol/admin-messages.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { fromClient } from "../../support/harness/lone-replica.ts";

const leaderWithinMs = 10_000;
const ids = [1, 2, 3].map(nodeId);

/** Returns the address of server `id` after it has moved `generation` times. */
const addressAt = (generation: number, id: NodeId): Address => ({
  host: `10.0.${generation}.${id}`,
  port: 7101,
});

const flagsAt = (generation: number) => ({
  addresses: new Map(ids.map((id) => [id, addressAt(generation, id)])),
});

const isWorking = ({ replica }: SimServer): boolean =>
  replica !== null &&
  replica.state.role.kind === "leader" &&
  replica.state.commitIndex === replica.state.log.lastIndex;

/** Waits for a leader that has committed everything in its log, and returns it. */
function workingLeader(cluster: SimCluster): SimServer {
  const found = (): SimServer | undefined => [...cluster.servers.values()].find(isWorking);
  cluster.runUntil(() => found() !== undefined, leaderWithinMs);
  return must(found(), `there is a leader within ${leaderWithinMs} ms`);
}

/** Waits until every server has applied the leader's whole log. */
function expectAllToFollow(cluster: SimCluster): void {
  const { state } = must(workingLeader(cluster).replica, "the leader is running");
  const follows = ({ replica }: SimServer): boolean =>
    replica !== null && replica.applied >= state.log.lastIndex;
  expect(cluster.runUntil(() => [...cluster.servers.values()].every(follows), 5000)).toBe(true);
}

/**
 * Sends `change` to the leader repeatedly, until the leader's log contains a newer configuration.
 */
function changeMembers(cluster: SimCluster, change: ConfigurationChange): void {
  const { state } = must(workingLeader(cluster).replica, "the leader is running");
  const { configurationIndex } = state.membership;
  const isChanged = (): boolean => state.membership.configurationIndex > configurationIndex;
  for (let attempt = 0; attempt < 50 && !isChanged(); attempt++) {
    const command = { kind: "change", changes: [change], expectedVersion: configurationIndex };
    const body = adminRequestSchema.encode({ id: 1, command: command as never });
    const from = { host: "10.0.0.99", port: 30_000 };
    workingLeader(cluster).push(fromClient("admin-request", body, { from }));
    cluster.runUntil(isChanged, 50);
  }
  expect(isChanged()).toBe(true);
  expectAllToFollow(cluster);
}

/**
 * These tests add learners that never run. That requires feature level 1, because at higher levels
 * the leader waits for a new member to respond.
 */
const settings = { supportedLevel: firstLevel };

const learner = (id: number): ConfigurationChange => ({
  kind: "add",
  member: { id: nodeId(id), incarnation: 5, address: addressAt(0, nodeId(id)) },
});

function restartAt(server: SimServer, flags: Parameters<SimServer["changeAddresses"]>[0]): void {
  server.kill();
  server.changeAddresses(flags);
  server.start();
}

function startedAt(generation: number): SimCluster {
  const cluster = new SimCluster({ seed: 1, servers: 3, host: "10.0.0.1", settings });
  for (const server of cluster.servers.values()) server.changeAddresses(flagsAt(generation));
  cluster.start();
  return cluster;
}

test("servers that use host names can move one at a time or all at once, with only their DNS records updated", () => {
  const cluster = new SimCluster({ seed: 2, servers: 3, settings });
  const names = new Map<string, string>();
  const move = (id: NodeId, generation: number): unknown =>
    names.set(`db-${id}`, addressAt(generation, id).host);
  const resolveHost = (host: string): readonly string[] => [names.get(host) ?? host];
  /** Each server has host names for its peers, but a numeric listen address for itself. */
  const flagsOf = (own: NodeId, generation: number) => ({
    resolveHost,
    addresses: new Map(
      ids.map((id) => [
        id,
        id === own ? addressAt(generation, id) : { host: `db-${id}`, port: 7101 },
      ]),
    ),
  });
  for (const id of ids) move(id, 0);
  for (const server of cluster.servers.values()) server.changeAddresses(flagsOf(server.id, 0));
  cluster.start();
  changeMembers(cluster, learner(4));
  changeMembers(cluster, { kind: "remove", id: nodeId(4) });
  for (const id of ids) {
    move(id, 1);
    restartAt(cluster.server(id), flagsOf(id, 1));
    expectAllToFollow(cluster);
  }
  for (const id of ids) cluster.server(id).kill();
  for (const id of ids) {
    move(id, 2);
    cluster.server(id).changeAddresses(flagsOf(id, 2));
  }
  for (const id of ids) cluster.server(id).start();
  expectAllToFollow(cluster);
});

describe("if the addresses in the log are out of date,", () => {
  test("the servers elect a leader after they are all restarted with the correct flags", () => {
    const cluster = startedAt(0);
    changeMembers(cluster, learner(4));
    for (const server of cluster.servers.values()) server.kill();
    for (const server of cluster.servers.values()) {
      server.changeAddresses(flagsAt(1));
      server.start();
    }
    workingLeader(cluster);
    const events = [...cluster.servers.values()].flatMap((server) => server.events);
    // Accept any node number, because the elections determine which server looks for which.
    expect(events.map(({ text }) => text).join("\n")).toMatch(
      /is trying several addresses for n(\d): 10\.0\.0\.\1:7101, 10\.0\.1\.\1:7101/,
    );
  });

  test("the servers find each other at the addresses given with --join", () => {
    const cluster = startedAt(0);
    changeMembers(cluster, learner(4));
    for (const server of cluster.servers.values()) server.kill();
    for (const server of cluster.servers.values()) {
      const own = new Map([[server.id, addressAt(1, server.id)]]);
      const joinAddresses = ids.map((id) => addressAt(1, id));
      server.changeAddresses({ addresses: own, joinAddresses });
      server.start();
    }
    workingLeader(cluster);
  });
});

test("the other servers learn a moved server's new address from its datagrams", () => {
  const cluster = new SimCluster({ seed: 3, servers: 3, host: "10.0.0.1", settings });
  for (const server of cluster.servers.values()) server.changeAddresses(flagsAt(0));
  cluster.start();
  const leader = workingLeader(cluster);
  const [moved] = [...cluster.servers.values()].filter((server) => server !== leader);
  const { id } = must(moved, "a follower");
  restartAt(must(moved, "a follower"), {
    addresses: new Map(flagsAt(0).addresses).set(id, addressAt(1, id)),
  });
  expectAllToFollow(cluster);
});

test("every server reports another server's advertised client address for as long as it is in use", () => {
  const cluster = new SimCluster({ seed: 7, servers: 3, settings });
  const clientAddress = { host: "db.example.org", port: 17_101 };
  cluster.server(1).changeAddresses({ ...flagsAt(0), clientAddress });
  for (const id of [2, 3]) cluster.server(id).changeAddresses(flagsAt(0));
  cluster.start();
  const isKnownTo = ({ replica }: SimServer): boolean =>
    replica?.describe().includes('(1 "db.example.org:17101")') === true;
  const servers = [...cluster.servers.values()];
  cluster.clock.advance(5000);
  expect(servers.every(isKnownTo)).toBe(true);
  restartAt(cluster.server(1), { ...flagsAt(0), clientAddress: null });
  cluster.clock.advance(15_000);
  expect(servers.some(isKnownTo)).toBe(false);
});
