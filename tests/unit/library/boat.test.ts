/** Tests the library's public calls on a simulated cluster. */

import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import {
  type Boat,
  type BoatError,
  type CallMessage,
  type Change,
  connect,
  type Held,
} from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";
import { poll } from "../../support/harness/poll.ts";

let cluster: TestCluster;
let boat: Boat;

beforeEach(async () => {
  cluster = await testCluster();
  boat = await cluster.connect();
});

afterEach(() => cluster.close());

/** Returns the error that the call rejects with. */
const errorOf = (call: Promise<unknown>): Promise<BoatError> =>
  call.then(
    () => expect.unreachable(),
    (error) => error,
  );

describe("a watch", () => {
  const collect = async (changes: AsyncIterable<Change>, count: number): Promise<string[]> => {
    const seen: string[] = [];
    for await (const change of changes) {
      seen.push(change.type === "put" ? change.text() : "deleted");
      if (seen.length === count) break;
    }
    return seen;
  };

  test("reports every change exactly once, even when leaders are killed", async () => {
    const watching = collect(boat.watch({ prefix: "w/" }), 41);
    const written = Array.from({ length: 40 }, (_, at) => `${at}`);
    for (const text of written) {
      if (text === "10" || text === "30") cluster.restart(await cluster.killLeader());
      await boat.put("w/k", text, { timeoutMs: 15_000 });
    }
    await boat.delete("w/k");
    expect(await watching).toEqual([...written, "deleted"]);
  });

  test("reports writes that the same client sends right after starting the watch [slow]", async () => {
    for (let seed = 1; seed <= 8; seed++) {
      await using other = await testCluster({ seed });
      const client = await other.connect();
      await client.put("w/k", "before");
      const changes = client.watch({ prefix: "w/" });
      const write = client.put("w/k", "after");
      const last = write.then(() => client.put("w/k", "last"));
      expect(await collect(changes, 2)).toEqual(["after", "last"]);
      await last;
    }
  });

  test("ends even if it is aborted or closed before the first response", async () => {
    const stop = new AbortController();
    const watches = [boat.watch({ signal: stop.signal }), boat.watch()];
    const ends = watches.map((changes) => collect(changes, 1));
    stop.abort();
    boat.close();
    expect(await Promise.all(ends)).toEqual([[], []]);
  });
});

describe("a lock", () => {
  test("request ends within the timeout if the connection fails partway through [slow]", async () => {
    await boat.put("k", "");
    for (let ms = 6; ms <= 14; ms += 2) {
      const began = cluster.now;
      const call = boat.lock(`lock-${ms}`, { waitMs: 0 }, () => undefined).catch(() => undefined);
      await cluster.advance(ms);
      cluster.partition([boat], [1, 2, 3]);
      await call;
      expect(cluster.now - began).toBeLessThan(11_000);
      cluster.heal();
      await boat.put("k", "");
    }
  });

  test("request fails with the same advice as other calls if no node responds", async () => {
    for (const node of [1, 2, 3]) cluster.kill(node);
    expect(await errorOf(boat.lock("k"))).toMatchObject({ name: "TimeoutError", applied: "no" });
    // This client finds no secret, but no node has asked for one either.
    const previousFolder = process.cwd();
    process.chdir("/");
    const other = await connect({ nodes: "127.0.0.1:1", timeoutMs: 100 });
    process.chdir(previousFolder);
    // A timeout on a busy machine can blame the event loop instead of the nodes.
    await poll(async () => {
      for (const { message } of await Promise.all([other.lock("k"), other.get("k")].map(errorOf)))
        expect(message).toContain(
          "(127.0.0.1:1 refused); nodes from the nodes option. Nodes use UDP",
        );
    });
    other.close();
  });

  test("aborts its signal before another client can acquire it", async () => {
    const other = await cluster.connect();
    const ttlMs = 5000;
    const lock = await boat.lock("one", { ttlMs });
    const lostAt = new Promise<number>((resolve) => {
      lock.signal.addEventListener("abort", () => resolve(cluster.now));
    });
    cluster.partition([boat], [1, 2, 3]);
    const next = await other.lock("one");
    expect(next.token).toBeGreaterThan(lock.token);
    expect(lock.signal.reason).toMatchObject({ name: "LockLostError", applied: "unknown" });
    expect(await lostAt).toBeLessThan(cluster.now);
    await lock.release();
  });

  test("that is lost fails the call, even though the callback succeeded", async () => {
    const work = async ({ signal }: Held) => {
      cluster.partition([boat], [1, 2, 3]);
      await cluster.advance("20s");
      expect(signal.aborted).toBe(true);
    };
    expect(await errorOf(boat.lock("one", work))).toMatchObject({ name: "LockLostError" });
  });

  test("has a fencing token that identifies a paused holder as stale", async () => {
    const other = await cluster.connect();
    const lock = await boat.lock("one");
    cluster.pause(boat);
    const next = await other.lock("one");
    expect(lock.signal.aborted).toBe(false);
    expect(next.token).toBeGreaterThan(lock.token);
    cluster.resume(boat);
    await cluster.advance("1s");
    expect(lock.signal.aborted).toBe(true);
  });
});

describe("a semaphore", () => {
  test("admits at most `limit` holders, in order, even when a client and the leader fail [slow]", async () => {
    for (let seed = 1; seed <= 10; seed++) {
      await using other = await testCluster({ seed });
      const clients = await Promise.all(Array.from({ length: 9 }, () => other.connect()));
      const tokens: number[] = [];
      let holders = 0;
      let mostHolders = 0;
      const work = async ({ token, signal }: Held) => {
        tokens.push(token);
        holders += 1;
        mostHolders = Math.max(mostHolders, holders);
        signal.addEventListener("abort", () => (holders -= 1));
        await other.advance(500 + 100 * (token % 7));
        if (!signal.aborted) holders -= 1;
      };
      const calls = clients.map((client) => client.semaphore("three", 3, work));
      const settled = Promise.allSettled(calls);
      await other.advance("300ms");
      clients[seed % 9]!.close();
      await other.killLeader();
      await settled;
      expect(mostHolders).toBe(3);
      expect(tokens.length).toBeGreaterThanOrEqual(8);
      const queue = tokens.toSorted((a, b) => a - b);
      expect(tokens.every((token, at) => queue.indexOf(token) < at + 3)).toBe(true);
    }
  });
});

describe("a lease", () => {
  test("keeps its keys while its process is alive, even across a leader failure [slow]", async () => {
    const lease = await boat.lease({ ttlMs: 10_000 });
    await boat.put("worker", "1", { lease });
    await cluster.killLeader();
    await cluster.advance("60s");
    expect(lease.signal.aborted).toBe(false);
    expect((await boat.get("worker"))?.text()).toBe("1");
    await lease.revoke();
    expect(await boat.get("worker")).toBeNull();
  });

  test("expires after its process dies", async () => {
    const other = await cluster.connect();
    const lease = await other.lease({ ttlMs: 10_000 });
    await other.put("worker", "1", { lease });
    other.close();
    expect(lease.signal.aborted).toBe(true);
    await cluster.advance("5s");
    expect(await boat.get("worker")).not.toBeNull();
    await cluster.advance("7s");
    expect(await boat.get("worker")).toBeNull();
  });

  test("aborts its signal if it cannot be renewed", async () => {
    const lease = await boat.lease({ ttlMs: 10_000 });
    cluster.partition([boat], [1, 2, 3]);
    await cluster.advance("10s");
    expect(lease.signal.reason).toMatchObject({ code: "lease-lost" });
  });
});

test("status() reports the leader and the nodes that do not respond", async () => {
  const leader = await cluster.leader();
  const follower = (leader % 3) + 1;
  cluster.kill(follower);
  const status = await boat.status({ timeoutMs: 500 });
  expect(status).toMatchObject({ leader, quorum: "yes" });
  expect(status.nodes.map(({ id, role }) => [id, role === null])).toEqual([
    ...[1, 2, 3].map((id) => [id, id === follower]),
  ]);
});

describe("a failed call", () => {
  test("reports an unknown outcome, which settle() resolves later", async () => {
    await boat.put("k", "1");
    const leader = await cluster.leader();
    cluster.partition(
      [leader],
      [1, 2, 3].filter((id) => id !== leader),
    );
    const failed = await errorOf(boat.put("k", "2", { timeoutMs: 100 }));
    expect(failed).toMatchObject({ name: "TimeoutError", applied: "unknown" });
    cluster.heal();
    const { applied } = await failed.settle();
    expect((await boat.get("k"))?.text()).toBe(applied ? "2" : "1");
  });

  test("that the cluster rejected settles as not applied", async () => {
    const other = await cluster.connect();
    await other.put("text", "no number");
    await boat.put("k", "");
    const call = errorOf(boat.increment("text"));
    await cluster.advance("3ms");
    cluster.partition([boat], [1, 2, 3]);
    const error = await call;
    expect(error.applied).toBe("unknown");
    cluster.heal();
    expect(await error.settle()).toEqual({ applied: false });
  });

  test("rejects when the client is closed, even while it waits for a watch to start", async () => {
    boat.watch();
    const write = errorOf(boat.put("k", "1"));
    boat.close();
    expect(await write).toMatchObject({ code: "closed", applied: "no" });
  });

  test("rejects when its signal is aborted or its client is closed", async () => {
    for (const node of [1, 2, 3]) cluster.kill(node);
    expect(await errorOf(boat.put("k", "", { signal: AbortSignal.abort() }))).toMatchObject({
      ...{ name: "AbortError", applied: "no" },
    });
    const stop = new AbortController();
    const aborted = errorOf(boat.put("k", "", { signal: stop.signal }));
    const closed = errorOf(boat.get("k"));
    stop.abort();
    expect(await aborted).toMatchObject({ name: "AbortError", applied: "unknown" });
    boat.close();
    expect(await closed).toMatchObject({ applied: "no" });
    expect(await errorOf(boat.get("k"))).toMatchObject({ code: "closed" });
  });
});

test("a write times out on schedule, even while a watch is waiting for the cluster", async () => {
  for (const node of [1, 2, 3]) cluster.kill(node);
  const changes = boat.watch();
  const began = cluster.now;
  expect(await errorOf(boat.put("k", "", { timeoutMs: 300 }))).toMatchObject({ applied: "no" });
  expect(cluster.now - began).toBeWithin(300, 400);
  expect(await errorOf(changes.next())).toMatchObject({ name: "TimeoutError" });
});

test("calls are published on a tracing channel with OpenTelemetry attribute names", async () => {
  const channel = tracingChannel<CallMessage>("rusty-boat:call");
  const ended: CallMessage["attributes"][] = [];
  const subscribers = {
    asyncEnd: ({ attributes }: CallMessage) => void ended.push(attributes),
  };
  channel.subscribe(subscribers);
  try {
    await boat.put("k", "1");
    await errorOf(boat.increment("k", 1, { timeoutMs: 0 }));
  } finally {
    channel.unsubscribe(subscribers);
  }
  await boat.get("k");
  expect(ended).toMatchObject([
    { "db.system.name": "rusty-boat", "db.operation.name": "put", "db.query.text": "put k" },
    { "db.operation.name": "incr", "error.type": expect.any(String) },
  ]);
});

test("the outcome stays unknown if `settle` fails", async () => {
  await boat.put("session", "");
  const sent = errorOf(boat.increment("n"));
  await cluster.advance(0.5);
  const unsent = errorOf(boat.increment("n"));
  boat.close();
  expect(await unsent).toMatchObject({ code: "closed", applied: "no" });
  expect(await errorOf(boat.status())).toMatchObject({ code: "closed" });
  const failure = await errorOf((await sent).settle());
  expect(failure).toMatchObject({ code: "closed", applied: "unknown" });
});

test("a free lock is not reported as held if waitMs elapses before the first response", async () => {
  const error = await errorOf(boat.lock("free", { waitMs: 0.01 }));
  expect(error.message).toStartWith("no response");
});

test("the test cluster can restart a node that is still running", async () => {
  cluster.restart(await cluster.leader());
  expect(await boat.increment("n")).toBe(1);
});

test("a put with keepLease updates an existing key without changing when it expires", async () => {
  const cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await expect(boat.put("k", "v", { keepLease: true })).rejects.toThrow('"k" does not exist');
  await boat.put("k", "v", { ttlMs: 10_000 });
  await cluster.advance("6s");
  await boat.put("k", "w", { keepLease: true });
  expect((await boat.get("k"))?.text()).toBe("w");
  await cluster.advance("5s");
  expect(await boat.get("k")).toBeNull();
  await expect(boat.put("k", "v", { keepLease: true, ttlMs: 500 })).rejects.toThrow("excludes");
});

test("calls whose timeout is shorter than the retry interval still find the new leader", async () => {
  await boat.put("k", "1");
  cluster.pause(await cluster.leader());
  await cluster.advance("5s");
  const outcomes: unknown[] = [];
  for (let call = 0; call < 30; call++)
    outcomes.push(await boat.get("k", { timeoutMs: 40 }).then((entry) => entry?.text(), String));
  expect(outcomes.at(-1)).toBe("1");
});
