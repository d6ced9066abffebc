/**
 * Tests membership changes on real nodes under load. The cluster grows from three nodes to five,
 * two nodes are lost and replaced, the leader is removed, and leadership is transferred.
 *
 * No acknowledged write may be lost, no read may return an older value than an earlier read, and
 * the history of the keys that many clients share must be linearizable.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { CounterWorkload } from "../../support/harness/counters.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  isSoak,
  type NodeStatus,
  RealCluster,
} from "../../support/harness/real-cluster.ts";
import { SharedKeys } from "../../support/harness/shared-keys.ts";
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  // With the MTU of a real network, a leader's status does not fit in one datagram.
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off", "--mtu", "1200"] });
});

afterAll(() => cluster?.destroy());

type Outcome = {
  readonly node: number;
  readonly leader: number;
  readonly voters: readonly number[];
};

/** Runs a `cluster` command that must succeed, and returns its result. */
async function change(...args: readonly string[]): Promise<Outcome> {
  const { exit, stdout, stderr } = await cluster.runClusterCommand(...args, "--json");
  expect(exit, `${args.join(" ")}: ${stderr}`).toBe(0);
  // The progress messages must not repeat the result.
  expect(stderr).not.toContain("is a voter");
  return JSON.parse(stdout);
}

test("a cluster survives adding, replacing, removing and moving nodes", async () => {
  await step("the members change under load", async () => {
    const [client, sharedKeysClient] = [await cluster.client(), await cluster.client()];
    const counters = new CounterWorkload(client, { writers: 6, readers: 3 });
    const shared = new SharedKeys({
      ...{ client: sharedKeysClient, random: seededRandom(1), keys: 3, workers: 8 },
      ...{ withinMs: 400, restMsMax: isSoak ? 30 : 100 },
    });
    const gaps: string[] = [];
    /**
     * Runs a change, waits until writes succeed again, and records the longest time without a
     * write.
     */
    const step = async <T>(name: string, action: () => Promise<T>): Promise<T> => {
      counters.longestGapMs = 0;
      const result = await action();
      const before = counters.writes;
      await eventually(`writes succeed after ${name}`, () =>
        counters.writes > before + 20 ? "yes" : null,
      );
      gaps.push(`${name} ${Math.round(counters.longestGapMs)} ms`);
      return result;
    };
    const firstLeader = await cluster.leader();

    await step("add", () => change("add"));
    const five = await step("add", () => change("add"));
    expect(five.voters).toEqual([1, 2, 3, 4, 5]);

    const [first, second] = five.voters.filter((id) => id !== firstLeader && id !== 5);
    const lost = [must(first, "a follower"), must(second, "another follower")];
    await step("kill two", async () => {
      for (const id of lost) await change("kill", `${id}`);
    });
    await step("replace", () => change("replace", `${lost[0]}`));
    const replaced = await step("replace", () => change("replace", `${lost[1]}`));
    expect(replaced.voters).toHaveLength(5);
    expect(replaced.voters).toEqual(expect.arrayContaining([5, 6, 7]));

    const leader = await cluster.leader();
    const removed = await step("remove the leader", () => change("remove", `${leader}`));
    expect(removed.voters).not.toContain(leader);
    expect(removed.voters).toHaveLength(4);

    const successor = must(
      removed.voters.find((id) => id !== removed.leader),
      "another voter",
    );
    await step("transfer", () => change("transfer", `${successor}`));
    const back = await step("transfer back", () => change("transfer", `${removed.leader}`));
    expect(back.leader).toBe(removed.leader);

    await counters.verify();
    expect(await shared.verdict()).toBe("linearizable");
    expect(shared.counts.committed).toBeGreaterThan(200);
    client.close();
    sharedKeysClient.close();
    await cluster.caughtUp();
    process.stdout.write(
      `  ${counters.writes} writes, ${counters.reads} reads; longest time without a write: ` +
        `${gaps.join(", ")}; on shared keys: ${JSON.stringify(shared.counts)}\n`,
    );
  });

  await step("the new membership is kept after all nodes were killed and restarted", async () => {
    const before = await cluster.status();
    const ids = before.nodes.map(({ id }) => id);
    for (const id of ids) expect((await cluster.runClusterCommand("kill", `${id}`)).exit).toBe(0);
    for (const id of ids)
      expect((await cluster.runClusterCommand("restart", `${id}`)).exit).toBe(0);
    await cluster.leader();
    const { nodes } = await cluster.status();
    expect(nodes.map(({ id }) => id)).toEqual(ids);
  });

  await step(
    "a node that restarts with a new address announces it and stays a member",
    async () => {
      const folder = cluster.folder;
      const [follower] = (await cluster.status()).nodes.filter(({ role }) => role !== "leader");
      const id = must(follower, "a follower").id;
      expect((await cluster.runClusterCommand("stop", `${id}`)).exit).toBe(0);
      const others = (await cluster.status()).nodes.filter((node) => node.id !== id);
      const moved = Bun.spawn(
        [
          ...cluster.executableArgv,
          ...["node", `--id=${id}`, `--listen=127.0.0.1:${basePort + 30}`, `--data=${folder}`],
          `--join=${others.map((node) => node.address).join(",")}`,
        ],
        { stdin: "ignore", stdout: "ignore", stderr: "ignore" },
      );
      try {
        await eventually("the node has the log of the leader, at its new address", async () => {
          const { stdout } = await cluster.runClusterCommand(
            ...["status", "--json", "--nodes", `127.0.0.1:${basePort + 30}`],
          );
          const { nodes, leader } = JSON.parse(stdout === "" ? '{"nodes":[]}' : stdout);
          const status = await cluster.status();
          const last = status.nodes.find((node) => node.id === status.leader)?.last;
          const report = nodes.find(
            (node: NodeStatus) => node.address === `127.0.0.1:${basePort + 30}`,
          );
          return leader !== undefined && report?.last === last && report?.id === id ? "yes" : null;
        });
      } finally {
        moved.kill("SIGTERM");
        await moved.exited;
      }
    },
  );

  await step(
    "if `cluster add` times out, it does not suggest running it again, which would start another node",
    async () => {
      const { exit, stderr } = await cluster.runClusterCommand("add", "--timeout", "1ms");
      expect(exit).toBe(5);
      expect(stderr).toContain("is still joining");
      expect(stderr).not.toContain("run the command again");
    },
  );
});

test("`cluster remove` stops a node that an interrupted `cluster replace` left running", async () => {
  const small = await RealCluster.up({
    size: 2,
    basePort: await freePorts(),
    flags: ["--http=off"],
  });
  try {
    // On a busy machine, the command can give up before it has reached a node.
    const exit = await eventually("the command reaches the cluster", async () => {
      const result = await small.runClusterCommand("replace", "2", "--timeout=1ms");
      return result.exit === 3 ? null : result.exit;
    });
    expect(exit).toBe(5);
    await eventually("node 3 has replaced node 2", async () =>
      (await small.runClusterCommand("doctor")).stdout.match(
        /^Node [13] is the leader, but node 2 was removed from the cluster and can be stopped/,
      ),
    );
    expect((await small.runClusterCommand("remove", "2")).exit).toBe(0);
    expect((await small.status()).nodes.map(({ id }) => id)).toEqual([1, 3]);
    expect((await small.runClusterCommand("doctor")).stdout).not.toContain("node 2");
  } finally {
    await small.destroy();
  }
});

test("a node that replaced the only initial member can be restarted", async () => {
  const single = await RealCluster.up({
    size: 1,
    basePort: await freePorts(),
    flags: ["--http=off"],
  });
  try {
    for (const words of [
      ["replace", "1"],
      ["stop", "2"],
      ["restart", "2"],
    ] as const)
      expect((await single.runClusterCommand(...words)).exit).toBe(0);
    expect(await single.leader()).toBe(2);
  } finally {
    await single.destroy();
  }
});
