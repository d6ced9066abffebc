/**
 * Tests watches on real nodes under load, while leaders are killed and logs are compacted. One
 * watch runs in this process and another in the executable. Both must receive every change exactly
 * once and in order.
 */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { nodeId, type Revision, revision as toRevision } from "../../../src/base/ids.ts";
import type { RequestId } from "../../../src/client/request.ts";
import { Client } from "../../../src/connection/client.ts";
import type { WatchStream } from "../../../src/connection/watch-stream.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  datagramBytesMax,
  eventually,
  executable,
  isSoak,
  keyOf,
  RealCluster,
  request,
  runExecutable,
} from "../../support/harness/real-cluster.ts";

const size = isSoak ? 5 : 3;
const basePort = await freePorts();
const kills = 5;
const writers = 64;
const writes = isSoak ? 200_000 : 10_000;

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  const flags = [`--snapshot-every=${writes / 5}`];
  cluster = await RealCluster.up({ size, basePort, flags });
});

afterAll(() => cluster?.destroy());

type Written = { readonly key: string; readonly value: string };

/** Acknowledged writes, keyed by revision. */
type AcknowledgedWrites = Map<Revision, Written>;

/**
 * Writes values one at a time. Retries each write with the same request ID until its revision is
 * known.
 */
async function write(
  client: Client,
  next: () => number | null,
  acknowledged: AcknowledgedWrites,
): Promise<void> {
  for (let number = next(); number !== null; number = next()) {
    // Slow the writes down so that they last through all the kills.
    if (!isSoak) await Bun.sleep(50);
    const written = { key: `w-${number % 500}`, value: `${number}` };
    const operation = putOperation(keyOf(written.key), encodeUtf8(written.value));
    let retryOf: RequestId | null = null;
    for (;;) {
      const result = await request(client, operation, { withinMs: 5000, retryOf });
      if (result.kind === "unknown") retryOf = result.requestId;
      if (result.kind !== "committed" || result.reply.kind !== "written") continue;
      acknowledged.set(result.reply.revision, written);
      break;
    }
  }
}

type Change = { readonly revision: number; readonly key: string; readonly value: string | null };

async function collect(stream: WatchStream, changes: Change[]): Promise<void> {
  for (;;) {
    const delivery = await stream.next(60_000);
    if (delivery.kind !== "events") return;
    for (const { revision, key, value } of delivery.events) {
      changes.push({ revision, key, value: value === null ? null : decodeUtf8(value) });
    }
  }
}

test(`watches receive all ${writes} writes exactly once and in order while the leader is killed ${kills} times`, async () => {
  const client = await cluster.client();
  const nodes = Array.from({ length: size }, (_, at) => ({
    id: nodeId(at + 1),
    address: { host: "127.0.0.1", port: basePort + at },
  }));
  const target = {
    nodes,
    cluster: cluster.clusterId,
    keys: cluster.keys,
    datagramBytesMax,
  };
  const watching = await Client.open(target);
  const stream = watching.watch({
    reportsProgress: true,
    prefix: keyOf("w-"),
    from: toRevision(1),
  });
  const changes: Change[] = [];
  const collecting = collect(stream, changes);
  const args = ["client", "watch", "w-", "--from", "1", "--json", "--count", `${writes}`];
  const other = Bun.spawn([executable, ...args, "--data", cluster.folder], {
    ...{ stdin: "ignore", stdout: "pipe", stderr: "ignore" },
  });
  const lines = other.stdout.text();

  const acknowledged: AcknowledgedWrites = new Map();
  let startedWrites = 0;
  const next = (): number | null => (startedWrites < writes ? startedWrites++ : null);
  const startedAt = performance.now();
  const work = Array.from({ length: writers }, () => write(client, next, acknowledged));
  for (let kill = 1; kill <= kills; kill++) {
    const due = (writes * kill) / (kills + 1);
    await eventually("writes succeed", () => (acknowledged.size >= due ? "yes" : null), 60_000);
    const leader = await cluster.leader();
    process.kill(await cluster.pid(leader), "SIGKILL");
    await cluster.leader(leader);
    expect((await cluster.runClusterCommand("restart", `${leader}`)).exit).toBe(0);
  }
  await Promise.all(work);
  const seconds = (performance.now() - startedAt) / 1000;
  await eventually(
    "the watch has received all changes",
    () => (changes.length >= writes ? "yes" : null),
    30_000,
  );
  watching.close();
  await collecting;
  client.close();

  const expected = [...acknowledged]
    .sort(([a], [b]) => a - b)
    .map(([revision, written]) => ({ revision, ...written }));
  expect(expected).toHaveLength(writes);
  expect(changes).toEqual(expected);
  expect(await other.exited).toBe(0);
  const printed = (await lines)
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line))
    .filter(({ kind }) => kind !== "progress");

  expect(printed.map(({ revision, key, value }) => ({ revision, key, value }))).toEqual(expected);
  const compactTo = `${Math.floor(writes / 2)}`;
  const compacted = await runExecutable(["client", "compact", compactTo, "--data", cluster.folder]);
  expect(compacted.exit, compacted.stderr).toBe(0);
  // A follower still has the changes until it applies the compaction.
  await cluster.caughtUp();
  // A new watch from a compacted revision fails and prints the first available revision.
  const lateWatch = ["watch", "w-", "--from", "1", "--count", "1"];
  const late = await runExecutable(["client", ...lateWatch, "--data", cluster.folder]);
  expect(late.exit).toBe(1);
  const [, first] =
    /the store was compacted; the first available revision is (\d+)/.exec(late.stderr) ?? [];
  expect(Number(first)).toBeGreaterThanOrEqual(writes / 2);
  process.stdout.write(
    `  ${writes} writes in ${seconds.toFixed(1)} s over ${kills} leader kills: ${changes.length} changes received ` +
      "once and in order\n",
  );
});
