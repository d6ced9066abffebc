/** Runs the examples in the library reference. Each example contains its own assertions. */
import { test } from "bun:test";
import { examples } from "../../scripts/build/library-examples.ts";
import { testCluster } from "../../src/testing.ts";

test.each(Object.entries(examples))("the example for %s works as shown", async (_name, run) => {
  await using cluster = await testCluster({ nodes: 3, seed: 1 });
  await run(await cluster.connect(), cluster);
});
