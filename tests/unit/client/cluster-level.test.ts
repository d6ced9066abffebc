/** What `status`, `doctor` and the page say about the feature level. */
import { expect, test } from "bun:test";
import { clusterLevel, formatLevelNote, heldBackBy } from "../../../src/client/cluster-level.ts";
import { parseNodeStatus } from "../../../src/client/cluster-status.ts";

const old = "";
const recent = (level: number, supported = 3) =>
  `(release "0.2.0") (supported-level ${supported}) (level ${level})`;

test.each([
  [[recent(3), recent(3), recent(3)], 3, [], null],
  [[recent(3), recent(3)], 3, [], null],
  [
    [recent(1), recent(1), recent(1)],
    3,
    [],
    "All members support level 3: `cluster upgrade` raises it.",
  ],
  [[recent(1), recent(1), recent(1), old], 3, [], "All members support level 3"],
  [[recent(1), recent(1), old], 1, [3], "Level 3 is held back: node 3 runs release 0.1.0."],
  [[recent(1), recent(1)], 1, [3], "Level 3 is held back: node 3 does not respond."],
  [
    [recent(3), old, recent(3)],
    3,
    [2],
    "is 3, but node 2 runs release 0.1.0, which does not support it.",
  ],
  [
    [recent(3, 4), recent(3), recent(3, 4)],
    3,
    [2],
    "Level 4 is held back: node 2 runs release 0.2.0.",
  ],
])("voters 1 and 2 and learner 3 that report %j", (reports, possible, holding, note) => {
  const statuses = reports.map(
    (fields, at) =>
      parseNodeStatus(`(node ${at + 1} (role follower) (term 1) (commit 1) (log (last 1))
        (members (voters 1 2) (learners 3)) ${fields})`)!,
  );
  const level = clusterLevel(statuses)!;
  expect([level.possible, heldBackBy(level)]).toEqual([possible, holding]);
  expect(formatLevelNote(level)).toEqual(note === null ? null : expect.stringContaining(note));
});
