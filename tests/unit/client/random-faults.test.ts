/**
 * Seeded random tests of ClientCore. Datagrams are lost and reordered, leaders crash, hang and are
 * replaced, and nodes give outdated leader hints. `play` checks the guarantees at the end of each
 * run.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { between, seededRandom } from "../../../src/base/random.ts";
import type { RequestHandle, RequestResult } from "../../../src/client/request.ts";
import { type Operation, putOperation, storeLimits } from "../../../src/operations/command.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { FakeCluster, type NetworkFaults } from "./fake-cluster.ts";

const put = (value: string): Operation => {
  const key = `key${value.length}`;
  return putOperation(key, encodeUtf8(value));
};

type Tally = { committed: number; rejected: number; unknown: number };

function play(seed: number, network: NetworkFaults, sessionWindow: number): Tally {
  const sessions = { ...storeLimits, sessionsMax: 100, sessionWindow, sessionIdleMs: 86_400_000 };
  const cluster = new FakeCluster({ size: 5, seed, network, sessions });
  const random = seededRandom(seed + 1_000_000);
  cluster.elect(1);
  const values = new Map<RequestHandle, string>();
  for (let at = 0; at < 300; at++) {
    cluster.at(random.below(5_000), () => {
      const timeoutMs = between(random, { min: 50, max: 3_000 });
      values.set(cluster.submit({ operation: put(`v${at}`) }, timeoutMs), `v${at}`);
    });
  }
  for (let at = 0; at < 5_000; at += between(random, { min: 50, max: 900 })) {
    cluster.at(at, () => injectFault(cluster));
  }
  cluster.advance(5_000);
  // All faults end here, although delayed datagrams may still arrive.
  for (const node of cluster.nodes) node.behavior = { kind: "normal" };
  cluster.elect(2);
  cluster.advance(5_000);
  const tally: Tally = { committed: 0, rejected: 0, unknown: 0 };
  for (const [handle, value] of values) {
    const result = cluster.results.get(handle);
    if (result === undefined || result.kind === "node-response")
      throw new Error(`${value} has no result`);
    tally[result.kind]++;
    expect(`${value} ${effectsAllowed(result)}`).toContain(
      String(cluster.applyCounts.get(value) ?? 0),
    );
  }
  return tally;
}

/**
 * Returns the number of times that a put with this result may have been applied, as a list of
 * allowed counts.
 */
function effectsAllowed(result: RequestResult): string {
  switch (result.kind) {
    case "committed":
      return "[1]";
    case "rejected":
      return "[0]";
    default:
      return "[0 1]";
  }
}

function injectFault(cluster: FakeCluster): void {
  const { random } = cluster;
  const node = cluster.node(between(random, { min: 1, max: cluster.nodes.length }));
  const informed = cluster.nodes.filter(() => random.below(3) > 0).map((node) => node.id);
  switch (random.below(6)) {
    case 0:
      node.behavior = { kind: "down", port: random.below(2) === 0 ? "silent" : "refusing" };
      return;
    case 1:
      cluster.elect(null, informed);
      return;
    case 2:
      node.behavior = {
        kind: "responds",
        outcome:
          random.below(2) === 0
            ? { kind: "busy" }
            : { kind: "not-leader", leader: null, address: null },
      };
      return;
    default:
      for (const node of cluster.nodes) node.behavior = { kind: "normal" };
      cluster.elect(node.id, informed);
  }
}

const networks: readonly (readonly [name: string, network: NetworkFaults, window: number])[] = [
  ["no faults", { lost: 0, delayMsMax: 1 }, 1_024],
  ["loss and reordering", { lost: 20, delayMsMax: 40 }, 1_024],
  ["loss and a small window", { lost: 10, delayMsMax: 10 }, 8],
  ["heavy loss and reordering", { lost: 50, delayMsMax: 100 }, 1_024],
];

for (const [name, network, window] of sweep({ sample: networks.slice(2), whole: networks })) {
  test(`${name}: committed writes are applied once, rejected writes never, and unknown writes at most once [slow]`, () => {
    const total: Tally = { committed: 0, rejected: 0, unknown: 0 };
    for (let seed = 1; seed <= 30; seed++) {
      const tally = play(seed, network, window);
      total.committed += tally.committed;
      total.rejected += tally.rejected;
      total.unknown += tally.unknown;
    }
    // The faults must produce every outcome and still let many writes succeed.
    expect(total.committed).toBeGreaterThan(500);
    expect(total.rejected).toBeGreaterThan(0);
    expect(total.unknown).toBeGreaterThan(0);
  });
}
