/** Tests `tx.cancel` calls that the transaction's function does not await. */
import { expect, test } from "bun:test";
import { errorOf, useBench } from "../recipe-support.ts";

const t = useBench();

const invalidCalls = [
  ["an empty ID", (tx) => tx.cancel(t.boat.queue("q"), "")],
  ["an ID that is not a string", (tx) => tx.cancel(t.boat.queue("q"), undefined)],
  ["something other than a queue", (tx) => tx.cancel("q", "a")],
];

test.each(invalidCalls)("ignoring the error for %s fails the transaction", async (_, cancel) => {
  const error = await errorOf(
    t.boat.transact(async (tx) => {
      void cancel(tx);
      await tx.get("k");
      tx.put("k", "1");
    }),
  );
  expect([error.message, await t.boat.get("k")]).toEqual([
    expect.stringMatching(/^tx.cancel: /),
    null,
  ]);
});

test.each([
  [
    "await",
    async (result) => {
      try {
        await result;
      } catch {}
    },
  ],
  ["catch", (result) => void result.catch(() => {})],
  ["allSettled", (result) => Promise.allSettled([result])],
])("a function that handles the error with %s still commits", async (_, handle) => {
  await t.boat.transact((tx) => {
    tx.put("k", "1");
    return handle(tx.cancel(t.boat.queue("q"), ""));
  });
  expect(await t.boat.get("k")).not.toBeNull();
});

test("a handler that ignores the error fails its job", async () => {
  const queue = t.boat.queue("q");
  await queue.add(1, { attempts: 1 });
  await queue.work((_, { tx }) => void tx.cancel(queue, ""), { onError() {} });
  await t.cluster.advance("1s");
  expect(await queue.counts()).toMatchObject({ failed: 1 });
});

test("a cancellation that is started by the result of another one is part of the commit", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany(["a", "b", "c"].map((id) => ({ id, data: 1 })));
  await t.boat.transact((tx) => {
    void tx
      .cancel(queue, "a")
      .then(() => tx.cancel(queue, "b"))
      .then(() => tx.cancel(queue, "c"));
  });
  expect(await queue.counts()).toMatchObject({ waiting: 0 });
});

test("a call after the transaction has ended returns an ordinary rejection", async () => {
  const tx = await t.boat.transact((tx) => tx);
  const result = tx.cancel(t.boat.queue("q"), "a");
  expect(result.constructor).toBe(Promise);
  await expect(result).rejects.toThrow("the transaction has ended");
});

test.each([0, 1, 2, 3, 4, 5, 6])(
  "a cancellation that is started %d microtasks after the function returns is committed or rejected",
  async (ticks) => {
    const queue = t.boat.queue("q");
    await queue.add(1, { id: "a" });
    const { promise, resolve } = Promise.withResolvers();
    const cancelLater = async (tx) => {
      for (let tick = 0; tick < ticks; tick++) await null;
      resolve(tx.cancel(queue, "a").catch(() => false));
    };
    await t.boat.transact((tx) => void cancelLater(tx));
    const isCancelled = await promise;
    expect((await queue.counts()).waiting).toBe(isCancelled ? 0 : 1);
  },
);
