/**
 * Runs a counter on the replica, to show that the replica does not depend on the key-value store.
 * `COUNTER_SEEDS=1..500 bun test tests/simulation/counter.test.ts` runs more seeds.
 */
import { expect, spyOn, test } from "bun:test";
import { Counter } from "../support/harness/counter.ts";
import { sweep } from "../support/harness/sweep.ts";
import { runCounter } from "./counter-world.ts";

const range = process.env["COUNTER_SEEDS"] ?? sweep({ sample: "1..3", whole: "1..25" });
const [first, last] = range.split("..").map(Number);

test(`the counter passes seeds ${first} to ${last}, with snapshots and membership changes [slow]`, () => {
  const counts = {
    committed: 0,
    "snapshots-compared": 0,
    "snapshots-log-discarded": 0,
    "changes-committed": 0,
  };
  // Any code change alters the runs, so keep adding seeds until every case has occurred.
  const lacksCase = () => Object.values(counts).includes(0);
  for (let seed = first; seed <= last || (lacksCase() && seed <= 25); seed++) {
    const { failure, coverage } = runCounter(seed);
    expect(failure?.description, `seed ${seed}`).toBeUndefined();
    for (const name of Object.keys(counts)) counts[name] += coverage.get(name);
  }
  for (const [name, count] of Object.entries(counts)) expect(count, name).toBeGreaterThan(0);
});

test("the simulator detects a counter whose snapshots omit the sessions", () => {
  const { snapshot } = Counter.prototype;
  const withoutSessions = spyOn(Counter.prototype, "snapshot").mockImplementation(
    function (blockBytes) {
      const blocks = [snapshot.call(this, blockBytes).next()];
      return { next: () => blocks.shift() ?? null };
    },
  );
  try {
    const seeds = Array.from({ length: 25 }, (_, at) => at + 1);
    expect(seeds.some((seed) => runCounter(seed).failure !== null)).toBe(true);
  } finally {
    withoutSessions.mockRestore();
  }
});
