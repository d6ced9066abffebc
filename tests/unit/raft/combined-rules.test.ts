/**
 * Tests that each safety rule still holds where it meets another mechanism: pre-vote, leadership
 * transfer, compaction, learners and joint configurations.
 */
import { describe, expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import {
  appendAccepted,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  onlyMessage,
  Solo,
  voteGranted,
  voteRequest,
} from "../../support/harness/solo.ts";

const configurationOf = (voters: number[], outgoing: number[] = [], learners: number[] = []) => ({
  voters: voters.map(nodeId),
  outgoing: outgoing.map(nodeId),
  learners: learners.map(nodeId),
});

const answerOf = (voter: Solo, request: Message) =>
  onlyMessage(voter.receive(request), "vote-response")?.answer;

describe("an election", () => {
  test("does not count pre-votes, whether they arrive before or after it starts", () => {
    const solo = new Solo({ of: 5, preVote: true });
    solo.triggerElectionTimeout();
    for (const from of [2, 3, 4, 5].map(nodeId))
      solo.receive({
        kind: "pre-vote-response",
        from,
        to: nodeId(1),
        term: term(1),
        answer: "granted",
      });
    solo.receive(voteGranted(2, 1, 1));
    expect(solo.state.role.kind).toBe("candidate");
  });

  test("after a transfer still requires an up-to-date log and an unused vote", () => {
    const voter = new Solo({ log: [1, 1] });
    const ask = (from: number, last: number) =>
      answerOf(voter, voteRequest(from, 2, entryId(last, 1), "transfer"));
    expect([ask(2, 1), ask(3, 2), ask(2, 2)]).toEqual(["log-behind", "granted", "already-voted"]);
  });

  test("compares the candidate's log with the snapshot if the voter has compacted all entries", () => {
    const voter = new Solo({ term: 1 });
    const metadata = {
      last: entryId(5, 1),
      time: millis(0),
      configuration: configurationOf([1, 2, 3]),
    };
    voter.input({ kind: "install-snapshot", metadata });
    const answers = [4, 5].map((last) => answerOf(voter, voteRequest(2, 2, entryId(last, 1))));
    expect(answers).toEqual(["log-behind", "granted"]);
  });
});

describe("a follower", () => {
  test("commits nothing on a new leader's heartbeat until that leader has checked its log", () => {
    const solo = new Solo();
    solo.receive(appendRequest(2, 1, { entries: [1] }));
    solo.receive(heartbeat(3, 2, { commitIndex: 1 }));
    expect<number>(solo.state.commitIndex).toBe(0);
  });

  test("acknowledges only committed entries in response to an old append or a snapshot", () => {
    const solo = new Solo();
    solo.receive(appendRequest(2, 1, { entries: [1, 1, 1, 1], commitIndex: 2 }));
    expect(solo.receive(appendRequest(3, 2, { entries: [1] }))).toMatchObject([
      { answer: { index: 2 } },
    ]);
    const metadata = {
      last: entryId(3, 1),
      time: millis(0),
      configuration: configurationOf([1, 2, 3]),
    };
    expect(solo.input({ kind: "install-snapshot", metadata })).toMatchObject([
      { answer: { index: 3 } },
    ]);
  });

  test("never compacts an uncommitted entry", () => {
    const solo = new Solo();
    solo.receive(appendRequest(2, 1, { entries: [1, 1], commitIndex: 1 }));
    expect(() => solo.input({ kind: "compact-log", compactIndex: logIndex(2) })).toThrow(
      "only committed entries are compacted",
    );
  });
});

describe("a quorum", () => {
  /** Returns a leader that has committed its no-op, and has then proposed the change to `voters`. */
  function leaderChangingTo(voters: number[]): Solo {
    const solo = new Solo({ configuration: configurationOf([1, 2, 3], [], [4, 5]) });
    solo.winElection();
    for (const id of [2, 3, 4, 5]) solo.receive(appendAccepted(id, 1, 1));
    const learners = [4, 5].filter((id) => !voters.includes(id));
    const target = configurationOf(voters, [], learners);
    solo.input({ kind: "change-membership", target, leaving: [] });
    return solo;
  }

  /** Starts a read, and returns whether it is confirmed after each of the responses. */
  function readWith(solo: Solo, responders: readonly number[]): readonly boolean[] {
    const { round } = onlyMessage(solo.input({ kind: "read", readId: 1 }), "heartbeat")!;
    return responders.map((id) => {
      solo.receive(heartbeatResponse(id, 1, round));
      return solo.effects.readsReady.length > 0;
    });
  }

  describe.each([
    ["new", [4, 5, 2]],
    ["old", [2, 3, 4]],
  ])("in a joint configuration needs more than the %s voters", (_, responders) => {
    test("to elect a leader", () => {
      const solo = new Solo({ configuration: configurationOf([1, 4, 5], [1, 2, 3]) });
      solo.triggerElectionTimeout();
      const roles = responders.map((id) => {
        solo.receive(voteGranted(id, 1, 1));
        return solo.state.role.kind;
      });
      expect(roles).toEqual(["candidate", "candidate", "leader"]);
    });

    test("to confirm a read", () => {
      expect(readWith(leaderChangingTo([1, 4, 5]), responders)).toEqual([false, false, true]);
    });
  });

  test("for a read does not include learners", () => {
    expect(readWith(leaderChangingTo([1, 2, 3]), [4, 5, 2])).toEqual([false, false, true]);
  });

  test("for a read does not include a leader that is being removed", () => {
    const solo = leaderChangingTo([2, 3]);
    for (const id of [2, 3]) solo.receive(appendAccepted(id, 1, 2));
    expect(solo.state.membership.current.outgoing).toEqual([]);
    expect(readWith(solo, [2, 3])).toEqual([false, true]);
  });
});
