/**
 * Tests which server expires leases, and when. A leader that was suspended must not expire them
 * (P30).
 */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { addMs, logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Operation, StoreCommand } from "../../../src/operations/command.ts";
import { decodeCommand } from "../../../src/operations/encoding.ts";
import type { ClientRequest } from "../../../src/operations/messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import { clockEntryIntervalMs } from "../../../src/store/machine.ts";
import {
  LoneReplica,
  type ReplicaOutput,
  writeRequest,
} from "../../support/harness/lone-replica.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const stepMs = 50;

const request = (sequence: number, operation: Operation): ClientRequest =>
  writeRequest(sequence, {
    ...{ kind: "request", session: 2, sequence, acknowledged: 1 },
    operation,
  });

const putFor = (sequence: number, ttlMs: number): ClientRequest =>
  request(sequence, {
    ...{ kind: "put", key: "k", value: encodeUtf8("v"), condition: { kind: "always" } },
    expiry: { kind: "ttl", ttlMs },
  });

const accepted = (replica: LoneReplica): Message => ({
  ...{ kind: "append-response", from: two, to: one, term: replica.replica.state.term },
  answer: { kind: "accepted", index: replica.replica.state.log.lastIndex },
});

const heartbeatResponse = ({ replica }: LoneReplica): Message => {
  const { role, log } = replica.state;
  const round = role.kind === "leader" ? role.round : 0;
  const common = { kind: "heartbeat-response", from: two, to: one } as const;
  return { ...common, term: replica.state.term, round, matchIndex: log.lastIndex };
};

/** Makes all entries durable on this replica and on n2, which commits them. */
function commitAll(replica: LoneReplica): ReplicaOutput {
  replica.finishSyncs();
  return replica.receive(accepted(replica));
}

/**
 * Advances time by `ms` in steps that are shorter than a heartbeat interval. After each step, n2
 * responds.
 */
function pass(replica: LoneReplica, ms: number): void {
  for (let passed = 0; passed < ms; passed += stepMs) {
    replica.wait(Math.min(stepMs, ms - passed));
    replica.receive(heartbeatResponse(replica));
  }
}

/**
 * Returns the leader of a three-server cluster that has applied a session (index 2) and a key with
 * a TTL of 500 ms (index 3).
 */
function leaderWithLease(): LoneReplica {
  const replica = new LoneReplica();
  replica.winElection();
  replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
  replica.request(putFor(1, 500));
  commitAll(replica);
  expect([...replica.replica.machine.store.leases.byId.keys()]).toEqual([3]);
  return replica;
}

const commandAt = ({ replica }: LoneReplica, index: number): StoreCommand | null => {
  const entry = replica.state.log.entryAt(logIndex(index));
  return entry.kind === "command" ? decodeCommand(entry.body) : null;
};

describe("a leader", () => {
  test("appends an expiry entry once a lease's TTL has passed, and not before", () => {
    const replica = leaderWithLease();
    pass(replica, 450);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
    // Heartbeats are 60 ms apart, so the next turn is due no later than the deadline.
    replica.wait(10);
    expect(Number(replica.last?.wakeAt)).toBeLessThanOrEqual(1200 + 500);
    pass(replica, 40);
    expect(commandAt(replica, 4)).toEqual({ kind: "expire", leases: [3] });
    expect(replica.replica.machine.store.keys.has("k")).toBe(true);
    commitAll(replica);
    expect(replica.replica.machine.store.keys.has("k")).toBe(false);
  });

  test("schedules a turn at the lease's deadline if that comes before the next heartbeat", () => {
    const replica = leaderWithLease();
    pass(replica, 490);
    const { role } = replica.replica.state;
    if (role.kind !== "leader") throw new Error("it leads");
    expect(Number(replica.last?.wakeAt) - Number(replica.replica.state.now)).toBe(
      500 - role.clusterTime,
    );
  });

  test("sends an expiry entry in the turn that appends it", () => {
    const replica = leaderWithLease();
    pass(replica, 490);
    const sent = replica.wait(10).messages.flatMap((one) => ("entries" in one ? one.entries : []));
    expect(sent.map(({ index }) => index)).toContain(logIndex(4));
  });

  test("has at most one expiry entry in flight", () => {
    const replica = leaderWithLease();
    pass(replica, 800);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(4));
    commitAll(replica);
    pass(replica, 800);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(4));
  });

  test("keeps a lease whose keep-alive precedes the expiry in the log, even if the keep-alive was uncommitted when the expiry was proposed", () => {
    const replica = leaderWithLease();
    pass(replica, 490);
    replica.request(request(2, { kind: "lease-keep-alive", lease: 3 }));
    pass(replica, 50);
    expect(commandAt(replica, 5)).toEqual({ kind: "expire", leases: [3] });
    commitAll(replica);
    expect(replica.replica.applied).toBe(logIndex(5));
    expect(replica.replica.machine.store.keys.has("k")).toBe(true);
  });

  test("that was suspended loses its quorum and does not expire any leases", () => {
    const replica = leaderWithLease();
    replica.wait(60_000);
    expect(replica.replica.state.role.kind).toBe("follower");
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
  });

  test("that was suspended steps down before it expires a lease that falls due in the same turn", () => {
    const replica = leaderWithLease();
    pass(replica, 490);
    const { state } = replica.replica;
    // Proposing the write advances the cluster time past the lease's deadline.
    const write = replica.fromClient(request(2, { kind: "noop" }));
    replica.replica.handle(addMs(state.now, 60_000), [write]);
    expect(state.role.kind).toBe("follower");
    expect(commandAt(replica, state.log.lastIndex)?.kind).toBe("request");
  });

  test("whose clock jumps forward does not shorten leases by the size of the jump", () => {
    const replica = leaderWithLease();
    // The response from n2 arrives in the same batch, so the replica remains the leader.
    replica.wait(500);
    replica.receive(heartbeatResponse(replica));
    expect(replica.replica.state.role.kind).toBe("leader");
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
    // A jump counts as at most two heartbeat intervals, so the rest of the 500 ms TTL remains.
    pass(replica, 350);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
    pass(replica, 50);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(4));
  });

  test("whose disk stalls does not expire any leases", () => {
    const replica = leaderWithLease();
    // This entry's fsync never completes, although n2 stores the entry and time keeps passing.
    replica.request(request(2, { kind: "noop" }));
    replica.receive(accepted(replica));
    expect(replica.syncsInFlight).toBe(1);
    pass(replica, 450);
    replica.request(request(3, { kind: "lease-keep-alive", lease: 3 }));
    replica.receive(accepted(replica));
    pass(replica, 2000);
    expect(replica.replica.state.role.kind).toBe("follower");
    const { log } = replica.replica.state;
    const last = commandAt(replica, log.lastIndex);
    // Any expiry that was proposed before the leader stepped down follows the keep-alive in the
    // log.
    expect(last?.kind === "expire" || last?.kind === "request").toBe(true);
    expect(replica.replica.machine.store.leases.byId.size).toBe(1);
  });

  test("that is newly elected does not expire leases until it has applied the entries from earlier terms", () => {
    const replica = leaderWithLease();
    pass(replica, 400);
    replica.request(request(2, { kind: "lease-keep-alive", lease: 3 }));
    replica.finishSyncs();
    // The replica loses its leadership before the keep-alive is committed, and wins the next
    // election.
    replica.wait(700);
    replica.winElection();
    pass(replica, 200);
    expect(replica.replica.state.commitIndex).toBe(logIndex(3));
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(5));
    commitAll(replica);
    pass(replica, 50);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(5));
    expect(replica.replica.machine.store.leases.byId.size).toBe(1);
  });

  test("appends empty expiry entries while leases exist and no client is writing [slow]", () => {
    const replica = new LoneReplica();
    replica.winElection();
    replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
    replica.request(putFor(1, 3_600_000));
    commitAll(replica);
    pass(replica, clockEntryIntervalMs - stepMs);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
    pass(replica, stepMs);
    expect(commandAt(replica, 4)).toEqual({ kind: "expire", leases: [] });
    commitAll(replica);
    pass(replica, clockEntryIntervalMs - 2 * stepMs);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(4));
  });
});

test("a client cannot propose an expiry", () => {
  const replica = leaderWithLease();
  const { responses } = replica.request(writeRequest(9, { kind: "expire", leases: [3] }));
  expect(responses).toEqual([{ id: 9, outcome: { kind: "refused", reason: "malformed" } }]);
  expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
});

test("a follower never expires leases", () => {
  const replica = leaderWithLease();
  const { state } = replica.replica;
  const newer = term(state.term + 1);
  const heartbeat = {
    kind: "heartbeat",
    clusterTime: millis(0),
    from: two,
    to: one,
    term: newer,
    round: 1,
  } as const;
  for (let at = 0; at < 40; at++) {
    replica.wait(stepMs);
    replica.receive({ ...heartbeat, commitIndex: logIndex(3) });
    replica.finishSyncs();
  }
  expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
  expect(replica.replica.machine.store.keys.has("k")).toBe(true);
});

test("a list of leases includes the leader's current cluster time", () => {
  const replica = leaderWithLease();
  pass(replica, 300);
  const operation = { kind: "leases", after: 0, limit: 10 } as const;
  replica.request({ id: 5, body: { kind: "read", operation, consistency: "linearizable" } });
  const { responses } = replica.receive(heartbeatResponse(replica));
  expect(responses).toMatchObject([
    {
      id: 5,
      outcome: { reply: { kind: "leases-listed", now: 300, items: [{ lease: 3, deadline: 500 }] } },
    },
  ]);
});
