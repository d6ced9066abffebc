/** Checks that background work resumes when an outage ends, however long its backoff has become. */
import { afterEach, beforeEach, expect, mock, spyOn, test } from "bun:test";
import { testCluster } from "../../src/testing.ts";

beforeEach(() => spyOn(process, "emitWarning").mockImplementation(() => {}));
afterEach(() => mock.restore());

const outages = {
  partition: (cluster, boat) => cluster.partition([boat], [1, 2, 3]),
  "lost quorum": (cluster) => cluster.partition([1], [2], [3]),
};

/** The backoff grows to about 10 s. These lengths end at different points of it. */
const cases = Object.keys(outages).flatMap((kind) => [50, 55].map((seconds) => [kind, seconds]));

async function startOutage(kind: string, prepare) {
  const cluster = await testCluster();
  const boat = await cluster.connect({ timeoutMs: 500 });
  await prepare(boat, cluster);
  outages[kind](cluster, boat);
  return cluster;
}

test.each(cases)("a worker resumes right after a %s of %d s [slow]", async (kind, seconds) => {
  const started = new Set();
  const onError = mock();
  await using cluster = await startOutage(kind, async (boat, cluster) => {
    const queue = boat.queue("q");
    await queue.add("delayed", { delayMs: 2000 });
    await boat.queue("s").repeat("tick", "scheduled", { everyMs: 4000 });
    for (const name of ["q", "s"])
      await boat.queue(name).work((job) => void started.add(job.data), { onError });
    await cluster.advance("500ms");
  });
  await cluster.advance(seconds * 1000);
  // The failures still back off, so they do not flood the log.
  expect(onError.mock.calls.length).toBeLessThan(100);
  started.clear();
  cluster.heal();
  await cluster.advance("3s");
  expect([...started].sort()).toEqual(["delayed", "scheduled"]);
});

test.each([50, 55])(
  "a dead worker's job is requeued right after a partition of %d s [slow]",
  async (seconds) => {
    let runs = 0;
    await using cluster = await startOutage("partition", async (boat, cluster) => {
      const dying = await cluster.connect();
      await dying.queue("q").add("job");
      await dying.queue("q").work(() => new Promise(() => {}), { onError: () => {} });
      await cluster.advance("100ms");
      await boat.queue("q").work(() => void runs++, { onError: () => {} });
      await cluster.advance("500ms");
      dying.close();
    });
    await cluster.advance(seconds * 1000);
    cluster.heal();
    await cluster.advance("3s");
    expect(runs).toBe(1);
  },
);

test("a job's own backoff does not end with the outage [slow]", async () => {
  let runs = 0;
  await using cluster = await startOutage("partition", async (boat, cluster) => {
    const fail = () => Promise.reject(new Error(`run ${++runs}`));
    await boat.queue("q").add("job");
    await boat.queue("q").work(fail, { backoffMs: 600_000, onError: () => {} });
    await cluster.advance("500ms");
  });
  await cluster.advance("20s");
  cluster.heal();
  await cluster.advance("5s");
  expect(runs).toBe(1);
});
