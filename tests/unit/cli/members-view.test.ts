/** Tests the progress messages for a membership change. */
import { expect, test } from "bun:test";
import { nodeId } from "../../../src/base/ids.ts";
import { formatJoinProgress } from "../../../src/cli/commands/cluster/members.ts";
import type { ReportedMembers } from "../../../src/client/status/node-status.ts";
import type { ClusterStatus } from "../../../src/diagnostics/reports/cluster-status.ts";

const status = (members: Partial<ReportedMembers>): ClusterStatus => ({
  ...{ cluster: 1, leader: nodeId(1), term: 1, quorum: "yes" as const, nodes: [] },
  members: { voters: [1, 2, 3], outgoing: [], learners: [], isChanging: true, ...members },
});
const progress = (members: Partial<ReportedMembers>, isDone: boolean): string | null =>
  formatJoinProgress(status(members), nodeId(4), isDone);

test("each step of joining is reported, except the last one, which is printed as the result", () => {
  expect(progress({}, false)).toBe("node4 has not joined yet");
  expect(progress({ learners: [4] }, false)).toContain("node4 is a learner");
  expect(progress({ voters: [1, 2, 3, 4], outgoing: [1, 2, 3] }, true)).toBe(
    "changing the voters from 1 2 3 to 1 2 3 4",
  );
  // The final configuration is in use but not committed yet.
  expect(progress({ voters: [1, 2, 3, 4] }, true)).toBeNull();
});

test.each([
  [[4], "1 voter, 0 may fail"],
  [[1, 4], "2 voters, 0 may fail"],
  [[1, 2, 4], "3 voters, 1 may fail"],
  [[1, 2, 3, 4], "4 voters, 1 may fail"],
  [[1, 2, 3, 4, 5, 6], "6 voters, 2 may fail"],
])("the voters %j are reported as %s", (voters, text) => {
  expect(progress({ voters }, false)).toBe(`node4 is a voter; ${text}`);
});
