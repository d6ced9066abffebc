/** Tests clients that keep running while a different store takes over the nodes' addresses. */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { Client, machineOf } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { Calls } from "../../../src/library/calls.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { chooseJump, chooseSuccessor } from "../../../src/operations/revision-jump.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { testCluster } from "../../../src/testing.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";

let warnings: ReturnType<typeof spyOn>;
beforeEach(() => {
  warnings = spyOn(process, "emitWarning").mockImplementation(() => undefined);
});
afterEach(() => warnings.mockRestore());

/**
 * Replaces the cluster with a fresh installation, and writes to it until its revision exceeds the
 * old store's. Returns a client of the new store.
 */
async function reinstall(cluster) {
  cluster.reinstall();
  await cluster.leader();
  const young = await cluster.connect();
  for (let at = 0; at < 8; at++) await young.put(`young/${at}`, "1");
  return young;
}

test("when the store is replaced, no acknowledged write is missing from the new one, and clients keep working [slow]", async () => {
  await using cluster = await testCluster();
  const old = await Promise.all([1, 2, 3].map(() => cluster.connect()));
  await Promise.all(old.map((boat, at) => boat.put(`first/${at}`, "1")));
  const young = await reinstall(cluster);
  const results = await Promise.allSettled(old.map((boat, at) => boat.put(`second/${at}`, "2")));
  for (const [at, { status, reason }] of results.entries()) {
    const isStored = (await young.get(`second/${at}`)) !== null;
    expect(status === "fulfilled" ? isStored : reason.applied === "unknown").toBe(true);
    await old[at].put(`third/${at}`, "3");
  }
  expect(await young.count({ prefix: "third/" })).toBe(3);
});

test("a write with an unknown outcome stays unknown after the store is replaced", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("k", "1");
  for (const id of [1, 2, 3]) cluster.pause(id);
  const error = await boat.put("k", "2", { timeoutMs: 500 }).catch((thrown) => thrown);
  await reinstall(cluster);
  await expect(error.settle()).rejects.toMatchObject({ applied: "unknown" });
});

test("a transaction does not commit in a replacement store, even if the revisions match", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("young/0", "old");
  let young = boat;
  const committed = boat.transact(async (tx) => {
    const { revision } = await tx.get("young/0");
    young = await reinstall(cluster);
    expect((await boat.get("young/0")).revision).toBe(revision);
    tx.put("young/0", "from the old store");
  });
  await expect(committed).rejects.toMatchObject({ code: "replaced", applied: "no" });
  expect((await young.get("young/0")).text()).toBe("1");
});

test("a paged list fails rather than mixing pages from two stores", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.txn({ do: Array.from({ length: 1001 }, (_, at) => ({ put: `k/${at}`, value: "" })) });
  const pages = boat.pages({});
  await pages.next();
  await reinstall(cluster);
  await boat.get("k");
  await expect(pages.next()).rejects.toMatchObject({ code: "replaced" });
});

test("a new store ends watches and rejects their cursors, but accepts a cursor without a store ID", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("k", "1");
  const watch = boat.watch({ after: 1 });
  const { cursor } = (await watch.next()).value;
  expect(cursor).toMatch(/^2@[0-9a-f]{12}$/);
  await boat.put("k", "2");
  expect((await (await cluster.connect()).watch({ after: cursor }).next()).value.revision).toBe(3);
  await watch.next();
  const next = watch.next().catch((error) => error);
  const young = await reinstall(cluster);
  await cluster.advance("3s");
  expect(await next).toMatchObject({ code: "replaced" });
  await expect(young.watch({ after: cursor }).next()).rejects.toMatchObject({ code: "replaced" });
  expect((await young.watch({ after: "2" }).next()).value.key).toBe("young/1");
});

test("in a new store, mirrors reload and workers continue, but locks, leases and running jobs are lost", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("old", "1");
  const ttlMs = 600_000;
  const mirror = await boat.mirror({});
  const signals = [(await boat.lease({ ttlMs })).signal, (await boat.lock("l", { ttlMs })).signal];
  const handled = [];
  const work = async ({ data }, { signal, tx }) => {
    tx.put(`done/${data}`, "");
    handled.push(data);
    if (data !== "old") return;
    signals.push(signal);
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  await boat.queue("q").work(work, { ttlMs });
  await boat.queue("q").add("old");
  await cluster.advance("1s");
  const young = await reinstall(cluster);
  await young.queue("q").add("young");
  await cluster.advance("5s");
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, true, true]);
  expect(handled).toEqual(["old", "young"]);
  const keys = (await young.list({})).map(({ key }) => key);
  expect(keys.filter((key) => key.startsWith("done/"))).toEqual(["done/young"]);
  expect(mirror.list().map(({ key }) => key)).toEqual(keys);
});

test("an application gets one warning about a new store, with advice on what to do", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("k", "1");
  await reinstall(cluster);
  for (const _ of [1, 2]) expect(await boat.get("k")).toBeNull();
  expect(warnings.mock.calls).toEqual([
    [
      expect.stringMatching(/cluster doctor.*cluster restore.*restart this application/),
      { type: "RustyBoatWarning", code: "store-replaced" },
    ],
  ]);
});

describe("fencing tokens never decrease", () => {
  /**
   * The operations for each way of filling a new store. Each one makes the revision jump based on
   * the wall-clock time.
   */
  const restores = {
    "a restore into an empty store": (source) => [
      { kind: "delete-range", prefix: "", from: "", to: "" },
      {
        kind: "restore-begin",
        mark: "m",
        successor: chooseSuccessor({ ...source, random: seededRandom(1), parent: 0 }),
      },
      { kind: "restore-end", mark: "m" },
    ],
    "an import, or a restore over keys": (source) => [chooseJump(source)],
  };

  async function start() {
    const { cluster, boat, target } = await simulatedEtcd(3);
    async function restore(name = "a restore into an empty store") {
      const client = await Client.open(target);
      for (const operation of restores[name]({ unixMs: cluster.timeOfDay, knownRevision: 9 }))
        await machineOf(target).wait(new Connection(client).send({ operation }, 5000));
      client.close();
    }
    return { cluster, boat, restore, [Symbol.asyncDispose]: () => cluster.close() };
  }

  test.each(Object.keys(restores))(
    "a client of the old store cannot acquire locks until %s",
    async (name) => {
      await using world = await start();
      const { cluster, boat } = world;
      const tokenOf = ({ token }) => token;
      const before = await boat.lock("l", tokenOf);
      // The new store has more revisions than this client has seen, but other clients of the old
      // store may have seen more.
      const young = await reinstall(cluster);
      const { revision } = await young.put("k", "1");
      const refusal = {
        code: "replaced",
        applied: "no",
        message: expect.stringContaining("restart"),
      };
      await expect(boat.lock("l", tokenOf)).rejects.toMatchObject(refusal);
      await expect(boat.elect("e", "me", tokenOf)).rejects.toMatchObject(refusal);
      expect((await young.put("k", "2")).revision).toBe(revision + 1);
      expect(await young.lock("l", tokenOf)).toBeLessThan(100);
      await cluster.advance("3s");
      await world.restore(name);
      expect(await boat.lock("l", tokenOf)).toBeGreaterThan(before + 2 ** 32);
    },
  );

  test("a lock waiter keeps waiting, and acquires the lock after the restore", async () => {
    await using world = await start();
    const { cluster, boat } = world;
    const leader = await (await cluster.connect()).lock("l");
    const outcomes = [];
    const note = (outcome) => void outcomes.push(outcome.token ?? outcome);
    const waiting = boat.lock("l", note).catch(note);
    await cluster.advance("1s");
    await reinstall(cluster);
    await cluster.advance("30s");
    expect(outcomes).toEqual([]);
    await world.restore();
    await waiting;
    expect(outcomes[0]).toBeGreaterThan(leader.token + 2 ** 32);
    expect(warnings.mock.calls.at(-1)[0]).toContain("this application will continue");
  });

  test("locks work immediately if the old store never had a key and so issued no tokens", async () => {
    await using cluster = await testCluster();
    const boat = await cluster.connect();
    await boat.list({});
    await reinstall(cluster);
    expect(await boat.lock("l", () => "held")).toBe("held");
  });
});

describe("a client", () => {
  function start(level, seed = 3) {
    const cluster = new SimCluster({ seed, servers: 3 });
    const install = (supported) => {
      for (const server of cluster.servers.values()) {
        if (server.isRunning) server.kill();
        server.changeRelease(featureLevel(supported));
      }
      cluster.reinstall();
      cluster.clock.advance(5000);
    };
    install(level);
    const run = (client, operation) => {
      const request = client.submit(operation, { timeoutMs: 20_000 });
      cluster.runUntil(() => request.result !== null, 30_000);
      return request.result;
    };
    return { cluster, install, run };
  }
  const put = (key, options) => putOperation(key, new Uint8Array(1), options);

  // With seeds 11 and 13, the client contacts the leader first and needs no other node for its
  // write.
  test.each([3, 11, 13])(
    "of a store without an ID never gets another client's reply from a new store (seed %d)",
    (seed) => {
      const { cluster, install, run } = start(2, seed);
      const old = cluster.client();
      run(old, put("first"));
      install(3);
      const young = cluster.client();
      for (const key of ["a", "b"]) run(young, put(key));
      const isStored = (key) => cluster.leaders()[0].replica.machine.store.keys.has(key);
      const { kind } = run(old, put("second"));
      expect(kind === "committed" ? isStored("second") : kind === "unknown").toBe(true);
      expect([run(old, put("third")).kind, isStored("third")]).toEqual(["committed", true]);
    },
  );

  test("detects a restore: a write conditional on a revision is rejected, but a plain write is applied", () => {
    const { cluster, run } = start(3);
    const [first, second, restorer] = [cluster.client(), cluster.client(), cluster.client()];
    for (const client of [first, second]) run(client, { kind: "noop" });
    const successor = chooseSuccessor({
      random: seededRandom(1),
      parent: 0,
      unixMs: 0,
      knownRevision: 9,
    });
    expect(run(restorer, { kind: "restore-begin", mark: "m", successor }).reply.kind).toBe(
      "identity",
    );
    expect(run(restorer, { kind: "restore-end", mark: "m" }).reply.kind).toBe("identity");
    const condition = { kind: "revision", revision: 1 };
    expect(run(first, put("k", { condition })).reason).toEqual({ kind: "store-replaced" });
    expect(run(second, put("k")).reply.revision).toBe(successor.revision + 1);
  });
});

test("a worker starts even if its client has not yet noticed the new store", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await boat.put("k", "1");
  const young = await reinstall(cluster);
  await boat.queue("q").work(({ data }) => data);
  const { id } = await young.queue("q").add(7);
  expect(await young.queue("q").result(id)).toBe(7);
});

test("`addMany` fails if the store is replaced between its commits", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const { send } = Calls.prototype;
  let commits = 0;
  let young = boat;
  using _send = spyOn(Calls.prototype, "send").mockImplementation(async function (...args) {
    if (args[0].kind === "txn" && ++commits === 2) {
      young = await reinstall(cluster);
      await boat.get("young/0");
    }
    return send.apply(this, args);
  });
  const jobs = [1, 2].map(() => ({ data: "x".repeat(600_000) }));
  const error = await boat
    .queue("q")
    .addMany(jobs)
    .catch((thrown) => thrown);
  expect(error).toMatchObject({ name: "AddManyError", code: "replaced" });
  expect(await young.queues()).toEqual([]);
});
