/**
 * Repeats cheap operations far more often than most applications do, to detect newly introduced
 * limits.
 */
import type { Boat } from "../../src/index.ts";
import type { TestCluster } from "../../src/testing.ts";
import { outcomeOf, type Probes } from "./probe.ts";

const many = 150_000;

const programs: Readonly<Record<string, (boat: Boat, cluster: TestCluster) => Promise<unknown>>> = {
  "reads and writes of one key in a transaction": (boat) =>
    boat.transact(async (tx) => {
      tx.put("k", 0);
      for (let count = 0; count < many; count++)
        tx.put("k", (await tx.get("k"))!.json<number>() + 1);
      return (await tx.get("k"))!.text();
    }),
  "increments in a transaction": (boat) =>
    boat.transact((tx) => {
      for (let count = 0; count < many; count++) tx.increment("k");
    }),
  "conflicts of a transaction": (boat, cluster) => {
    let runs = 0;
    return boat.transact(async (tx) => {
      await tx.get("k");
      if (++runs < 150) await Promise.all([boat.put("k", `${runs}`), cluster.advance(200)]);
      tx.put("copy", runs);
      return runs;
    });
  },
  "items of a value": (boat) => boat.put("k", Array(many).fill({ a: 1, b: undefined })),
  "items of a job": (boat) => boat.queue("q").add(Array(many).fill(1)),
};

export const volumeProbes: Probes = async ({ testCluster }) => {
  const outcomes = new Map<string, unknown>();
  for (const [name, run] of Object.entries(programs)) {
    const cluster = await testCluster({ nodes: 1 });
    outcomes.set(
      `many ${name}`,
      await outcomeOf(async () => run(await cluster.connect(), cluster)),
    );
    cluster.close();
  }
  return outcomes;
};
