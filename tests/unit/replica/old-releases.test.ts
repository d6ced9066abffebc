/** Tests what a server tells the operator about releases that are too old to run beside it. */
import { expect, test } from "bun:test";
import { latestLevel, previousReleaseLevel } from "../../../src/machine/feature-level.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";

/** Starts three servers, the last of which supports only `level`, and collects their warnings. */
function start(level: number) {
  const cluster = new SimCluster({ seed: 1, servers: 3 });
  cluster.server(3).changeRelease(level);
  cluster.start();
  cluster.clock.advance(5000);
  const warningsOf = (id: number) =>
    cluster.server(id).events.flatMap(({ code, text }) => (code === "old-release" ? text : []));
  return { cluster, warningsOf };
}

test.each([previousReleaseLevel, latestLevel])("a node that supports level %d is fine", (level) => {
  expect([1, 2, 3].flatMap(start(level).warningsOf)).toEqual([]);
});

test("a restarted node reports an older one, and still forms a majority with it", () => {
  const { cluster, warningsOf } = start(previousReleaseLevel - 1);
  for (const id of [1, 2]) cluster.server(id).kill();
  cluster.server(1).events.length = 0;
  cluster.server(1).start();
  const put = cluster.client().submit(putOperation("k", Uint8Array.of(1)), { timeoutMs: 5000 });
  cluster.clock.advance(30_000);
  expect(put.result.kind).toBe("committed");
  expect(warningsOf(1)).toEqual([
    expect.stringMatching(/^n1 .* n3: its release is older than 0.13.0/),
  ]);
});
