/** Locks, semaphores, elections and leases. */
import { expect } from "bun:test";
import { getEventListeners } from "node:events";
import type { Held } from "../../../src/index.ts";
import { errorOf, gate, test, untilAborted } from "../suite.ts";

test("a lock is held by one client at a time, in fencing token order", async (t) => {
  let holders = 0;
  const tokens: number[] = [];
  const work = async ({ token }: Held) => {
    holders += 1;
    expect(holders).toBe(1);
    tokens.push(token);
    await t.boat.get("anything");
    holders -= 1;
  };
  const clients = [t.boat, t.other, t.boat, t.other];
  await Promise.all(clients.map((client) => client.lock("one", { ttlMs: 60_000 }, work)));
  expect(tokens).toEqual([...tokens].sort((a, b) => a - b));
  expect(new Set(tokens).size).toBe(4);
});

test("a lock that is already held fails immediately with waitMs 0, and otherwise after waitMs", async (t) => {
  await using _ = await t.other.lock("taken");
  for (const waitMs of [0, 500]) {
    const began = t.now;
    const error = await errorOf(t.boat.lock("taken", { waitMs }));
    expect(error).toMatchObject({ name: "TimeoutError", code: "not-acquired", applied: "no" });
    expect(t.now - began).toBeWithin(waitMs, waitMs + (t.isExact ? 100 : 60_000));
  }
});

test.simulated("without a quorum, a free lock fails with the outage's error", async (t) => {
  await t.other.lock("taken");
  expect((await errorOf(t.boat.lock("taken", { waitMs: 0 }))).code).toBe("not-acquired");
  const leader = (await t.boat.status()).leader!;
  for (const id of [leader, (leader % 3) + 1]) await t.cluster.kill(id);
  await t.cluster.advance("2s");
  expect(await errorOf(t.boat.get("k"))).toMatchObject({ code: "no-leader" });
  const now = { waitMs: 0 };
  const calls = [
    t.boat.lock("free", now),
    t.boat.lock("patient", { waitMs: 500 }),
    t.boat.semaphore("free", 2, now),
    t.boat.elect("free", "me", now),
  ];
  for (const error of await Promise.all(calls.map(errorOf)))
    expect(error).toMatchObject({ name: "TimeoutError", code: "no-leader", applied: "no" });
});

test.simulated("a lock whose request has failed during an outage is free afterward", async (t) => {
  await t.boat.put("k", "v");
  const failed = errorOf(t.boat.lock("report", { ttlMs: 600_000 }));
  await t.sleep(0.5);
  t.cluster.partition([t.boat], [1, 2, 3]);
  expect(await failed).toMatchObject({ applied: "no" });
  t.cluster.heal();
  expect(await t.other.lock("report", { waitMs: 5000 }, () => "free")).toBe("free");
});

test.simulated("a wait that ends by its signal or by `dispose` causes no warning", async (t) => {
  await t.other.lock("taken");
  const standby = await t.connect();
  const stop = new AbortController();
  const waits = [t.boat.lock("taken", { signal: stop.signal }), standby.lock("taken")].map(errorOf);
  await t.sleep(100);
  stop.abort();
  await standby.dispose();
  await t.sleep(100);
  expect(await Promise.all(waits)).toMatchObject([{ code: "aborted" }, { code: "closed" }]);
});

test("a lock is not acquired after the wait is aborted", async (t) => {
  const lock = await t.boat.lock("taken");
  const stop = new AbortController();
  const waiting = errorOf(t.boat.lock("taken", { signal: stop.signal }));
  await t.boat.get("k");
  stop.abort("enough");
  expect(await waiting).toMatchObject({ name: "AbortError", cause: "enough" });
  await lock.release();
  expect(await t.boat.lock("taken", () => "free")).toBe("free");
});

test("a lock request stops waiting when the client is closed", async (t) => {
  await using _ = await t.boat.lock("taken");
  const other = await t.connect();
  const { signal } = new AbortController();
  const waiting = errorOf(other.lock("taken", { signal }));
  await t.boat.get("k");
  other.close();
  expect(await waiting).toMatchObject({ code: "closed" });
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("a lock is released when its callback throws", async (t) => {
  const failing = t.boat.lock("failing", () => {
    throw new RangeError("mine");
  });
  expect(await errorOf(failing)).toBeInstanceOf(RangeError);
  expect(await t.boat.lock("failing", { waitMs: 0 }, () => "done")).toBe("done");
});

test("a lock whose holder has died passes on after its TTL, with a higher token", async (t) => {
  const dying = await t.connect();
  const { token, signal } = await dying.lock("one", { ttlMs: 1500 });
  dying.close();
  expect(signal.aborted).toBe(true);
  expect(await t.boat.lock("one", (held) => held.token)).toBeGreaterThan(token);
});

test("a holder that has lost or released its lock is told so, and `isHeld` fences off its writes", async (t) => {
  const write = async ({ isHeld }: Held): Promise<boolean> =>
    (await t.boat.txn({ if: [isHeld], do: [{ increment: "writes" }] })).succeeded;
  const first = await t.boat.lock("größe");
  expect(await write(first)).toBe(true);
  await (await t.connect({ isRoot: true })).delete({ prefix: `lock/${t.prefix}größe/` });
  const second = await t.other.lock("größe", { ttlMs: 60_000 });
  expect([await write(first), await write(second)]).toEqual([false, true]);
  await t.within(5000, () => expect(first.signal.reason).toMatchObject({ code: "lock-lost" }));
  await second.release();
  expect([await write(second), await t.boat.semaphore("s", 2, write)]).toEqual([false, true]);
});

test("options of a lock can be passed before or after the callback", async (t) => {
  await Promise.all([t.other.lock("a"), t.other.semaphore("a", 1)]);
  const elected = gate();
  const lead = ({ signal }: Held) => {
    elected.open();
    return untilAborted(signal);
  };
  t.other.elect("a", "other", lead).catch(() => undefined);
  await elected.opened;
  const work = () => "ran";
  const now = { waitMs: 0 };
  const calls = [
    ...[t.boat.lock("a", work, now), t.boat.lock("a", now, work)],
    ...[t.boat.semaphore("a", 1, work, now), t.boat.semaphore("a", 1, now, work)],
    ...[t.boat.elect("a", "me", work, now), t.boat.elect("a", "me", now, work)],
  ];
  for (const error of await Promise.all(calls.map(errorOf)))
    expect(error.code).toBe("not-acquired");
});

test("a semaphore frees a slot when any holder releases it or dies", async (t) => {
  const other = await t.connect();
  const first = await t.boat.semaphore("two", 2);
  const second = await other.semaphore("two", 2);
  expect(second.token).toBeGreaterThan(first.token);
  expect(await errorOf(t.boat.semaphore("two", 2, { waitMs: 0 }))).toMatchObject({
    name: "TimeoutError",
    code: "not-acquired",
    applied: "no",
  });
  const next = t.boat.semaphore("two", 2);
  await second.release();
  const released = t.now;
  await (await next).release();
  if (t.isExact) expect(t.now - released).toBeLessThan(300);
  const third = await other.semaphore("two", 2, { ttlMs: 1500 });
  other.close();
  expect(third.signal.aborted).toBe(true);
  expect(await t.boat.semaphore("two", 2, () => "free")).toBe("free");
});

test("a semaphore rejects an invalid limit", async (t) => {
  for (const limit of [0, 1.5, Number.NaN])
    expect(await errorOf(t.boat.semaphore("s", limit))).toMatchObject({ code: "invalid-limit" });
});

test("an elected candidate is reported as the leader only while its callback runs", async (t) => {
  await t.boat.put("elect/job/comment", "not a candidate");
  expect(await t.boat.elect("job", "worker-1", () => t.boat.leader("job"))).toBe("worker-1");
  expect(await t.boat.leader("job")).toBeNull();
});

test("`observe` yields the current leader of an election, and then each new one", async (t) => {
  const leaders = t.boat.observe("e");
  const seen = [(await leaders.next()).value];
  for (const name of ["a", "b"]) await t.other.elect("e", name, () => undefined);
  for await (const leader of leaders) if (seen.push(leader) === 5) break;
  expect(seen).toEqual([null, "a", null, "b", null]);
});

test.alone("`observe` continues after the changes that it has missed are compacted", async (t) => {
  const leaders = t.boat.observe("e");
  expect((await leaders.next()).value).toBeNull();
  await t.other.elect("e", "me", async () => {
    await t.other.put("k", "1");
    await t.other.compact((await t.other.put("k", "2")).revision);
    expect((await leaders.next()).value).toBe("me");
  });
  await leaders.return();
});

test("the keys of a lease are deleted when it is revoked, or after its process has died", async (t) => {
  const dying = await t.connect();
  const revoked = await t.boat.lease({ ttlMs: 60_000 });
  await t.boat.put("revoked", "", { lease: revoked });
  // On a busy machine, this short lease can expire before its key is written.
  await t.within(0, async () =>
    t.boat.put("abandoned", "", { lease: await dying.lease({ ttlMs: 3000 }) }),
  );
  dying.close();
  await revoked.revoke();
  expect(await t.other.get("revoked")).toBeNull();
  await t.within(3500, async () => expect(await t.other.count()).toBe(0));
  const error = await errorOf(t.boat.put("late", "", { lease: revoked }));
  expect(error).toMatchObject({ code: "lease-unknown", applied: "no" });
});
