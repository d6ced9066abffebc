/** Tests timed pauses at lower feature levels, and the writes that their expiry causes. */
import { expect, test } from "bun:test";
import { requestsOf, times, useBench } from "../recipe-support.ts";
import { atLevel } from "./support.ts";

const t = useBench();

test.each([
  [8, "has jobs", true, 1],
  [8, "is empty", false, 0],
])(
  "at level %d, the expired pause of a group that %s wakes workers: %p",
  async (level, _, hasJobs, writes) => {
    await t.restart(atLevel(level));
    const groups = ["a", "b"];
    if (hasJobs) await t.boat.queue("q").addMany(groups.map((group) => ({ data: 0, group })));
    // The keys of one transaction share their TTL, so both pauses expire in the same revision.
    const pauses = groups.map((group) => ({
      put: `queue/q/:paused/${group}`,
      value: "",
      ttlMs: 500,
    }));
    await t.boat.txn({ do: pauses });
    await t.cluster.advance(1000);
    expect(await t.boat.count({ prefix: "queue/q/:paused/" })).toBe(0);
    expect(await t.boat.count({ prefix: "queue/q/:waiting_wake" })).toBe(writes);
  },
);

test("many handlers that ask for the same pause need only one write each", async () => {
  const queue = t.boat.queue("q");
  const pauseAll = () => Promise.all(times(50, () => queue.pause({ group: "g", forMs: 30_000 })));
  const requests = await requestsOf(pauseAll);
  expect(requests.filter((name) => name === "txn")).toHaveLength(50);
});
