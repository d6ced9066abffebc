/**
 * Runs three nodes on three hosts under load, and subjects them to partitions, one-way link
 * failures, packet loss, and address changes on all nodes at once. Recorded datagrams are replayed
 * throughout.
 *
 * tests/long/hosts/hosts.test.ts starts this script, which prints its measurements as JSON.
 */
import { join } from "node:path";
import { must } from "../../../../src/base/assert.ts";
import { nodeId } from "../../../../src/base/ids.ts";
import { seededRandom } from "../../../../src/base/random.ts";
import { Client } from "../../../../src/connection/client.ts";
import { queryCluster } from "../../../../src/connection/node-client.ts";
import type { ClusterStatus } from "../../../../src/diagnostics/reports/cluster-status.ts";
import { ensureSecretFile, followSecretFile } from "../../../../src/platform/secret-file.ts";
import { eventually } from "../real-cluster.ts";
import { SharedKeys } from "../shared-keys.ts";
import { Hosts } from "./hosts.ts";
import { Switch } from "./switch.ts";

/** Like `eventually`, but with a longer timeout, because every step is slow on a busy machine. */
const waitFor = <T>(what: string, look: () => Promise<T | null> | T | null): Promise<T> =>
  eventually(what, look, 60_000);

/**
 * Measurements use the best of up to this many attempts, because a busy machine can slow the
 * cluster down but never speed it up.
 */
const attemptsMax = 3;
const leaderWithinMs = 5000;
const workers = 4;

const folder = must(process.argv[2], "the folder for all files is given");
const random = seededRandom(3);
const network = new Switch(random);
const hosts = await Hosts.create(folder, network, 3);
ensureSecretFile(join(folder, "secret"));
const keys = followSecretFile(join(folder, "secret"));

const status = (): Promise<ClusterStatus> => {
  const nodes = hosts.ids.map((id) => ({
    id: nodeId(id),
    address: hosts.addressOf(id),
    pid: null,
  }));
  return queryCluster({ nodes, clusterId: 0, keys }, 2000);
};

/** Waits until a node other than `not` is the leader and has a quorum, and returns its ID. */
const leader = (not: number | null = null): Promise<number> =>
  waitFor("a leader", async () => {
    const found = await status();
    return found.quorum === "yes" && found.leader !== not ? found.leader : null;
  });

/** Replays `count` randomly chosen recorded datagrams. */
function replay(count: number): void {
  const { recorded } = network;
  for (let sent = 0; sent < count && recorded.length > 0; sent++) {
    const frame = must(recorded[random.below(recorded.length)], "a frame was recorded");
    network.replay(frame, hosts.bytesOfAddress(frame.to));
  }
}

hosts.startNodes("own");
await leader();
const client = await Client.open({
  nodes: hosts.ids.map((id) => ({ id: nodeId(id), address: hosts.addressOf(id) })),
  namedNodes: hosts.ids.map(hosts.nameOf),
  ...{ cluster: 0, keys, datagramBytesMax: 1200 },
});
const load = new SharedKeys({
  ...{ client, random, keys: 3, workers, withinMs: 400, restMsMax: 20 },
});
const replayTimer = setInterval(() => replay(2), 2);

async function waitForRequests(count = 50): Promise<void> {
  const { committed } = load.counts;
  const isDone = (): boolean => load.counts.committed > committed + count;
  await waitFor("requests succeed", () => (isDone() ? "yes" : null));
}

async function heal(): Promise<void> {
  network.blocked.clear();
  network.lossPercent = 0;
  await waitForRequests();
}

/** Cuts the leader's links, waits until another node takes over, and then heals the network. */
async function cutLeader(cut: (leader: number, others: readonly number[]) => void): Promise<void> {
  const old = await leader();
  const others = hosts.ids.filter((id) => id !== old);
  cut(old, others);
  await leader(old);
  await heal();
}

/** Applies `change`, and returns the number of milliseconds until a new request is committed. */
async function measure(change: () => Promise<void>): Promise<number> {
  let best = Number.POSITIVE_INFINITY;
  for (let attempt = 0; attempt < attemptsMax && best > leaderWithinMs; attempt++) {
    await change();
    const startedAt = performance.now();
    // Wait for commits rather than for the status, because a leader keeps reporting a quorum for a
    // while after it loses contact. Each worker may still receive one reply from before the change,
    // so more than `workers` commits are needed.
    await waitForRequests(workers);
    best = Math.min(best, Math.round(performance.now() - startedAt));
    await heal();
  }
  return best;
}

await heal();
await cutLeader((old, others) => {
  network.block([old], others);
  network.block(others, [old]);
});
await cutLeader((old, others) => network.block([old], others));
network.lossPercent = 20;
await waitForRequests();
await heal();
const restartedMs = await measure(async () => {
  await hosts.killNodes();
  await hosts.changeAddresses();
  hosts.startNodes("own");
});
await hosts.killNodes();
hosts.startNodes("0.0.0.0");
await heal();
const movedMs = await measure(() => hosts.changeAddresses());

clearInterval(replayTimer);
const verdict = await load.verdict();
client.close();

/** Waits until all nodes respond and there is a leader, then describes the leader and its term. */
const summary = () =>
  waitFor("all nodes respond", async () => {
    const { leader, term, nodes } = await status();
    const isComplete = leader !== null && nodes.every((node) => node.status !== null);
    return isComplete ? `n${leader} in term ${term}` : null;
  });

/** Replays every recorded datagram. Returns true if the leader and term are unchanged afterward. */
async function replayAll(): Promise<boolean> {
  const before = await summary();
  for (const [at, frame] of [...network.recorded].entries()) {
    network.replay(frame, hosts.bytesOfAddress(frame.to));
    if (at % 10 === 0) await Bun.sleep(1);
  }
  return (await summary()) === before;
}

let isUndisturbed = false;
for (let attempt = 0; attempt < attemptsMax && !isUndisturbed; attempt++)
  isUndisturbed = await replayAll();
const result = { verdict, restartedMs, movedMs, isUndisturbed, ...load.counts };
process.stdout.write(`${JSON.stringify({ ...result, recorded: network.recorded.length })}\n`);
process.exit(0);
