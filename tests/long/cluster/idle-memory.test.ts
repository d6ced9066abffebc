/**
 * Checks what a client keeps in memory once all its calls have ended. Heap snapshots are slow in
 * a process that has run other test files, so this is not among the unit tests.
 */
import { expect, test } from "bun:test";
import { testCluster } from "../../../src/testing.ts";
import { heldObjects, observeMaps } from "../../support/harness/heap.ts";

observeMaps();

const keyCount = 1000;
const isSimulator = (path) => /\.#?(machine|clock|network)$/.test(path);

/** Writes that have timed out in flight leave their links behind until the next call ends. */
const objectsMax = (path) => (/\.(operation|value)$/.test(path) ? 10 : keyCount / 2);

const crowdedFields = (boat) =>
  [...heldObjects(boat, isSimulator)].filter(([path, count]) => count > objectsMax(path));

test.each(["succeeded", "timed out"])(
  "an idle client keeps no calls or values of a burst that has %s",
  async (how) => {
    await using cluster = await testCluster({ nodes: 1 });
    const boat = await cluster.connect();
    await boat.put("session", "");
    if (how === "timed out") cluster.pause(1);
    const options = { timeoutMs: how === "timed out" ? 50 : 60_000 };
    const burst = Array.from({ length: keyCount }, (_, at) => [
      boat.put(`row/${at}`, "old", options),
      boat.get(`row/${at}`, options),
      boat.put(`row/${at}`, "new", options),
    ]);
    const statuses = (await Promise.allSettled(burst.flat())).map(({ status }) => status);
    expect([...new Set(statuses)]).toEqual([how === "succeeded" ? "fulfilled" : "rejected"]);
    if (how === "timed out") cluster.resume(1);
    await cluster.advance("3s");
    expect(crowdedFields(boat)).toEqual([]);
  },
);
