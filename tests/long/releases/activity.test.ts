/** Tests that this build and the releases without a histogram of queue waits read each other's activity. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease } from "../../../scripts/shared/releases.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { activitySchema } from "../../../src/protocol/activity.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { lacksRelease } from "../../support/harness/skip.ts";

function activityOfLeader(Cluster: typeof SimCluster) {
  const cluster = new Cluster({ seed: 1, servers: 3 });
  cluster.start();
  expect(cluster.runUntil(() => cluster.leaders().length > 0, 60_000)).toBe(true);
  return cluster.leaders()[0].replica.activity({ id: 1, after: 0, entriesAfter: 0 });
}

for (const name of ["d64cebbd", "8238368c"] as const)
  test.skipIf(lacksRelease(name))(
    `${name} and this build read each other's activity`,
    async () => {
      const { tree } = await buildRelease(name);
      const old = {
        ...(await import(join(tree, "src/protocol/activity.ts"))),
        ...(await import(join(tree, "src/client/status/node-status.ts"))),
        ...(await import(join(tree, "src/simulator/cluster.ts"))),
      };
      const ours = activityOfLeader(SimCluster);
      const { durations, status } = old.activitySchema.decode(activitySchema.encode(ours));
      expect(durations.sync).toEqual(ours.durations.sync);
      expect(old.parseNodeStatus(status).role).toBe("leader");

      const theirs = activityOfLeader(old.SimCluster);
      expect(activitySchema.decode(old.activitySchema.encode(theirs))).toEqual(theirs);
      expect(parseNodeStatus(theirs.status).role).toBe("leader");
    },
    120_000,
  );
