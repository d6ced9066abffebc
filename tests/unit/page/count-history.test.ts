/** The history of the view "Queues", and its links. */
import { expect, test } from "bun:test";
import { parseRoute } from "../../../src/page/console/route.ts";
import { CountHistory, historyLimits } from "../../../src/page/model/count-history.ts";

test("the history is bounded, and keeps its beginning and its newest samples", () => {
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

test("a link to a queue among the locks opens its failed jobs", () => {
  expect(parseRoute("#view=locks&queue=mail")).toMatchObject({
    view: "queues",
    queue: "mail",
    state: "failed",
  });
});
