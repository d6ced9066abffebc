/** Tests how the quota is computed for a cluster that has not stored a quota yet. */
import { expect, test } from "bun:test";
import { clusterSpace } from "../../../src/diagnostics/reports/cluster-space.ts";

test("the smallest member determines the quota, and capacities are compared as numbers rather than strings", () => {
  const statusOf = (id: number, memoryBytes: number) => ({
    id,
    term: 1,
    commit: 1,
    last: 1,
    limits: [],
    members: { voters: [1, 2], outgoing: [], learners: [] },
    space: { usedBytes: 0, quota: null, capacity: { memoryBytes, diskBytes: 2 ** 40 } },
  });
  expect(clusterSpace([statusOf(1, 1_000_000_000), statusOf(2, 900_000_000)])).toMatchObject({
    quotaBytes: 900_000_000,
    limitedBy: [2],
  });
});

test("a member also limits the quota if its surcharge leaves the least space for small keys", () => {
  const quota = { memoryBytes: 32, diskBytes: 32, surchargeBytes: 4 };
  const statuses = [
    { memoryBytes: 32 },
    { memoryBytes: 36, surchargeBytes: 8 },
    { memoryBytes: 36 },
  ].map((capacity, at) => ({
    ...{ id: at + 1, term: 1, commit: 1, last: 1, limits: [] },
    members: { voters: [1, 2, 3], outgoing: [], learners: [] },
    space: { usedBytes: 0, quota, capacity: { ...capacity, diskBytes: 2 ** 40 } },
  }));
  expect(clusterSpace(statuses).limitedBy).toEqual([1, 2]);
});
