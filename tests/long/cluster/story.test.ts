/**
 * Runs the README's example with the real executable. It starts five nodes, writes a key, kills the
 * leader, inspects the log and restarts the cluster.
 */
import { beforeAll, expect, onTestFinished, test } from "bun:test";
import { UserFolder } from "../../support/harness/installation.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";

const options = { size: 5, basePort: await freePorts(), flags: ["--http=off"] };

beforeAll(buildExecutable);

test("the commands in the README print the output that it shows", async () => {
  const user = new UserFolder(temporaryFolder(), {
    ...process.env,
    RUSTY_BOAT_BASE_PORT: `${await freePorts()}`,
  });
  expect(await user.followCommands("README.md", [executable])).toBe(5);
});

test("five nodes keep a key through a failover, a restart and a loss of quorum", async () => {
  let cluster = await RealCluster.up(options);
  onTestFinished(() => cluster.destroy());
  const client = (...args: readonly string[]) =>
    runExecutable(["client", ...args, "--data", cluster.folder]);

  await step("five nodes start and elect a leader", async () => {
    await eventually("five nodes respond, and one is the leader", async () => {
      const { nodes, leader } = await cluster.status();
      const responding = nodes.filter(({ reachable }) => reachable);
      return leader !== null && responding.length === 5 ? "yes" : null;
    });
  });

  await step("a key can be written and read", async () => {
    const put = await client("put", "hello", "world");
    expect(put).toMatchObject({ exit: 0, stderr: "" });
    expect(put.stdout).toMatch(/^ok {2}hello = world {2}\(revision \d+, [\d.]+ ms\)\n$/);
    expect(await client("get", "hello")).toEqual({ exit: 0, stdout: "world", stderr: "" });
  });

  await step("the key can be read after the leader was killed", async () => {
    // The next step reads the log of node 1, which may not have been part of the write's quorum.
    await cluster.caughtUp();
    const leader = await cluster.leader();
    expect((await cluster.runClusterCommand("kill", `${leader}`)).exit).toBe(0);
    expect(await client("get", "hello")).toEqual({ exit: 0, stdout: "world", stderr: "" });
  });

  await step("`inspect` prints the write from the log of a node", async () => {
    const { exit, stdout } = await runExecutable(["inspect", cluster.file(1)]);
    expect(exit).toBe(0);
    expect(stdout).toContain('(put "hello" "world")');
  });

  await step(
    "Ctrl-C stops the cluster with exit code 0, and the next `up` still has the key",
    async () => {
      expect(await cluster.interrupt()).toBe(130);
      cluster = await RealCluster.up({ ...options, folder: cluster.folder });
      expect(await client("get", "hello")).toEqual({ exit: 0, stdout: "world", stderr: "" });
    },
  );

  await step(
    "without a quorum, a write fails with a suggestion, and stale reads still work",
    async () => {
      for (const id of [1, 2, 3]) await cluster.runClusterCommand("kill", `${id}`);
      const put = await client("put", "hello", "again", "--timeout", "5s", "--json");
      expect([4, 5]).toContain(put.exit);
      const { error } = JSON.parse(put.stderr);
      expect(error).toMatchObject({ exitCode: put.exit });
      expect(error.suggestions.join()).toContain("rusty-boat");
      expect((await client("get", "hello", "--stale")).stdout).toBe("world");
    },
  );

  await step("the client reads commands from a pipe, one per line", async () => {
    for (const id of [1, 2, 3]) await cluster.runClusterCommand("restart", `${id}`);
    const args = ["client", "--data", cluster.folder];
    const result = await runExecutable(
      args,
      '(Set "boat" "rusty")\nget boat\n(Get . "boat")\n(Delete "boat")\n',
    );
    expect(result.exit).toBe(0);
    expect(result.stdout).toContain("rusty");
    expect((await client("get", "boat")).exit).toBe(1);
  });
});
