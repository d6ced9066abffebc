/** Tests claiming a data folder, and the commands that need a claim. */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { writeClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { planCluster } from "../../../src/devcluster/cluster-plan.ts";
import { claimEmbeddedFolder } from "../../../src/embedded/lock.ts";
import { FolderClaim, isDataFile } from "../../../src/node/data-folder.ts";
import { executableLocks as locks } from "../../../src/node/executable-claim.ts";
import { lockTakeover } from "../../../src/platform/locks/takeover-lock.ts";
import { findFiles } from "../../support/harness/find-files.ts";
import { runArgv } from "../cli/support.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-claim-"));
afterAll(() => rmSync(root, { recursive: true }));
const newFolder = (): string => mkdtempSync(join(root, "data-"));
const claimToDelete = (folder: string) => FolderClaim.take(folder, { purpose: "delete", locks });
const claimToServe = (folder: string, id: number) =>
  FolderClaim.take(folder, { purpose: "serve", nodes: [nodeId(id)], locks });
const locked = { details: { code: "folder-locked" } };

describe("a claim for deleting a data folder", () => {
  test.each([
    "node1.log",
    "node12.txt",
    "node1.000000000000042.snap.part",
    "node1.000000000000042.log",
    "node1.000000000000042.log.damaged-2",
    "node1.log.repairing",
    "node1.log.truncated-4096-2",
    "node1.log.new",
    "node1.log.truncated-4096",
    "node1.location-7",
    "node1.location.new",
    "node12.000000000000042.snap",
    "node12.000000000000042.snapshot",
    "node12.000000000000042.snapshot.damaged-1",
    "node12.location-70",
    "cluster.json",
    "cluster.txt",
  ])("deletes %s", (name) => {
    expect(isDataFile(name)).toBe(true);
  });

  test.each([
    "node.log",
    "node1.lock",
    "node1.lock.sqlite",
    "cluster.lock",
    "mynode1.log",
    "node1",
    "notes.txt",
    "node1.log.bak",
    "node1.log.gz",
    "node1.20261225.log",
    "cluster.json.bak",
  ])("keeps %s", (name) => {
    expect(isDataFile(name)).toBe(false);
  });

  test("does not delete unrelated files, folders, or journals created after the claim", async () => {
    const folder = newFolder();
    for (const name of ["node1.log", "cluster.json", "notes.txt"])
      writeFileSync(join(folder, name), "");
    mkdirSync(join(folder, "node1.log.new"));
    using claim = await claimToDelete(folder);
    writeFileSync(join(folder, "node2.log"), "");
    claim.removeDataFiles();
    const names = readdirSync(folder).filter((name) => !/\.(lock|pid)/.test(name));
    expect(names.sort()).toEqual(["node1.log.new", "node2.log", "notes.txt"]);
  });

  test("fails while a node is starting, and leaves no lock behind", async () => {
    const folder = newFolder();
    writeFileSync(join(folder, "node1.log"), "");
    using _ = await claimToServe(folder, 2);
    await expect(claimToDelete(folder)).rejects.toMatchObject(locked);
    (await claimToServe(folder, 1)).release();
  });

  test("also detects a node with a two-digit ID", async () => {
    const folder = newFolder();
    using _ = await claimToServe(folder, 12);
    await expect(claimToDelete(folder)).rejects.toMatchObject(locked);
  });

  test("fails while a client of a shared node is taking over", async () => {
    const folder = newFolder();
    writeFileSync(join(folder, "node1.log"), "");
    const lock = await lockTakeover(folder, nodeId(1));
    await expect(claimToDelete(folder)).rejects.toMatchObject(locked);
    lock!.release();
  });

  test("locks out nodes until it starts supervising, and other supervisors until it is released", async () => {
    const folder = newFolder();
    writeFileSync(join(folder, "node1.log"), "");
    const claim = await claimToDelete(folder);
    await expect(claimToServe(folder, 1)).rejects.toMatchObject(locked);
    claim.beginSupervising();
    expect(() => claim.removeDataFiles()).toThrow("the claim allows deleting");
    expect(() => claim.openDisk()).toThrow("the journals are locked");
    const node = await claimToServe(folder, 1);
    await expect(claimToDelete(folder)).rejects.toMatchObject({
      details: { code: "cluster-running" },
    });
    node.release();
    claim.release();
    expect(() => claim.folder).toThrow("the folder is claimed");
    (await claimToDelete(folder)).release();
  });
});

test("a claim for any other purpose cannot delete files", async () => {
  using claim = await claimToServe(newFolder(), 1);
  expect(() => claim.removeDataFiles()).toThrow("the claim allows deleting");
});

describe.each([
  ["an application", (folder) => claimEmbeddedFolder({ folder, node: nodeId(2) }, "serve")],
  ["`rusty-boat node`", (folder) => claimToServe(folder, 2)],
])("while %s has a journal open", (holder, serve) => {
  async function expectRefusal(folder: string, command: string): Promise<void> {
    using _ = await serve(folder);
    writeFileSync(join(folder, "node2.log"), "");
    const names = readdirSync(folder);
    const words = command.replace("OUT", join(root, "out")).split(" ");
    const { stderr } = await runArgv(rootCommand, ["cluster", ...words, "--data", folder]);
    expect(stderr).toContain("error[folder-locked]");
    expect(stderr).not.toContain("--fresh");
    expect(stderr.includes("belongs to an application")).toBe(holder === "an application");
    if (command.includes("--fresh"))
      expect(stderr).toContain("fix  use another folder: --data FOLDER\n  exit");
    expect(readdirSync(folder)).toEqual(names);
  }

  test.each([
    "up",
    "up 1 --fresh",
    "up 1 --fresh --detach",
    "up 2 --cluster-id 000000000007",
    "up 2 --cluster-id 000000000007 --accept-copied-data",
    "recover --dry-run",
    "recover --from 2 --out OUT",
  ])("`cluster %s` changes nothing and does not suggest deleting the data", async (command) => {
    const folder = newFolder();
    // `--accept-copied-data` claims the journals one at a time, so it would create node 1's lock
    // files before it fails. Create them up front to keep the folder listing unchanged.
    if (command.includes("accept")) (await claimToServe(folder, 1)).release();
    await expectRefusal(folder, command);
  });

  test("`cluster up` with a different node count changes nothing and does not suggest deleting the data", async () => {
    const dataFolder = newFolder();
    const defaults = { nodes: null, basePort: null, clusterId: null, secretFile: null };
    writeClusterFile(dataFolder, planCluster({ ...defaults, dataFolder, isFresh: false }).file);
    await expectRefusal(dataFolder, "up 5");
  });
});

test("only the modules that own data folders create one, open its disk or acquire its locks", () => {
  const src = join(import.meta.dir, "../../../src");
  const use = /new FileDisk\(|\b(createDataFolder|lockJournal|lockSupervisor|flockJournals)\b/;
  const users = findFiles("**/*.ts", src).filter(
    (file) => !file.startsWith("platform/") && use.test(readFileSync(join(src, file), "utf8")),
  );
  expect(users.sort()).toEqual([
    // This command writes a copy to an empty folder, in which no node can start.
    "node/data-folder.ts",
    "node/executable-claim.ts",
    // A node that holds its claim saves a copy in a subfolder, in which no node can start.
    "node/rescue.ts",
  ]);
});
