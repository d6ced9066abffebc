/** Tests where a rescue goes, and which files keep a node from starting after a crash at any step. */
import { expect, spyOn, test } from "bun:test";
import { execSync } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { toNodeConfig } from "../../../src/embedded/config.ts";
import { FolderClaim } from "../../../src/node/data-folder.ts";
import { executableLocks } from "../../../src/node/executable-claim.ts";
import { checkLogNotLost } from "../../../src/node/lost-log-guard.ts";
import { rescueStore } from "../../../src/node/rescue.ts";
import {
  rescueJson,
  rescueNotices,
  siblingNotices,
  withRescueAdvice,
} from "../../../src/node/rescue-advice.ts";
import { declineRescues, nextRescueFolder } from "../../../src/node/rescue-folders.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { recordLocation } from "../../../src/storage/copy-detection.ts";
import { encodeSegmentHeader } from "../../../src/storage/record.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { runArgv } from "../cli/support.ts";

useFastMachine();

/** Creates the files in this order, a second apart. A name that ends in a slash is a folder. */
function folderWith(names: string): string {
  const folder = temporaryFolder();
  for (const [at, name] of names.split(" ").filter(Boolean).entries()) {
    const path = join(folder, name);
    mkdirSync(name.endsWith("/") ? path : dirname(path), { recursive: true });
    if (!name.endsWith("/")) writeFileSync(path, "x");
    utimesSync(path, at, at);
  }
  return folder;
}

function refusalOf(folder: string, nodes = [1]) {
  try {
    checkLogNotLost(folder, nodes);
    return null;
  } catch (error) {
    expect(error.details).toMatchObject({ code: "log-damaged", exitCode: 6 });
    return error;
  }
}

const startEmpty = ({ details }) => execSync(details.suggestions.at(-1).split("again: ")[1]);
const snapshot = "node1.000000000000007.snap";

test.each([
  ["", "rescued"],
  ["rescued/ rescued-1/ rescued-02/ rescued-3.tar", "rescued"],
  ["rescued", "rescued-2"],
  ["rescued/node1.rescued", "rescued-2"],
  [`rescued/${snapshot}`, "rescued-2"],
  ["rescued-9/ rescued-10/node1.rescued", "rescued-11"],
  ["rescued/node1.rescued rescued-2/node11.rescued", "rescued-2"],
  ["node2.location-1 rescued/node2.rescued node1.location-1", "rescued"],
  ["node2.location-1 rescued/node2.rescued rescued/node3.rescued node2.location-2", "rescued-2"],
  ["rescued/node2.rescued rescued/node2.start-empty", "rescued-2"],
])("beside %p, node 1 saves its store in %s", (names, expected) => {
  const folder = folderWith(names);
  expect(nextRescueFolder(folder, 1)).toBe(join(folder, expected));
});

for (const [names, isRefused] of [
  ["rescued/node1.rescued", true],
  ["rescued/node1.rescued.damaged-1", true],
  [`rescued/${snapshot} ${snapshot} ${snapshot}.damaged-1`, true],
  ["rescued/node1.rescued rescued-2/node1.rescued rescued-3/node2.rescued node2.log", true],
  ["rescued/node1.rescued rescued/node2.rescued rescued/node2.start-empty", true],
  ["rescued/node1.rescued rescued/node1.start-empty rescued-2/node1.rescued", true],
  ["rescued/node1.rescued node1.log.new", true],
  ["rescued/node1.rescued rescued/node1.start-empty", false],
  ["rescued/node1.rescued node1.log", false],
  ["rescued/node1.rescued node1.log.repaired", false],
  ["rescued/node11.rescued rescued/node1.log", false],
  ["rescued/", false],
  ["rescued", false],
])
  posixTest(`beside "${names}", node 1 ${isRefused ? "must choose" : "starts"}`, () => {
    const folder = folderWith(names);
    const countFiles = () =>
      readdirSync(folder, { recursive: true }).filter((name) => !name.endsWith("-empty")).length;
    const [error, files, other] = [refusalOf(folder), countFiles(), refusalOf(folder, [2])];
    expect(error !== null).toBe(isRefused);
    if (error !== null) startEmpty(error);
    expect([refusalOf(folder), countFiles()]).toEqual([null, files]);
    expect(readdirSync(folder)).not.toContain(snapshot);
    expect(refusalOf(folder, [2]) === null).toBe(other === null);
  });

test("a node that records its end just before its rescue has not run since", () => {
  const folder = folderWith("node2.location-1 rescued/node2.rescued");
  utimesSync(join(folder, "node2.location-1"), 1, 1);
  expect(nextRescueFolder(folder, 1)).toBe(join(folder, "rescued"));
});

test("a node that crashed during a rotation has a log, and starts beside its rescue", () => {
  const folder = folderWith("rescued/node1.rescued");
  const header = encodeSegmentHeader({
    identity: { node: 1, cluster: 7, incarnation: 1 },
    ...{ segment: 2, previousChecksum: 0, previous: { index: 0, term: 0 }, commitIndex: 0 },
    ...{ hardState: { term: 0, votedFor: null }, openCount: 0, snapshot: null, peers: new Map() },
    configuration: { voters: [1], outgoing: [], learners: [] },
  });
  writeFileSync(join(folder, "node1.log.new"), header);
  expect(refusalOf(folder)).toBeNull();
});

test("an earlier rescue that was interrupted is not offered for recovery", () => {
  const { details } = refusalOf(folderWith(`rescued/${snapshot} rescued-2/node1.rescued`));
  expect(JSON.stringify(details.suggestions)).not.toContain("earlier store");
  expect(details.suggestions).toContainEqual(expect.stringContaining("move them back"));
});

test("advice lists every saved store, the newest first", () => {
  const folder = folderWith(
    `rescued/node1.rescued.damaged-1 rescued/node1.rescued rescued-2/node10.rescued rescued-2/node2.rescued rescued-3/${snapshot}`,
  );
  const [first, second] = [join(folder, "rescued"), join(folder, "rescued-2")];
  expect(rescueJson(folder)).toEqual({
    folder: second,
    nodes: [2, 10],
    earlier: [{ folder: first, nodes: [1] }],
  });
  const notices = rescueNotices(folder);
  expect(notices).toEqual([
    expect.stringMatching(/rescued-2 holds .* at 1970-01-01T00:00:03Z when it lost a file; /),
    expect.stringMatching(/rescued holds .*damaged-N hold an earlier store/),
  ]);
  expect(siblingNotices(first)).toEqual([notices[0].replace("a store", "a newer store")]);
  expect(siblingNotices(second)).toEqual([notices[1].replace("a store", "an older store")]);
  expect(siblingNotices(join(folder, "other"))).toEqual([]);
  const error = refusalOf(folder);
  const foldersIn = ({ details }) => details.suggestions.flatMap((one) => one.options?.data ?? []);
  expect(foldersIn(error)).toEqual([first]);
  expect(foldersIn(withRescueAdvice(error, folder, 2))).toEqual([second, first]);
  expect(foldersIn(withRescueAdvice(error, folder))).toEqual([second, first, first]);
  expect(withRescueAdvice(error, folder, 3)).toBe(error);
});

test("`cluster up` refuses before it starts a node, unless it deletes the data", async () => {
  const data = folderWith("rescued/node1.rescued rescued/node2.rescued");
  const { exit, stderr } = await runArgv(rootCommand, ["cluster", "up", "3", "--data", data]);
  expect([exit, readdirSync(data)]).toEqual([6, ["rescued"]]);
  expect(stderr).toContain("the log of nodes 1 and 2 is missing");
  using claim = await FolderClaim.take(data, { purpose: "delete", locks: executableLocks });
  claim.removeDataFiles();
  expect([refusalOf(data, [1, 2]), rescueJson(data).nodes]).toEqual([null, [1, 2]]);
});

test("`open` takes its default id from a rescue, until that is declined", () => {
  const data = folderWith("rescued/node4.rescued");
  expect(toNodeConfig({ data }, "open").id).toBe(4);
  declineRescues(data);
  expect([toNodeConfig({ data }, "open").id, refusalOf(data, [4])]).toEqual([1, null]);
});

posixTest("after a crash at any step of a rescue, the node refuses with true advice", async () => {
  const cluster = new SimCluster({ seed: 1, servers: 1 });
  cluster.start();
  const call = cluster.client().submit(putOperation("k", new Uint8Array(1)));
  cluster.runUntil(() => call.result !== null, 9000);
  const [{ replica }] = cluster.servers.values();
  const disk = new FileDisk(temporaryFolder(), () => {});
  recordLocation(disk, 1, { segment: 1, bytes: 100 });
  const crashes: string[] = [];
  const crash = () => {
    crashes.push(temporaryFolder());
    cpSync(disk.folder, crashes.at(-1), { recursive: true });
  };
  const spies = ["create", "append", "rename"].map((method) => {
    const original = FileDisk.prototype[method];
    return spyOn(FileDisk.prototype, method).mockImplementation(function (...args) {
      crash();
      return original.apply(this, args);
    });
  });
  const journal = { identity: { node: 1, cluster: replica.cluster, incarnation: 1 } };
  rescueStore({ disk, journal, replica }, { name: "node1.log", cause: "deleted" });
  for (const spy of spies) spy.mockRestore();
  crash();

  const outcomes = new Set<string>();
  for (const folder of crashes) {
    const error = refusalOf(folder);
    const { options } = error.details.suggestions[0];
    let outcome = /did not finish|saved its store/.exec(error.message)[0];
    if (options !== undefined) {
      const flags = ["--from", options.from, "--data", options.data, "--out", temporaryFolder()];
      const { stdout } = await runArgv(rootCommand, ["cluster", "recover", ...flags]);
      expect(stdout).toContain("created cluster");
      outcome += `, ${/end of the log is lost|no write/.exec(stdout)}`;
    }
    outcomes.add(outcome);
    startEmpty(error);
    expect(refusalOf(folder)).toBeNull();
  }
  expect([...outcomes]).toEqual([
    "did not finish",
    "did not finish, end of the log is lost",
    "did not finish, no write",
    "saved its store, no write",
  ]);
});
