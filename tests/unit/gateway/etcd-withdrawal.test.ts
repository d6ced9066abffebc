/** A failed call of etcd's Lock service withdraws only what no retry can share. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { emptyBytes } from "../../../src/base/bytes.ts";
import { allLeases, grantLease, revokeLease } from "../../../src/gateway/etcd/leases/leases.ts";
import { acquire, resign } from "../../../src/gateway/etcd/leases/locks.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const timedOut = { message: "etcdserver: request timed out" };

async function start() {
  const { cluster, store, client, boat } = await simulatedEtcd(1);
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  const { ID } = await grantLease(store, { TTL: 600, ID: 0 });
  /** Resolves with the lock's key or with the error. */
  const lock = ({
    lease = ID,
    signal = new AbortController().signal,
    via = store,
    value = emptyBytes,
  } = {}) =>
    acquire({ store: via, feed }, { name: "a", lease, value }, signal).then(
      ({ leader }) => leader,
      (error) => error,
    );
  /** Ends all faults, and returns the numbers of keys and leases that remain soon afterward. */
  const heal = async () => {
    cluster.heal();
    cluster.resume(1);
    await cluster.advance("2s");
    return [await boat.count(), (await allLeases(store)).length];
  };
  return { cluster, store, client, boat, ID, lock, heal };
}

test("a lease that is granted after its call has timed out is revoked", async () => {
  const { cluster, lock, heal } = await start();
  cluster.pause(1);
  expect(await lock({ lease: 0 })).toMatchObject(timedOut);
  expect(await heal()).toEqual([0, 1]);
});

test("a key that is written too late is withdrawn with the gateway's own lease", async () => {
  const { cluster, client, lock, heal } = await start();
  const request = client.request.bind(client);
  spyOn(client, "request").mockImplementation((sent) => {
    if (sent.operation.kind !== "lease-grant") cluster.pause(1);
    return request(sent);
  });
  expect(await lock({ lease: 0 })).toMatchObject(timedOut);
  client.request.mockRestore();
  expect(await heal()).toEqual([0, 1]);
});

test("a lease whose grant times out is kept if the caller has chosen its ID", async () => {
  const { cluster, store, heal } = await start();
  cluster.pause(1);
  expect(await grantLease(store, { TTL: 600, ID: 77 }).catch((e) => e)).toMatchObject(timedOut);
  expect(await heal()).toEqual([0, 2]);
});

test("a holder that asks again changes nothing, even if that call times out", async () => {
  const { cluster, store, lock, heal } = await start();
  const leader = await lock();
  expect([await lock(), await store.currentRevision()]).toEqual([leader, leader.rev]);
  cluster.pause(1);
  expect(await lock()).toMatchObject(timedOut);
  expect(await heal()).toEqual([1, 1]);
});

test("a retry at another gateway takes over the key under the caller's lease", async () => {
  const { cluster, store, client, lock, heal } = await start();
  cluster.pause(1);
  expect(await lock()).toMatchObject(timedOut);
  expect(await heal()).toEqual([1, 1]);
  const revision = await store.currentRevision();
  expect((await lock({ via: new EtcdStore(client, 0) })).rev).toBe(revision);
  expect([await heal(), await store.currentRevision()]).toEqual([[1, 1], revision + 1]);
});

test.each([
  [{}, 2],
  [{ lease: 0 }, 1],
])("a wait with %j that is canceled during an outage leaves %d keys", async (options, keys) => {
  const { cluster, boat, lock, heal } = await start();
  await lock({ lease: 0 });
  const stop = new AbortController();
  const waiting = lock({ ...options, signal: stop.signal });
  expect((await heal())[0]).toBe(2);
  cluster.partition([boat], [1]);
  stop.abort();
  expect(await waiting).toBeInstanceOf(Error);
  expect(await heal()).toEqual([keys, 2]);
});

test("a repeated campaign writes its value while it is still waiting", async () => {
  const { boat, lock, heal, ID } = await start();
  await lock({ lease: 0 });
  const stop = new AbortController();
  const calls = [];
  for (const text of ["first", "second"]) {
    calls.push(lock({ value: Buffer.from(text), signal: stop.signal }));
    await heal();
    expect((await boat.get(`a/${ID.toString(16)}`)).text()).toBe(text);
  }
  stop.abort();
  await Promise.all(calls);
  expect((await heal())[0]).toBe(1);
});

test("a late clean-up keeps the key with which a retry holds the lock", async () => {
  const { client, boat, lock, heal } = await start();
  const slow = new EtcdStore(client, 0);
  const stall = Promise.withResolvers();
  spyOn(slow, "list").mockReturnValueOnce(stall.promise);
  const canceled = lock({ via: slow, signal: AbortSignal.abort() });
  await heal();
  const { key } = await lock();
  stall.resolve({ items: [] });
  expect(await canceled).toMatchObject({ code: "cancelled" });
  expect(await boat.get(key)).not.toBeNull();
});

test("a retry gets a new key if the adopted one is deleted just before the rewrite", async () => {
  const { store, client, boat, lock } = await start();
  const first = await lock();
  const via = new EtcdStore(client, 0);
  spyOn(via, "list").mockImplementationOnce((...read) =>
    store.list(...read).finally(() => resign(store, first)),
  );
  expect((await lock({ via })).rev).toBeGreaterThan(first.rev);
  expect(await boat.count()).toBe(1);
});

test("a call does not claim a key that another call has created in place of its own", async () => {
  const { store, client, boat, lock, ID } = await start();
  const via = new EtcdStore(client, 0);
  spyOn(via, "list").mockImplementationOnce(async (...read) => {
    await boat.delete(`a/${ID.toString(16)}`);
    await lock();
    return store.list(...read);
  });
  expect(await lock({ via })).toMatchObject({ message: "etcdserver: session is expired" });
  expect(await boat.count()).toBe(1);
});

test("a waiting retry outlives the first call, and leaves no key if it is canceled too", async () => {
  const { lock, heal } = await start();
  await lock({ lease: 0 });
  const calls = [new AbortController(), new AbortController()];
  for (const { signal } of calls) {
    void lock({ signal });
    await heal();
  }
  const keys = [];
  for (const call of calls) {
    call.abort();
    keys.push((await heal())[0]);
  }
  expect(keys).toEqual([2, 1]);
});

test("all calls that share a key fail when its lease is revoked", async () => {
  const { store, lock, heal, ID } = await start();
  await lock({ lease: 0 });
  const calls = [lock(), lock()];
  await heal();
  await revokeLease(store, ID);
  await heal();
  for (const call of calls) expect((await call).message).toBe("etcdserver: session is expired");
});

test("a canceled call leaves the key with which an earlier call holds the lock", async () => {
  const { boat, lock } = await start();
  const { key } = await lock();
  expect(await lock({ signal: AbortSignal.abort() })).toMatchObject({ code: "cancelled" });
  expect(await boat.get(key)).not.toBeNull();
});

test("waiting campaigns write their values, and their election writes nothing", async () => {
  const { store, boat, lock, heal, ID } = await start();
  const holder = await lock({ lease: 0 });
  for (const text of "aabc") {
    void lock({ value: Buffer.from(text) });
    await heal();
  }
  expect(await store.currentRevision()).toBe(holder.rev + 4);
  await resign(store, holder);
  await heal();
  const versions = await boat.history(`a/${ID.toString(16)}`);
  expect(versions.map((version) => version.text()).join("")).toBe("cbaa");
});

test("other gateways rewrite a holder's key only once, and keep its value", async () => {
  const { store, client, boat, lock } = await start();
  const { key, rev } = await lock({ value: Buffer.from("mine") });
  for (const _ of [1, 2]) await lock({ via: new EtcdStore(client, 0) });
  expect([await store.currentRevision(), (await boat.get(key)).text()]).toEqual([rev + 1, "mine"]);
});

test("a gateway does not mistake a holder's new key for the one that it knows", async () => {
  const { store, client, lock } = await start();
  await resign(store, await lock());
  const { rev } = await lock({ via: new EtcdStore(client, 0) });
  await lock();
  expect(await store.currentRevision()).toBe(rev + 1);
});

test("a cleanup keeps a waiting key that is elected just before the delete", async () => {
  const { store, client, boat, lock, heal } = await start();
  const holder = await lock({ lease: 0 });
  const via = new EtcdStore(client, 0);
  const stop = new AbortController();
  const canceled = lock({ via, signal: stop.signal });
  await heal();
  const retry = lock({ value: Buffer.from("retry") });
  await heal();
  spyOn(via, "list")
    .mockImplementationOnce((...read) => store.list(...read))
    .mockImplementationOnce((...read) =>
      store.list(...read).finally(() => resign(store, holder).then(() => retry)),
    );
  stop.abort();
  await heal();
  expect(await canceled).toMatchObject({ code: "cancelled" });
  expect(await boat.get((await retry).key)).not.toBeNull();
});
