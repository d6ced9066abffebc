/** Tests queue metrics on a simulated cluster. */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import { QueueMetrics, queueMetricLimits } from "../../../src/library/monitoring/queue-metrics.ts";
import { pageOfQueues } from "../../../src/library/queue/queue-names.ts";
import { gate, requestsOf, times, useBench } from "../library/recipe-support.ts";

const t = useBench();

function metrics() {
  const timers = new Set<() => void>();
  const clock = {
    now: () => millis(t.cluster.now),
    scheduleAt(_: number, call: () => void) {
      timers.add(call);
      return () => void timers.delete(call);
    },
    defer: queueMicrotask,
  };
  const source = new QueueMetrics(t.other, clock);
  const scrape = async () => (await source.format()).split("\n").filter((line) => /^\w/.test(line));
  return {
    scrape,
    format: () => source.format(),
    endWait: () => [...timers].map((call) => call()),
  };
}

test("a queue's metrics report its depth, its failures and the age of its oldest due job, with its name escaped", async () => {
  const queue = t.boat.queue('a"\\\n\tb');
  await queue.add(0);
  const worker = await queue.work(() => Promise.reject(new Error("no")), {
    attempts: 1,
    onError: () => {},
  });
  await t.cluster.advance(100);
  await worker.stop();
  await Promise.all([queue.add(1), queue.add(2), queue.add(3, { delayMs: 60_000 })]);
  await t.cluster.advance(3300);
  const label = 'queue="a\\"\\\\\\n\tb"';
  expect((await metrics().scrape()).map((line) => line.replace(/\.\d+$/, ""))).toEqual([
    ...Object.entries({ waiting: 2, delayed: 1, running: 0, failed: 1, completed: 0 }).map(
      ([state, count]) => `rusty_boat_queue_jobs{${label},state="${state}"} ${count}`,
    ),
    `rusty_boat_queue_oldest_due_seconds{${label}} 3`,
    `rusty_boat_queue_completed_jobs_total{${label}} 0`,
    `rusty_boat_queue_failed_jobs_total{${label}} 1`,
    `rusty_boat_queue_crashes_total{${label}} 0`,
    `rusty_boat_queue_wait_seconds_total{${label}} 0`,
    `rusty_boat_queue_run_seconds_total{${label}} 0`,
    `rusty_boat_queue_paused{${label}} 0`,
    ...Object.entries({ pause: 0, rate: 0, running: 0, "no-worker": 1 }).map(
      ([reason, value]) => `rusty_boat_queue_blocked{${label},reason="${reason}"} ${value}`,
    ),
    "rusty_boat_queue_metrics_complete 1",
  ]);
});

test("a queue's metrics report its limits, which limit is blocking it, and its skipped scheduled runs", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ running: 1, runningPerGroup: 2, rate: { jobs: 9, windowMs: 500 } });
  await queue.repeat("plain", 0, { everyMs: 60_000, overlap: "allow" });
  await queue.repeat("single", 0, { everyMs: 1000, overlap: "skip" });
  await queue.add(0);
  await queue.work(() => gate().opened);
  await t.cluster.advance(3500);
  const { skipped } = (await queue.schedules())[1]!;
  expect(skipped).toBeGreaterThan(1);
  const lines = (await metrics().scrape()).filter((line) => /limit|skip|blocked.* 1/.test(line));
  expect(lines).toEqual([
    'rusty_boat_queue_blocked{queue="q",reason="running"} 1',
    'rusty_boat_queue_limit_running{queue="q"} 1',
    'rusty_boat_queue_limit_running_per_group{queue="q"} 2',
    'rusty_boat_queue_limit_rate_jobs{queue="q"} 9',
    'rusty_boat_queue_limit_rate_window_seconds{queue="q"} 0.5',
    `rusty_boat_queue_skipped_runs_total{queue="q",schedule="single"} ${skipped}`,
  ]);
  expect((await metrics().format()).match(/^# TYPE .*skipped.*/gm)).toEqual([
    "# TYPE rusty_boat_queue_skipped_runs_total counter",
  ]);
});

test("concurrent scrapes share one read, and its number of requests does not grow with the number of jobs", async () => {
  const queue = t.boat.queue("q");
  const { scrape } = metrics();
  const cost = async () => (await requestsOf(() => Promise.all(times(5, scrape)))).length;
  await t.boat.transact((tx) => times(30, () => tx.add(queue, 0)));
  const few = await cost();
  expect(await cost()).toBe(0);
  await t.boat.transact((tx) => times(1500, () => tx.add(queue, 0)));
  await t.cluster.advance(queueMetricLimits.freshMs);
  expect(await cost()).toBe(few);
});

test("without a leader, a scrape falls back to the cached values, and the next scrape reports the queue metrics as incomplete", async () => {
  await t.boat.queue("q").add(0);
  const { scrape, endWait } = metrics();
  const first = await scrape();
  t.cluster.kill(1);
  await t.cluster.advance(queueMetricLimits.freshMs);
  const waiting = scrape();
  endWait();
  expect(await waiting).toEqual(first);
  expect(await scrape()).toEqual(["rusty_boat_queue_metrics_complete 0"]);
});

test("paging through the queues returns each name once, and skips unrelated keys", async () => {
  const names = ["a", "a-b", "a/b", "b", "c", "é"];
  for (const name of names)
    await t.boat.transact((tx) =>
      times(name === "b" ? 30 : 1, () => tx.add(t.boat.queue(name), 0)),
    );
  await t.boat.txn({ do: times(150, (at) => ({ put: `queue/bb${at}`, value: "" })) });
  const pages: string[][] = [];
  for (let from: string | null = ""; from !== null;) {
    const page = await pageOfQueues(t.boat, { prefix: "", from, limit: 2 }, {});
    pages.push([...page.names]);
    from = page.next;
  }
  expect([pages.flat().sort(), Math.max(...pages.map((page) => page.length))]).toEqual([names, 2]);
});
