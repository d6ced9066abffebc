/**
 * Tests the components of `cluster up`: the cluster plan, cluster.json, the control channel, the
 * logs and the dashboard.
 */
import { afterAll, describe, expect, test } from "bun:test";
import {
  appendFileSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { must } from "../../../src/base/assert.ts";
import { appliedState, OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { requestControl } from "../../../src/cli/commands/cluster/control-commands.ts";
import {
  keyAction,
  renderDashboard,
  splitKeys,
} from "../../../src/cli/commands/cluster/dashboard.ts";
import { createEventPrinter, formatEvent } from "../../../src/cli/commands/cluster/events.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { noColors, Output } from "../../../src/cli/output/output.ts";
import {
  type ClusterFile,
  clusterFilePath,
  parseClusterFile,
  readClusterFile,
  writeClusterFile,
} from "../../../src/devcluster/cluster-file.ts";
import {
  assertPortFree,
  assertTcpPortFree,
  findFreeTcpAddress,
  planCluster,
} from "../../../src/devcluster/cluster-plan.ts";
import { callControl, serveControl } from "../../../src/devcluster/control.ts";
import {
  lastLines,
  lastLogLines,
  readNewLines,
  rotateLog,
} from "../../../src/devcluster/node-process.ts";
import type { SupervisedNode } from "../../../src/devcluster/supervisor.ts";
import { clusterStatus } from "../../../src/diagnostics/reports/cluster-status.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { runArgv } from "./support.ts";

const parentFolder = mkdtempSync(join(tmpdir(), "rusty-boat-local-"));
afterAll(() => rmSync(parentFolder, { recursive: true }));
let folders = 0;
function newFolder(): string {
  folders += 1;
  return mkdtempSync(join(parentFolder, `${folders}-`));
}

const detailsOf = (error: unknown) => (error instanceof OperatorError ? error.details : null);
const thrownBy = (action: () => unknown) => {
  try {
    action();
    return null;
  } catch (error) {
    return detailsOf(error);
  }
};
const rejectionOf = (promise: Promise<unknown>) => promise.then(() => null, detailsOf);

const file = (parts: Partial<ClusterFile> = {}): ClusterFile => ({
  clusterId: 0xabc,
  basePort: 7201,
  nodes: [1, 2].map((id) => ({
    id: nodeId(id),
    address: { host: "127.0.0.1", port: 7200 + id },
    pid: id === 1 ? 4711 : null,
    joinedAs: null,
  })),
  initialNodeCount: 2,
  highestNodeId: 2,
  secretFile: null,
  supervisor: { pid: process.pid, control: "http://127.0.0.1:1", token: "secret" },
  ...parts,
});

describe("cluster.json", () => {
  posixTest("can be read back unchanged, and is readable only by its owner", () => {
    const folder = newFolder();
    writeClusterFile(folder, file());
    expect(readClusterFile(folder)).toEqual(file());
    expect(statSync(clusterFilePath(folder)).mode & 0o777).toBe(0o600);
    expect(readdirSync(folder)).toEqual(["cluster.json"]);
  });

  test("may be missing, but an invalid file results in exit code 6", () => {
    const folder = newFolder();
    expect(readClusterFile(folder)).toBeNull();
    writeFileSync(clusterFilePath(folder), "{}");
    expect(thrownBy(() => readClusterFile(folder))).toMatchObject({ exitCode: 6 });
  });

  test.each(["", "null", "[]", '{"format":2}', '{"format":1,"cluster":"0","nodes":[]}'])(
    "%p is invalid",
    (text) => {
      expect(parseClusterFile(text)).toBeNull();
    },
  );

  test("may contain a control URL with the IPv6 loopback address", () => {
    const folder = newFolder();
    const supervisor = { pid: 1, control: "http://[::1]:80", token: "secret" };
    writeClusterFile(folder, file({ supervisor }));
    expect(readClusterFile(folder)?.supervisor).toEqual(supervisor);
  });

  test("is rejected if its control URL points to another machine, so that the token is never sent there", () => {
    const folder = newFolder();
    const elsewhere = { pid: 1, control: "http://10.0.0.1:80", token: "secret" };
    writeClusterFile(folder, file({ supervisor: elsewhere }));
    expect(thrownBy(() => readClusterFile(folder))).toMatchObject({ exitCode: 6 });
  });
});

describe("the cluster plan", () => {
  const options = (dataFolder: string) => ({
    dataFolder,
    nodes: null,
    basePort: null,
    clusterId: null,
    secretFile: null,
    isFresh: false,
  });

  test("defaults to three nodes, ports starting at 7101 and a random cluster ID in an empty folder", () => {
    const plan = planCluster(options(newFolder()));
    expect(plan.file.nodes.map(({ address }) => address.port)).toEqual([7101, 7102, 7103]);
    expect(plan.file.clusterId).not.toBe(planCluster(options(newFolder())).file.clusterId);
  });

  test("reuses the existing cluster if the folder has data", () => {
    const folder = newFolder();
    writeClusterFile(folder, file());
    const plan = planCluster(options(folder));
    expect(plan.file).toMatchObject({ clusterId: 0xabc, basePort: 7201 });
    expect(plan.file.nodes.length).toBe(2);
    expect(planCluster({ ...options(folder), basePort: 9000 }).file.basePort).toBe(9000);
  });

  test("rejects a node count that differs from the existing data, unless --fresh is given", () => {
    const folder = newFolder();
    writeClusterFile(folder, file());
    const five = { ...options(folder), nodes: 5 };
    expect(thrownBy(() => planCluster(five))).toMatchObject({
      code: "node-count-mismatch",
      exitCode: 2,
    });
    const fresh = planCluster({ ...five, isFresh: true });
    expect(fresh.file.nodes.length).toBe(5);
    expect(fresh.file.clusterId).not.toBe(0xabc);
  });

  test("requires a cluster ID if the folder contains logs but no cluster.json", () => {
    const folder = newFolder();
    writeFileSync(join(folder, "node1.log"), "x");
    expect(thrownBy(() => planCluster(options(folder)))?.code).toBe("no-cluster-file");
    // After membership changes, the highest id is not the number of members.
    writeFileSync(join(folder, "node12.log"), "");
    const { suggestions } = thrownBy(() => planCluster(options(folder))) ?? {};
    expect(JSON.stringify(suggestions)).toContain("cluster up 12 --cluster-id ID");
    expect(planCluster({ ...options(folder), clusterId: 7 }).file.clusterId).toBe(7);
  });

  test("refuses a folder in build output before it writes a file", async () => {
    const folder = newFolder();
    const words = ["cluster", "up", "--data", join(folder, ".next"), "--accept-copied-data"];
    expect((await runArgv(rootCommand, words)).stderr).toContain("folder-in-build-output");
    expect(readdirSync(folder)).toEqual([]);
  });

  test("suggests a command that works for node IDs above 31 if cluster.json is missing", async () => {
    const folder = newFolder();
    for (const id of [2, 33, 40]) writeFileSync(join(folder, `node${id}.log`), "");
    const run = (line: string) => runArgv(rootCommand, [...line.split(" "), "--json"]);
    const { suggestions } = JSON.parse((await run(`cluster up --data ${folder}`)).stderr).error;
    const suggested = suggestions[1].replace(/.*: rusty-boat /, "").replace(" ID", " 000000000007");
    // With this flag, the command checks each node's configuration without starting any node.
    expect(await run(`${suggested} --accept-copied-data`)).toMatchObject({ exit: 0, stderr: "" });
    const plan = planCluster({ ...options(folder), clusterId: 7 });
    expect(plan.file.nodes.map(({ address }) => address.port)).toEqual([7102, 7133, 7140]);
    expect(plan.file.highestNodeId).toBe(40);
    const high = { ...options(folder), clusterId: 7, basePort: 65_500 };
    expect(thrownBy(() => planCluster(high))?.code).toBe("out-of-range");
  });

  test("rejects ports above 65535", () => {
    const last = { ...options(newFolder()), nodes: 3, basePort: 65_534 };
    expect(thrownBy(() => planCluster(last))?.code).toBe("out-of-range");
  });

  test("detects that a port is in use before any node starts, and suggests another port", async () => {
    const taken = await Bun.udpSocket({ hostname: "127.0.0.1", port: 0 });
    const plan = planCluster({ ...options(newFolder()), nodes: 1, basePort: taken.port });
    const address = { host: "127.0.0.1", port: taken.port };
    const error = await rejectionOf(assertPortFree(plan, nodeId(1), address));
    taken.close();
    expect(error).toMatchObject({ code: "port-taken", exitCode: 7 });
    expect(error?.reason).toContain(`UDP port ${taken.port}`);
    expect(JSON.stringify(error?.suggestions[0])).toContain("--base-port");
  });

  test("picks another TCP port if the web UI's port is in use, but fails if a flag specified the port", () => {
    const other = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data: () => undefined } });
    const taken = { host: "127.0.0.1", port: other.port };
    const free = findFreeTcpAddress(taken);
    expect(free).toMatchObject({ host: taken.host, port: expect.any(Number) });
    expect(free.port).not.toBe(taken.port);
    expect(findFreeTcpAddress(free)).toEqual(free);
    const error = thrownBy(() => assertTcpPortFree("--etcd", taken));
    expect(error).toMatchObject({ code: "port-taken", exitCode: 7 });
    expect(error?.suggestions[0]).toContain("--etcd");
    other.stop();
    assertTcpPortFree("--etcd", taken);
  });
});

describe("the control channel", () => {
  const state = { ready: null, states: {}, partition: null, added: null };
  const record = (control: string, token: string) => ({ pid: process.pid, control, token });

  test("executes only requests that have the correct token", async () => {
    const executed: string[] = [];
    const server = serveControl("right", async ({ kind }) => {
      executed.push(kind);
      return state;
    });
    try {
      const kill = { kind: "kill", node: nodeId(1) } as const;
      expect(await callControl(record(server.url, "right"), kill, 1000)).toMatchObject(state);
      expect(await callControl(record(server.url, "wrong"), kill, 1000)).toBe("not-running");
      expect(await callControl(record(server.url, ""), kill, 1000)).toBe("not-running");
      const refusal = await fetch(server.url, { method: "POST", body: '{"kind":"down"}' });
      expect(refusal.status).toBe(401);
      expect(refusal.headers.get("www-authenticate")).toStartWith("Bearer ");
      expect(executed).toEqual(["kill"]);
      for (let repetition = 0; repetition < 4; repetition++) {
        expect(await callControl(record(server.url, "right"), kill, 1000)).toMatchObject(state);
      }
    } finally {
      await server.close();
    }
  });

  test("reports an unknown outcome if a command gets no reply", async () => {
    const folder = newFolder();
    using listener = Bun.listen({
      hostname: "127.0.0.1",
      port: 0,
      socket: { data: (socket) => void socket.end() },
    });
    const supervisor = record(`http://127.0.0.1:${listener.port}`, "right");
    writeClusterFile(folder, file({ supervisor }));
    const add = requestControl(folder, { kind: "add", as: "voter", replaces: null });
    const error = must(await rejectionOf(add), "the command fails");
    expect(error.exitCode).toBe(5);
    expect(appliedState(error)).toBe("unknown");
  });

  test("returns the error if the supervisor fails to execute a command", async () => {
    const folder = newFolder();
    const server = serveControl("right", async () => {
      throw new TypeError("a bug");
    });
    try {
      writeClusterFile(folder, file({ supervisor: record(server.url, "right") }));
      const heal = requestControl(folder, { kind: "heal" });
      expect(await rejectionOf(heal)).toMatchObject({ code: "bug", applied: "unknown" });
    } finally {
      await server.close();
    }
  });

  test('reports "not-running" if the supervisor has exited', async () => {
    expect(await callControl(file().supervisor, { kind: "state" }, 30_000)).toBe("not-running");
  });
});

describe("reading a log", () => {
  test("returns the last lines, and then each new line once it is complete", () => {
    const path = join(newFolder(), "log");
    expect(lastLines(path, 2)).toEqual({ lines: [], offset: 0 });
    writeFileSync(path, "one\ntwo\nthree\n");
    const { lines, offset } = lastLines(path, 2);
    expect(lines).toEqual(["two", "three"]);
    appendFileSync(path, "four\nfi");
    const next = readNewLines(path, offset);
    expect(next.lines).toEqual(["four"]);
    appendFileSync(path, "ve\n");
    expect(readNewLines(path, next.offset).lines).toEqual(["five"]);
    writeFileSync(path, "anew\n");
    expect(readNewLines(path, next.offset).lines).toEqual(["anew"]);
  });

  test("a large log moves to one older file of limited size", () => {
    const folder = newFolder();
    const paths = ["node1.txt", "node1.old.txt"].map((name) => join(folder, name));
    const linesAfter = (text) => {
      appendFileSync(paths[0], text);
      rotateLog(paths[0], 8);
      return paths.map((path) => lastLines(path, 9).lines.join());
    };
    expect(linesAfter("one\n")).toEqual(["one", ""]);
    expect(linesAfter("two\n")).toEqual(["", "one,two"]);
    expect(linesAfter("six\n")).toEqual(["six", "one,two"]);
    expect(linesAfter("seventy\nhundred\n")).toEqual(["", "seventy,hundred"]);
  });

  test("returns the final error without its stack trace", () => {
    const path = join(newFolder(), "log");
    writeFileSync(path, "begins\nerror[bug]: it broke\n  why  x\n    at f\n    at g\n    at h\n");
    expect(lastLogLines(path, 2)).toEqual(["error[bug]: it broke", "  why  x"]);
    writeFileSync(path, "begins\nends\n");
    expect(lastLogLines(path, 2)).toEqual(["begins", "ends"]);
  });
});

posixTest(
  "a data folder that cannot be created results in exit code 7, even with --detach",
  async () => {
    const link = join(newFolder(), "data");
    symlinkSync("nowhere/at/all", link);
    const args = ["cluster", "up", "--detach", "--data", link, "--json"];
    const { exit, stderr } = await runArgv(rootCommand, args);
    expect({ exitCode: exit, code: JSON.parse(stderr).error.code }).toEqual({
      exitCode: 7,
      code: "folder-unusable",
    });
  },
);

test("`down` succeeds if no cluster is running", async () => {
  const args = ["cluster", "down", "--data", newFolder()];
  const { exit, stdout } = await runArgv(rootCommand, [...args, "--json"]);
  expect({ exit, stdout }).toEqual({ exit: 0, stdout: '{"ok":true,"action":"down"}\n' });
  expect((await runArgv(rootCommand, args)).stdout).toBe("");
});

test("`logs` prints the log of a removed node, and rejects a node that never existed", async () => {
  const folder = newFolder();
  writeClusterFile(folder, file());
  writeFileSync(join(folder, "node3.txt"), "n3 has stopped\n");
  const logs = (node: string) =>
    runArgv(rootCommand, ["cluster", "logs", node, "--data", folder, "--json"]);
  expect(await logs("1")).toEqual({ exit: 0, stdout: "", stderr: "" });
  expect((await logs("3")).stdout).toBe('{"node":3,"line":"n3 has stopped"}\n');
  const { exit, stderr } = await logs("8");
  expect(exit).toBe(2);
  expect(JSON.parse(stderr).error).toMatchObject({
    code: "unknown-node",
    message: "node8 does not exist",
  });
});

describe("events and dashboard", () => {
  const nodes: SupervisedNode[] = [1, 2, 3].map((id) => ({
    id: nodeId(id),
    state: id === 2 ? "paused" : "running",
    pid: 100 + id,
    exit: null,
  }));
  const key = (text: string, selected = 1) => keyAction(text, nodes, nodeId(selected));

  test("the line that scripts wait for starts with `ready`", () => {
    const ready = { nodes: 5, leader: 3, term: 1, ms: 412, failed: [], page: null };
    expect(formatEvent({ kind: "ready", ...ready })).toBe(
      "ready 5 nodes, leader node3 (term 1), 412 ms",
    );
    const failed = [
      { node: nodeId(2), exitCode: 6, reason: "failed with exit 6: it is damaged" },
    ] as const;
    expect(formatEvent({ kind: "ready", ...ready, failed })).toStartWith("ready 4 of 5 nodes, ");
  });

  test("a failed node is reported with the last lines of its log", () => {
    const exit = { code: 6, signal: null };
    const node = nodeId(2);
    expect(
      formatEvent({
        kind: "ended",
        node,
        state: "failed",
        exit,
        lines: ["error[log-damaged]: x"],
      }),
    ).toBe("node2 failed (exit 6); last lines of its log:\n    error[log-damaged]: x");
  });

  test("keyboard shortcuts act on the selected node", () => {
    expect(key("k", 3)).toEqual({ kind: "kill", node: nodeId(3) });
    expect(key("p", 1)).toEqual({ kind: "pause", node: nodeId(1) });
    expect(key("p", 2)).toEqual({ kind: "resume", node: nodeId(2) });
    expect(key("3")).toEqual({ kind: "select", node: nodeId(3) });
    expect(key("\u001b[B", 3)).toEqual({ kind: "select", node: nodeId(1) });
    expect(key("\u001b[A", 1)).toEqual({ kind: "select", node: nodeId(3) });
    expect(key("9")).toBeNull();
    expect(key("q")).toEqual({ kind: "quit" });
    expect(key("\u0003")).toEqual({ kind: "interrupt" });
  });

  test("keystrokes that arrive together are split apart", () => {
    expect(splitKeys("k\u001b[A3")).toEqual(["k", "\u001b[A", "3"]);
  });

  test("no line of the dashboard is wider than the terminal", () => {
    const lines = renderDashboard({
      nodes,
      status: clusterStatus([]),
      partition: null,
      selected: nodeId(2),
      partitionInput: null,
      showsHelp: true,
      columns: 48,
      colors: noColors,
    });
    expect(lines.every((line) => line.length < 48)).toBe(true);
    expect(lines.find((line) => line.startsWith("> node2"))).toContain("paused");
    expect(lines.join(" ")).toContain("stop all nodes and quit");
  });
});

test("`cluster up` drops an event that it cannot print and keeps running", async () => {
  const fullDisk = Object.assign(new Error("no space left on device"), { code: "ENOSPC" });
  const written: string[] = [];
  const sink = {
    write: (bytes: string | Uint8Array) => {
      if (written.push(new TextDecoder().decode(bytes as Uint8Array)) === 1) throw fullDisk;
    },
    flush: () => undefined,
  };
  const output = new Output({ sink, format: "text", isTerminal: false, colors: noColors });
  const printer = createEventPrinter(output);
  printer.show({ kind: "stopping" });
  printer.show({ kind: "down" });
  await printer.close();
  expect(written).toHaveLength(2);
});
