/** Tests a node that cannot write to stderr, and commands that cannot write to stdout. */
import { beforeAll, expect, test } from "bun:test";
import { openSync } from "node:fs";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  executable,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksLinux } from "../../support/harness/skip.ts";

const basePort = await freePorts();

beforeAll(buildExecutable);

const startNode = (port: number, stderr: "pipe" | number) =>
  Bun.spawn(
    [
      executable,
      "node",
      "--id",
      "1",
      "--insecure",
      "--listen",
      `127.0.0.1:${port}`,
      "--data",
      temporaryFolder(),
    ],
    { stdin: "ignore", stdout: "ignore", stderr },
  );

/**
 * Sends SIGUSR1, which makes the node print its state to stderr, and uses puts to check that the
 * node is still running.
 */
async function checkNodeSurvives(node: Bun.Subprocess, port: number): Promise<void> {
  for (const value of ["1", "2", "3"]) {
    const put = ["client", "put", "k", value, "--nodes", `127.0.0.1:${port}`, "--timeout", "15s"];
    expect((await runExecutable(put)).exit).toBe(0);
    node.kill("SIGUSR1");
  }
  node.kill("SIGTERM");
  expect(await node.exited).toBe(0);
}

test("a node keeps running if the process that reads its stderr exits", async () => {
  const node = startNode(basePort, "pipe");
  const reader = (node.stderr as ReadableStream<Uint8Array>).getReader();
  await reader.read();
  await reader.cancel();
  await checkNodeSurvives(node, basePort);
});

test.skipIf(lacksLinux())("a node keeps running if its stderr goes to a full disk", () =>
  checkNodeSurvives(startNode(basePort + 1, openSync("/dev/full", "w")), basePort + 1),
);

test.skipIf(lacksLinux())("a command that cannot write its output exits with code 7", async () => {
  const port = basePort + 2;
  const node = startNode(port, "pipe");
  const target = ["--nodes", `127.0.0.1:${port}`, "--timeout", "15s"];
  const pairs = Array.from({ length: 1500 }, (_, at) => [`key${at}`, "value"]).flat();
  expect((await runExecutable(["client", "mput", ...pairs, ...target])).exit).toBe(0);
  // The export spans several pages, because Bun's writer reports no error for bytes that it flushes
  // automatically between two pages.
  for (const command of [["export"], ["elect", "jobs"]]) {
    const full = openSync("/dev/full", "w");
    const child = Bun.spawn([executable, "client", ...command, ...target], {
      ...{ stdin: "ignore", stdout: full, stderr: "pipe" },
    });
    expect(await child.stderr.text()).toStartWith("error[stdout-failed]");
    expect(await child.exited).toBe(7);
  }
  node.kill("SIGTERM");
  await node.exited;
});
