/** When a joining node concludes from its own log that it was promoted. */
import { expect, test } from "bun:test";
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import { isPromoted } from "../../../src/node/join.ts";
import { Membership } from "../../../src/raft/membership.ts";

type Case = {
  readonly voters: readonly number[];
  readonly outgoing?: readonly number[];
  readonly learners?: readonly number[];
  readonly replaces?: number;
  /** The configuration has index 10. */
  readonly commit?: number;
};

const cases: readonly [claim: string, Case, expected: boolean][] = [
  ["is promoted as a voter of a committed configuration", { voters: [1, 2, 4] }, true],
  ["is not promoted before that is committed", { voters: [1, 2, 4], commit: 9 }, false],
  ["is not promoted as a learner", { voters: [1, 2], learners: [4] }, false],
  ["is not promoted if it is not a member", { voters: [1, 2] }, false],
  ["is promoted when the replaced node is removed", { voters: [1, 2, 4], replaces: 3 }, true],
  ["is not promoted while the replaced node votes", { voters: [1, 3, 4], replaces: 3 }, false],
  [
    "is not promoted while the replaced node is an outgoing voter",
    { voters: [1, 2, 4], outgoing: [1, 2, 3], replaces: 3 },
    false,
  ],
  [
    "is not promoted while the replaced node is a learner",
    { voters: [1, 2, 4], learners: [3], replaces: 3 },
    false,
  ],
];

test.each(cases)("node 4 %s", (_, given, expected) => {
  const { voters, outgoing = [], learners = [], replaces, commit = 10 } = given;
  const configuration = {
    voters: voters.map(nodeId),
    outgoing: outgoing.map(nodeId),
    learners: learners.map(nodeId),
  };
  const membership = new Membership({ index: logIndex(10), configuration }, []);
  const replaced = replaces === undefined ? null : nodeId(replaces);
  const join = { addresses: [], as: "voter", replaces: replaced } as const;
  const state = { membership, commitIndex: logIndex(commit) };
  expect(isPromoted({ id: nodeId(4), join }, state)).toBe(expected);
});
