/**
 * Checks that the servers' tables and buffers are empty at the end of a simulated run. Set
 * `LEFTOVER_SEEDS=100` to run 100 seeds.
 */
import { expect, test } from "bun:test";
import { fieldsOf, importWithFields } from "../../../scripts/shared/private-fields.ts";
import { findLeftovers } from "../../simulation/leftovers/find.ts";
import type { World } from "../../support/simulator/world.ts";

const { runSeed } = await importWithFields<typeof import("../../support/simulator/run.ts")>(
  "../tests/support/simulator/run.ts",
);

/**
 * Runs a seed and returns its world, or null if the seed's faults never let the cluster become
 * idle.
 */
function idleWorld(seed: number): World | null {
  let world: World | null = null;
  const { failure, coverage } = runSeed(seed, { steps: 900, observe: (one) => (world = one) });
  expect(failure).toBeNull();
  return coverage.get("stayed-idle") > 0 ? world : null;
}

/** The seeds before this one leave reordered packets in streams that stay open until the end. */
const firstSeed = 6;
const count = Number(process.env.LEFTOVER_SEEDS ?? 3);

test(`${count} seeds leave nothing behind`, () => {
  const found: string[] = [];
  let idleCount = 0;
  for (let seed = firstSeed; seed < firstSeed + count; seed++) {
    const world = idleWorld(seed);
    if (world === null) continue;
    idleCount += 1;
    found.push(...findLeftovers(world).map((field) => `seed ${seed}: ${field}`));
  }
  expect(found).toEqual([]);
  expect(idleCount).toBeGreaterThan(count / 2);
});

test("the check finds a table that is never emptied, and sees private fields", () => {
  const world = [12, 13, 14, 15]
    .values()
    .map(idleWorld)
    .find((one) => one !== null)!;
  const { clientService } = world.servers.find(
    ({ replica }) => replica?.state.role.kind === "leader",
  )!.replica!;
  expect(fieldsOf(clientService).map(([name]) => name)).toContain("#readBatches");
  Object.assign(clientService, { forgotten: new Set([1]) });
  expect(findLeftovers(world)).toEqual(["ClientService.forgotten"]);
});
