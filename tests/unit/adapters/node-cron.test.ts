/** Tests the node-cron adapter on a simulated cluster, without the node-cron package. */
import { expect, test } from "bun:test";
import { runCoordinator } from "../../../src/adapters/node-cron.ts";
import { testCluster } from "../../../src/testing.ts";

test("node-cron: only one instance executes each run, even if another instance asks a minute late [slow]", async () => {
  await using cluster = await testCluster();
  const [first, second] = [await cluster.connect(), await cluster.connect()].map((boat) =>
    runCoordinator(boat),
  );
  const answers = await Promise.all([first, second].map((one) => one?.shouldRun("job:1", 30_000)));
  expect(answers.sort()).toEqual([false, true]);
  await cluster.advance("1m");
  expect(await second?.shouldRun("job:1", 30_000)).toBe(false);
  expect(await second?.shouldRun("job:2", 30_000)).toBe(true);
});

test.each([
  ["the first one to ask", true],
  ["not the first one to ask", false],
])(
  "node-cron: an instance whose response was lost still finds out that it was %s",
  async (_, isFirst) => {
    await using cluster = await testCluster();
    const [boat, other] = [await cluster.connect(), await cluster.connect()];
    await boat.put("k", "");
    if (!isFirst) await runCoordinator(other).shouldRun("job:1", 30_000);
    const isElected = runCoordinator(boat).shouldRun("job:1", 30_000);
    await cluster.advance("3ms");
    cluster.partition([boat], [1, 2, 3]);
    await cluster.advance("6s");
    expect((await other.list({ prefix: "node-cron/" })).length).toBe(1);
    cluster.heal();
    expect(await isElected).toBe(isFirst);
  },
);
