/**
 * Tests membership changes against the statements in chapter 4 of the Raft dissertation. See also
 * tests/scenarios/members-*.
 */
import { describe, expect, test } from "bun:test";
import { assert } from "../../../src/base/assert.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { ConfigurationChange } from "../../../src/raft/configuration-change.ts";
import {
  applyConfigurationChanges,
  enterJoint,
  leaveJoint,
  withMemberInfo,
} from "../../../src/raft/configuration-change.ts";
import { startTransfer } from "../../../src/raft/leadership-transfer.ts";
import {
  configurationProblem,
  isVoter,
  Membership,
  memberIds,
} from "../../../src/raft/membership.ts";
import { membershipChangeRefusal } from "../../../src/raft/membership-change.ts";
import { step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { Configuration, Entry, MemberInfo } from "../../../src/raft/types.ts";
import {
  appendAccepted,
  entryId,
  heartbeatResponse,
  messagesOfKind,
  preVoteRequest,
  Solo,
  voteGranted,
  voteRequest,
} from "../../support/harness/solo.ts";

const ids = (...numbers: number[]) => numbers.map(nodeId);
const voting = (...numbers: number[]): Configuration => ({
  voters: ids(...numbers),
  outgoing: [],
  learners: [],
});
const member = (id: number, port: number, incarnation = id * 11): MemberInfo => ({
  id: nodeId(id),
  address: { host: "127.0.0.1", port },
  incarnation,
});
const add = (id: number, port = 7100 + id): ConfigurationChange => ({
  kind: "add",
  member: member(id, port),
});
const promote = (id: number): ConfigurationChange => ({ kind: "promote", id: nodeId(id) });
const remove = (id: number): ConfigurationChange => ({ kind: "remove", id: nodeId(id) });

/**
 * Applies `changes` and returns the resulting configuration, "noop", or the reason why they were
 * rejected.
 */
function after(from: Configuration, ...changes: ConfigurationChange[]): Configuration | string {
  const result = applyConfigurationChanges(from, changes);
  if (result.kind === "changed") return result.target;
  return result.kind === "noop" ? result.kind : result.reason;
}

/**
 * Returns the leader of term 1, with its no-op committed and with recent responses from n2 and n3.
 */
function settled(configuration: Configuration = voting(1, 2, 3)): Solo {
  const solo = new Solo({ configuration });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  solo.receive(appendAccepted(3, 1, 1));
  return solo;
}

const change = (solo: Solo, target: Configuration) =>
  solo.input({ kind: "change-membership", target, leaving: [] });

test("several changes take effect together", () => {
  const target = after({ ...voting(1, 2, 3), learners: ids(4) }, promote(4), remove(3), add(5));
  expect(target).toEqual({
    voters: ids(1, 2, 4),
    outgoing: [],
    learners: ids(5),
    memberInfo: [member(5, 7105)],
  });
});

test("a change that is already in effect is a no-op, and an invalid one is rejected with its reason", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  expect(after(known, promote(1), remove(7), add(2))).toBe("noop");
  expect(after(known, promote(7))).toBe("unknown-member");
  expect(after(known, { kind: "move", member: member(7, 7107) })).toBe("unknown-member");
  expect(after(known, add(3, 7101))).toBe("address-taken");
  expect(after(known, remove(1), remove(2))).toBe("last-voter");
  const many = Array.from({ length: 61 }, (_, at) => add(at + 3));
  expect(after(known, ...many)).toBe("too-many-members");
});

test("a member ID is tied to one data folder, so a different incarnation is rejected (P16)", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  const wiped: ConfigurationChange = { kind: "add", member: member(2, 7102, 999) };
  expect(after(known, wiped)).toBe("other-incarnation");
  expect(after(known, { kind: "move", member: member(2, 7102, 999) })).toBe("other-incarnation");
});

test("a removed member's ID cannot be reused by another server", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  const removed = after(known, remove(2));
  assert(typeof removed !== "string", "the member is removed");
  expect(after(removed, { kind: "add", member: member(2, 7109, 999) })).toBe("other-incarnation");
  expect(after(removed, add(3, 7102))).toMatchObject({ learners: [3] });
});

test("a new server may reuse an address only if it replaces the member that has that address", () => {
  const known = { ...voting(1, 2, 3), memberInfo: [1, 2, 3].map((id) => member(id, 7100 + id)) };
  const atAddressOf3 = (replaces: number): ConfigurationChange => ({
    ...{ kind: "add", member: member(4, 7103), replaces: nodeId(replaces) },
  });
  expect(after(known, atAddressOf3(2))).toBe("address-taken");
  expect(after(known, atAddressOf3(3))).toMatchObject({
    memberInfo: [member(1, 7101), member(2, 7102), { id: 3, address: null }, member(4, 7103)],
  });
});

test("a member that is being replaced keeps its address if its replacement has a different address", () => {
  const known = { ...voting(1, 2, 3), memberInfo: [1, 2, 3].map((id) => member(id, 7100 + id)) };
  const change: ConfigurationChange = { kind: "add", member: member(4, 7104), replaces: nodeId(3) };
  expect(after(known, change)).toMatchObject({
    memberInfo: [{ id: 1 }, { id: 2 }, member(3, 7103), member(4, 7104)],
  });
});

test("only the IDs of the last 1,000 former members stay reserved", () => {
  const former = Array.from({ length: 1500 }, (_, at) => ({ ...member(at + 3, 0), address: null }));
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102), ...former] };
  const configuration = after(known, add(2000));
  assert(typeof configuration !== "string", "the member is added");
  expect(configuration.memberInfo).toHaveLength(1003);
  const withId = (id: number): ConfigurationChange => ({
    ...{ kind: "add", member: member(id, 7109, 999) },
  });
  expect(after(configuration, withId(503))).toBe("other-incarnation");
  expect(after(configuration, withId(502))).toMatchObject({ learners: [502, 2000] });
});

test("a member that moves to another member's recorded address takes that address over", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  expect(after(known, { kind: "move", member: member(2, 7101) })).toMatchObject({
    memberInfo: [{ id: 1, address: null }, member(2, 7101)],
  });
});

test("moving a member changes only its address", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  expect(after(known, { kind: "move", member: member(2, 7202) })).toEqual({
    ...voting(1, 2),
    memberInfo: [member(1, 7101), member(2, 7202)],
  });
});

test("the joint configuration keeps all member info, and the final one keeps only the incarnation of a former member", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101), member(2, 7102)] };
  const target = { ...voting(1, 3), memberInfo: [member(1, 7101), member(3, 7103)] };
  const joint = enterJoint(known, target, []);
  expect(joint.memberInfo?.map(({ id }) => Number(id))).toEqual([1, 2, 3]);
  expect(joint.memberInfo?.[1]).toEqual(member(2, 7102));
  const former = { ...member(2, 0), address: null };
  expect(leaveJoint(joint)).toEqual({
    ...target,
    memberInfo: [member(1, 7101), former, member(3, 7103)],
  });
  expect(leaveJoint(enterJoint(voting(1, 2), voting(1, 3), []))).toEqual(voting(1, 3));
  // The log has no member info yet, so the leader adds the info of the removed voters to the joint
  // configuration.
  expect(enterJoint(voting(1, 2), target, [member(2, 7102)])).toEqual(joint);
});

test("withMemberInfo fills in missing member info and keeps existing info", () => {
  const known = { ...voting(1, 2), memberInfo: [member(1, 7101)] };
  const filled = withMemberInfo(known, (id) => member(id, 9000 + id));
  expect(filled.memberInfo).toEqual([member(1, 7101), member(2, 9002)]);
  expect(withMemberInfo(voting(1, 2), () => null)).toEqual(voting(1, 2));
});

test("another server with a member's ID is rejected even if the stored configuration lacks the incarnation", () => {
  const stored = { ...voting(1, 2), memberInfo: [{ ...member(2, 7102), incarnation: null }] };
  const current = withMemberInfo(stored, (id) => member(id, 7100 + id));
  const other: ConfigurationChange = { kind: "add", member: member(2, 7102, 999) };
  expect(after(current, other)).toBe("other-incarnation");
});

describe("a loopback or wildcard address", () => {
  const at = (id: number, host: string) => ({ ...member(id, 7101), address: { host, port: 7101 } });
  const moved = (host: string, other: string) =>
    applyConfigurationChanges({ ...voting(1, 2), memberInfo: [at(1, other), at(2, "db-2")] }, [
      { kind: "move", member: at(2, host) },
    ]);

  test("is rejected if the other members could not reach the member at that address", () => {
    const refused = { kind: "invalid", reason: "local-address" } as const;
    expect(moved("0.0.0.0", "10.0.0.1")).toEqual(refused);
    expect(moved("::", "127.0.0.1")).toEqual(refused);
    expect(moved("127.0.1.1", "10.0.0.1")).toEqual(refused);
    expect(moved("127.0.0.2", "127.0.0.1")).toMatchObject({ kind: "changed" });
  });

  test("is not written to the log if the other members could not use it", () => {
    const hostsOf = (...hosts: readonly string[]) =>
      withMemberInfo(voting(1, 2), (id) => at(id, hosts[id - 1] ?? "")).memberInfo?.map(
        ({ address }) => address?.host ?? null,
      );
    expect(hostsOf("127.0.1.1", "10.0.0.2")).toEqual([null, "10.0.0.2"]);
    expect(hostsOf("0.0.0.0", "127.0.0.1")).toEqual([null, "127.0.0.1"]);
    expect(hostsOf("127.0.0.1", "localhost")).toEqual(["127.0.0.1", "localhost"]);
  });
});

test("only a change of voters needs a joint configuration", () => {
  const solo = settled();
  change(solo, { ...voting(1, 2, 3), learners: ids(4) });
  expect(solo.state.membership.current).toEqual({ ...voting(1, 2, 3), learners: ids(4) });
  solo.receive(appendAccepted(2, 1, 2));
  change(solo, voting(1, 2));
  expect(solo.state.membership.current).toEqual({ ...voting(1, 2), outgoing: ids(1, 2, 3) });
});

test("a leader starts a change only after committing an entry in its own term (P19), and only one at a time", () => {
  const solo = new Solo();
  expect(membershipChangeRefusal(solo.state, null)).toBe("not-leader");
  solo.winElection();
  expect(membershipChangeRefusal(solo.state, null)).toBe("no-commit-in-term");
  change(solo, voting(1, 2));
  expect(solo.state.membership.configurationIndex).toBe(logIndex(0));
  solo.receive(appendAccepted(2, 1, 1));
  expect(membershipChangeRefusal(solo.state, null)).toBeNull();
  change(solo, voting(1, 2));
  expect(membershipChangeRefusal(solo.state, null)).toBe("change-in-progress");
  // These responses commit the joint configuration, and the leader appends the final one.
  solo.receive(appendAccepted(3, 1, 2));
  solo.receive(appendAccepted(2, 1, 2));
  expect(solo.state.membership.current).toEqual(voting(1, 2));
  expect(membershipChangeRefusal(solo.state, null)).toBe("change-in-progress");
  solo.receive(appendAccepted(2, 1, 3));
  expect(membershipChangeRefusal(solo.state, null)).toBeNull();
});

test("no membership change starts during a leadership transfer", () => {
  const solo = settled();
  solo.input({ kind: "transfer-leadership", target: nodeId(2) });
  expect(membershipChangeRefusal(solo.state, null)).toBe("transferring-leadership");
});

test("an added member receives the log, and a removed member receives no more messages (4.1)", () => {
  const solo = settled();
  const sent = change(solo, { ...voting(1, 2, 3), learners: ids(4) });
  expect(messagesOfKind(sent, "append-request").map(({ to }) => Number(to))).toContain(4);
  solo.receive(appendAccepted(2, 1, 2));
  change(solo, voting(1, 2, 3));
  solo.receive(appendAccepted(2, 1, 3));
  const later = solo.advance(defaultRaftTiming.heartbeatMs);
  expect(messagesOfKind(later, "heartbeat").map(({ to }) => Number(to))).toEqual([2, 3]);
});

test("leadership cannot be transferred to a voter that is being removed (P31)", () => {
  const solo = settled();
  change(solo, voting(1, 2));
  expect(startTransfer(solo.state, nodeId(3))).toBe("not-a-voter");
  expect(startTransfer(solo.state, nodeId(2))).toBe("started");
});

test("a removed leader sends TimeoutNow to its successor before it steps down (4.2.2)", () => {
  const solo = settled();
  change(solo, voting(2, 3));
  solo.receive(appendAccepted(2, 1, 2));
  solo.receive(appendAccepted(3, 1, 2));
  expect(solo.state.role.kind).toBe("leader");
  expect(isVoter(solo.state.membership.current, nodeId(1))).toBe(false);
  solo.receive(appendAccepted(3, 1, 3));
  // The leader's own copy does not count, and only one of n2 and n3 has the entry.
  expect(solo.state.role.kind).toBe("leader");
  const orders = messagesOfKind(solo.receive(appendAccepted(2, 1, 3)), "timeout-now");
  expect(orders.map(({ to }) => Number(to))).toEqual([2]);
  expect(solo.state.role.kind).toBe("follower");
  expect(messagesOfKind(solo.triggerElectionTimeout(), "vote-request")).toEqual([]);
});

test("a learner cannot be promoted if its last catch-up round took too long (4.2.1)", () => {
  const solo = settled();
  change(solo, { ...voting(1, 2, 3), learners: ids(4) });
  solo.receive(appendAccepted(2, 1, 2));
  const target = voting(1, 2, 3, 4);
  expect(membershipChangeRefusal(solo.state, target)).toBe("not-caught-up");
  const beat = () => {
    for (const { to, round } of messagesOfKind(
      solo.advance(defaultRaftTiming.heartbeatMs),
      "heartbeat",
    )) {
      solo.receive(heartbeatResponse(to, 1, round));
    }
  };
  // The catch-up round takes eleven heartbeat intervals, which is longer than an election timeout,
  // and the log grows in the meantime.
  for (let count = 0; count < 11; count++) beat();
  solo.propose();
  solo.receive(appendAccepted(4, 1, 2));
  expect(membershipChangeRefusal(solo.state, target)).toBe("not-caught-up");
  // The next catch-up round is short, so the learner can be promoted.
  solo.propose();
  solo.receive(appendAccepted(4, 1, 3));
  expect(membershipChangeRefusal(solo.state, target)).toBeNull();
  // The learner then goes longer than an election timeout without receiving the rest of the log.
  for (let count = 0; count < 12; count++) beat();
  expect(membershipChangeRefusal(solo.state, target)).toBe("not-caught-up");
  // A learner must also keep responding, even if it has the whole log.
  solo.receive(appendAccepted(4, 1, 4));
  for (let count = 0; count < 12; count++) {
    for (const { to, round } of messagesOfKind(
      solo.advance(defaultRaftTiming.heartbeatMs),
      "heartbeat",
    )) {
      if (to !== 4) solo.receive(heartbeatResponse(to, 1, round));
    }
  }
  expect(membershipChangeRefusal(solo.state, target)).toBe("not-caught-up");
});

test("a server that is not in any configuration answers vote requests but never campaigns (P21)", () => {
  const configuration = { voters: [], outgoing: [], learners: [] };
  const solo = new Solo({ me: 1, configuration });
  expect(solo.triggerElectionTimeout()).toEqual([]);
  const answers = solo.receive(preVoteRequest(2, 5, entryId(3, 4)));
  expect(messagesOfKind(answers, "pre-vote-response")[0]?.answer).toBe("granted");
  const votes = solo.receive(voteRequest(2, 5, entryId(3, 4)));
  expect(messagesOfKind(votes, "vote-response")[0]?.answer).toBe("granted");
  solo.receive(voteGranted(2, 1, 5));
  expect(solo.state.role.kind).toBe("follower");
  expect(solo.state.term).toBe(term(5));
});

test("a heartbeat round that is waiting for only one member completes when that member is removed", () => {
  // If the only other voter is removed in the middle of a round, the round must still complete.
  // Otherwise no read would ever be answered again. Simulation seed 793 found this case.
  const solo = new Solo({ configuration: voting(1, 2) });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  solo.input({ kind: "read", readId: 7 });
  change(solo, voting(1));
  expect(solo.effects.readsReady).toEqual([]);
  solo.receive(appendAccepted(2, 1, 2));
  expect(solo.state.membership.current.outgoing).toEqual([]);
  expect(solo.effects.readsReady).toEqual([{ readId: 7, index: logIndex(1) }]);
});

const range = (first: number, count: number) =>
  Array.from({ length: count }, (_, at) => nodeId(first + at));

describe("a configuration", () => {
  const joint = { voters: ids(3), outgoing: ids(2), learners: ids(1) };

  test.each<[string, Partial<Configuration>]>([
    ["unsorted voters", { voters: ids(4, 3) }],
    ["a duplicate outgoing voter", { outgoing: ids(2, 2) }],
    ["unsorted learners", { learners: ids(1, 5, 4) }],
    ["no voter", { voters: [] }],
    ["63 members", { learners: range(4, 61) }],
    ["a voter that is a learner", { learners: ids(1, 3) }],
    ["unsorted member info", { memberInfo: [member(2, 7102), member(1, 7101)] }],
    ["duplicate member info", { memberInfo: [member(1, 7101), member(1, 7102)] }],
    ["the address of a former member", { memberInfo: [member(4, 7104)] }],
  ])("with %s is invalid", (_, fields) => {
    expect(configurationProblem({ ...joint, ...fields })).not.toBeNull();
  });

  test.each<[string, Partial<Configuration>]>([
    ["62 members", { learners: range(4, 60) }],
    ["the addresses of all members", { memberInfo: [1, 2, 3].map((id) => member(id, 7100 + id)) }],
    ["the incarnation of a former member", { memberInfo: [{ ...member(4, 0), address: null }] }],
  ])("with %s is valid", (_, fields) => {
    expect(configurationProblem({ ...joint, ...fields })).toBeNull();
  });

  test("lists its members in sorted order, and every member except a learner is a voter", () => {
    expect(memberIds(joint)).toEqual(ids(1, 2, 3));
    expect(ids(1, 2, 3).filter((id) => isVoter(joint, id))).toEqual(ids(2, 3));
  });
});

const configurationEntry = (index: number, body: Configuration): Entry => ({
  ...entryId(index, 1),
  time: millis(0),
  kind: "configuration",
  body,
});

describe("with configurations in a snapshot at entry 2 and in entries 4 and 6", () => {
  /**
   * Rebuilds the membership from the snapshot and the log. Each configuration has a single voter,
   * whose ID equals the configuration's index.
   */
  const recover = () =>
    new Membership({ index: logIndex(2), configuration: voting(2) }, [
      configurationEntry(4, voting(4)),
      { ...entryId(5, 1), time: millis(0), kind: "noop", body: null },
      configurationEntry(6, voting(6)),
    ]);

  test("each configuration takes effect at its own index", () => {
    const inForce = [3, 4, 5, 6].flatMap((at) => recover().configurationAt(logIndex(at)).voters);
    expect(inForce).toEqual(ids(2, 4, 4, 6));
  });

  test.each([
    [7, 6, 0],
    [6, 4, 1],
    [4, 2, 2],
    [2, 2, 2],
  ])(
    "truncating from entry %d leaves the configuration at entry %d in effect",
    (from, index, rollbacks) => {
      const membership = recover();
      membership.onTruncated(logIndex(from));
      expect([membership.current, membership.rollbackCount]).toEqual([voting(index), rollbacks]);
    },
  );

  test.each([
    [5, voting(4)],
    [6, null],
  ])(
    "compacting up to entry %d keeps only the configurations that could take effect again",
    (to, previous) => {
      const membership = recover();
      membership.onCompacted(logIndex(to));
      expect([membership.previous, membership.current]).toEqual([previous, voting(6)]);
    },
  );

  test("a snapshot that replaces the log also replaces all configurations", () => {
    const membership = recover();
    membership.onReset({ index: logIndex(5), configuration: voting(5) });
    expect([membership.previous, membership.current]).toEqual([null, voting(5)]);
  });
});

describe("a configuration change", () => {
  const [voter, learner] = [member(1, 7101), member(2, 7102)];
  const known = { ...voting(1), learners: ids(2), memberInfo: [voter, learner] };
  const withoutIncarnation = { ...known, memberInfo: [voter, { ...learner, incarnation: null }] };
  const move = (to: MemberInfo): ConfigurationChange => ({ kind: "move", member: to });

  test("is a no-op if it adds an existing learner or moves it to its current address", () => {
    expect(after(known, add(2), move(learner))).toBe("noop");
  });

  test("can remove a learner, which can later be added again with the same data folder", () => {
    const removed = { ...voting(1), memberInfo: [voter, { ...learner, address: null }] };
    expect(after(known, remove(2))).toEqual(removed);
    expect(after(removed, add(2))).toEqual(known);
  });

  test("can give a removed member's address to a new member", () => {
    expect(after(known, remove(2), add(3, 7102))).toMatchObject({ learners: [3] });
  });

  test("keeps no info about a removed member whose incarnation is unknown", () => {
    expect(after(withoutIncarnation, remove(2))).toEqual({ ...voting(1), memberInfo: [voter] });
  });

  test("keeps the incarnation if either the configuration or the request contains it", () => {
    const moved = member(2, 7202);
    const expected = { ...known, memberInfo: [voter, moved] };
    expect(after(known, move({ ...moved, incarnation: null }))).toEqual(expected);
    expect(after(withoutIncarnation, move(moved))).toEqual(expected);
  });

  test("does not overwrite a stored incarnation with one that the leader has observed", () => {
    expect(withMemberInfo(known, (id) => member(id, 9000, 999))).toEqual(known);
  });

  test("can replace a member that has no member info, but cannot reuse its ID", () => {
    const replace = { kind: "add", member: member(3, 7103), replaces: nodeId(2) } as const;
    expect(after(voting(1, 2), replace)).toMatchObject({ learners: [3] });
    expect(after(voting(1, 2), add(2))).toBe("other-incarnation");
  });

  test("can add a member without an address", () => {
    const added = { ...member(3, 0), address: null };
    expect(after(known, { kind: "add", member: added })).toMatchObject({ learners: [2, 3] });
  });

  test("drops loopback addresses when a member moves to another machine", () => {
    const remote = { ...learner, address: { host: "10.0.0.2", port: 7102 } };
    expect(after(known, move(remote))).toMatchObject({ memberInfo: [{ address: null }, remote] });
  });

  test("puts a remaining member's new address in the joint configuration", () => {
    const target = { ...voting(1, 2), memberInfo: [voter, member(2, 7202)] };
    expect(enterJoint(known, target, known.memberInfo).memberInfo).toEqual(target.memberInfo);
  });

  test("reserves space for the outgoing voters within the limit of 62 members", () => {
    const withLearners = (count: number) => ({ ...voting(1, 2, 3), learners: range(5, count) });
    expect(after(withLearners(55), add(4))).toMatchObject({ learners: range(4, 56) });
    expect(after(withLearners(56), add(4))).toBe("too-many-members");
  });
});

test("no change starts between committing the joint configuration and appending the final one", () => {
  const solo = settled();
  change(solo, voting(1, 2));
  step(solo.state, solo.now, { kind: "message", message: appendAccepted(2, 1, 2) });
  expect(solo.state.commitIndex).toBe(logIndex(2));
  expect(membershipChangeRefusal(solo.state, null)).toBe("change-in-progress");
});

test("a new leader whose snapshot has a joint configuration leaves it as soon as its no-op is committed", () => {
  const configuration = { ...voting(1, 2), outgoing: ids(1, 2, 3) };
  const solo = new Solo({ configuration });
  solo.winElection();
  expect(solo.state.membership.current).toEqual(configuration);
  expect(messagesOfKind(solo.receive(appendAccepted(2, 1, 1)), "append-request")).toMatchObject([
    { to: 2, entries: [{ body: voting(1, 2) }] },
  ]);
});

test("a removed leader sends no heartbeat after it has stepped down", () => {
  const solo = settled();
  change(solo, voting(2));
  solo.receive(appendAccepted(2, 1, 2));
  solo.now = millis(solo.now + defaultRaftTiming.heartbeatMs);
  expect(solo.receive(appendAccepted(2, 1, 3))).toMatchObject([{ kind: "timeout-now", to: 2 }]);
});

test.each([
  ["a learner with the whole log", voting(1, 2, 3, 4), "not-caught-up"],
  ["a voter of the new quorum", voting(1, 3), "would-lose-quorum"],
] as const)(
  "a change is rejected unless %s has responded within the minimum election timeout",
  (_, target, refusal) => {
    const solo = settled({ ...voting(1, 2, 3), learners: ids(4) });
    solo.receive(appendAccepted(4, 1, 1));
    solo.advance(defaultRaftTiming.electionMsMin - 1);
    solo.receive(appendAccepted(2, 1, 1));
    expect(membershipChangeRefusal(solo.state, target)).toBeNull();
    solo.advance(1);
    expect(membershipChangeRefusal(solo.state, target)).toBe(refusal);
    // In an idle cluster, a heartbeat response is enough.
    for (const from of [3, 4]) solo.receive(heartbeatResponse(from, 1, 1));
    expect(membershipChangeRefusal(solo.state, target)).toBeNull();
  },
);

test("a removed leader steps down without TimeoutNow if no voter has responded recently", () => {
  const solo = settled();
  change(solo, voting(2));
  solo.receive(appendAccepted(2, 1, 2));
  step(solo.state, solo.now, { kind: "message", message: appendAccepted(2, 1, 3) });
  expect(solo.advance(4 * defaultRaftTiming.heartbeatMs)).toEqual([]);
  expect(solo.state.role.kind).toBe("follower");
});
