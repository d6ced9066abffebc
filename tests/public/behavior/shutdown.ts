/** Graceful shutdown with `dispose` and `stop`. */
import { expect } from "bun:test";
import { collect, interruptions, none, silent } from "../jobs.ts";
import { errorOf, gate, keysOf, test, untilAborted } from "../suite.ts";

test("`dispose` releases locks and leases and aborts their signals, but keeps keys with a TTL", async (t) => {
  const boat = await t.connect();
  const ttlMs = 60_000;
  const lease = await boat.lease({ ttlMs });
  await boat.put("leased", "v", { lease });
  await boat.put("timed", "v", { ttlMs: 600_000 });
  const locks = [await boat.lock("a", { ttlMs }), await boat.semaphore("b", 1, { ttlMs })];
  await boat[Symbol.asyncDispose]();
  expect(keysOf(await t.other.list())).toEqual(["timed"]);
  expect([lease, ...locks].map(({ signal }) => signal.aborted)).toEqual([true, true, true]);
  expect((await errorOf(boat.get("timed"))).code).toBe("closed");
  await Promise.all(locks.map((lock) => lock.release()));
  await Promise.all([t.other.lock("a", { waitMs: 0 }), t.other.semaphore("b", 1, { waitMs: 0 })]);
});

test("`dispose` lets a running job finish, and leaves the waiting jobs to other workers", async (t) => {
  const boat = await t.connect();
  const queue = t.other.queue("q");
  await queue.addMany([1, 2, 3].map((data) => ({ data })));
  const started = gate();
  await boat.queue("q").work(async (_, { tx }) => {
    started.open();
    await t.sleep(300);
    tx.increment("finished");
  });
  await started.opened;
  expect(await boat.dispose({ timeoutMs: 60_000 })).toEqual({ cutJobs: [] });
  expect((await t.other.get("finished"))?.text()).toBe("1");
  expect(await queue.counts()).toEqual({ ...none, waiting: 2 });
});

test("`dispose` cuts off a job that outlasts the timeout, which then runs again first", async (t) => {
  const boat = await t.connect();
  const queue = t.other.queue("q");
  await queue.addMany(["a", "b"].map((id) => ({ id, data: id, attempts: 1 })));
  const started = gate();
  await boat.queue("q").work(async (_, { signal, tx }) => {
    tx.put("half", "");
    started.open();
    await untilAborted(signal);
  }, silent);
  await started.opened;
  const cutJobs = [{ queue: `${t.prefix}q`, id: "a" }];
  expect(await boat.dispose({ timeoutMs: 100 })).toEqual({ cutJobs });
  await t.within(0, async () => expect(await queue.counts()).toEqual({ ...none, waiting: 2 }));
  const seen = await collect(queue);
  await t.within(300, () => expect(seen).toEqual(["a", "b"]));
  expect(await t.other.get("half")).toBeNull();
});

for (const call of ["dispose", "stop"]) {
  const shutDown = (t, worker, timeoutMs: number) =>
    call === "dispose" ? t.boat.dispose({ timeoutMs }) : worker.stop({ timeoutMs });

  for (const [how, interrupt] of Object.entries(interruptions))
    test.simulated(
      `\`${call}\` waits for a handler that is cleaning up after its job ${how}`,
      async (t) => {
        const started = gate();
        let isClean = false;
        const handler = async (_, { signal }) => {
          started.open();
          if (isClean) return;
          await untilAborted(signal);
          await t.sleep(8000);
          isClean = true;
        };
        const worker = await t.boat.queue("q").work(handler, { ttlMs: 2000, ...silent });
        await t.other.queue("q").add(0, { id: "a" });
        await started.opened;
        await interrupt(t, "a");
        await t.sleep(200);
        await shutDown(t, worker, 20_000);
        expect(isClean).toBe(true);
      },
    );

  test.simulated(`\`${call}\` returns soon after its timeout if a handler hangs`, async (t) => {
    const started = gate();
    const hang = () => {
      started.open();
      return gate().opened;
    };
    const worker = await t.boat.queue("q").work(hang, silent);
    await t.other.queue("q").add(0);
    await started.opened;
    const began = t.now;
    await shutDown(t, worker, 3000);
    expect(t.now - began).toBeWithin(3000, 5000);
    expect(await t.other.queue("q").counts()).toEqual({ ...none, waiting: 1 });
  });
}

test("`dispose` completes the earlier calls that take several requests", async (t) => {
  const boat = await t.connect();
  const jobs = [1, 2, 3].map(() => ({ data: "x".repeat(600_000) }));
  const calls = Promise.allSettled([
    boat.transact(async (tx) => tx.put("copy", `${await tx.get("key")}`)),
    boat.queue("q").addMany(jobs),
  ]);
  await boat.dispose();
  expect((await calls).map(({ status }) => status)).toEqual(["fulfilled", "fulfilled"]);
  expect(await t.other.queue("q").counts()).toEqual({ ...none, waiting: 3 });
});
