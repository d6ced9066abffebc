/**
 * Runs nodes as processes behind the Maelstrom adapter. Checks their responses, and that the lin-kv
 * workload is linearizable.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { seededRandom } from "../../../src/base/random.ts";
import { eventually, temporaryFolder } from "../../support/harness/real-cluster.ts";
import { runWorkload } from "../../support/maelstrom/harness.ts";
import { MaelstromNetwork } from "../../support/maelstrom/network.ts";
import type { JsonObject } from "../../support/maelstrom/protocol.ts";

const adapter = [process.execPath, join(import.meta.dir, "../../support/maelstrom/adapter.ts")];
const folders: string[] = [];

const up = (nodes: number, seed: number): Promise<MaelstromNetwork> => {
  const folder = temporaryFolder();
  folders.push(folder);
  return MaelstromNetwork.up({ nodes, folder, adapter, random: seededRandom(seed) });
};

async function askOnce(
  network: MaelstromNetwork,
  node: string,
  body: JsonObject,
): Promise<JsonObject> {
  const answer = await network.request({ client: "c1", node, body, withinMs: 5000 });
  return answer.kind === "answer" ? answer.body : { type: "silence" };
}

/**
 * Retries the request after error 11, which means that it had no effect. Returns any other
 * response.
 */
const askUntilAvailable = (network: MaelstromNetwork, node: string, body: JsonObject) =>
  eventually(`${node} is available`, async () => {
    const answer = await askOnce(network, node, body);
    return answer["code"] === 11 ? null : answer;
  });

afterAll(() => {
  for (const folder of folders) rmSync(folder, { recursive: true, force: true });
});

describe("a single node", () => {
  let network: MaelstromNetwork;
  beforeAll(async () => {
    network = await up(1, 1);
    await eventually("the node is the leader", async () =>
      (await ask({ type: "read", key: 0 }))["code"] === 20 ? "yes" : null,
    );
  });
  afterAll(() => network.end());

  const ask = (body: JsonObject) => askUntilAvailable(network, "n0", body);

  test("responds to a read or compare-and-set of a missing key with error 20", async () => {
    expect(await ask({ type: "read", key: "none" })).toMatchObject({ type: "error", code: 20 });
    const cas = { type: "cas", key: "none", from: 1, to: 2 };
    expect(await ask(cas)).toMatchObject({ type: "error", code: 20 });
  });

  test("stores any JSON value", async () => {
    for (const value of [3, "text", null, [1, { b: 2, a: [] }]]) {
      expect(await ask({ type: "write", key: ["k"], value })).toMatchObject({ type: "write_ok" });
      expect(await ask({ type: "read", key: ["k"] })).toMatchObject({ type: "read_ok", value });
    }
  });

  test("responds to a failed compare-and-set with error 22, and ignores the order of JSON fields", async () => {
    await ask({ type: "write", key: "k", value: { a: 1, b: 2 } });
    const wrong = await ask({ type: "cas", key: "k", from: { a: 1 }, to: 9 });
    expect(wrong).toMatchObject({ type: "error", code: 22 });
    const right = await ask({ type: "cas", key: "k", from: { b: 2, a: 1 }, to: 9 });
    expect(right).toMatchObject({ type: "cas_ok" });
    expect(await ask({ type: "read", key: "k" })).toMatchObject({ value: 9 });
  });

  test("responds to unknown requests with error 10 and to malformed requests with error 12, and ignores invalid lines", async () => {
    expect(await ask({ type: "dance" })).toMatchObject({ type: "error", code: 10 });
    expect(await ask({ type: "write", key: 1 })).toMatchObject({ type: "error", code: 12 });
    expect(await ask({ type: "read", key: "x".repeat(2 << 20) })).toMatchObject({ code: 12 });
    network.writeLine("n0", "{ this is not JSON");
    network.writeLine("n0", '{"src": "n7", "dest": "n0", "body": {"type": "datagram"}}');
    expect(await ask({ type: "read", key: "none" })).toMatchObject({ code: 20 });
    expect(network.protocolErrors).toEqual([]);
  });
});

test("a node without a quorum reports that a write failed or that its outcome is unknown", async () => {
  const network = await up(3, 2);
  const ask = (node: string, body: JsonObject) => askOnce(network, node, body);
  const written = (value: number) => async () =>
    (await ask("n0", { type: "write", key: "k", value }))["type"] === "write_ok" ? "yes" : null;
  await eventually("there is a leader", written(1));
  network.partition([["n0"], ["n1", "n2"]]);
  const alone = await ask("n0", { type: "write", key: "k", value: 2 });
  expect([0, 11]).toContain(Number(alone["code"]));
  expect((await ask("n0", { type: "read", key: "k" }))["code"]).toBe(11);
  network.heal();
  await eventually("the cluster accepts writes again", written(3));
  expect(await askUntilAvailable(network, "n2", { type: "read", key: "k" })).toMatchObject({
    value: 3,
  });
  expect(network.protocolErrors).toEqual([]);
  await network.end();
});

test("lin-kv on three nodes with a partition every two seconds is linearizable [soak]", async () => {
  const seed = 3;
  const network = await up(3, seed);
  const random = seededRandom(seed + 1);
  const options = {
    ...{ keys: 3, partitionsMin: 4, okMin: 500 },
    ...{ partitionEveryMs: 2000, restMsMax: 20, random },
  };
  const outcome = await runWorkload(network, options);
  process.stdout.write(`  ${JSON.stringify({ ...outcome, ...network.counts })}\n`);
  expect(outcome.verdict).toBe("linearizable");
  expect(network.protocolErrors).toEqual([]);
  expect(outcome.refused).toBeGreaterThan(50);
  expect(outcome.definite + outcome.indefinite).toBeGreaterThan(0);
  expect(network.counts.lost).toBeGreaterThan(0);
  await network.end();
});
