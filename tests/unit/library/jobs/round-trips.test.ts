/**
 * Tests how many requests a worker needs for many short jobs, and how those requests overlap with
 * the handlers.
 */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { ClientCore } from "../../../../src/client/client-core.ts";
import { Client } from "../../../../src/connection/client.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
afterEach(() => mock.restore());

const jobCount = 600;

async function queueWithJobs(limits: object, count = jobCount) {
  const queue = t.boat.queue("q");
  await queue.setLimits(limits, { merge: false });
  await queue.addMany(times(count, (at) => ({ data: at, group: `g${at % 50}` })));
  return queue;
}

async function runJobs(queue, handler = () => {}, count = jobCount): Promise<void> {
  const { opened, open } = gate();
  let left = count;
  await queue.work(handler, { concurrency: 50, onCompleted: () => --left || open() });
  await opened;
}

const isTake = ({ operation }): boolean => operation?.success?.[0]?.withGroups === true;

test.each(
  sampled(
    [
      [{}, 16],
      [{ runningPerGroup: 2 }, 28],
      [{ running: 100 }, 28],
    ],
    3,
  ),
)("with limits %j, 600 short jobs need at most %d transactions", async (limits, countMax) => {
  const queue = await queueWithJobs(limits);
  let started = 0;
  const startedAtWatch: number[] = [];
  const { watch } = Client.prototype;
  spyOn(Client.prototype, "watch").mockImplementation(function (options) {
    if (JSON.stringify(options).includes(":waiting")) startedAtWatch.push(started);
    return watch.call(this, options);
  });
  const requests = await requestsOf(() => runJobs(queue, () => void started++));
  expect(requests.filter((name) => name === "txn").length).toBeLessThanOrEqual(countMax);
  // The worker starts watching for new jobs only after a request has emptied the queue.
  await t.cluster.advance(50);
  expect(startedAtWatch).toHaveLength(1);
  if (Object.keys(limits).length > 0)
    expect(startedAtWatch[0]).toBeGreaterThanOrEqual(jobCount - 100);
});

test("a worker held back by a limit sends at most one take request per slow job", async () => {
  const queue = await queueWithJobs({ running: 2 }, 20);
  const send = spyOn(Client.prototype, "send");
  let started = 0;
  await runJobs(queue, () => t.cluster.advance(100 + 37 * (started++ % 3)), 20);
  const takes = send.mock.calls.filter(([request]) => isTake(request));
  expect(takes.length).toBeLessThanOrEqual(20);
});

test("the next request for jobs is sent before the handlers of a large batch start [slow]", async () => {
  const queue = await queueWithJobs({ runningPerGroup: 2 });
  let hasUnsentTake = false;
  const { send } = Client.prototype;
  spyOn(Client.prototype, "send").mockImplementation(function (request, onResult) {
    hasUnsentTake ||= isTake(request);
    send.call(this, request, onResult);
  });
  const { drainDatagrams } = ClientCore.prototype;
  spyOn(ClientCore.prototype, "drainDatagrams").mockImplementation(function () {
    hasUnsentTake = false;
    return drainDatagrams.call(this);
  });
  let startedBeforeSend = 0;
  await runJobs(queue, () => {
    if (hasUnsentTake) startedBeforeSend += 1;
  });
  expect(startedBeforeSend).toBe(0);
});

test.each(
  sampled(
    [
      [20, "one group", (at: number) => at % 21 === 0 && "full/0", 3],
      [1, "one group", (at: number) => at % 21 === 0 && "full/0", 5],
      [20, "many groups", (at: number) => at % 3 === 0 && `full/${at}`, 5],
    ],
    3,
  ),
)(
  "with concurrency %d, follow-up jobs that are rejected by %s barely delay the other jobs",
  async (concurrency, _, fullGroupOf, factorMax) => {
    const groups = times(420, (at) => fullGroupOf(at) || `open/${at}`);
    const open = groups.filter((group) => group.startsWith("open"));
    async function run(limits: object): Promise<number> {
      await t.restart({});
      const [render, send] = [t.boat.queue("render"), t.boat.queue("send")];
      await send.addMany(
        groups.filter((one) => !open.includes(one)).map((group) => ({ data: 0, group })),
      );
      await send.setLimits(limits, { merge: false });
      await render.addMany(groups.map((data) => ({ data })));
      const [startedAt, done, completed] = [t.cluster.now, gate(), []];
      await render.work(({ data }, { tx }) => void tx.add(send, 0, { group: data }), {
        concurrency,
        backoffMs: 60_000,
        onError() {},
        onCompleted: ({ data }) =>
          open.includes(data) && completed.push(data) === open.length && done.open(),
      });
      await done.opened;
      if (concurrency === 1) expect(completed).toEqual(open);
      return t.cluster.now - startedAt;
    }
    const freeMs = await run({});
    expect((await run({ waitingPerGroup: 1 })) / freeMs).toBeLessThan(factorMax);
  },
);
