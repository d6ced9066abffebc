/**
 * Tests long-running clients whose original nodes all leave the cluster or start serving a
 * different store.
 */
import { beforeAll, expect, test } from "bun:test";
import { clientTiming } from "../../../src/client/timing.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  putText,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

beforeAll(buildExecutable);

/**
 * Starts a command that prints lines until it is stopped. `text` holds all of its output so far.
 */
function startCommand(...args: readonly string[]) {
  const child = Bun.spawn([executable, ...args], {
    ...{ stdin: "ignore", stdout: "pipe", stderr: "pipe" },
    env: { ...process.env, NO_COLOR: "1" },
  });
  const command = { child, text: "" };
  for (const stream of [child.stdout, child.stderr]) {
    void (async () => {
      for await (const text of stream.pipeThrough(new TextDecoderStream())) command.text += text;
    })();
  }
  return command;
}

const waitForText = (command: { readonly text: string }, text: string): Promise<string> =>
  eventually(text, () => (command.text.includes(text) ? text : null), 30_000);

test("a watch and an election observer keep working after every node is replaced", async () => {
  const basePort = await freePorts();
  const cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  const writer = await cluster.client();
  const put = (value: string) => putText(writer, "a", value);
  const one = ["--nodes", `127.0.0.1:${basePort}`, "--secret-file", cluster.secretFile];
  const watch = startCommand("client", "watch", "a", ...one, "--from", "1");
  const observer = startCommand("client", "elect", "e", "--observe", ...one);
  try {
    await put("first");
    await waitForText(watch, "put a = first");
    await waitForText(observer, "no leader");
    for (const id of ["1", "2", "3"]) {
      expect((await cluster.runClusterCommand("replace", id)).exit).toBe(0);
      // Clients refresh the member list periodically. If all nodes were replaced within one
      // interval, the clients would not find any of the new nodes.
      const learnedAt = performance.now() + 2 * clientTiming.membersMs;
      for (let count = 1; performance.now() < learnedAt; count++) {
        await put(`${id}-${count}`);
        await waitForText(watch, `put a = ${id}-${count}`);
        await Bun.sleep(clientTiming.membersMs / 5);
      }
    }
    await put("last");
    await waitForText(watch, "put a = last");
    const candidate = startCommand("client", "elect", "e", "--as", "me", "--data", cluster.folder);
    await waitForText(observer, "leads  me");
    candidate.child.kill("SIGINT");
    await candidate.child.exited;
  } finally {
    writer.close();
    for (const { child } of [watch, observer]) child.kill("SIGKILL");
    await cluster.destroy();
  }
});

test("a leader can be removed through its own address, without affecting a different cluster in the data folder", async () => {
  const basePort = await freePorts();
  const cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  const other = await RealCluster.up({ size: 3, basePort: basePort + 3, flags: ["--http=off"] });
  try {
    const leader = await cluster.leader();
    const address = `127.0.0.1:${basePort + leader - 1}`;
    const one = ["--nodes", address, "--secret-file", cluster.secretFile];
    const result = await other.runClusterCommand("remove", `${leader}`, ...one, "--json");
    expect(result.exit, result.stderr).toBe(0);
    expect(JSON.parse(result.stdout).voters).not.toContain(leader);
    expect(await other.pid(leader)).toBeGreaterThan(0);
    expect((await other.status()).nodes).toHaveLength(3);
  } finally {
    await cluster.destroy();
    await other.destroy();
  }
});

test.each([
  ["a new store", [], "their store is "],
  ["another cluster", ["--cluster-id", "00000000cafe"], "cluster 00000000cafe answers"],
])("a watch fails if %s appears at the same address", async (_, flags, reason) => {
  const address = `127.0.0.1:${await freePorts()}`;
  const startNode = (folder, ...more) =>
    startCommand(
      "node",
      "--id=1",
      "--insecure",
      `--listen=${address}`,
      `--data=${folder}`,
      ...more,
    );
  const put = () =>
    runExecutable(["client", "put", "a", "1", "--nodes", address, "--timeout", "30s"]);
  // A new node can respond before its store has an ID, so create the second store in advance.
  const secondFolder = temporaryFolder();
  const creator = startNode(secondFolder, ...flags);
  expect((await put()).exit).toBe(0);
  creator.child.kill("SIGKILL");
  await creator.child.exited;
  const first = startNode(temporaryFolder());
  for (let count = 0; count < 5; count++) expect((await put()).exit).toBe(0);
  const watch = startCommand("client", "watch", "--nodes", address, "--from", "1");
  await waitForText(watch, "put a = 1");
  first.child.kill("SIGKILL");
  await first.child.exited;
  const second = startNode(secondFolder, ...flags);
  try {
    await waitForText(watch, "error[store-replaced]");
    await waitForText(watch, reason);
    expect(await watch.child.exited).toBe(1);
  } finally {
    for (const { child } of [watch, second]) child.kill("SIGKILL");
  }
});
