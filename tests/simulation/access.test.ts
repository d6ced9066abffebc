/**
 * Tests named keys under all faults. `ACCESS_SEEDS=1..500 bun test tests/simulation/access.test.ts`
 * runs more seeds.
 */
import { expect, test } from "bun:test";
import { sweep } from "../support/harness/sweep.ts";
import { runAccess } from "./access-world.ts";

const seeds = process.env["ACCESS_SEEDS"] ?? sweep({ sample: "18..19", whole: "9..20" });
const [first, last] = seeds.split("..").map(Number);

test(`access rights are enforced while keys are created and revoked under faults, for seeds ${first} to ${last}`, () => {
  const totals: Record<string, number> = {};
  const failures: string[] = [];
  // Any code change alters the runs, so keep adding seeds until every case has occurred.
  const lacksCase = () => Object.values(totals).includes(0);
  for (let seed = first; seed <= last || (lacksCase() && seed <= last + 50); seed++) {
    const { failure, counts } = runAccess(seed);
    if (failure !== null) failures.push(`seed ${seed}: ${failure.description} ${failure.stack}`);
    for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
  }
  expect(failures).toEqual([]);
  for (const [name, count] of Object.entries(totals)) expect(count, name).toBeGreaterThan(0);
});
