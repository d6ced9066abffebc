/** Tests the limits on how much time and how many requests collecting queue metrics may use. */

import { afterEach, expect, spyOn, test } from "bun:test";
import { QueueMetrics } from "../../../../src/library/monitoring/queue-metrics.ts";
import * as names from "../../../../src/library/queue/queue-names.ts";
import * as schedules from "../../../../src/library/queue/schedules.ts";
import { queueNameOf } from "../../../../src/operations/queues/names-in-keys.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { restoreStubs, stub } from "../../../support/harness/stubs.ts";
import { createMemoryStore } from "../memory-store.ts";
import { gate, times } from "../recipe-support.ts";
import { ManualClock } from "./support.ts";

afterEach(restoreStubs);

/**
 * Creates `QueueMetrics` on `count` stubbed queues. Only queue 0 has a schedule that can skip runs.
 */
function play({ count = 1, next = null, failures = 0 } = {}) {
  const clock = new ManualClock();
  const page = stub(names, "pageOfQueues", async () => ({ names: times(count, String), next }));
  const listSchedules = stub(schedules, "listSchedules", async () => []);
  async function queryQueue({ prefix }) {
    const name = Number(queueNameOf(prefix));
    if (name < failures) throw new Error();
    return { limits: { running: 1 }, totals: {}, crashes: 0, groupedSchedules: Number(name === 0) };
  }
  const metrics = new QueueMetrics({ origin: {}, queryQueue }, clock);
  async function scrape() {
    const text = await metrics.format();
    return { queues: text.match(/^\w+_limit_/gm)?.length ?? 0, isComplete: text.endsWith(" 1\n") };
  }
  return { clock, page, listSchedules, metrics, scrape };
}

test("metric types and help texts match the manual", async () => {
  const manual = await Bun.file(`${import.meta.dir}/../../../../docs/reference/metrics.md`).text();
  const rows = [...manual.matchAll(/^\| `(rusty_boat_queue_\w+)` \| (\w+) \| (.*) \|$/gm)];
  expect((await play().metrics.format()).match(/^#.*/gm)).toEqual(
    rows.flatMap(([, name, type, help]) => [`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`]),
  );
});

test.each([
  [{ count: 41 }, 41, true],
  [{ next: "more" }, 1, false],
  [{ count: 41, failures: 19 }, 22, false],
  [{ count: 41, failures: 20 }, 0, false],
])("a scrape of %j reports %d queues", async (store, queues, isComplete) => {
  const { scrape, clock } = play(store);
  expect([await scrape(), clock.delays]).toEqual([{ queues, isComplete }, []]);
});

test("a result is cached for two seconds, and is served for up to a minute if a refresh is slow", async () => {
  const { scrape, clock, page, listSchedules } = play({ count: 2 });
  await Promise.all([scrape(), scrape()]);
  clock.time += 1999;
  await scrape();
  expect(listSchedules.mock.calls.map((given) => given[3])).toEqual([{ from: "", limit: 100 }]);
  clock.time += 1;
  page.mockImplementation(() => gate().opened);
  for (const [ms, queues] of [
    [57_000, 2],
    [1000, 0],
  ]) {
    const result = scrape();
    expect(clock.delays).toEqual([1000]);
    await clock.advance(ms);
    expect(await result).toEqual({ queues, isComplete: queues > 0 });
  }
});

test("the search for queues reads no values, and gives up if it finds only unrelated keys", async () => {
  const store = createMemoryStore();
  await store.calls.txn({ do: times(200, (at) => ({ put: `queue/o${100 + at}`, value: "" })) });
  const read = spyOn(store.requests, "read");
  const options = { timeoutMs: 7 };
  const page = await names.pageOfQueues(store.calls, { prefix: "o", from: "", limit: 2 }, options);
  expect(page).toEqual({ names: [], next: "queue/o199\0" });
  expect(await names.queueExists(store.calls, "q", options)).toBe(false);
  expect(read.mock.calls.length).toBeLessThan(10);
  for (const [{ limit }, { timeoutMs }] of read.mock.calls)
    expect([timeoutMs, limit <= 20]).toEqual([7, true]);
  for (const { value } of read.mock.results)
    expect((await value).reply.items.filter((item) => item.value !== null)).toEqual([]);
});

test("a queue exists only if it has a key of its own, even if another queue's name starts the same way", async () => {
  const store = createMemoryStore();
  await store.put(queueKeysOf("qq").clock);
  const exists = (name: string) => names.queueExists(store.calls, name, {});
  expect([await exists("q"), await exists("qq")]).toEqual([false, true]);
});
