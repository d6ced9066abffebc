/** Tests how far the jobs of a named key can exceed its quota by using the reserve. */
import { expect, test } from "bun:test";
import { sampled } from "../../../support/harness/sweep.ts";
import { errorOf, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
useWarnings();
const quotaBytes = 200_000;
const reserveBytes = 256 << 10;
const text = "x".repeat(25_000);

async function start() {
  const secret = await t.boat.createKey("app", { write: "app/", quotaBytes });
  const boat = await t.cluster.connect({ secret });
  return { boat, queue: boat.queue("app/q") };
}
const usedBytes = async () => (await t.boat.namedKeys())[0].usedBytes;

const throws = () => Promise.reject(Object.assign(new Error(text), { stack: text }));
test.each(
  sampled(
    [
      ["results", () => text, { failed: 0 }],
      ["progress", (_, { progress }) => progress(text.slice(0, 9000)).then(throws), { failed: 60 }],
    ],
    2,
  ),
)(
  "job %s can use at most half of the quota reserve, and all jobs still finish [slow]",
  async (_, handler, counts) => {
    const { boat, queue } = await start();
    await boat.transact((tx) => times(60, (at) => tx.add(queue, at, { id: `${at}` })));
    await queue.work(handler, { backoffMs: 100, onError() {} });
    await t.cluster.advance("10s");
    expect(await usedBytes()).toBeWithin(quotaBytes, quotaBytes + reserveBytes / 2 + 1);
    expect(await queue.counts()).toEqual({ waiting: 0, delayed: 0, running: 0, ...counts });
    await queue.pause();
  },
);

test("job errors leave space for other writes, and all jobs still fail [slow]", async () => {
  const { boat, queue } = await start();
  await boat.transact((tx) => times(60, (at) => tx.add(queue, at, { id: `${at}` })));
  await queue.work(throws, { backoffMs: 100, onError() {} });
  await t.cluster.advance("10s");
  expect(await usedBytes()).toBeLessThan(quotaBytes);
  expect(await queue.counts()).toEqual({ waiting: 0, delayed: 0, running: 0, failed: 60 });
  await boat.put("app/other", text.repeat(4));
});

test("a chain of jobs that add their successors stalls once it has used half of the quota reserve", async () => {
  const { queue } = await start();
  await queue.add(0);
  const handler = ({ data }, { tx }) => {
    tx.add(queue, data + 1, { id: `${data}` });
    return text;
  };
  await queue.work(handler, { onError() {} });
  await t.cluster.advance("5s");
  expect(await usedBytes()).toBeWithin(quotaBytes, quotaBytes + reserveBytes / 2 + 1000);
});

test("pausing many queues fails with store-full once the quota reserve is used up [slow]", async () => {
  const { boat } = await start();
  const pause = (at) => boat.queue(`app/${"q".repeat(900)}${at}`).pause();
  const error = await errorOf(Promise.all(times(400, pause)));
  expect(error).toMatchObject({ code: "store-full" });
  await t.cluster.advance("1s");
  expect(await usedBytes()).toBeWithin(quotaBytes + reserveBytes - 5000, quotaBytes + reserveBytes);
});

test("a worker can drain a queue even if another client has pushed its named key far over quota", async () => {
  const { queue } = await start();
  await t.boat.put("app/large", "x".repeat(1_000_000));
  await t.boat.queue("app/q").setLimits({ runningPerGroup: 1, rate: { jobs: 9, windowMs: 1000 } });
  const options = [{}, { priority: 1 }, { group: "a" }, { group: "a" }, { id: "own" }];
  for (const one of options) await t.boat.queue("app/q").add("data", one);
  let runs = 0;
  const handler = async ({ attempt }) => {
    runs += 1;
    if (attempt === 1) throw new Error("again");
  };
  await queue.work(handler, { backoffMs: 100, limit: { jobs: 9, windowMs: 500 }, onError() {} });
  await t.cluster.advance("5s");
  expect([runs, await queue.counts()]).toEqual([
    10,
    { waiting: 0, delayed: 0, running: 0, failed: 0 },
  ]);
});

test("a typical job takes about 500 bytes, as the manual's table of quotas assumes", async () => {
  const secret = await t.boat.createKey("app", { write: "hooks", widePrefixes: true, quotaBytes });
  const queue = (await t.cluster.connect({ secret })).queue("hooks");
  const data = { text: "x".repeat(89) };
  await queue.addMany(times(100, () => ({ data })));
  expect((await usedBytes()) / 100).toBeWithin(450, 496);
});
