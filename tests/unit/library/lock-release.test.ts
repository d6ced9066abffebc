/** Tests the release of a lock that has to wait for its client's writes, or has waited for them. */
import { expect, test } from "bun:test";
import { clusterBehindLink, durationOf } from "../../support/harness/linked-cluster.ts";

test("a callback that has held its lock to the end succeeds, even if the lock then expires", async () => {
  await using cluster = await clusterBehindLink(20, { nodes: 1 });
  const boat = await cluster.connect();
  const paused = Promise.withResolvers<void>();
  const result = boat.lock("l", { ttlMs: 1000 }, () => {
    cluster.pause(1);
    void boat.put("k", "v");
    paused.resolve();
    return "done";
  });
  await paused.promise;
  await cluster.advance(2000);
  cluster.resume(1);
  expect(await result).toBe("done");
});

test("the default timeout of a release counts from the cluster's last response", async () => {
  await using cluster = await clusterBehindLink(200, { nodes: 1 });
  const boat = await cluster.connect();
  const lock = await boat.lock("l", { ttlMs: 60_000 });
  void boat.put("answered", "");
  await cluster.advance(150);
  cluster.pause(1);
  boat.put("unanswered", "", { timeoutMs: 30_000 }).catch(() => {});
  expect(await durationOf(cluster, lock.release())).toBeWithin(5010, 5100);
});

test("a lock that has waited behind a burst is held beyond its `waitMs`, and can be released", async () => {
  await using cluster = await clusterBehindLink(20, { nodes: 1 });
  const [boat, other] = [await cluster.connect(), await cluster.connect()];
  const tryToLock = () => other.lock("l", { waitMs: 0 }, () => "free").catch(({ code }) => code);
  const burst = Array.from({ length: 1100 }, (_, at) => boat.put(`row/${at}`, ""));
  const lock = await boat.lock("l", { waitMs: 1000 });
  await Promise.all(burst);
  await cluster.advance("2s");
  expect([lock.signal.aborted, await tryToLock()]).toEqual([false, "not-acquired"]);
  await lock.release();
  expect(await tryToLock()).toBe("free");
});
