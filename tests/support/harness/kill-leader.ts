/**
 * Repeatedly kills the leader of a real cluster under load. Checks that no acknowledged write is
 * lost, that no read returns an older value than an earlier read, and that the history of keys
 * shared by many clients is linearizable.
 */
import { expect } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { CounterWorkload } from "./counters.ts";
import { freePorts } from "./ports.ts";
import { buildExecutable, eventually, isSoak, RealCluster } from "./real-cluster.ts";
import { SharedKeys } from "./shared-keys.ts";

const writers = 8;
const readers = 4;

export async function killLeaderUnderLoad({
  size,
  kills,
}: {
  size: number;
  kills: number;
}): Promise<void> {
  await buildExecutable();
  const cluster = await RealCluster.up({
    size,
    basePort: await freePorts(),
    flags: ["--http=off"],
  });
  try {
    await killRepeatedly(cluster, kills);
  } finally {
    await cluster.destroy();
  }
}

async function killRepeatedly(cluster: RealCluster, kills: number): Promise<void> {
  const client = await cluster.client();
  const counters = new CounterWorkload(client, { writers, readers });
  const sharedKeysClient = await cluster.client();
  const shared = new SharedKeys({
    ...{ client: sharedKeysClient, random: seededRandom(1), keys: 3, workers: 12 },
    ...{ withinMs: 400, restMsMax: isSoak ? 30 : 100 },
  });
  for (let kill = 0; kill < kills; kill++) {
    const leader = await cluster.leader();
    process.kill(await cluster.pid(leader), "SIGKILL");
    await cluster.leader(leader);
    const [writes, committed] = [counters.writes + 20, shared.counts.committed + 500 / kills];
    await eventually("writes succeed again", () =>
      counters.writes > writes && shared.counts.committed > committed ? "yes" : null,
    );
    expect((await cluster.runClusterCommand("restart", `${leader}`)).exit).toBe(0);
  }
  await counters.verify();
  expect(await shared.verdict()).toBe("linearizable");
  expect(shared.counts.committed).toBeGreaterThan(500);
  sharedKeysClient.close();
  client.close();
  await cluster.caughtUp();
  process.stdout.write(
    `  ${counters.writes} writes, ${counters.reads} reads, ` +
      `longest time without a write ${Math.round(counters.longestGapMs)} ms; ` +
      `on shared keys: ${JSON.stringify(shared.counts)}\n`,
  );
}
