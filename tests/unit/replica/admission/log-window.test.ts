/** Tests how much work the leader lets into its log, and how that follows the commit latency. */
import { describe, expect, test } from "bun:test";
import { getOperation, putOperation } from "../../../../src/operations/command.ts";
import { workLimits } from "../../../../src/replica/admission/limits.ts";
import { LogWindow } from "../../../../src/replica/admission/log-window.ts";
import { SickCluster } from "../../../support/harness/sick-cluster.ts";
import { sampled } from "../../../support/harness/sweep.ts";

function createWindow({ clients = ["a", "b"], deliveryMs = 0 } = {}) {
  const membership = { current: { voters: [1, 2, 3, 4, 5], outgoing: [] } };
  const state = { term: 1, commitIndex: 0, membership };
  const window = new LogWindow(state, () => deliveryMs);
  let now = 0;
  const entries = [];
  const fill = (workUs, bodyBytes = 0) => {
    const before = entries.length;
    while (window.hasSpaceFor(workUs)) {
      const windowUs = window.add(state.commitIndex + entries.length + 1, workUs, now, bodyBytes);
      entries.push({ term: state.term, bodyBytes, windowUs });
    }
    return entries.length - before;
  };
  /** Followers report that they have the oldest uncommitted entry in their logs. */
  const report = (holders, fields = {}) => {
    const response = { to: 1, term: 1, matchIndex: state.commitIndex + 1, ...fields };
    for (const from of holders) window.onHeartbeatResponse({ from, ...response }, now);
  };
  /** Commits and applies all entries after `ms`. The leader applies older ones for `busyMs`. */
  const commit = (
    ms,
    { busyMs = 0, syncMs = 0, isFlooded = false, holders = [], response } = {},
  ) => {
    const applied = state.commitIndex;
    for (const client of clients) window.stretch.onRequest(client, now);
    window.advance(now, applied - 1);
    window.advance(now + busyMs, applied);
    if (isFlooded) window.onFlooded();
    report(holders, response);
    now += ms;
    report(holders, response);
    window.stretch.onSynced(syncMs);
    state.commitIndex += entries.length;
    window.advance(now, applied);
    for (const entry of entries.splice(0)) window.remove(entry);
  };
  /** Returns how many entries of 10 ms fit before each of the commits. */
  const sizes = (latenciesMs, options = {}) =>
    latenciesMs.map((ms) => {
      const size = fill(options.workUs ?? 10_000, options.bodyBytes);
      commit(ms, options);
      return size;
    });
  return { state, window, fill, sizes, report };
}

test("the window holds three large entries, and small ones beyond them", () => {
  const { fill } = createWindow();
  expect([fill(1e6), fill(2000), fill(1000)]).toEqual([3, 0, 20]);
});

test("the window grows with a lasting commit latency, but not with a stall", () => {
  const { sizes } = createWindow();
  expect(sizes([0, 900, 0, 50, 50, 50, 50, 0, 0])).toEqual([4, 4, 4, 4, 4, 4, 4, 19, 4]);
});

test.each([
  ["grows if commits become slow while small writes keep overlapping", 10, 19],
  ["does not grow if commits wait behind large writes", 6000, 1],
])("the window %s", (_, workUs, size) => {
  const { state, window, fill } = createWindow();
  for (let index = 1; index <= 5; index++) {
    window.add(index, workUs, 50 * index, 0);
    state.commitIndex = index;
    window.advance(50 * index + (index === 1 ? 0 : 50), 0);
  }
  expect(fill(10_000)).toBe(size);
});

test("the window does not count the entries of an earlier term", () => {
  const { state, window, fill } = createWindow();
  fill(1e6);
  state.term = 3;
  window.advance(0, 0);
  expect(fill(1e6)).toBe(3);
  window.remove({ term: 1, windowUs: workLimits.windowUs });
  expect(fill(1e6)).toBe(0);
});

describe("if commits become slow, the window", () => {
  const clients = ["a", "a"];
  const holders = [2, 3];
  test.each([
    ["is stretched at once for a very slow disk", 300, { syncMs: 400 }, [94, 94]],
    ["is stretched after two waits for a slower disk", 200, { syncMs: 100 }, [4, 34]],
    ["is stretched up to 4 MiB", 300, { syncMs: 400, bodyBytes: 512 << 10 }, [8, 8]],
    ["still holds only three huge entries", 300, { syncMs: 400, workUs: 1e6 }, [3, 3]],
    ["is stretched only by the idle time", 300, { syncMs: 400, busyMs: 280 }, [10, 10]],
    ["is not stretched by a flood", 300, { syncMs: 400, isFlooded: true }, [4, 4]],
    ["is not stretched for overloaded followers beside another client", 300, {}, [4, 4]],
    ["is stretched for the followers' syncs", 300, { holders }, [49, 49]],
    ["is stretched for those syncs only up to a limit", 900, { holders }, [79, 79]],
    ["is not stretched for a minority's syncs", 300, { holders: [2] }, [4, 4]],
    ["ignores the syncs of another term", 300, { holders, response: { term: 0 } }, [4, 4]],
    ["ignores the syncs of earlier entries", 300, { holders, response: { matchIndex: 4 } }, [4, 4]],
    ["is stretched for a client that is alone", 100, { clients }, [4, 64]],
    ["is stretched for that client only up to a limit", 900, { clients }, [4, 154]],
    ["holds no more than the link delivers", 300, { syncMs: 400, deliveryMs: 125 }, [8, 8]],
    ["is not stretched on a saturated link", 300, { clients, deliveryMs: 300 }, [4, 4]],
  ])("%s", (_, ms, options, expected) => {
    const { sizes } = createWindow(options);
    const [ordinary] = sizes([0, ms], options);
    expect(sizes([ms, 0, 0], options)).toEqual([...expected, ordinary]);
  });

  test.each([
    [101, clients, holders, 61],
    [100, clients, holders, 0],
    [101, clients, [2], 0],
    [101, ["a", "b"], holders, 0],
  ])(
    "grows %d ms into a commit with clients %j and holders %j by %d",
    (ms, senders, ids, added) => {
      const { sizes, fill, report, window, state } = createWindow({ clients: senders });
      sizes([0]);
      fill(10_000);
      window.advance(0, state.commitIndex);
      report(ids);
      window.advance(ms, state.commitIndex);
      expect(fill(10_000)).toBe(added);
    },
  );

  test.each([
    [20_000, 2048, 280_000],
    [19_999, 2048, 0],
    [20_000, 16_384, 0],
  ])("with late deliveries of %d µs in %d bytes grows by %d µs", (workUs, bytes, extraUs) => {
    const { stretch } = createWindow().window;
    const waits = { idleMs: 400, deliveryMs: 300, syncingMs: 400 };
    stretch.onCommitted(400, { aheadUs: workUs, aheadBytes: bytes, ...waits });
    stretch.onSynced(0);
    expect(stretch.extraUs(0)).toBe(extraUs);
  });

  test("does not grow during a commit if the link has become saturated too", () => {
    const { sizes, window } = createWindow({ clients });
    sizes([0]);
    const waits = { idleMs: 500, deliveryMs: 300, syncingMs: 200 };
    window.stretch.onWaiting({ aheadUs: 40_000, aheadBytes: 1 << 20, ...waits });
    expect(window.stretch.extraUs(500)).toBe(0);
  });

  test("keeps space for small writes while it is stretched", () => {
    const { sizes, fill } = createWindow();
    sizes([0, 300], { syncMs: 300 });
    expect([fill(10_000, 512 << 10), fill(1000, 1)]).toEqual([8, 1330]);
  });

  test("stays stretched while that keeps the leader busy, until a sync is quick", () => {
    const { sizes, window } = createWindow();
    sizes([0, 300], { syncMs: 300 });
    expect(sizes([300, 300], { syncMs: 300, busyMs: 300 })).toEqual([94, 94]);
    window.stretch.onSynced(0);
    expect(window.stretch.extraUs(900)).toBe(0);
  });

  test("shrinks for five seconds when another client arrives", () => {
    const { sizes, window } = createWindow({ clients });
    sizes([0, 100, 100]);
    window.stretch.onRequest("b", 200);
    window.stretch.onRequest("a", 300);
    expect([5199, 5200].map((now) => window.stretch.extraUs(now))).toEqual([0, 600_000]);
  });
});

describe("a burst", () => {
  /** Each put is estimated at about 10 ms, so the ordinary window would need 75 commits. */
  function runBurst(slowDown, { valueBytes = 1, workScale = 2000 } = {}) {
    const sick = new SickCluster({ settings: { workScale } });
    const { cluster, client, leader } = sick;
    slowDown(sick);
    const startedAt = cluster.clock.now();
    const put = putOperation("key", new Uint8Array(valueBytes));
    const puts = Array.from({ length: 300 }, () => client.submit(put, { timeoutMs: 60_000 }));
    let pendingMax = 0;
    const isDone = () => {
      pendingMax = Math.max(pendingMax, leader.replica.clientService.writes.pending.count);
      return puts.every(({ result }) => result?.kind === "committed");
    };
    expect(cluster.runUntil(isDone, 60_000)).toBe(true);
    expect(cluster.leaders().map(({ id }) => id)).toEqual([leader.id]);
    return { ms: cluster.clock.now() - startedAt, pendingMax };
  }

  const slowFollowers = (sick) => sick.followers.map((server) => sick.slowSyncs(server, 50));

  test.each(
    sampled(
      [
        ["all disks", (sick) => [sick.slowSyncs(sick.leader, 50), slowFollowers(sick)]],
        ["the followers' disks", slowFollowers],
        ["round trips", (sick) => sick.delay(sick.leader, 25)],
      ],
      3,
    ),
  )("keeps its pace if %s suddenly take 50 ms", (_, slowDown) => {
    expect(runBurst(slowDown).ms).toBeLessThan(1500);
  });

  test("does not pile up in the log on a saturated link", () => {
    const saturate = (sick) => sick.followers.map((server) => sick.bandwidth(server, 1000));
    expect(runBurst(saturate, { valueBytes: 4000, workScale: 200 }).pendingMax).toBeLessThan(40);
  });

  const besideReader = (followerSyncMs) => (sick) => {
    const read = sick.cluster.client().submit(getOperation("key"));
    sick.cluster.runUntil(() => read.result !== null, 1000);
    sick.followers.map((server) => sick.slowSyncs(server, followerSyncMs));
  };

  test("beside a reader meets its timeout if the followers' syncs suddenly take 300 ms [slow]", () => {
    expect(runBurst(besideReader(300)).ms).toBeLessThan(5000);
  });

  test("does not pile up in the log once another client reads [slow]", () => {
    expect(runBurst(besideReader(20)).pendingMax).toBeLessThan(10);
  });
});
