/**
 * Tests `cluster up` with real processes, in the background, on a terminal, and after its
 * supervisor has been killed.
 */
import { beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { waitForExit } from "../../support/harness/processes.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();

beforeAll(buildExecutable);

const inFolder = (folder: string, port: number) => ["--data", folder, "--base-port", `${port}`];

test("if the supervisor is killed, all nodes exit, even paused ones, and a new supervisor can start", async () => {
  const folder = temporaryFolder();
  const up = ["cluster", "up", "3", ...inFolder(folder, basePort), "--detach"];
  const first = await runExecutable(up);
  expect(first.stdout).toMatch(
    /^ready 3 nodes, leader node[123] \(term \d+\), \d+ ms\n(http:\S+\n)?$/,
  );
  const file = readClusterFile(folder)!;
  const pids = file.nodes.map(({ pid }) => pid!);

  expect((await runExecutable(up)).exit).toBe(7);
  for (const id of ["2", "3"]) await runExecutable(["cluster", "pause", id, "--data", folder]);
  await runExecutable(["cluster", "resume", "3", "--data", folder]);
  process.kill(file.supervisor!.pid, "SIGKILL");
  for (const pid of pids) await waitForExit(pid);

  const kill = await runExecutable(["cluster", "kill", "1", "--data", folder, "--json"]);
  expect(kill.exit).toBe(3);
  expect(JSON.parse(kill.stderr).error.code).toBe("no-supervisor");

  const second = await runExecutable(up);
  expect(second.exit).toBe(0);
  expect(readClusterFile(folder)!.clusterId).toBe(file.clusterId);
  expect((await runExecutable(["cluster", "down", "--data", folder])).exit).toBe(0);
  expect(readClusterFile(folder)!.supervisor).toBeNull();
  rmSync(folder, { recursive: true });
});

test("if its folder is replaced, the supervisor exits with its nodes, even paused ones", async () => {
  const parent = temporaryFolder();
  const [folder, moved] = [join(parent, "data"), join(parent, "moved")];
  await runExecutable(["cluster", "up", "1", ...inFolder(folder, basePort), "--detach"]);
  const { supervisor, nodes } = readClusterFile(folder)!;
  await runExecutable(["cluster", "pause", "1", "--data", folder]);
  renameSync(folder, moved);
  mkdirSync(folder);
  for (const { pid } of [supervisor!, ...nodes]) await waitForExit(pid!);
  expect(readFileSync(join(moved, "cluster.txt"), "utf8")).toContain("error[folder-lost]");
  expect(readdirSync(folder)).toEqual([]);
  rmSync(parent, { recursive: true });
});

test("with --detach, a node that fails to start is reported with the reason and its exit code", async () => {
  const folder = temporaryFolder();
  const up = ["cluster", "up", "3", ...inFolder(folder, basePort + 24), "--detach", "--http=off"];
  expect((await runExecutable(up)).exit).toBe(0);
  expect((await runExecutable(["cluster", "down", "--data", folder])).exit).toBe(0);
  writeFileSync(join(folder, "node2.log"), "no log at all".repeat(100));
  const { exit, stdout, stderr } = await runExecutable([...up, "--no-repair"]);
  expect(stdout).toMatch(/^ready 2 of 3 nodes, leader node[13] /);
  expect(stderr).toMatch(
    /^error\[node-failed\]: node2 did not start.*\n {2}why {2}node2 failed with exit 6: /,
  );
  expect(exit).toBe(6);
  expect((await runExecutable(["cluster", "status", "--data", folder])).exit).toBe(0);
  expect((await runExecutable(["cluster", "down", "--data", folder])).exit).toBe(0);
  rmSync(folder, { recursive: true });
});

test("on a terminal, keystrokes pause and kill nodes and partition the network, and Ctrl-C stops the cluster", async () => {
  const folder = temporaryFolder();
  let screen = "";
  const decoder = new TextDecoder();
  const supervisor = Bun.spawn(
    [executable, "cluster", "up", "3", ...inFolder(folder, basePort + 10)],
    {
      terminal: {
        cols: 90,
        rows: 30,
        data: (_terminal, bytes) => {
          screen += decoder.decode(bytes, { stream: true });
        },
      },
    },
  );
  const shows = (text: string) => eventually(text, () => (screen.includes(text) ? true : null));
  const press = (keys: string) => supervisor.terminal!.write(keys);
  await shows("ready 3 nodes");
  const steps: readonly (readonly [keys: string, output: string])[] = [
    ["?", "select a node"],
    ["2p", "node2 is paused"],
    ["p", "node2 is resumed"],
    ["\u001b[Bk", "node3 was killed"],
    ["k", "node3 is not running"],
    ["x1/2\r", "network partition: 1/2"],
    ["h", "network partition ended"],
    ["l", "lines of node3"],
  ];
  for (const [keys, output] of steps) {
    press(keys);
    await shows(output);
  }
  press("\u0003");
  await supervisor.exited;
  expect(supervisor.signalCode).toBe("SIGINT");
  await shows("all nodes have stopped");
  rmSync(folder, { recursive: true });
});

test("a cluster whose terminal has closed still stops with code 0", async () => {
  const folder = temporaryFolder();
  let screen = "";
  const up = [executable, "cluster", "up", "1", ...inFolder(folder, basePort + 10), "--http=off"];
  await using supervisor = Bun.spawn(["sh", "-c", 'trap "" HUP; exec "$@"', "sh", ...up], {
    terminal: {
      data: (_, bytes) => {
        screen += Buffer.from(bytes).toString();
      },
    },
  });
  await eventually("the cluster is ready", () => screen.includes("ready") || null);
  supervisor.terminal!.close();
  await runExecutable(["cluster", "down", "--data", folder]);
  expect(await supervisor.exited).toBe(0);
  rmSync(folder, { recursive: true });
});

test("if stdout is closed, the cluster stops and exits with code 0", async () => {
  const folder = temporaryFolder();
  const args = ["cluster", "up", "1", ...inFolder(folder, basePort + 20)];
  const supervisor = Bun.spawn([executable, ...args], { stdout: "pipe", stderr: "pipe" });
  const reader = supervisor.stdout.getReader();
  await reader.read();
  await reader.cancel();
  expect(await supervisor.exited).toBe(0);
  expect(await supervisor.stderr.text()).toBe("");
  expect(readClusterFile(folder)!.nodes.map(({ pid }) => pid)).toEqual([null]);
  rmSync(folder, { recursive: true });
});
