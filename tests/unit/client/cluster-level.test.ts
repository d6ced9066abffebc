import { expect, test } from "bun:test";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import {
  clusterLevel,
  formatLevelNote,
  heldBackBy,
} from "../../../src/diagnostics/cluster-level.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";

const latest: number = latestLevel;
const old = '(release "0.1.0")';
const recent = (level: number, supported = latest) =>
  `(release "0.2.0") (supported-level ${supported}) (level ${level})`;

test.each([
  [[recent(latest), recent(latest), recent(latest)], latest, [], null],
  [[recent(latest), recent(latest)], latest, [], null],
  [
    [recent(1), recent(1), recent(1)],
    latest,
    [],
    `All members support level ${latest}; run \`cluster upgrade\` to raise it.`,
  ],
  [[recent(1), recent(1), recent(1), old], latest, [], `All members support level ${latest}`],
  [[recent(1), recent(1), old], 1, [3], `Level ${latest} is held back: node 3 runs release 0.1.0.`],
  [[recent(1), recent(1)], 1, [3], `Level ${latest} is held back: node 3 does not respond.`],
  [
    [recent(latest), old, recent(latest)],
    latest,
    [2],
    `is ${latest}, but node 2 runs release 0.1.0, which does not support it.`,
  ],
  [
    [recent(latest, latest + 1), recent(latest), recent(latest, latest + 1)],
    latest,
    [2],
    `Level ${latest + 1} is held back: node 2 runs release 0.2.0.`,
  ],
])(
  "computes the highest possible feature level when voters 1 and 2 and learner 3 report %j",
  (reports, possible, holding, note) => {
    const statuses = reports.map(
      (fields, at) =>
        parseNodeStatus(`(node ${at + 1} (role follower) (term 1) (commit 1) (log (last 1))
        (members (voters 1 2) (learners 3)) ${fields})`)!,
    );
    const level = clusterLevel(statuses)!;
    expect([level.possible, heldBackBy(level)]).toEqual([possible, holding]);
    expect(formatLevelNote(level)).toEqual(note === null ? null : expect.stringContaining(note));
  },
);

test("the members that hold back the feature level are sorted by ID", () => {
  expect(heldBackBy({ older: [{ id: 10 }, { id: 2 }], silent: [9] })).toEqual([2, 9, 10]);
});
