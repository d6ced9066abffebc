/**
 * Tests the exact cost of operations in a healthy cluster: how long they take and which datagrams
 * the servers send. Other tests would not notice a lost notification or an early return, because a
 * later retry makes up for it.
 *
 * The tests at the end count the steps that each process performs for a single call.
 */

import { beforeEach, describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { parseStoreStatus } from "../../../src/client/status/node-status.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import {
  membersRequestId,
  statusRequestSchema,
  statusResponseSchema,
} from "../../../src/protocol/status-messages.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import { snapshotLimits } from "../../../src/replica/snapshots/snapshot-file.ts";
import { CountedCluster } from "../../support/harness/counted-cluster.ts";
import { fromClient } from "../../support/harness/lone-replica.ts";
import {
  chunkBytes,
  commit,
  commitMs,
  damage,
  get,
  heartbeatMs,
  networkMs,
  put,
  SteadyCluster,
  syncMs,
} from "../../support/harness/steady-cluster.ts";
import { sampled } from "../../support/harness/sweep.ts";

type Cost = {
  readonly what: string;
  readonly start: (steady: SteadyCluster) => () => boolean;
  readonly ms: number;
  readonly datagrams: readonly string[];
};

/** Opening a channel takes two round trips. */
const handshakeMs = 4 * networkMs;

/** The costs for a client that already has a session and an open channel to the leader. */
const requestCosts: readonly Cost[] = [
  {
    what: "a write takes a round trip to the leader, one to the followers, and a sync",
    start: (steady) => steady.request(put(10)),
    ...{ ms: 2 * networkMs + commitMs, datagrams: [...commit, "1 response-batch"] },
  },
  {
    what: "a write that spans several datagrams takes no longer",
    start: (steady) => steady.request(put(5000)),
    ms: 2 * networkMs + commitMs,
    datagrams: [...commit, "1 response-batch"],
  },
  {
    what: "a linearizable read takes a round trip to the leader, and one to the followers",
    start: (steady) => steady.request(get),
    ...{ ms: 4 * networkMs, datagrams: ["1 response-batch"] },
  },
];

/** The seeds are chosen so that the client contacts the leader first. */
const clusters = [
  { name: "a new cluster", rounds: 0, seed: 2 },
  { name: "a cluster after faults", rounds: 3, seed: 24 },
];

describe.each(sampled(clusters, 2))("in $name", ({ rounds, seed }) => {
  let steady: SteadyCluster;
  /** The cost of the client's first write, which also registers its session. */
  let firstWrite: ReturnType<SteadyCluster["costOf"]>;

  beforeEach(() => {
    steady = new SteadyCluster(seed);
    for (let round = 0; round < rounds; round++) steady.disturb(round);
    steady.replaceClient();
    // Wait for the old client's watchers to expire, because servers send them events until then.
    steady.cluster.clock.advance(watcherLimits.expiryMs);
    firstWrite = steady.costOf(() => steady.request(put(10)));
  });

  test("idle servers send only heartbeats, link probes, store hashes and clock readings [slow]", () => {
    const seconds = 12;
    const { "level-exchange": clocks, ...others } = steady.sentIn(seconds * 1000);
    // Every 900 ms, the leader queries the two followers, and both respond.
    expect([4 * 13, 4 * 14]).toContain(clocks);
    expect(others).toEqual({
      heartbeat: (2 * seconds * 1000) / heartbeatMs,
      "heartbeat-response": (2 * seconds * 1000) / heartbeatMs,
      // Each of the three servers probes the other two, and each probe gets a response.
      "link-probe": 3 * 2 * 2 * seconds,
      "store-hash": 2 * seconds,
    });
  });

  test("the first write also registers a session", () => {
    expect(firstWrite).toEqual({
      ms: handshakeMs + 2 * (2 * networkMs + commitMs),
      datagrams: ["4 append-request", "4 append-response", "2 response-batch"].sort(),
    });
  });

  test.each([...requestCosts])("$what", ({ start, ms, datagrams }) => {
    expect(steady.costOf(() => start(steady))).toEqual({ ms, datagrams: [...datagrams].sort() });
  });

  function transferLeadership() {
    const { leader } = steady;
    return steady.costOf(() => {
      leader.push({ kind: "transfer-leadership", target: null });
      return () => steady.cluster.leaders().some((one) => one !== leader);
    });
  }

  test("a leadership transfer takes one message to the successor plus an election with two syncs", () => {
    const cost = transferLeadership();
    const election = ["2 vote-request", "2 vote-response"];
    expect(cost).toEqual({
      ms: 3 * networkMs + 2 * syncMs,
      datagrams: ["1 timeout-now", "2 append-request", ...election],
    });
  });

  test("the first write after a leadership transfer is redirected, opens a channel and confirms the new leader", () => {
    transferLeadership();
    expect(steady.costOf(() => steady.request(put(10)))).toEqual({
      ms: 2 * networkMs + handshakeMs + 4 * networkMs + 2 * networkMs + commitMs,
      datagrams: [...commit, "3 response-batch"],
    });
  });

  test("a read from a follower takes one extra round trip, and a stale read takes a single round trip", () => {
    // After the transfer, the client has channels to both the new leader and a follower.
    transferLeadership();
    steady.until(steady.request(put(10)));
    const readIndex = ["1 read-index-request", "1 read-index-response"];
    expect(steady.costOf(() => steady.request(get, { consistency: "anywhere" }))).toEqual({
      ...{ ms: 6 * networkMs, datagrams: [...readIndex, "1 response-batch"] },
    });
    // The follower requests a read index in the background, for later stale reads.
    expect(steady.costOf(() => steady.request(get, { consistency: "stale" }))).toEqual({
      ...{ ms: 2 * networkMs, datagrams: ["1 read-index-request", "1 response-batch"] },
    });
  });

  test("a watcher receives a change no later than the first heartbeat after its commit", () => {
    const watcher = steady.watch();
    const { ms } = steady.costOf(() => {
      const before = watcher.events;
      steady.request(put(10));
      return () => watcher.events > before;
    });
    expect(ms).toBeLessThanOrEqual(networkMs + commitMs + heartbeatMs + 2 * networkMs);
    watcher.close();
  });

  test("a snapshot transfer takes one round trip per window of chunks, plus a sync [slow]", () => {
    const { follower } = steady;
    steady.cutOff(follower);
    steady.write(20, 1000);
    steady.heal();
    steady.until(() => follower.replica?.snapshots.inProgress.receiving !== null);
    const { bytes } = must(steady.leader.replica?.snapshots.current, "it has one").id;
    const chunks = Math.ceil(bytes / chunkBytes);
    expect(chunks).toBeGreaterThan(5);
    const { ms, datagrams } = steady.costOf(() => () => steady.hasCaughtUp(follower));
    expect(ms).toBeLessThanOrEqual(
      (Math.ceil(chunks / snapshotLimits.streamedChunksMax) + 2) * 2 * networkMs + 2 * syncMs,
    );
    // One chunk arrived before the measurement started, but the last chunk is resent until the
    // follower has installed the snapshot.
    expect(datagrams).toContain(`${chunks} snapshot-request`);
  });

  test("a lease expires on time after a leader change, even if nothing is written", () => {
    const expiry = { kind: "ttl", ttlMs: 1000 } as const;
    steady.until(steady.request(putOperation("lease", new Uint8Array(1), { expiry })));
    const { leader, follower } = steady;
    steady.until(() => steady.hasCaughtUp(follower));
    leader.push({ kind: "transfer-leadership", target: null });
    const { keys } = must(follower.replica, "the server runs").machine.store;
    const { ms } = steady.costOf(() => () => !keys.has("lease"));
    // The new leader resumes cluster time from the last heartbeat that it received.
    expect(ms).toBeLessThanOrEqual(expiry.ttlMs + 2 * heartbeatMs + commitMs);
    // This write lets the client discover the new leader.
    steady.write(1);
  });

  test("acquiring a free lock takes one write, and the next waiter gets the lock as soon as the release commits", () => {
    const { cluster } = steady;
    const clients = [cluster.client(), cluster.client()];
    for (const client of clients) steady.until(steady.request(put(10), {}, client));
    // Let the journal sync its trailer first, so that the measured write does not wait for that
    // sync.
    cluster.clock.advance(1000);
    const first = steady.lock(clients[0]!, 1);
    const writeMs = 2 * networkMs + commitMs;
    expect(steady.costOf(() => first.isHeld).ms).toBe(writeMs);
    const second = steady.lock(clients[1]!, 2);
    cluster.clock.advance(1000);
    const { ms } = steady.costOf(() => {
      first.release();
      return second.isHeld;
    });
    expect(ms).toBe(writeMs);
    second.release();
  });

  test("a key with a TTL is deleted one commit after the TTL has elapsed", () => {
    const expiry = { kind: "ttl", ttlMs: 1000 } as const;
    const { keys } = must(steady.leader.replica, "the leader runs").machine.store;
    const { ms } = steady.costOf(() => {
      const isWritten = steady.request(putOperation("lease", new Uint8Array(1), { expiry }));
      return () => isWritten() && !keys.has("lease");
    });
    expect(ms).toBe(networkMs + expiry.ttlMs + commitMs);
  });

  test("changing the voters takes two commits, and adding a learner takes one", () => {
    const { cluster } = steady;
    const added = cluster.server(4);
    const msOf = (change: ConfigurationChange): number => {
      const { adminHandler, state } = must(steady.leader.replica, "the leader runs");
      const { membership } = state;
      const expectedVersion = membership.configurationIndex;
      const command = { kind: "change", changes: [change], expectedVersion } as const;
      // A client first asks for the version. Meanwhile, the leader checks that the voters respond.
      adminHandler.handle(cluster.clock.now(), { ...command, expectedVersion: null });
      steady.leader.push({ kind: "tick" });
      cluster.clock.advance(commitMs);
      const { ms } = steady.costOf(() => {
        const outcome = adminHandler.handle(cluster.clock.now(), command);
        expect(outcome).toEqual({ kind: "pending", reason: "started" });
        steady.leader.push({ kind: "tick" });
        const isCommitted = () => membership.configurationIndex <= state.commitIndex;
        return () => isCommitted() && membership.current.outgoing.length === 0;
      });
      return ms;
    };
    const member = { id: added.id, address: cluster.addressOf(added.id), incarnation: null };
    // Wait until the leader has asked the new node for its feature level, which it does before
    // adding it.
    const { adminHandler } = must(steady.leader.replica, "the leader runs");
    const request = {
      kind: "change",
      changes: [{ kind: "add", member }],
      expectedVersion: null,
    } as const;
    steady.until(
      () => adminHandler.handle(cluster.clock.now(), request).kind === "version-conflict",
    );
    expect(msOf({ kind: "add", member })).toBe(commitMs);
    steady.until(() => steady.hasCaughtUp(added));
    cluster.clock.advance(1000);
    expect(msOf({ kind: "promote", id: added.id })).toBe(2 * commitMs);
    expect(msOf({ kind: "remove", id: added.id })).toBe(2 * commitMs);
  });

  test("repairing a few entries takes one round trip once the channel is open", () => {
    const { follower } = steady;
    steady.until(steady.request(putOperation("damaged", new Uint8Array(10))));
    steady.write(1);
    follower.kill();
    damage(follower, "damaged");
    const cost = steady.costOf(() => {
      follower.start();
      expect(follower.repairer).not.toBeNull();
      return () => follower.replica !== null;
    });
    expect(cost).toEqual({ ms: handshakeMs + 2 * networkMs, datagrams: ["2 repair-response"] });
  });
});

describe("the steps per call", () => {
  /**
   * The client's expected steps. It sends immediately, defers once to deliver the result, and sets
   * no timer.
   */
  const client = { encodings: 1, sends: 1, deferrals: 1 };

  test("an embedded node responds in the event loop iteration in which the call arrives, without encryption", async () => {
    const counted = await CountedCluster.start("embedded");
    expect(counted.stepsOf(put(64))).toEqual({
      client,
      leader: { deferrals: 1, turns: 2, syncs: 1, encodings: 1, sends: 1 },
    });
    expect(counted.stepsOf(get)).toEqual({
      client,
      leader: { deferrals: 1, turns: 1, encodings: 1, sends: 1 },
    });
    expect(counted.stepsOf(put(64 << 10))).toEqual(counted.stepsOf(put(64)));
  });

  test("concurrent calls share one message and one sync", async () => {
    const counted = await CountedCluster.start("embedded");
    expect(counted.stepsOf(...Array.from({ length: 64 }, () => put(64)))).toEqual({
      client: { encodings: 1, sends: 1, deferrals: 2 },
      leader: { deferrals: 1, turns: 2, syncs: 1, encodings: 1, sends: 1 },
    });
  });

  test("on three nodes, a put takes four encrypted datagrams and wakes a follower only once", async () => {
    const counted = await CountedCluster.start("three nodes");
    expect(counted.stepsOf(put(64))).toEqual({
      client: { ...client, encryptions: 1 },
      leader: { deferrals: 3, turns: 3, syncs: 1, encodings: 2, sends: 2, encryptions: 2 },
      follower: { deferrals: 1, turns: 2, syncs: 1, encodings: 1, sends: 1, encryptions: 1 },
    });
    expect(counted.stepsOf(get)).toEqual({
      client: { ...client, encryptions: 1 },
      leader: { deferrals: 2, turns: 2, encodings: 3, sends: 2, encryptions: 3 },
      follower: { deferrals: 1, turns: 1, encodings: 1, sends: 1, encryptions: 1 },
    });
  });

  test("the member list, which clients poll every second, fits in one datagram and needs no stream", async () => {
    const counted = await CountedCluster.start("three nodes");
    const [replica] = counted.replicas;
    const request = fromClient(
      "status-request",
      statusRequestSchema.encode({ id: membersRequestId }),
    );
    const { datagrams } = replica!.handle(counted.clock.now(), [request]);
    const { body } = datagrams.find(({ kind }) => kind === "status-response")!;
    expect(body.length).toBeLessThan(300);
    const { text } = statusResponseSchema.decode(body)!;
    const full = parseStoreStatus(replica!.describe());
    expect(parseStoreStatus(text)).toEqual({ ...full, replyBytesMax: 64 << 20 });
    expect(parseStoreStatus(text)?.addresses).toHaveLength(3);
  });
});
