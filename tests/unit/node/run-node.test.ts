/** The orderly stop of a node. */
import { expect, test } from "bun:test";
import { transferLeadership } from "../../../src/node/run-node.ts";
import { becomeFollower } from "../../../src/raft/roles.ts";
import { LoneReplica } from "../../harness/lone-replica.ts";

test("a leader that stops repeats the transfer until it is a follower", async () => {
  const leader = new LoneReplica();
  leader.winElection();
  let attempts = 0;
  const push = (): void => {
    attempts += 1;
    if (attempts === 3) becomeFollower(leader.replica.state, null);
  };
  await transferLeadership({ push }, leader.replica);
  expect(attempts).toBe(3);
});
