/**
 * Tests that a removed server reports its removal, stops serving its outdated data, and redirects
 * clients to the remaining members.
 */
import { expect, spyOn, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { readinessProblem } from "../../../src/diagnostics/health-checks.ts";
import { getOperation, putOperation, storeLimits } from "../../../src/operations/command.ts";
import { backupRequestSchema } from "../../../src/protocol/backup-messages.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { levelMessageSchema, linkProbeSchema } from "../../../src/protocol/peer-messages.ts";
import { SimClient } from "../../../src/simulator/client.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import {
  addressOf,
  fromClient,
  fromNode,
  incarnationOf,
  LoneReplica,
} from "../../support/harness/lone-replica.ts";

function start() {
  const cluster = new SimCluster({ seed: 4, servers: 3, spares: 1 });
  cluster.start();
  const writer = cluster.client();
  const resultOf = (request) => {
    cluster.runUntil(() => request.result !== null, 20_000);
    return request.result;
  };
  const write = (text: string) =>
    expect(resultOf(writer.submit(putOperation("k", encodeUtf8(text)))).kind).toBe("committed");
  write("old");
  const [leader] = cluster.leaders();
  const follower = cluster.server((leader.id % 3) + 1);
  function change(one): void {
    const isDone = () => {
      const [server] = cluster.leaders();
      if (server === undefined) return false;
      const { adminHandler, state } = server.replica;
      const expectedVersion = state.membership.configurationIndex;
      const command = { kind: "change", changes: [one], expectedVersion };
      return adminHandler.handle(cluster.clock.now(), command).kind === "done";
    };
    expect(cluster.runUntil(isDone, 10_000)).toBe(true);
  }
  const add = ({ id, replica }, incarnation = replica.memberInfo(id)?.incarnation ?? null) =>
    change({ kind: "add", member: { id, address: cluster.addressOf(id), incarnation } });
  /** Returns a client that only knows this server's address. */
  const clientOf = ({ id, replica }) =>
    new SimClient({
      clock: cluster.clock,
      network: cluster.network,
      random: cluster.random,
      address: { host: "127.0.0.1", port: 30_000 },
      nodes: [{ id, address: cluster.addressOf(id) }],
      cluster: replica.cluster,
      keys: wellKnownKeys,
      datagramBytesMax: 1200,
      storeLimits,
    });
  return { cluster, leader, follower, resultOf, write, change, add, clientOf };
}

const statusOf = ({ replica }) => parseNodeStatus(replica.describe())!;
const warningsOf = ({ events }) => events.filter(({ code }) => code === "node-removed");

test.each(["follower", "leader", "follower that was down", "follower that restarts"])(
  "a removed %s reports its removal and redirects a client's read to a member",
  (who) => {
    const { cluster, leader, follower, resultOf, write, change, clientOf } = start();
    const server = who === "leader" ? leader : follower;
    if (who.endsWith("down")) server.kill();
    change({ kind: "remove", id: server.id });
    write("new");
    if (who.endsWith("restarts")) server.kill();
    if (!server.isRunning) server.start();
    cluster.clock.advance(1200);
    const roles = [...cluster.servers.values()].filter(
      (one) => one.isRunning && statusOf(one).role === "removed",
    );
    expect(roles.map(({ id }) => id)).toEqual([server.id]);
    expect(readinessProblem(statusOf(server), ["leader"])).toBe("it was removed from the cluster");
    const read = clientOf(server).submit(getOperation("k"), { consistency: "stale" });
    expect(decodeUtf8(resultOf(read).reply.value)).toBe("new");
    expect(read.completedAt - read.startedAt).toBeLessThan(300);
    cluster.clock.advance(3000);
    expect(warningsOf(server)).toHaveLength(1);
  },
);

test("a leader that has removed itself names a member to a client that knows no other node", () => {
  const { cluster, leader, resultOf, write, change, clientOf } = start();
  change({ kind: "remove", id: leader.id });
  write("new");
  const read = clientOf(leader).submit(getOperation("k"));
  cluster.clock.advance(10);
  leader.kill();
  expect(decodeUtf8(resultOf(read).reply.value)).toBe("new");
});

test.each(["before", "after"])(
  "a watch that starts %s its server is removed moves to a remaining member",
  (when) => {
    const { cluster, follower, write, change, clientOf } = start();
    const values: string[] = [];
    const onEvents = (events) => values.push(...events.map(({ value }) => decodeUtf8(value)));
    const watch = () => clientOf(follower).watch({ prefix: "k", from: 1 }, { onEvents });
    if (when === "before") watch();
    cluster.clock.advance(100);
    change({ kind: "remove", id: follower.id });
    write("new");
    expect(cluster.runUntil(() => warningsOf(follower).length > 0, 1200)).toBe(true);
    if (when === "after") watch();
    cluster.clock.advance(100);
    expect(values).toEqual(["old", "new"]);
    expect(follower.replica.describe()).toMatch(/\(watchers\s+0\)/);
  },
);

test("a removed server does not serve backup requests", () => {
  const { cluster, follower, change } = start();
  change({ kind: "remove", id: follower.id });
  cluster.clock.advance(1200);
  const onRequest = spyOn(follower.replica.backupServer, "onRequest");
  const query = { kind: "changes", from: 1, to: 5, skip: 0 } as const;
  follower.push(fromClient("backup-request", backupRequestSchema.encode({ id: 1, query })));
  cluster.clock.advance(10);
  expect(onRequest).not.toHaveBeenCalled();
});

test("a server that is added back resumes serving and ignores outdated removal notices", () => {
  const { cluster, leader, follower, change, add } = start();
  const { incarnation } = follower.replica.memberInfo(follower.id);
  change({ kind: "remove", id: follower.id });
  cluster.clock.advance(1200);
  const index = leader.replica.state.commitIndex;
  add(follower, incarnation);
  cluster.clock.advance(1200);
  const notice = fromNode(
    leader.id,
    "level-exchange",
    levelMessageSchema.encode({ kind: "not-a-member", index }),
  );
  notice.datagram.sender.incarnation = leader.replica.memberInfo(leader.id).incarnation;
  follower.push(notice);
  cluster.clock.advance(10);
  expect(statusOf(follower).role).toBe("follower");
});

test("a joining server does not mistake older configurations for its own removal", () => {
  const { cluster, follower, change, add } = start();
  change({ kind: "remove", id: follower.id });
  const spare = cluster.server(4);
  if (!spare.isRunning) spare.start();
  cluster.clock.advance(1200);
  add(spare);
  cluster.clock.advance(3000);
  expect([statusOf(spare).role, warningsOf(spare)]).toEqual(["follower", []]);
});

test.each([1, 3])("the removal of server %i is recognized only once it is committed", (removed) => {
  const lone = new LoneReplica();
  const memberInfo = [1, 2, 3].map((id) => ({
    id,
    address: id === removed ? null : addressOf(id),
    incarnation: incarnationOf(id),
  }));
  const voters = [1, 2, 3].filter((id) => id !== removed);
  const body = { voters, outgoing: [], learners: [], memberInfo };
  const isKnownAt = (commitIndex: number): boolean => {
    const entries = [{ index: 1, term: 1, time: 0, kind: "configuration", body }];
    const previous = { index: 0, term: 0 };
    lone.receive({
      kind: "append-request",
      from: 2,
      to: 1,
      term: 1,
      previous,
      entries,
      commitIndex,
    });
    lone.handle(
      fromNode(3, "link-probe", linkProbeSchema.encode({ kind: "request", sequence: 1 })),
    );
    return removed === 1
      ? statusOf(lone).role === "removed"
      : lone.levelMessages.some(({ kind, to }) => kind === "not-a-member" && to === 3);
  };
  expect([isKnownAt(0), isKnownAt(1)]).toEqual([false, true]);
});

test("a joining server that knows no members yet tells no one that they were removed", () => {
  const lone = new LoneReplica({ joining: true });
  lone.handle(fromNode(3, "link-probe", linkProbeSchema.encode({ kind: "request", sequence: 1 })));
  expect(lone.last.datagrams.map(({ kind }) => kind)).toEqual(["link-probe"]);
});

test.each([
  ["a member probes a stranger again after its removal notice", 3, true],
  ["a server that has always been alone does not trade probes and notices forever", 1, false],
])("%s", (_, peers, probes) => {
  const lone = new LoneReplica({ peers });
  const notice = levelMessageSchema.encode({ kind: "not-a-member", index: 5 });
  lone.handle(fromNode(7, "level-exchange", notice));
  expect(lone.last.datagrams.some(({ kind }) => kind === "link-probe")).toBe(probes);
  expect(statusOf(lone).role).not.toBe("removed");
});
