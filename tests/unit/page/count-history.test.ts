/** Tests the history of job counts in the web UI's "Queues" view. */
import { expect, test } from "bun:test";
import { CountHistory, historyLimits } from "../../../src/page/model/count-history.ts";

test("the history is bounded, and keeps its first and its newest samples", () => {
  const history = new CountHistory();
  const add = (queue: string, at: number) =>
    history.add(queue, { at, waiting: 0, delayed: 0, running: 0, failed: 0 });
  for (let at = 0; at < 1000; at++) add("q", at);
  const times = history.of("q").map(({ at }) => at);
  expect([times.length <= historyLimits.samplesMax, times[0], times.at(-300)]).toEqual([
    true,
    0,
    700,
  ]);
  for (let at = 0; at < historyLimits.queuesMax; at++) add(`other ${at}`, 0);
  expect(history.of("q")).toEqual([]);
});

test("the least recently sampled queue is evicted first", () => {
  const history = new CountHistory();
  for (let at = 0; at <= historyLimits.queuesMax; at++) {
    history.add("watched", { at });
    history.add(`other ${at}`, { at });
  }
  expect(history.of("watched")).toHaveLength(historyLimits.queuesMax + 1);
  expect(history.of("other 0")).toEqual([]);
});
