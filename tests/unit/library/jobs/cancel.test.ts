/** Tests what cancelling a job changes, and which workers are notified. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { gate, useBench } from "../recipe-support.ts";

const t = useBench();
const keys = keysOfQueue("q");
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

test("a cancellation notifies a queue's workers only about that queue's running jobs", async () => {
  const [q, r] = [t.boat.queue("q"), t.boat.queue("r")];
  const done = gate();
  for (const queue of [q, r]) {
    await queue.addMany(["a", "b", "c"].map((id) => ({ id: queue.name + id, data: 1 })));
    await queue.work(() => done.opened);
  }
  await t.cluster.advance(50);
  const signalOf = async ({ name }) => (await t.boat.get(keysOfQueue(name).signal))!.json();
  await q.cancel("qc");
  expect(await signalOf(q)).toEqual({ cancelled: [] });
  await t.boat.transact((tx) =>
    Promise.all([tx.cancel(q, "qa"), tx.cancel(q, "qb"), tx.cancel(r, "ra")]),
  );
  expect([await signalOf(q), await signalOf(r)]).toEqual([
    { cancelled: ["qa"] },
    { cancelled: ["ra"] },
  ]);
  done.open();
});

test("`tx.cancel` aborts a job that a worker claims between the lookup and the commit", async () => {
  const q = t.boat.queue("q");
  await q.add(1, { id: "a" });
  const started = Promise.withResolvers<AbortSignal>();
  const done = gate();
  const isCancelled = await t.boat.transact(async (tx) => {
    const result = await tx.cancel(q, "a");
    await t.other.queue("q").work(async (_job, { signal, tx }) => {
      started.resolve(signal);
      await done.opened;
      tx.put("shipped", "");
    });
    await t.cluster.advance(100);
    return result;
  });
  await t.cluster.advance("1s");
  expect([isCancelled, (await started.promise).aborted]).toEqual([true, true]);
  done.open();
  await t.cluster.advance("1s");
  expect([await t.boat.get("shipped"), await q.get("a")]).toEqual([null, null]);
});

test("`tx.cancel` does not remove a failed job or free its ID", async () => {
  const q = t.boat.queue("q");
  await t.boat.put(`${keys.failed}a`, record);
  const cancelled = await t.boat.transact(async (tx) => {
    tx.add(q, 1, { id: "a" });
    return [await tx.cancel(q, "a"), await tx.cancel(q, "a")];
  });
  expect([cancelled, await t.boat.count({ prefix: "queue/" })]).toEqual([[false, false], 1]);
});
