/**
 * Tests real nodes whose files were restored from a backup, moved or copied. A node must not start
 * if its files might be missing votes or entries that it has acknowledged.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Client } from "../../../src/connection/client.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  type ExecutableResult,
  getText,
  putText,
  RealCluster,
  runExecutable,
} from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();
const parentFolder = mkdtempSync(join(tmpdir(), "rusty-boat-restored-"));
const backup = join(parentFolder, "backup");

let cluster: RealCluster;
let client: Client;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  client = await cluster.client();
  for (let at = 0; at < 20; at++) await putText(client, `key-${at}`, `value-${at}`);
});

afterAll(async () => {
  client?.close();
  await cluster?.destroy();
  rmSync(parentFolder, { recursive: true, force: true });
});

const filesOf = (folder: string): readonly string[] =>
  readdirSync(folder).filter((name) => name.startsWith("node1."));

function copyFiles(from: string, to: string): void {
  for (const name of filesOf(from)) cpSync(join(from, name), join(to, name));
}

/** Starts node 1 without the supervisor, with its usual address and data folder. */
function startNode1(...flags: readonly string[]): Promise<ExecutableResult> {
  const peers = [1, 2, 3].map((id) => `${id}=127.0.0.1:${basePort + id - 1}`).join(",");
  const clusterId = cluster.clusterId.toString(16).padStart(12, "0");
  return runExecutable([
    ...["node", "--id=1", "--listen", `127.0.0.1:${basePort}`, "--data", cluster.folder],
    ...["--peers", peers, "--cluster-id", clusterId, ...flags],
  ]);
}

test("a node refuses to start from copied files, but a whole cluster folder can be moved", async () => {
  await step(
    "a node whose files were overwritten by an older copy refuses to start and exits with 6",
    async () => {
      await cluster.runClusterCommand("stop", "1");
      // Skip the location files of the other nodes, which are running and may replace those files
      // during the copy.
      const filter = (path: string) => !/node[23]\.location/.test(path);
      cpSync(cluster.folder, backup, { recursive: true, filter });
      expect((await cluster.runClusterCommand("restart", "1")).exit).toBe(0);
      for (let at = 0; at < 20; at++) await putText(client, `later-${at}`, `value-${at}`);
      // The copy is outdated only if node 1 has acknowledged entries since it was made.
      await cluster.caughtUp();
      await cluster.runClusterCommand("stop", "1");
      copyFiles(backup, cluster.folder);
      const { exit, stderr } = await startNode1();
      expect(stderr).toContain("error[journal-rolled-back]");
      expect(stderr).toContain("rusty-boat cluster replace 1");
      expect(exit).toBe(6);
      expect((await startNode1("--accept-copied-data")).exit).toBe(6);
      await putText(client, "meanwhile", "the others go on");
    },
  );

  await step(
    "a node whose files were replaced by a copy does not start, and the supervisor reports the reason",
    async () => {
      for (const name of filesOf(cluster.folder)) rmSync(join(cluster.folder, name));
      copyFiles(backup, cluster.folder);
      const { exit, stderr } = await startNode1();
      expect(stderr).toContain("error[journal-copied]");
      expect(stderr).toContain("exit 6: nothing was changed");
      expect(exit).toBe(6);
      const restarted = await cluster.runClusterCommand("restart", "1");
      expect(restarted.exit).toBe(7);
      expect(restarted.stderr).toContain("node1.log is a copy");
    },
  );

  await step("`cluster replace` replaces the node with a new one", async () => {
    const { exit, stdout, stderr } = await cluster.runClusterCommand("replace", "1", "--json");
    expect(exit, stderr).toBe(0);
    expect(JSON.parse(stdout).voters).toEqual([2, 3, 4]);
    expect(await getText(client, "later-19")).toBe("value-19");
  });

  await step(
    "a renamed cluster folder works as is, and a copied folder works after --accept-copied-data",
    async () => {
      client.close();
      expect(await cluster.interrupt()).toBe(130);
      const [renamed, copy] = [join(parentFolder, "renamed"), join(parentFolder, "copy")];
      renameSync(cluster.folder, renamed);
      const first = await RealCluster.up({
        size: 3,
        basePort,
        folder: renamed,
        flags: ["--http=off"],
      });
      await first.interrupt();
      cpSync(renamed, copy, { recursive: true });
      const up = ["cluster", "up", "--data", copy];
      const rejected = await runExecutable(up);
      expect(rejected.exit).toBe(6);
      expect(rejected.stderr).toContain("is a copy");
      const { stdout } = await runExecutable([...up, "--accept-copied-data", "--json"]);
      expect(JSON.parse(stdout)).toMatchObject({ ok: true, data: copy, accepted: [2, 3, 4] });
      const moved = await RealCluster.up({
        size: 3,
        basePort,
        folder: copy,
        flags: ["--http=off"],
      });
      expect((await runExecutable(["client", "get", "later-19", "--data", copy])).stdout).toBe(
        "value-19",
      );
      await moved.interrupt();
    },
  );
});
