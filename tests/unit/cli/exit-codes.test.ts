/**
 * Tests that each kind of outcome has the same exit code in every command (docs/reference/cli.md).
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import * as nodeClient from "../../../src/connection/node-client.ts";
import { clusterStatus } from "../../../src/diagnostics/reports/cluster-status.ts";
import { client, FakeCluster } from "./client-support.ts";
import { runArgv } from "./support.ts";

const folder = mkdtempSync(`${tmpdir()}/rusty-boat-exits-`);
afterAll(() => rmSync(folder, { recursive: true }));

async function errorOf(line: string) {
  const words = [...line.split(" ").map((word) => word.replace("FOLDER", folder)), "--json"];
  return JSON.parse((await runArgv(rootCommand, words)).stderr).error;
}

test.each([
  "client import FOLDER/missing",
  "client put k --file FOLDER/missing",
  "cluster restore FOLDER/missing --verify",
  "cluster recover --dry-run --data FOLDER/missing",
  "cluster convert --data FOLDER/missing",
])("a missing file results in exit code 7: %s", async (line) => {
  expect(await errorOf(line)).toMatchObject({ exitCode: 7, retryable: false });
});

test.each(["recover --dry-run", "convert"])(
  "an empty folder results in exit code 1: %s",
  async (line) => {
    expect((await errorOf(`cluster ${line} --data FOLDER`)).exitCode).toBe(1);
  },
);

test.each([
  { kind: "refused", refusal: "not-permitted" },
  { kind: "denied", denial: { kind: "expired", name: "app" } },
])("a missing permission results in exit code 1 and is not retryable: %j", async (reason) => {
  const cluster = new FakeCluster();
  cluster.behavior = () => ({ kind: "rejected", reason, requestId: null, nodes: [] });
  const { error } = await client(["put", "k", "v", "--json"], { cluster });
  const message = 'put "k" is not permitted';
  expect(error).toMatchObject({ code: "not-permitted", message, exitCode: 1, retryable: false });
});

const node = { id: 1, address: { host: "127.0.0.1", port: 1 }, pid: null, error: "silent" };

test.each([
  ["no-cluster", 3, "1ms", { ...node, status: null }],
  ["not-permitted", 1, "1h", { ...node, status: null, isDenied: true }],
  [
    "no-quorum",
    4,
    "1ms",
    { ...node, status: { id: 1, leader: null, term: 1, members: { voters: [1] } } },
  ],
])(
  "a leadership or membership change is not sent if there is no leader: %s",
  async (code, exitCode, timeout, report) => {
    const status = { ...clusterStatus([]), quorum: "no", nodes: [report] };
    using _ = spyOn(nodeClient, "queryCluster").mockResolvedValue(status);
    using send = spyOn(nodeClient, "runAdminRequest").mockResolvedValue({ kind: "done" });
    for (const change of ["transfer", "remove", "promote"]) {
      const error = await errorOf(`cluster ${change} 2 --nodes 127.0.0.1:1 --timeout ${timeout}`);
      expect(error).toMatchObject({ code, exitCode, applied: "no" });
    }
    expect(send).not.toHaveBeenCalled();
  },
);
