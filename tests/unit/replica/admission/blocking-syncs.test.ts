/** Tests that a burst shares its syncs if each of them blocks the server, as in an embedded node. */
import { expect, test } from "bun:test";
import { putOperation } from "../../../../src/operations/command.ts";
import { decodingLimits } from "../../../../src/replica/admission/limits.ts";
import { SickCluster } from "../../../support/harness/sick-cluster.ts";

const put = putOperation("key", new Uint8Array(1));

function blockedCluster(servers, syncMs) {
  // Only two or three puts fit in an ordinary turn.
  const sick = new SickCluster({ servers, settings: { workScale: 700 } });
  for (const server of sick.cluster.servers.values()) sick.blockingSyncs(server, syncMs);
  return sick;
}

test.each([
  [1, 20],
  [1, 90],
  [3, 50],
])("a burst shares the syncs of %d servers that block for %d ms", (servers, syncMs) => {
  const { cluster, client } = blockedCluster(servers, syncMs);
  const startedAt = cluster.clock.now();
  const puts = Array.from({ length: 200 }, () => client.submit(put, { timeoutMs: 60_000 }));
  expect(cluster.runUntil(() => puts.every(({ result }) => result?.index > 0), 60_000)).toBe(true);
  expect((cluster.clock.now() - startedAt) / syncMs).toBeLessThan(puts.length / 3);
});

test("turns are longer only while syncs block", () => {
  const sick = blockedCluster(1, 30);
  const { applier, clientService } = sick.leader.replica;
  const admitsLargeTask = () => {
    sick.request(put);
    return [applier.budget, clientService.admission.readBudget].map((budget) => {
      budget.beginTurn();
      budget.beginTurn();
      return budget.admit(100_000);
    });
  };
  expect(admitsLargeTask()).toEqual([true, true]);
  sick.blockingSyncs(sick.leader, 1);
  expect(admitsLargeTask()).toEqual([false, false]);
});

test.each([
  [1, 2, 1],
  [1, 20, 7],
  [1, 150, 32],
  [3, 150, 10],
])("with %d servers and syncs of %d ms, a turn is %d times as long", (servers, syncMs, scale) => {
  const sick = blockedCluster(servers, syncMs);
  sick.request(put);
  expect(sick.leader.replica.applier.budget.scale).toBe(scale);
});

test("a longer turn decodes more, and lifting the limits lets a turn do any amount of work", () => {
  const sick = blockedCluster(1, 20);
  sick.request(put);
  const { applier, clientService } = sick.leader.replica;
  const { admission } = clientService;
  expect(admission.turnBytesMax).toBeGreaterThan(decodingLimits.turnBytesMax);
  admission.lift();
  expect(admission.turnBytesMax).toBe(Infinity);
  for (const budget of [applier.budget, admission.readBudget]) {
    budget.spend(1e9);
    expect(budget.admit(1e9)).toBe(true);
  }
});

test("an idle leader checks a large write when it arrives", () => {
  const sick = blockedCluster(1, 1);
  sick.request(put);
  expect(sick.leader.replica.clientService.admission.queuesUnchecked).toBe(false);
});
