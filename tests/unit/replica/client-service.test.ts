/** Tests how a replica responds to clients, and how it validates the senders of messages. */

import { describe, expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
  type ReadOperation,
} from "../../../src/operations/command.ts";
import type { ClientRequest } from "../../../src/operations/messages.ts";
import { adminRequestSchema } from "../../../src/protocol/admin-messages.ts";
import type { Role } from "../../../src/protocol/encryption.ts";
import type { Message } from "../../../src/raft/message.ts";
import { requestLimits } from "../../../src/replica/admission/limits.ts";
import type { ReplicaInput } from "../../../src/replica/inputs-and-effects.ts";
import { encodeRequestBatch } from "../../support/harness/batches.ts";
import {
  fromClient,
  LoneReplica,
  type ReplicaOutput,
  writeRequest,
} from "../../support/harness/lone-replica.ts";
import { heartbeat } from "../../support/harness/solo.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];
const key = toBinaryString(encodeUtf8("k"));

const put = (id: number, sequence: number): ClientRequest =>
  writeRequest(id, {
    ...{ kind: "request", session: 2, sequence, acknowledged: 1 },
    operation: putOperation(key, encodeUtf8(`v${sequence}`)),
  });

const get = (id: number, consistency: "linearizable" | "stale"): ClientRequest => ({
  id,
  body: { kind: "read", operation: getOperation(key), consistency },
});

const outcomes = ({ responses }: ReplicaOutput) =>
  responses.map(({ id, outcome }) => [id, outcome.kind]);

const accepted = (from: typeof two, index: number): Message => ({
  ...{ kind: "append-response", from, to: one, term: term(1) },
  answer: { kind: "accepted", index: logIndex(index) },
});

const round = (from: typeof two, number: number): Message => ({
  ...{ kind: "heartbeat-response", from, to: one, term: term(1), round: number },
  matchIndex: logIndex(2),
});

const newestRound = ({ replica }: LoneReplica): number =>
  replica.state.role.kind === "leader" ? replica.state.role.round : -1;

/**
 * Returns the leader of a three-server cluster that has applied two entries: a no-op and a session
 * registration.
 */
function leaderWithSession(): LoneReplica {
  const replica = new LoneReplica();
  replica.winElection();
  replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
  replica.finishSyncs();
  replica.receive(accepted(two, 2));
  expect(replica.replica.applied).toBe(logIndex(2));
  return replica;
}

/** Returns a leader that has applied `operation` as entry 3. */
function leaderAfter(operation: Operation): LoneReplica {
  const replica = leaderWithSession();
  replica.request(
    writeRequest(1, { kind: "request", session: 2, sequence: 1, acknowledged: 1, operation }),
  );
  replica.finishSyncs();
  expect(outcomes(replica.receive(accepted(two, 3)))).toEqual([[1, "replied"]]);
  return replica;
}

const staleRead = (operation: ReadOperation): ClientRequest => ({
  id: 1,
  body: { kind: "read", operation, consistency: "stale" },
});

/** Runs `act` with lower request limits, so that a few requests are enough to reach them. */
function withLimits(limits: { readsMax?: number; readBytesMax?: number }, act: () => void): void {
  const before = { ...requestLimits };
  Object.assign(requestLimits, limits);
  try {
    act();
  } finally {
    Object.assign(requestLimits, before);
  }
}

describe("during a flood of datagrams, a leader", () => {
  test("applies entries in every fourth turn", () => {
    const lone = leaderWithSession();
    lone.request(put(1, 1));
    lone.finishSyncs();
    const { replica } = lone;
    const applied = [1, 2, 3, 4].map(() => {
      replica.handle(replica.state.now, [lone.fromPeer(accepted(two, 3)), { kind: "flooded" }]);
      return replica.applied;
    });
    expect(applied).toEqual([2, 2, 2, 3]);
  });

  test("checks its quorum only after it has read the waiting datagrams", () => {
    const { replica } = leaderWithSession();
    const later = replica.state.now + 1000;
    const { datagrams } = replica.handle(later, [{ kind: "flooded" }]);
    expect(datagrams.map(({ kind }) => kind)).toContain("heartbeat");
    expect(replica.handle(later, []).events.map(({ code }) => code)).toContain("quorum-lost");
  });

  test("does not blame its disk for an fsync whose completion it cannot have seen", () => {
    const lone = leaderWithSession();
    lone.request(put(1, 1));
    const { replica } = lone;
    const later = replica.state.now + 2000;
    while (replica.state.now < later)
      replica.handle(replica.state.now + 50, [
        lone.fromPeer(accepted(two, 3)),
        { kind: "flooded" },
      ]);
    expect(replica.state.role.kind).toBe("leader");
    expect(replica.handle(later, []).events.map(({ code }) => code)).toContain("disk-stalled");
  });
});

describe("writes", () => {
  test("that expire leases are rejected, because only the leader may propose them", () => {
    const request = writeRequest(7, { kind: "expire", leases: [] });
    expect(outcomes(leaderWithSession().request(request))).toEqual([[7, "refused"]]);
  });

  test("from etcd clients are rejected as busy until a new leader has applied its log, which might enable authentication", () => {
    const replica = new LoneReplica();
    replica.winElection();
    const request = { ...put(1, 1), onBehalfOf: "/" };
    expect(outcomes(replica.request(request))).toEqual([[1, "busy"]]);
    expect(leaderWithSession().request(request).responses).toEqual([]);
  });

  test("are answered only after a quorum has stored them", () => {
    const replica = leaderWithSession();
    expect(replica.request(put(1, 1)).responses).toEqual([]);
    expect(replica.finishSync().responses).toEqual([]);
    expect(replica.receive(accepted(three, 3)).responses).toMatchObject([
      {
        id: 1,
        outcome: { kind: "replied", reply: { kind: "written", revision: 2 }, index: 3, term: 1 },
      },
    ]);
  });

  test("that are retried while pending are not appended again, and the latest attempt receives the response", () => {
    const replica = leaderWithSession();
    replica.request(put(1, 1));
    replica.request(put(2, 1));
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
    replica.finishSyncs();
    expect(outcomes(replica.receive(accepted(two, 3)))).toEqual([[2, "replied"]]);
  });

  describe("that are large", () => {
    const valueBytes = 2000;
    const largePut = (sequence, fields = {}) =>
      writeRequest(sequence, {
        ...{ kind: "request", session: 2, sequence, acknowledged: 1, ...fields },
        operation: putOperation(key, new Uint8Array(valueBytes)),
      });

    function commit(replica, request) {
      const { log } = replica.replica.state;
      replica.request(request);
      replica.finishSyncs();
      const { reply } = replica.receive(accepted(two, log.lastIndex)).responses.at(-1).outcome;
      return { reply, hasValue: log.entryAt(log.lastIndex).body.length > valueBytes };
    }

    test("are replicated only once, and every retry gets the first reply", () => {
      const replica = leaderWithSession();
      for (const first of [2, 1].map((at) => ({ at, ...commit(replica, largePut(at)) }))) {
        expect(first).toMatchObject({ reply: { kind: "written" }, hasValue: true });
        expect(commit(replica, largePut(first.at))).toEqual({
          reply: first.reply,
          hasValue: false,
        });
      }
    });

    test("are not replicated again after their reply has been acknowledged", () => {
      const replica = leaderWithSession();
      commit(replica, largePut(1));
      commit(replica, largePut(2, { acknowledged: 2 }));
      const reply = { kind: "already-acknowledged" };
      expect(commit(replica, largePut(1))).toEqual({ reply, hasValue: false });
    });

    test("take effect if the leader has not applied their session's registration yet", () => {
      const replica = leaderWithSession();
      replica.request(writeRequest(9, { kind: "register", nonce: 2 }));
      expect(commit(replica, largePut(1, { session: 3 })).reply.kind).toBe("written");
    });
  });

  test("are rejected if they cannot be decoded", () => {
    const replica = leaderWithSession();
    const bad: ClientRequest = { id: 7, body: { kind: "write", command: new Uint8Array([1, 2]) } };
    expect(outcomes(replica.request(bad))).toEqual([[7, "refused"]]);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(2));
  });

  test("are rejected as busy while too many are pending [slow]", () => {
    const replica = leaderWithSession();
    const batch = 512;
    const outcomeKinds: string[] = [];
    for (let at = 0; at <= requestLimits.writesMax; at += batch) {
      const requests = Array.from({ length: batch }, (_, one) => put(at + one, 1 + at + one));
      outcomeKinds.push(...outcomes(replica.request(...requests)).map(([, kind]) => String(kind)));
    }
    expect(outcomeKinds).toEqual(new Array(batch).fill("busy"));
  });

  test("are rejected as busy during a leadership transfer", () => {
    const replica = leaderWithSession();
    replica.handle({ kind: "transfer-leadership", target: two });
    expect(outcomes(replica.request(put(2, 1)))).toEqual([[2, "busy"]]);
  });

  test("are rejected by a follower, which returns the leader's address if it knows it", () => {
    const replica = new LoneReplica();
    expect(replica.request(put(1, 1)).responses).toMatchObject([
      { id: 1, outcome: { kind: "not-leader", leader: null, address: null } },
    ]);
    replica.receive({
      ...{ kind: "heartbeat", clusterTime: millis(0), from: two, to: one, term: term(1) },
      ...{ commitIndex: logIndex(0), round: 1 },
    });
    expect(replica.request(put(2, 1)).responses).toMatchObject([
      { id: 2, outcome: { kind: "not-leader", leader: 2, address: "127.0.0.1:7102" } },
    ]);
  });

  test(`are reported as "replaced" only once a different entry is committed at their index`, () => {
    const replica = leaderWithSession();
    replica.request(put(1, 1));
    replica.finishSyncs();
    // n2 is the leader of term 2 and has a different entry 3. The replica truncates its own entry
    // 3, but n3 may still have a copy.
    const other = {
      index: logIndex(3),
      term: term(2),
      time: millis(0),
      kind: "noop",
      body: null,
    } as const;
    const previous = { index: logIndex(2), term: term(1) };
    const append = { kind: "append-request", from: two, to: one, term: term(2), previous } as const;
    expect(
      replica.receive({ ...append, entries: [other], commitIndex: logIndex(2) }).responses,
    ).toEqual([]);
    replica.finishSyncs();
    const committed = replica.receive({ ...append, entries: [other], commitIndex: logIndex(3) });
    expect(outcomes(committed)).toEqual([[1, "replaced"]]);
  });
});

describe("a list of a lock's queue that is sent together with a new queue entry", () => {
  const entry = "lock/a/00000000000f";
  const write = (written: string): ClientRequest =>
    writeRequest(1, {
      kind: "request",
      session: 2,
      sequence: 1,
      acknowledged: 1,
      operation: putOperation(written, encodeUtf8("me"), { condition: { kind: "absent" } }),
    });
  const list = (prefix: string, id = 2): ClientRequest => ({
    id,
    body: { kind: "read", operation: { ...listAllKeys, prefix }, consistency: "linearizable" },
  });

  test("is answered when that entry commits, without a heartbeat round", () => {
    const replica = leaderWithSession();
    const roundBefore = newestRound(replica);
    expect(outcomes(replica.request(write(entry), list("lock/a/")))).toEqual([]);
    expect(outcomes(replica.finishSync())).toEqual([]);
    expect(replica.receive(accepted(two, 3)).responses).toMatchObject([
      { id: 1, outcome: { reply: { kind: "written" } } },
      { id: 2, outcome: { index: 3, reply: { items: [{ key: entry }] } } },
    ]);
    expect(newestRound(replica)).toBe(roundBefore);
  });

  test.each<[string, (replica: LoneReplica) => unknown]>([
    ["has a different prefix", (replica) => replica.request(write(entry), list("lock/"))],
    [
      "follows a write to a different key",
      (replica) => replica.request(write("lock/a/b"), list("lock/a/")),
    ],
    [
      "is the second list request",
      (replica) => replica.request(write(entry), list("lock/a/", 3), list("lock/a/")),
    ],
    [
      "arrives after the entry is appended",
      (replica) => [replica.request(write(entry)), replica.request(list("lock/a/"))],
    ],
  ])("needs a heartbeat round if it %s", (_, send) => {
    const replica = leaderWithSession();
    send(replica);
    expect(outcomes(replica.receive(round(two, newestRound(replica))))).toEqual([[2, "replied"]]);
  });

  test("is not answered from the store if a later leader has replaced the entry", () => {
    const replica = leaderWithSession();
    replica.request(write(entry), list("lock/a/"));
    replica.finishSyncs();
    const committed = replica.receive({
      kind: "append-request",
      from: two,
      to: one,
      term: term(2),
      previous: { index: logIndex(2), term: term(1) },
      entries: [{ index: logIndex(3), term: term(2), time: millis(0), kind: "noop", body: null }],
      commitIndex: logIndex(3),
    });
    expect(outcomes(committed)).toEqual([
      [2, "not-leader"],
      [1, "replaced"],
    ]);
  });
});

describe("reads", () => {
  test("wait for a heartbeat round that started after they arrived (dissertation 6.4)", () => {
    const replica = leaderWithSession();
    const earlier = newestRound(replica);
    expect(replica.request(get(1, "linearizable")).responses).toEqual([]);
    expect(replica.receive(round(two, earlier)).responses).toEqual([]);
    expect(outcomes(replica.receive(round(two, earlier + 1)))).toEqual([[1, "replied"]]);
  });

  test("do not write to the log", () => {
    const replica = leaderWithSession();
    replica.request(get(1, "linearizable"));
    replica.receive(round(two, newestRound(replica)));
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(2));
  });

  test("are counted as pending until they are answered", () => {
    const replica = leaderWithSession();
    const { clientService } = replica.replica;
    replica.request(get(1, "linearizable"), get(2, "linearizable"));
    expect(clientService.pendingReadCount).toBe(2);
    replica.receive(round(two, newestRound(replica)));
    expect(clientService.pendingReadCount).toBe(0);
  });

  test("are rejected as busy once a turn's replies exceed the size limit, which resets in the next turn", () => {
    const replica = leaderWithSession();
    const value = new Uint8Array(50_000);
    const operation = putOperation(key, value);
    const write = { kind: "request", session: 2, sequence: 1, acknowledged: 1, operation } as const;
    replica.request(writeRequest(1, write));
    replica.finishSyncs();
    replica.receive(accepted(two, 3));
    const count = Math.ceil(requestLimits.readBytesMax / value.length);
    const reads = Array.from({ length: count + 1 }, (_, at) => get(at, "stale"));
    for (let turn = 0; turn < 2; turn++) {
      const kinds = outcomes(replica.request(...reads)).map(([, kind]) => kind);
      expect(kinds).toEqual([...new Array(count).fill("stale-read"), "busy"]);
    }
  });

  test("that overlap are each confirmed by their own heartbeat round", () => {
    const replica = leaderWithSession();
    replica.request(get(1, "linearizable"));
    for (let id = 1; id <= 4; id++) {
      replica.request(get(id + 1, "linearizable"));
      expect(outcomes(replica.receive(round(two, newestRound(replica))))).toEqual([
        [id, "replied"],
      ]);
    }
  });

  test("that arrive during a heartbeat round share the next round", () => {
    const replica = leaderWithSession();
    replica.request(get(1, "linearizable"));
    const first = newestRound(replica);
    replica.request(get(2, "linearizable"));
    replica.request(get(3, "linearizable"));
    expect(newestRound(replica)).toBe(first);
    expect(outcomes(replica.receive(round(two, first)))).toEqual([[1, "replied"]]);
    expect(newestRound(replica)).toBe(first + 1);
    expect(outcomes(replica.receive(round(three, first + 1)))).toEqual([
      [2, "replied"],
      [3, "replied"],
    ]);
  });

  test("are not answered by a new leader before the first entry of its term is committed (§8)", () => {
    const replica = new LoneReplica();
    replica.winElection();
    replica.request(get(1, "linearizable"));
    expect(replica.receive(round(two, newestRound(replica))).responses).toEqual([]);
    replica.receive(accepted(two, 1));
    expect(outcomes(replica.receive(round(two, newestRound(replica))))).toEqual([[1, "replied"]]);
  });

  test(`fail with "not-leader" if leadership is lost before they are confirmed`, () => {
    const replica = leaderWithSession();
    replica.request(get(1, "linearizable"));
    expect(outcomes(replica.wait(700))).toEqual([[1, "not-leader"]]);
  });

  test("that allow stale data are answered immediately by any server with data, even if their staleness is unknown", () => {
    const replica = followerOfTwo();
    expect(replica.request(get(1, "stale")).responses).toMatchObject([
      { outcome: { kind: "stale-read", reply: { kind: "absent" }, ageMs: null } },
    ]);
  });

  const within = (id: number, ageMsMax: number): ClientRequest => ({
    id,
    body: { kind: "bounded-staleness-read", operation: getOperation(key), ageMsMax },
  });

  test("that any server may answer are redirected at once by a server without data", () => {
    const replica = new LoneReplica();
    replica.receive(heartbeat(2, 1));
    const { responses } = replica.request(get(1, "stale"), within(2, 0), within(3, 60_000));
    const redirect = { outcome: { kind: "not-leader", leader: two } };
    expect(responses).toMatchObject([redirect, redirect, redirect]);
  });

  test("with a staleness bound of 0 wait until a follower has applied the leader's read index", () => {
    const replica = followerOfTwo();
    const { messages, responses } = replica.request(within(1, 0));
    expect(responses).toEqual([]);
    expect(replica.receive(index(readIndexId(messages), 2)).responses).toEqual([]);
    // Entries 1 and 2 arrive. The read is answered only when entry 2, the read index, is committed
    // and applied.
    const entries = [noop(1), noop(2)];
    const append = { kind: "append-request", from: two, to: one, term: term(1), entries } as const;
    const previous = { index: logIndex(0), term: term(0) };
    expect(replica.receive({ ...append, previous, commitIndex: logIndex(1) }).responses).toEqual(
      [],
    );
    replica.wait(25);
    const commit = {
      kind: "heartbeat",
      clusterTime: millis(0),
      from: two,
      to: one,
      term: term(1),
      round: 2,
    } as const;
    expect(replica.receive({ ...commit, commitIndex: logIndex(2) }).responses).toMatchObject([
      { id: 1, outcome: { kind: "stale-read", index: 2, ageMs: 25 } },
    ]);
  });

  test("with a staleness bound of 0 always request a new read index, even within the same millisecond", () => {
    const replica = followerOfTwo();
    const { messages } = replica.request(within(1, 0));
    const first = replica.receive(index(readIndexId(messages), 0));
    expect(outcomes(first)).toEqual([[1, "stale-read"]]);
    const second = replica.request(within(2, 0));
    expect(outcomes(second)).toEqual([]);
    expect(readIndexId(second.messages)).toBeGreaterThan(0);
  });

  test("measure staleness from when the read index was requested, not from when it arrived", () => {
    const replica = followerOfTwo();
    const { messages } = replica.request(within(1, 0));
    replica.wait(40);
    replica.receive(index(readIndexId(messages), 0));
    replica.wait(10);
    expect(replica.request(get(2, "stale")).responses).toMatchObject([{ outcome: { ageMs: 50 } }]);
    // Within the bound, the follower answers immediately. Beyond it, the follower asks the leader.
    expect(outcomes(replica.request(within(3, 50)))).toEqual([[3, "stale-read"]]);
    const young = replica.request(within(4, 49));
    expect(outcomes(young)).toEqual([]);
    expect(readIndexId(young.messages)).toBeGreaterThan(0);
  });

  test("that allow stale data request a read index in the background, one request at a time", () => {
    const replica = followerOfTwo();
    const first = replica.request(get(1, "stale"), get(2, "stale"));
    expect(first.messages.filter(({ kind }) => kind === "read-index-request")).toHaveLength(1);
    expect(readIndexId(replica.request(get(3, "stale")).messages)).toBe(0);
    replica.wait(5);
    replica.receive(index(readIndexId(first.messages), 0));
    const known = replica.request(get(4, "stale"));
    expect(known.responses).toMatchObject([{ outcome: { ageMs: 5 } }]);
    expect(readIndexId(known.messages)).toBe(0);
  });

  test("that allow stale data request a new read index after an earlier request has failed", () => {
    const replica = followerOfTwo();
    expect(readIndexId(replica.request(get(1, "stale")).messages)).toBeGreaterThan(0);
    replica.wait(1300);
    replica.receive({
      ...{ kind: "heartbeat", clusterTime: millis(0), from: two, to: one, term: term(2) },
      ...{ commitIndex: logIndex(0), round: 1 },
    });
    replica.finishSyncs();
    const { messages } = replica.request(get(2, "stale"));
    replica.receive({ ...index(readIndexId(messages), 0), term: term(2) } as Message);
    replica.wait(5);
    expect(replica.request(get(3, "stale")).responses).toMatchObject([{ outcome: { ageMs: 5 } }]);
  });

  test(`fail with "not-leader" on a follower that has lost its leader`, () => {
    const replica = followerOfTwo();
    replica.request(within(1, 0));
    expect(outcomes(replica.wait(1300))).toEqual([[1, "not-leader"]]);
    expect(outcomes(replica.request(within(2, 0)))).toEqual([[2, "not-leader"]]);
  });

  test("are counted as pending until they are answered, even across leader changes", () => {
    const answers = new Map<string, number>();
    for (let seed = 1; seed <= 20; seed++) {
      const random = seededRandom(seed);
      const replica = followerOfTwo();
      const { clientService, state } = replica.replica;
      const open = new Set<number>();
      let lastRequest = 0;
      let readIndex = 0;
      const request = (body: ClientRequest["body"]): ReplicaOutput => {
        lastRequest += 1;
        open.add(lastRequest);
        return replica.request({ id: lastRequest, body });
      };
      const fromTwo = () => ({ from: two, to: one, term: state.term });
      const steps: readonly (() => ReplicaOutput)[] = [
        () => request(get(0, "linearizable").body),
        () => request(within(0, 0).body),
        () => replica.wait(random.below(500)),
        () => (replica.syncsInFlight === 0 ? replica.wait(1) : replica.finishSync()),
        () =>
          random.below(5) > 0
            ? replica.wait(1)
            : replica.receive({
                ...{ ...fromTwo(), kind: "heartbeat", term: term(state.term + 1) },
                ...{ clusterTime: millis(0), commitIndex: logIndex(0), round: 1 },
              }),
        () => replica.receive({ ...index(readIndex, 0), ...fromTwo() } as Message),
        () =>
          replica.receive({
            ...{ ...fromTwo(), kind: "pre-vote-response", term: term(state.term + 1) },
            answer: "granted",
          }),
        () => replica.receive({ ...fromTwo(), kind: "vote-response", answer: "granted" }),
        () =>
          state.role.kind !== "leader"
            ? replica.wait(1)
            : replica.receive({ ...accepted(two, state.log.lastIndex), ...fromTwo() } as Message),
        () => replica.receive({ ...round(two, newestRound(replica)), ...fromTwo() } as Message),
      ];
      for (let count = 0; count < 300; count++) {
        const { responses, messages } = steps[random.below(steps.length)]!();
        readIndex = readIndexId(messages) || readIndex;
        for (const { id, outcome } of responses) {
          expect(open.delete(id)).toBe(true);
          answers.set(outcome.kind, (answers.get(outcome.kind) ?? 0) + 1);
        }
        expect(clientService.pendingReadCount, `seed ${seed}`).toBe(open.size);
      }
    }
    for (const kind of ["replied", "stale-read", "not-leader"])
      expect(answers.get(kind), kind).toBeGreaterThan(20);
  });

  test("with a staleness bound wait while the staleness is unknown, however large the bound is", () => {
    expect(followerOfTwo().request(within(1, 60_000)).responses).toEqual([]);
  });

  test("that allow stale data refresh the read index once it is older than a heartbeat interval", () => {
    const replica = followerOfTwo();
    const read = () => readIndexId(replica.request(get(1, "stale")).messages);
    const first = read();
    read();
    expect(replica.receive(index(first, 0)).messages).toEqual([]);
    replica.wait(60);
    expect(read()).toBe(0);
    replica.wait(1);
    const second = read();
    expect(second).toBeGreaterThan(first);
    expect(replica.receive(index(second, 0)).responses).toEqual([]);
    expect(replica.replica.clientService.ageMs(millis(61))).toBe(0);
  });

  test("are rejected as busy while too many are pending", () => {
    const reads = [1, 2, 3].map((id) => get(id, "linearizable"));
    withLimits({ readsMax: 2 }, () => {
      expect(outcomes(leaderWithSession().request(...reads))).toEqual([[3, "busy"]]);
    });
  });

  const listLeases = { kind: "leases", after: 0, limit: 10 } as const;

  test.each([
    ["keys and values", { ...listAllKeys, includeValues: true }, 1 + 10],
    ["leases", listLeases, 32],
  ])("that list %s count toward the reply size limit of a turn", (_, operation, readBytesMax) => {
    const replica = leaderAfter(
      putOperation(key, new Uint8Array(10), { expiry: { kind: "ttl", ttlMs: 5000 } }),
    );
    withLimits({ readBytesMax }, () => {
      const output = replica.request(staleRead(operation), staleRead(operation));
      expect(outcomes(output).map(([, kind]) => kind)).toEqual(["stale-read", "busy"]);
    });
  });

  test("of leases use the current time on a leader, and the last applied entry's time and term on a follower", () => {
    const replica = leaderAfter({ kind: "lease-grant", ttlMs: 5000, lease: 0 });
    const read = () => replica.request(staleRead(listLeases)).responses[0]?.outcome;
    replica.wait(50);
    expect(read()).toMatchObject({ reply: { now: 50 } });
    replica.receive(heartbeat(2, 2));
    expect(read()).toMatchObject({ reply: { now: 0 }, index: 3, term: 1 });
  });

  const noop = (at: number) =>
    ({ index: logIndex(at), term: term(1), time: millis(0), kind: "noop", body: null }) as const;

  const index = (id: number, at: number): Message => ({
    ...{ kind: "read-index-response", from: two, to: one, term: term(1), id },
    index: logIndex(at),
  });

  const readIndexId = (messages: readonly Message[]): number => {
    const question = messages.find(({ kind }) => kind === "read-index-request");
    return question?.kind === "read-index-request" ? question.id : 0;
  };

  /** Returns a follower of n2 that has applied one entry. */
  function followerOfTwo(): LoneReplica {
    const replica = new LoneReplica();
    replica.followWithEntry();
    return replica;
  }
});

describe("sender validation", () => {
  const vote: Message = {
    ...{ kind: "vote-request", from: two, to: one, term: term(9), reason: "timeout" },
    lastEntry: { index: logIndex(0), term: term(0) },
  };

  test("a peer whose data folder was wiped is rejected, even after this node restarts", () => {
    const replica = new LoneReplica();
    replica.receive({ ...vote, term: term(1) });
    replica.finishSyncs();
    replica.handle(replica.fromPeer({ ...vote, term: term(2) }, 4711));
    expect(replica.replica.state.term).toBe(term(1));
    expect(replica.last?.events).toMatchObject([{ code: "peer-rejected" }]);
    const restarted = new LoneReplica({ disk: replica.disk });
    restarted.handle(restarted.fromPeer({ ...vote, term: term(2) }, 4711));
    expect(restarted.replica.state.term).toBe(term(1));
    expect(restarted.replica.counters.get("dropped-wrong-incarnation")).toBe(1);
  });
});

describe("a key with a restricted role", () => {
  const from = (role: Role, ...requests: readonly ClientRequest[]): ReplicaInput =>
    fromClient("request-batch", encodeRequestBatch(requests), { role });

  test("can read, but every write is rejected if its role is reader", () => {
    const replica = leaderWithSession();
    const mixed = [put(1, 1), get(2, "stale"), writeRequest(3, { kind: "register", nonce: 7 })];
    const output = replica.handle(from("reader", ...mixed));
    const refused = { kind: "refused", reason: "not-permitted" };
    expect(output.responses).toMatchObject([
      { id: 1, outcome: refused },
      { id: 3, outcome: refused },
      { id: 2, outcome: { kind: "stale-read" } },
    ]);
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(2));
    replica.handle(from("client", put(4, 1)));
    expect(replica.replica.state.log.lastIndex).toBe(logIndex(3));
  });

  test.each(["client", "reader"] as const)(
    "cannot send admin requests if its role is %s",
    (role) => {
      const replica = leaderWithSession();
      const command = { kind: "transfer", target: two, expectedVersion: term(1) } as const;
      const body = adminRequestSchema.encode({ id: 1, command });
      const { outcomes, messages } = replica.handle(fromClient("admin-request", body, { role }));
      expect(outcomes).toEqual([{ kind: "refused", reason: "not-permitted" }]);
      expect(messages).toEqual([]);
      expect(replica.administer(command)).toMatchObject({ kind: "pending" });
    },
  );
});
