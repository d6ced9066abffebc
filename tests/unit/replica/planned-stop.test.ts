/** Tests the leadership transfer that a leader performs before it shuts down. */
import { expect, test } from "bun:test";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];

test("a leader that is shutting down does not transfer leadership to an unresponsive follower", () => {
  const replica = new LoneReplica();
  replica.winElection();
  const accepted = (from: typeof two, index: number): Message => ({
    ...{ kind: "append-response", from, to: one, term: term(1) },
    answer: { kind: "accepted", index: logIndex(index) },
  });
  replica.receive(accepted(two, 1));
  replica.receive(accepted(three, 1));
  for (let beat = 0; beat < 5; beat++) {
    replica.wait(60);
    const { role } = replica.replica.state;
    const round = role.kind === "leader" ? role.round : 0;
    const answer = { from: three, to: one, term: term(1), round, matchIndex: logIndex(1) } as const;
    replica.receive({ kind: "heartbeat-response", ...answer });
  }
  const { messages } = replica.handle({ kind: "transfer-leadership", target: null });
  expect(messages.filter(({ kind }) => kind === "timeout-now")).toMatchObject([{ to: 3 }]);
});
