/** Tests how a node treats the process that started it. */
import { beforeAll, expect, test } from "bun:test";
import { parseNodeStatus } from "../../src/client/status/node-status.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";

beforeAll(buildExecutable);

/** Returns the status of node 1, as `doctor` reads it. */
const readStatus = (...flags: readonly string[]) =>
  eventually("node 1 responds", async () => {
    const { stdout } = await runExecutable(["cluster", "show", "1", "--sexpr", ...flags]);
    return parseNodeStatus(stdout);
  });

test("a node under a process manager reports that it bootstraps alone, and stops with its parent", async () => {
  const address = `127.0.0.1:${await freePorts()}`;
  const flags = ["--id=1", `--listen=${address}`, `--data=${temporaryFolder()}`, "--insecure"];
  await using node = Bun.spawn([executable, "node", ...flags], {
    serialization: "json",
    ipc: () => undefined,
    stderr: "ignore",
  });
  expect(await readStatus(`--nodes=1=${address}`)).toMatchObject({ bootstrapsAlone: true });
  node.disconnect();
  expect(await node.exited).toBe(0);
});

test("a node under `cluster up` does not report it, because the user cannot change its flags", async () => {
  const basePort = await freePorts();
  await using cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
  expect(await readStatus(`--data=${cluster.folder}`)).toMatchObject({ bootstrapsAlone: false });
});
