/** Monitoring a store, and what clients notice when its leader dies. */
import { expect } from "bun:test";
import { errorOf, gate, test, times } from "../suite.ts";

test("`status`, `health` and `metrics` describe a healthy store", async (t) => {
  await t.boat.queue("q").add(0);
  await t.within(300, async () => {
    const { leader, quorum, nodes } = await t.boat.status();
    expect(quorum).toBe("yes");
    expect(nodes.filter(({ role }) => role === "leader")).toMatchObject([{ id: leader }]);
    expect(nodes.map(({ error }) => error)).toEqual(nodes.map(() => null));
    expect(new Set(nodes.map(({ id }) => id)).size).toBe(nodes.length);
    for (const check of ["ready", "alive"] as const)
      expect(await t.boat.health({ check })).toMatchObject({ isOk: true });
    const metrics = (await t.boat.metrics()).split("\n");
    expect(metrics.filter((line) => line.includes(`queue="${t.prefix}q"`))).toContain(
      `rusty_boat_queue_jobs{queue="${t.prefix}q",state="waiting"} 1`,
    );
  });
  expect(Math.abs((await t.boat.now()) - t.timeOfDay)).toBeLessThan(60_000);
});

test("a call that is aborted, or whose client is closed, says whether it had an effect", async (t) => {
  const boat = await t.connect();
  const aborted = await errorOf(boat.put("k", "", { signal: AbortSignal.abort() }));
  expect(aborted).toMatchObject({ name: "AbortError", code: "aborted", applied: "no" });
  const pending = errorOf(boat.get("k"));
  boat.close();
  for (const call of [pending, errorOf(boat.put("k", "")), errorOf(boat.status())])
    expect(await call).toMatchObject({ code: "closed", applied: "no" });
  expect(await t.boat.get("k")).toBeNull();
});

test.alone(
  "writes, watches, mirrors, locks, leases and jobs continue when the leader is killed",
  async (t) => {
    const boat = await t.connect();
    const ttlMs = 60_000;
    const lock = await boat.lock("one", { ttlMs });
    const lease = await boat.lease({ ttlMs });
    await boat.put("leased", "", { lease });
    const mirror = await boat.mirror();
    const watch = boat.watch({ key: "n" });
    await watch.ready;
    const queue = boat.queue("q");
    const started = gate();
    const killed = gate();
    await queue.work(
      async (_, { tx }) => {
        started.open();
        await killed.opened;
        tx.increment("commits");
      },
      { ttlMs },
    );
    await queue.add(0, { id: "running" });
    await started.opened;

    const counts: number[] = [];
    let killing: Promise<void> | undefined;
    for (let at = 0; at < 40; at++) {
      if (at === 20) killing = t.killLeader();
      if (at === 30) await killing;
      counts.push(await boat.increment("n", 1, { timeoutMs: 60_000 }));
    }
    killed.open();
    expect(counts).toEqual(times(40, (at) => at + 1));
    for (const count of counts) expect((await watch.next()).value.json()).toBe(count);
    await queue.add(0, { id: "next" });
    await Promise.all([queue.result("running"), queue.result("next")]);
    await t.within(1000, () =>
      expect(["commits", "leased", "n"].map((key) => mirror.get(key)?.text())).toEqual([
        "2",
        "",
        "40",
      ]),
    );
    expect([lock.signal.aborted, lease.signal.aborted]).toEqual([false, false]);
    expect((await boat.txn({ if: [lock.isHeld], do: [] })).succeeded).toBe(true);
  },
);
