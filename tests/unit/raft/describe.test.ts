/** Tests the s-expressions that describe Raft state and messages in `status` and in traces. */
import { expect, test } from "bun:test";
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { fullStatus } from "../../../src/protocol/status.ts";
import type { Message } from "../../../src/raft/message.ts";
import { describeConfiguration, describeState } from "../../../src/replica/raft-status.ts";
import {
  appendAccepted,
  appendRejected,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  preVoteRequest,
  Solo,
  voteGranted,
  voteRequest,
} from "../../support/harness/solo.ts";
import { describeMessage } from "../../support/simulator/describe-message.ts";

const text = (solo: Solo): string =>
  fullStatus.format(describeState(solo.state)).slice("(node ".length, -1);

test("a follower shows its term, vote, leader, log and members", () => {
  const solo = new Solo({ log: [1, 2], term: 3, votedFor: 2 });
  solo.receive(heartbeat(2, 3));
  expect(text(solo)).toBe(
    "(role follower) (term 3) (voted-for 2) (leader 2) (commit 0) (durable 2) " +
      "(log (first 1) (last 2)) (members (voters 1 2 3))",
  );
});

test("a candidate shows that it has no leader", () => {
  const solo = new Solo();
  solo.triggerElectionTimeout();
  expect(text(solo)).toBe(
    "(role candidate) (term 1) (voted-for 1) (leader none) (commit 0) (durable 0) " +
      "(log (first 1) (last 0)) (members (voters 1 2 3))",
  );
});

test("a leader shows the progress of its followers", () => {
  const solo = new Solo({ log: [1, 2] });
  solo.winElection();
  solo.receive(appendAccepted(2, 3, 3));
  solo.propose();
  expect(text(solo)).toBe(
    "(role leader) (term 3) (voted-for 1) (leader 1) (commit 3) (durable 4) " +
      "(log (first 1) (last 4)) (members (voters 1 2 3)) " +
      "(followers (2 (match 3) (next 5) (mode replicating) (in-flight 1)) " +
      "(3 (match 0) (next 3) (mode probing) (in-flight 1)))",
  );
});

test("a joint configuration shows both voter groups and the learners", () => {
  const groups = describeConfiguration({
    voters: [1, 2].map(nodeId),
    outgoing: [2, 3].map(nodeId),
    learners: [nodeId(4)],
  });
  expect(groups.map(formatSexp).join(" ")).toBe("(voters 1 2) (outgoing 2 3) (learners 4)");
});

const now: Message = { ...heartbeat(2, 3), kind: "timeout-now" };
const messages: readonly (readonly [Message, string])[] = [
  [preVoteRequest(2, 3, entryId(4, 2)), "(pre-vote-request (from 2) (to 1) (term 3) (last 4 2))"],
  [
    voteRequest(2, 3, entryId(4, 2), "transfer"),
    "(vote-request (from 2) (to 1) (term 3) (last 4 2) (reason transfer))",
  ],
  [voteGranted(2, 1, 3), "(vote-response (from 2) (to 1) (term 3) (answer granted))"],
  [
    appendRequest(2, 3, { previous: entryId(4, 2), entries: [2, 3], commitIndex: 4 }),
    "(append-request (from 2) (to 1) (term 3) (previous 4 2) (entries 2 3) (commit 4))",
  ],
  [appendAccepted(2, 3, 6), "(append-response (from 2) (to 1) (term 3) (accepted 6))"],
  [
    appendRejected(2, 3, 6, entryId(4, 2)),
    "(append-response (from 2) (to 1) (term 3) (rejected (previous 6) (hint 4 2)))",
  ],
  [
    heartbeat(2, 3, { commitIndex: 4, round: 9 }),
    "(heartbeat (from 2) (to 1) (term 3) (commit 4) (round 9) (time 0))",
  ],
  [
    heartbeatResponse(2, 3, 9, 41),
    "(heartbeat-response (from 2) (to 1) (term 3) (round 9) (match 41))",
  ],
  [now, "(timeout-now (from 2) (to 1) (term 3))"],
  [
    { ...now, kind: "read-index-request", id: 8 },
    "(read-index-request (from 2) (to 1) (term 3) (id 8))",
  ],
  [
    { ...now, kind: "read-index-response", id: 8, index: logIndex(42) },
    "(read-index-response (from 2) (to 1) (term 3) (id 8) (index 42))",
  ],
];

for (const [message, expected] of messages) {
  test(`a message of kind ${message.kind} shows its fields`, () =>
    expect(formatSexp(describeMessage(message))).toBe(expected));
}
