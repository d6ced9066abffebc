/**
 * Tests quorum calculations with our own tables, and with etcd's tables if they are available in
 * ../shared/oracles/quorum.
 */
import { expect, test } from "bun:test";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import { majority, quorumMatchIndex, quorumValue, tallyVotes } from "../../../src/raft/quorum.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import { lacks } from "../../support/harness/skip.ts";

const configuration = (voters: readonly number[], outgoing: readonly number[] = []) =>
  ({
    voters: voters.map(nodeId),
    outgoing: outgoing.map(nodeId),
    learners: [],
  }) satisfies Configuration;

for (const [servers, needed] of [
  [1, 1],
  [2, 2],
  [3, 2],
  [4, 3],
  [5, 3],
  [6, 4],
  [7, 4],
] as const) {
  test(`${needed} of ${servers} servers are a majority, and any two majorities share a server`, () => {
    expect(majority(servers)).toBe(needed);
    expect(2 * majority(servers)).toBeGreaterThan(servers);
  });
}

/**
 * Each row has the values that servers 1, 2, … have reached, and the highest value that a quorum
 * has reached.
 */
for (const [reached, quorum] of [
  [[5], 5],
  [[5, 7], 5],
  [[5, 7, 9], 7],
  [[9, 7, 5], 7],
  [[0, 0, 9], 0],
  [[4, 4, 9, 9], 4],
  [[1, 2, 3, 4, 5], 3],
  // Values must be compared as numbers. The default order of Array.sort would put 10 before 9.
  [[9, 10, 10], 10],
  [[9, 100, 10], 10],
  [[2, 10, 9, 100, 11], 10],
] as const) {
  test(`if the servers have reached ${reached}, a quorum has reached ${quorum}`, () => {
    const all = configuration(reached.map((_, at) => at + 1));
    expect(quorumValue(all, (id) => reached[id - 1] ?? 0)).toBe(quorum);
  });
}

test("a joint configuration needs a majority of both groups", () => {
  const joint = configuration([1, 2, 3], [3, 4, 5]);
  const reached = [9, 9, 0, 1, 1];
  expect(quorumValue(joint, (id) => reached[id - 1] ?? 0)).toBe(1);
  const votes = new Map([1, 2].map((id) => [nodeId(id), true]));
  expect(tallyVotes(joint, (id) => votes.get(id) ?? null)).toBe("pending");
  votes.set(nodeId(4), true);
  votes.set(nodeId(5), true);
  expect(tallyVotes(joint, (id) => votes.get(id) ?? null)).toBe("won");
});

test("servers that are not voters do not count", () => {
  const three = configuration([1, 2, 3]);
  expect(tallyVotes(three, (id) => (id > 3 ? true : null))).toBe("pending");
  const votes = new Map([1, 7, 8, 9].map((id) => [nodeId(id), true]));
  expect(tallyVotes(three, (id) => votes.get(id) ?? null)).toBe("pending");
});

test("quorumMatchIndex never exceeds the leader's last index", () => {
  const held = quorumMatchIndex(configuration([1, 2, 3]), () => logIndex(9), logIndex(4));
  expect(Number(held)).toBe(4);
});

// Each case in etcd's tables has a command such as `committed cfg=(1,2) cfgj=(3) idx=(12,_)`, then
// a diagram, and the result on its last line.

const folder = `${import.meta.dir}/../../../../shared/oracles/quorum`;

type Case = { readonly title: string; readonly command: string; readonly result: string };

function cases(file: string): Case[] {
  const found: Case[] = [];
  const lines = readFileSync(`${folder}/${file}`, "utf8").split("\n");
  for (let at = 0; at < lines.length; at++) {
    if (lines[at] !== "----") continue;
    const command = lines[at - 1] ?? "";
    let end = at + 1;
    while (end < lines.length && lines[end] !== "") end += 1;
    const title = `${file}:${at} ${command}`;
    found.push({ title, command, result: (lines[end - 1] ?? "").trim() });
  }
  return found;
}

function list(command: string, name: string): string[] {
  const match = new RegExp(`\\b${name}=\\(([^)]*)\\)`).exec(command);
  return match === null ? [] : (match[1] ?? "").split(",").map((word) => word.trim());
}

/**
 * Runs a command from etcd's tables and returns the result in etcd's notation. The command's values
 * are assigned to the members of both groups in order of first appearance.
 */
function play(command: string): string {
  const voters = list(command, "cfg").map(Number);
  const outgoing = list(command, "cfgj").map(Number);
  const group = configuration(voters, outgoing);
  const ids = [...new Set([...voters, ...outgoing])];
  if (command.startsWith("committed")) {
    const values = new Map(list(command, "idx").map((word, at) => [ids[at], word]));
    const reached = quorumValue(group, (id) => {
      const word = values.get(id) ?? "_";
      return word === "_" ? 0 : Number(word);
    });
    return reached === Number.POSITIVE_INFINITY ? "∞" : String(reached);
  }
  const votes = new Map(list(command, "votes").map((word, at) => [ids[at], word]));
  const result = tallyVotes(group, (id) => {
    const word = votes.get(id) ?? "_";
    return word === "_" ? null : word === "y";
  });
  return { won: "VoteWon", lost: "VoteLost", pending: "VotePending" }[result];
}

if (lacks("the tables in quorum/testdata of github.com/etcd-io/raft", existsSync(folder))) {
  test.skip("quorum results match etcd's tables", () => {});
} else {
  for (const file of readdirSync(folder).sort()) {
    const all = cases(file);
    test(`etcd's table ${file} contains at least ten cases`, () =>
      expect(all.length).toBeGreaterThan(9));
    for (const { title, command, result } of all) {
      test(title, () => expect(play(command)).toBe(result.includes("∞") ? "∞" : result));
    }
  }
}
