/** Tests whether a cluster still has a quorum when nodes are stopped and links are cut. */
import { expect, test } from "bun:test";
import { hasQuorum } from "../../../src/page/model/link-state.ts";

test.each([
  [[], [], true],
  [[1], [], true],
  [[1, 2], [], false],
  [[4], ["1>2", "1>3"], true],
  [[1], ["3>2"], false],
])(
  "whether three voters have a quorum with the nodes %j stopped and the links %j cut: %j",
  (stopped, cuts, expected) => {
    expect(hasQuorum({ voters: [1, 2, 3], stopped, cuts: new Set<string>(cuts) })).toBe(expected);
  },
);
