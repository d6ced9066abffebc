/**
 * Freezes nodes and clients. A process that resumes first reads the old datagrams in its socket,
 * and must not mistake them for news.
 */
import { expect, test } from "bun:test";
import { clusterBehindLink, durationOf } from "../support/harness/linked-cluster.ts";
import { sampled, sweep } from "../support/harness/sweep.ts";

// Keys change every 120 s. A freeze that starts at 100 s misses no key, one key, or several.
test.each(
  sampled(
    [
      ["follower", 30],
      ["follower", 170],
      ["follower", 260],
      ["leader", 170],
    ],
    3,
  ),
)("a %s that was frozen for %d s takes part again at once [slow]", async (role, seconds) => {
  await using cluster = await clusterBehindLink(2);
  const boat = await cluster.connect();
  await cluster.advance("100s");
  const leader = await cluster.leader();
  const frozen = role === "leader" ? leader : (leader % 3) + 1;
  const resume = cluster.freeze(frozen, 20);
  await cluster.advance(seconds * 1000);
  resume();
  await cluster.advance("3s");
  const current = await cluster.leader();
  cluster.kill([1, 2, 3].find((id) => id !== frozen && id !== current));
  expect(await durationOf(cluster, boat.put("k", "v", { timeoutMs: 120_000 }))).toBeLessThan(2000);
});

/** Opens a mirror of `config/`, and a second client that writes. */
async function mirrored(roundTripMs: number) {
  const cluster = await clusterBehindLink(roundTripMs);
  const boat = await cluster.connect();
  const writer = await cluster.connect();
  await writer.put("config/a", "0");
  const mirror = await boat.mirror({ prefix: "config/" });
  await cluster.advance("2s");
  /** Waits until the mirror claims to be current, and returns its value at that moment. */
  async function valueWhenCurrent(withinMs: number) {
    const deadline = cluster.now + withinMs;
    while (!mirror.isCurrent && cluster.now < deadline) await cluster.advance(0.5);
    return mirror.isCurrent ? mirror.get("config/a").text() : "not current";
  }
  return { cluster, boat, writer, mirror, valueWhenCurrent };
}

test.each(
  sampled(
    [2, 180].flatMap((roundTripMs) =>
      sweep({ sample: [8], whole: [2, 8, 20] }).flatMap((seconds) =>
        [1, 1000].map((size) => [seconds, size, roundTripMs]),
      ),
    ),
    4,
  ),
)(
  "after a freeze of %d s, a mirror is current only with the latest value (socket of %d, round trip of %d ms)",
  async (seconds, socketSize, roundTripMs) => {
    const { cluster, boat, writer, mirror, valueWhenCurrent } = await mirrored(roundTripMs);
    await using _ = cluster;
    const applied = [];
    // Only a mirror with a listener delays an update, so the runs cover both kinds.
    const hasListener = seconds < 20;
    if (hasListener)
      mirror.onChange(() => mirror.isCurrent && applied.push(mirror.get("config/a").text()));
    // The second freeze shows that the first one leaves nothing behind.
    for (const value of ["first", "second"]) {
      const resume = cluster.freeze(boat, socketSize);
      await writer.put("config/a", "old");
      await cluster.advance(seconds * 1000);
      await writer.put("config/a", value);
      await writer.put("elsewhere", value);
      await cluster.advance("300ms");
      resume();
      expect(await valueWhenCurrent(300 + 10 * roundTripMs)).toBe(value);
    }
    if (hasListener) expect(applied).toEqual(["first", "second"]);
  },
);

test("a watch that is cut off during a freeze does not become connected by reading old batches", async () => {
  await using cluster = await clusterBehindLink(2);
  const boat = await cluster.connect();
  const watch = boat.watch({ key: "a" });
  await watch.ready;
  const resume = cluster.freeze(boat, 10);
  await (await cluster.connect()).put("a", "1");
  await cluster.advance("5s");
  cluster.link.roundTripMs = 1e7;
  resume();
  expect((await watch.next()).value.text()).toBe("1");
  expect(watch.connected).toBe(false);
  cluster.link.roundTripMs = 2;
  await cluster.advance("2s");
  expect(watch.connected).toBe(true);
});

test("after a partition, a mirror is current only once it has applied its whole backlog [slow]", async () => {
  const { cluster, boat, writer, mirror, valueWhenCurrent } = await mirrored(2);
  await using _ = cluster;
  cluster.partition([boat], [1, 2, 3]);
  for (let at = 0; at < 20; at++) await writer.put(`config/${at}`, "x".repeat(50_000));
  await writer.put("config/a", "new");
  await cluster.advance("3s");
  const seen = [];
  mirror.onChange(() => seen.push(mirror.isCurrent));
  cluster.heal();
  expect(await valueWhenCurrent(2000)).toBe("new");
  expect(seen).toEqual([...Array(20).fill(false), true]);
});

test.each(sampled([false, true], 2))(
  "after a partition, a mirror is current in its last update (compacted: %p)",
  async (isCompacted) => {
    const { cluster, boat, writer, mirror } = await mirrored(2);
    await using _ = cluster;
    const seen = [];
    mirror.onChange(() => seen.push(mirror.isCurrent, mirror.error?.code));
    cluster.partition([boat], [1, 2, 3]);
    await cluster.advance("20s");
    await writer.put("config/a", "new");
    const { revision } = await writer.put("elsewhere", "");
    if (isCompacted) await writer.compact(revision);
    await cluster.advance("1s");
    cluster.heal();
    await cluster.advance("3s");
    expect([seen, mirror.error]).toEqual([[true, isCompacted ? "compacted" : undefined], null]);
  },
);

test("a listener delays the last update of a partition only briefly", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(2);
  await using _ = cluster;
  const watched = boat.watch({ prefix: "config/" });
  await watched.ready;
  await cluster.advance("2s");
  mirror.onChange(() => {});
  cluster.partition([boat], [1, 2, 3]);
  await writer.put("config/a", "new");
  await cluster.advance("3s");
  cluster.heal();
  await watched.next();
  await cluster.advance(8);
  expect(mirror.get("config/a").text()).toBe("new");
});

test("`skip` waits for an update that a mirror is still confirming", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(180);
  await using _ = cluster;
  const seen = [];
  mirror.onChange(() => seen.push(mirror.isCurrent));
  cluster.pause(boat);
  await writer.put("config/a", "new");
  await cluster.advance("3s");
  cluster.resume(boat);
  await cluster.skip("1s");
  expect(seen).toEqual([true]);
});

test("a mirror still reports a change if no node can confirm that it is the last", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(2);
  await using _ = cluster;
  const seen = [];
  mirror.onChange(() => seen.push(mirror.isCurrent));
  const resume = cluster.freeze(boat, 10);
  await writer.put("config/a", "new");
  await cluster.advance("2s");
  for (const node of [1, 2, 3]) cluster.kill(node);
  resume();
  await cluster.advance("3100ms");
  expect(seen).toEqual([false]);
});

test("a mirror without a listener applies a change without waiting for confirmation", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(180);
  await using _ = cluster;
  const resume = cluster.freeze(boat, 10);
  await writer.put("config/a", "new");
  await cluster.advance("2s");
  resume();
  await cluster.advance(5);
  expect([mirror.get("config/a").text(), mirror.isCurrent]).toEqual(["new", false]);
});

test("a process that keeps freezing does not prolong a mirror's wait for confirmation", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(180);
  await using _ = cluster;
  mirror.onChange(() => {});
  for (let round = 0; round < 3; round++) {
    const resume = cluster.freeze(boat, 10);
    if (round === 0) await writer.put("config/a", "new");
    await cluster.advance("2s");
    resume();
    await cluster.advance(5);
  }
  expect(mirror.get("config/a").text()).toBe("new");
});

test("a mirror stays current under load, and through a pause that is shorter than its timeout [slow]", async () => {
  const { cluster, boat, writer, mirror } = await mirrored(2);
  await using _ = cluster;
  const seen = new Set();
  mirror.onChange(() => seen.add(mirror.isCurrent));
  for (let round = 0; round < 30; round++) {
    // Each new watch leads to a merge of subscriptions.
    if (round % 10 === 0) await boat.watch({ key: `other/${round}` }).ready;
    const resume = round === 15 ? cluster.freeze(boat, 1000) : null;
    await Promise.all(["a", "b", "c"].map((key) => writer.put(`config/${key}`, `${round}`)));
    await cluster.advance(resume === null ? 100 : 700);
    resume?.();
    seen.add(mirror.isCurrent);
  }
  expect([...seen]).toEqual([true]);
});

test.each([8, 170])(
  "a lock holder that was frozen for %d s knows that it has lost the lock [slow]",
  async (seconds) => {
    await using cluster = await clusterBehindLink(180);
    const boat = await cluster.connect();
    const lock = await boat.lock("a", { ttlMs: 3000 });
    // The reply to the first renewal arrives during the freeze.
    await cluster.advance(900);
    const resume = cluster.freeze(boat, 10);
    await cluster.advance(seconds * 1000);
    await (await cluster.connect()).lock("a");
    resume();
    await cluster.advance(1);
    expect(lock.signal.aborted).toBe(true);
  },
);

test("a worker that was frozen while it asked for jobs starts a delayed job on time [slow]", async () => {
  await using cluster = await clusterBehindLink(100);
  const boat = await cluster.connect();
  const queue = boat.queue("q");
  await queue.add(1, { delayMs: 10_000 });
  const dueAt = cluster.now + 10_000;
  const starts = [];
  const working = queue.work(() => void starts.push(cluster.now));
  // The worker sends its first request for jobs after one round trip.
  await cluster.advance(140);
  const resume = cluster.freeze(boat, 10);
  await cluster.advance("5s");
  resume();
  await working;
  await cluster.advance("12s");
  expect(starts[0] - dueAt).toBeWithin(-100, 300);
});

test("a mirror under a named key becomes current again after a freeze", async () => {
  await using cluster = await clusterBehindLink(2);
  const owner = await cluster.connect();
  const boat = await cluster.connect({ secret: await owner.createKey("app", { read: "config/" }) });
  const mirror = await boat.mirror({ prefix: "config/" });
  cluster.pause(boat);
  await owner.put("config/a", "new");
  await cluster.advance("8s");
  cluster.resume(boat);
  await cluster.advance("300ms");
  expect([mirror.isCurrent, mirror.get("config/a").text()]).toEqual([true, "new"]);
});
