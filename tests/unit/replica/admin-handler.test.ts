/**
 * Tests admin requests, and how servers learn each other's addresses and incarnations from the
 * configuration.
 */
import { describe, expect, test } from "bun:test";
import { logIndex, millis, type NodeId, nodeId, term } from "../../../src/base/ids.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Configuration, Entry, MemberInfo } from "../../../src/raft/types.ts";
import { addressOf, incarnationOf, LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two, three, four] = [nodeId(1), nodeId(2), nodeId(3), nodeId(4)];

const member = (id: number, incarnation = incarnationOf(id)): MemberInfo => ({
  id: nodeId(id),
  address: addressOf(id),
  incarnation,
});
const change = (...changes: ConfigurationChange[]) =>
  ({ kind: "change", changes, expectedVersion: logIndex(0) }) as const;
const addFour: ConfigurationChange = { kind: "add", member: member(4) };

const accepted = (from: NodeId, index: number, t = 1): Message => ({
  ...{ kind: "append-response", from, to: one, term: term(t) },
  answer: { kind: "accepted", index: logIndex(index) },
});

/** Returns a leader in term 1 whose first entry is committed. */
function leading(): LoneReplica {
  const replica = new LoneReplica();
  replica.winElection();
  replica.receive(accepted(two, 1));
  replica.receive(accepted(three, 1));
  return replica;
}

/** Makes a follower answer the leader's latest heartbeat. */
function answerHeartbeat(replica: LoneReplica, from: NodeId): void {
  const { role, term } = replica.replica.state;
  const { matchIndex } = role.followers.get(from);
  replica.receive({
    kind: "heartbeat-response",
    from,
    to: one,
    term,
    round: role.round,
    matchIndex,
  });
}

const appendOf = (configuration: Configuration, from = two): Message => {
  const entry: Entry = {
    ...{ index: logIndex(1), term: term(1), time: millis(0) },
    ...{ kind: "configuration", body: configuration },
  };
  return {
    ...{ kind: "append-request", from, to: one, term: term(1), entries: [entry] },
    ...{ previous: { index: logIndex(0), term: term(0) }, commitIndex: logIndex(0) },
  };
};

describe("an admin request", () => {
  test("is rejected by a follower", () => {
    const replica = new LoneReplica();
    expect(replica.administer(change(addFour))).toEqual({
      kind: "not-leader",
      leader: null,
      address: null,
    });
  });

  test("reports started, then in progress, and finally done once the change is committed", () => {
    const replica = leading();
    expect(replica.administer(change(addFour))).toEqual({ kind: "pending", reason: "started" });
    expect(replica.administer(change(addFour))).toEqual({
      kind: "pending",
      reason: "change-in-progress",
    });
    replica.finishSyncs();
    replica.receive(accepted(two, 2));
    expect(replica.administer(change(addFour))).toEqual({ kind: "done" });
  });

  test("is rejected with a reason if it is invalid", () => {
    const replica = leading();
    const wiped: ConfigurationChange = { kind: "add", member: member(2, 4711) };
    expect(replica.administer(change(wiped))).toEqual({
      kind: "refused",
      reason: "other-incarnation",
    });
    const taken: ConfigurationChange = {
      kind: "add",
      member: { ...member(4), address: addressOf(3) },
    };
    expect(replica.administer(change(taken))).toEqual({
      kind: "refused",
      reason: "address-taken",
    });
    expect(
      replica.administer({ kind: "transfer", target: four, expectedVersion: term(1) }),
    ).toEqual({
      kind: "refused",
      reason: "not-a-voter",
    });
  });

  test("to promote a learner waits until the learner has caught up", () => {
    const replica = leading();
    replica.administer(change(addFour));
    replica.finishSyncs();
    replica.receive(accepted(two, 2));
    const promote = { ...change({ kind: "promote", id: four }), expectedVersion: logIndex(2) };
    expect(replica.administer(promote)).toEqual({ kind: "pending", reason: "not-caught-up" });
    replica.receive(accepted(four, 2));
    for (const id of [two, four]) answerHeartbeat(replica, id);
    expect(replica.administer(promote)).toEqual({ kind: "pending", reason: "started" });
  });

  test("to transfer leadership requires a leader and a responsive voter", () => {
    const transfer = { kind: "transfer", target: null, expectedVersion: term(1) } as const;
    expect(new LoneReplica().administer(transfer).kind).toBe("not-leader");
    const replica = leading();
    replica.wait(300);
    expect(replica.administer(transfer)).toEqual({ kind: "refused", reason: "no-successor" });
  });

  const toThree = { kind: "transfer", target: three, expectedVersion: term(1) } as const;

  test("to transfer leadership to an unresponsive voter is rejected and does not block other changes", () => {
    const replica = leading();
    replica.wait(300);
    replica.receive(accepted(two, 1));
    expect(replica.administer(toThree)).toEqual({ kind: "refused", reason: "no-successor" });
    expect(replica.administer(change(addFour))).toEqual({ kind: "pending", reason: "started" });
  });

  test.each([
    [5, "started"],
    [7, "not-caught-up"],
  ])(
    "to transfer leadership to a voter that has been lagging for %i00 ms reports %s",
    (steps, reason) => {
      const replica = leading();
      replica.administer(change(addFour));
      for (let step = 0; step < steps; step++) {
        replica.wait(100);
        replica.receive(accepted(two, 2));
        replica.receive(accepted(three, 1));
      }
      expect(replica.administer(toThree)).toEqual({ kind: "pending", reason });
    },
  );

  test("starts one leadership transfer at a time, and is done immediately if the target is already the leader", () => {
    const replica = leading();
    expect(replica.administer({ kind: "transfer", target: one, expectedVersion: null })).toEqual({
      kind: "done",
    });
    expect(
      replica.administer({ kind: "transfer", target: null, expectedVersion: term(1) }),
    ).toEqual({
      kind: "pending",
      reason: "started",
    });
    expect(replica.administer({ kind: "transfer", target: two, expectedVersion: term(1) })).toEqual(
      {
        kind: "pending",
        reason: "transferring-leadership",
      },
    );
    expect(replica.administer({ ...toThree, expectedVersion: null }).kind).toBe("pending");
  });
});

describe("a change of the voters", () => {
  const removeTwo = change({ kind: "remove", id: two });
  const firstAttempt = { ...removeTwo, expectedVersion: null };
  const waiting = { kind: "pending", reason: "would-lose-quorum" };

  test("counts only the future voters that respond after the request", () => {
    const replica = leading();
    answerHeartbeat(replica, three);
    replica.administer(firstAttempt);
    answerHeartbeat(replica, two);
    expect(replica.administer(removeTwo)).toEqual(waiting);
    answerHeartbeat(replica, three);
    expect(replica.administer(removeTwo)).toEqual({ kind: "pending", reason: "started" });
  });

  test("does not count the responses to an earlier request that was abandoned", () => {
    const replica = leading();
    replica.administer(firstAttempt);
    answerHeartbeat(replica, three);
    replica.administer(firstAttempt);
    expect(replica.administer(removeTwo)).toEqual(waiting);
  });

  test("does not count a voter that a new leader has never heard from", () => {
    const replica = new LoneReplica();
    replica.winElection();
    replica.receive(accepted(two, 1));
    expect(replica.administer(removeTwo)).toEqual(waiting);
  });
});

describe("a delayed duplicate of an admin request", () => {
  test("does not change the membership if the configuration has changed in the meantime", () => {
    const replica = leading();
    expect(replica.administer({ ...change(addFour), expectedVersion: null })).toEqual({
      kind: "version-conflict",
      configurationIndex: logIndex(0),
      term: term(1),
    });
    replica.administer(change(addFour));
    replica.finishSyncs();
    replica.receive(accepted(two, 2));
    const copy = change({ kind: "remove", id: three });
    expect(replica.administer(copy)).toMatchObject({
      kind: "version-conflict",
      configurationIndex: logIndex(2),
    });
    expect(replica.replica.state.membership.current.voters).toEqual([one, two, three]);
  });

  test("does not transfer leadership in a later term", () => {
    const replica = leading();
    const late = { kind: "transfer", target: two, expectedVersion: term(0) } as const;
    expect(replica.administer(late)).toMatchObject({ kind: "version-conflict", term: term(1) });
    expect(replica.administer({ ...late, expectedVersion: term(1) })).toMatchObject({
      reason: "started",
    });
  });
});

describe("the first membership change", () => {
  test("writes every member's address and incarnation to the log", () => {
    const replica = leading();
    replica.administer(change(addFour));
    expect(replica.replica.state.membership.current.memberInfo).toEqual([
      member(1, 77),
      member(2),
      member(3),
      member(4),
    ]);
  });

  test("keeps the addresses of removed members while they are still voting", () => {
    const replica = leading();
    const replace = change(addFour, { kind: "remove", id: three });
    replica.administer(replace);
    answerHeartbeat(replica, two);
    replica.administer(replace);
    const { current } = replica.replica.state.membership;
    expect(current.outgoing).toEqual([one, two, three]);
    expect(current.memberInfo).toEqual([member(1, 77), member(2), member(3), member(4)]);
  });

  test("is sent to the new server immediately, at the address given in the request", () => {
    const replica = leading();
    replica.administer(change(addFour));
    const sent = replica.last?.datagrams.map(({ to }) => to.port) ?? [];
    expect(sent).toContain(addressOf(4).port);
  });
});

describe("a member's new address", () => {
  const elsewhere = { host: "127.0.0.2", port: addressOf(2).port };
  const move = change({ kind: "move", member: { ...member(2), address: elsewhere } });
  const notConfirmed = { kind: "pending", reason: "address-not-confirmed" } as const;
  const receiveFromElsewhere = (replica: LoneReplica, message: Message): void => {
    replica.handle(replica.fromPeer(message, incarnationOf(message.from), elsewhere));
  };

  test("is stored by the leader only after the member has responded from that address", () => {
    const replica = leading();
    expect(replica.administer(move)).toEqual(notConfirmed);
    replica.wait(60);
    expect(replica.last?.datagrams.map(({ to }) => to)).toContainEqual(elsewhere);
    expect(replica.administer(move)).toEqual(notConfirmed);
    receiveFromElsewhere(replica, accepted(two, 1));
    expect(replica.administer(move)).toEqual({ kind: "pending", reason: "started" });
    expect(replica.replica.state.membership.current.memberInfo).toContainEqual({
      ...member(2),
      address: elsewhere,
    });
  });

  test("is not verified by a server that does not exchange heartbeats with that member", () => {
    expect(new LoneReplica().administer(move).kind).toBe("not-leader");
    const own = change({ kind: "move", member: { ...member(1, 77), address: elsewhere } });
    expect(leading().administer(own)).toEqual({ kind: "pending", reason: "started" });
  });

  test("is verified by a follower if that member is the leader", () => {
    const replica = new LoneReplica();
    const heartbeat: Message = {
      ...{ kind: "heartbeat", from: two, to: one, term: term(1) },
      ...{ commitIndex: logIndex(0), round: 1, clusterTime: millis(0) },
    };
    replica.receive(heartbeat);
    expect(replica.administer(move)).toEqual(notConfirmed);
    receiveFromElsewhere(replica, heartbeat);
    expect(replica.administer(move)).toMatchObject({ kind: "not-leader", leader: two });
  });
});

describe("member identity", () => {
  const four3: Configuration = {
    voters: [one, two, three],
    outgoing: [],
    learners: [four],
    memberInfo: [member(1, 77), member(2), member(3), member(4)],
  };

  test("a configuration in the log confirms the incarnations without a response from any peer", () => {
    const replica = new LoneReplica({ unconfirmed: true });
    replica.receive(appendOf(four3));
    const [answer] = replica.finishSync().messages;
    expect(answer).toMatchObject({ kind: "append-response", answer: { kind: "accepted" } });
    expect(replica.replica.describe()).not.toContain("unconfirmed-by");
    const vote: Message = {
      ...{ kind: "vote-request", from: three, to: one, term: term(9), reason: "transfer" },
      lastEntry: { index: logIndex(9), term: term(8) },
    };
    replica.handle(replica.fromPeer(vote, 4711));
    expect(replica.replica.state.term).toBe(term(1));
    expect(replica.replica.counters.get("dropped-wrong-incarnation")).toBe(1);
  });

  test("a configuration is rolled back when its entry is truncated", () => {
    const replica = new LoneReplica();
    replica.receive(appendOf(four3));
    replica.finishSyncs();
    const noop: Entry = {
      ...{ index: logIndex(1), term: term(2), time: millis(0) },
      ...{ kind: "noop", body: null },
    };
    replica.receive({ ...appendOf(four3, three), term: term(2), entries: [noop] } as Message);
    expect(replica.replica.state.membership.current.learners).toEqual([]);
    expect(replica.administer(change(addFour)).kind).toBe("not-leader");
  });

  test("a server with no configuration accepts its leader and replies to the sender's address", () => {
    const replica = new LoneReplica({ joining: true });
    replica.receive(appendOf({ ...four3, voters: [two, three, four], learners: [one] }));
    const [answer] = replica.finishSync().messages;
    expect(answer).toMatchObject({ kind: "append-response", to: two });
    expect(replica.replica.describe()).toContain("(learners 1)");
  });

  test("messages from non-members are accepted, but messages from a member with a different incarnation are dropped", () => {
    const replica = new LoneReplica();
    const ask = (from: NodeId, t: number): Message => ({
      ...{ kind: "pre-vote-request", from, to: one, term: term(t) },
      lastEntry: { index: logIndex(9), term: term(1) },
    });
    replica.wait(700);
    expect(replica.receive(ask(four, 2)).messages).toMatchObject([{ to: four, answer: "granted" }]);
    replica.handle(replica.fromPeer(ask(two, 2), 4711));
    expect(replica.replica.counters.get("dropped-wrong-incarnation")).toBe(1);
  });

  test("a server responds to a limited number of non-members", () => {
    const replica = new LoneReplica();
    const ask = (from: number): Message => ({
      ...{ kind: "pre-vote-request", from: nodeId(from), to: one, term: term(2) },
      lastEntry: { index: logIndex(9), term: term(1) },
    });
    replica.wait(700);
    const sixtyFive = Array.from({ length: 65 }, (_, at) => replica.fromPeer(ask(10 + at)));
    const { messages } = replica.handle(...sixtyFive);
    expect(messages.filter(({ kind }) => kind === "pre-vote-response")).toHaveLength(64);
    expect(replica.replica.counters.get("unsent-unknown-address")).toBe(1);
  });
});
