/**
 * Tests that the advice for a journal that cannot be opened suits the size of the cluster and works
 * without `cluster up`.
 */
import { expect, test } from "bun:test";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { formatError } from "../../../src/cli/output/format-error.ts";
import { noColors } from "../../../src/cli/output/output.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { Folder, inspect, LogWriter, put, register } from "./inspect-support.ts";
import { runArgv } from "./support.ts";

const membersOf = (voters) => ({ voters, outgoing: [], learners: [] });

/** Returns a log that starts with a single member and ends with the members `voters`. */
function logOf(voters) {
  const log = new LogWriter(1).enterTerm(1, 1).write(["leader", register, membersOf([1])]);
  for (let count = 0; count < 3; count++) log.write([put("k", "v".repeat(1000))]).advanceCommit();
  return log
    .write([membersOf(voters)])
    .advanceCommit()
    .write([put("k", "last")]);
}

function withHole(log) {
  log.disk.overwrite("node1.log", 1024, new Uint8Array(512));
  return log;
}

function withLostEnd(log) {
  recordLocation(log.disk, 1, { segment: 1, bytes: 100_000 });
  return log;
}

function adviceOf(start) {
  try {
    start();
  } catch (error) {
    return JSON.parse(formatError(error, { format: "json", colors: noColors })).error.suggestions;
  }
}

const open = ({ disk }) => openJournal({ disk, node: 1, cluster: 0, restore: restoreStore });

test.each([
  ["journal-copied", (log) => log, /--accept-copied-data/],
  ["journal-rolled-back", withLostEnd, /^restore the files/],
])(
  "%s suggests replacing the node first only if there are other members",
  (_, damage, loneAdvice) => {
    const adviceFor = (voters) => adviceOf(() => checkNotCopied(damage(logOf(voters)).disk, 1));
    const [first, second] = adviceFor([1, 2, 3]);
    expect(first).toMatch(/^replace the node .*: rusty-boat node .*--join \S+ --replaces 1$/);
    expect(second).toBe("the same under `cluster up`: rusty-boat cluster replace 1");
    const lone = adviceFor([1]);
    expect(lone[0]).toMatch(loneAdvice);
    expect(lone[1]).toContain("cluster recover --from 1");
    expect(lone[2]).toStartWith("if other nodes have joined since");
  },
);

test("--repair is suggested for a hole in the log if there are other members, even if they joined after the hole", async () => {
  const log = withHole(logOf([1, 2, 3]));
  expect(adviceOf(() => open(log))[0]).toContain("--repair");
  using folder = Folder.of(log);
  const { stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
  expect(stderr).toContain("fix  start the node with --repair");
});

test("the advice for a single-node cluster does not rely on other nodes", async () => {
  const log = withHole(logOf([1]));
  using folder = Folder.of(log);
  const { stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
  for (const advice of [stderr, adviceOf(() => open(log)).join("\n")]) {
    expect(advice).toContain("cluster recover --from 1");
    expect(advice).not.toMatch(/--repair|works without it/);
  }
});

test("if only a snapshot is left, the advice does not assume that there are other nodes", () => {
  const log = logOf([1]);
  log.disk.remove("node1.log");
  log.disk.create("node1.000000000000005.snap", new Uint8Array(1));
  const [, withOthers, alone] = adviceOf(() => open(log));
  expect(withOthers).toStartWith("if the cluster has other nodes");
  expect(alone).toMatch(/^otherwise, .*cluster restore BACKUP/);
});

test.each([
  [[1], /^lost: all writes after entry 8;/m],
  [[1, 2, 3], /^possibly lost: writes after entry 8 /m],
])(
  "`cluster recover` reports whether writes after a lost log tail are certainly or only possibly lost (members %j)",
  async (voters, line) => {
    using folder = Folder.of(withLostEnd(logOf(voters)));
    const words = ["cluster", "recover", "--dry-run", "--data", folder.path];
    const { stdout } = await runArgv(rootCommand, words);
    expect(stdout).toMatch(line);
  },
);

test.each([
  [["replace", "4"], "no-cluster", /--join \S+ --replaces 4$/],
  [["add"], "no-supervisor", /--join \S+$/],
])(
  "without `cluster up`, cluster %j suggests the equivalent `node` flags",
  async (words, code, flags) => {
    using folder = new Folder();
    const argv = ["cluster", ...words, "--data", folder.path, "--json"];
    const { exit, stderr } = await runArgv(rootCommand, argv);
    const { error } = JSON.parse(stderr);
    expect([exit, error.code]).toEqual([3, code]);
    expect(error.message).toContain("needs a cluster that is managed by `cluster up`");
    expect(error.suggestions[0]).toMatch(flags);
  },
);
