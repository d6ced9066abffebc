/** A failed call of etcd's Lock service removes what it has created, and nothing else. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { emptyBytes } from "../../../src/base/bytes.ts";
import { allLeases, grantLease, revokeLease } from "../../../src/gateway/etcd/leases/leases.ts";
import { acquire, resign } from "../../../src/gateway/etcd/leases/locks.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const timedOut = { message: "etcdserver: request timed out" };

async function start() {
  const { cluster, store, client, boat } = await simulatedEtcd();
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  const { ID } = await grantLease(store, { TTL: 600, ID: 0 });
  /** Resolves with the lock's key or with the error. */
  const lock = ({ lease = ID, signal = new AbortController().signal, via = store } = {}) =>
    acquire({ store: via, feed }, { name: "a", lease, value: emptyBytes }, signal).then(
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

test.each([{}, { lease: 0 }])(
  "a call with %j that times out leaves only the caller's lease",
  async (options) => {
    const { cluster, lock, heal } = await start();
    cluster.pause(1);
    expect(await lock(options)).toMatchObject(timedOut);
    expect(await heal()).toEqual([0, 1]);
  },
);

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

test("a retry at another gateway keeps the lock, whenever the withdrawal arrives", async () => {
  for (let requestsBefore = 0; requestsBefore <= 3; requestsBefore++) {
    const { cluster, client, boat, lock, heal } = await start();
    cluster.pause(1);
    await lock();
    const submit = client.submit.bind(client);
    const withdrawals = [];
    const spy = spyOn(client, "submit").mockImplementationOnce((...sent) => withdrawals.push(sent));
    expect([await heal(), withdrawals.length]).toEqual([[1, 1], 1]);
    const sendWithdrawal = () => withdrawals.length > 0 && submit(...withdrawals.pop());
    let count = 0;
    spy.mockImplementation((...sent) => {
      if (count++ === requestsBefore) sendWithdrawal();
      submit(...sent);
    });
    const { key } = await lock({ via: new EtcdStore(client, 0) });
    sendWithdrawal();
    await heal();
    expect(await boat.list()).toMatchObject([{ key }]);
  }
});

test.each([{}, { lease: 0 }])(
  "a wait with %j that is canceled during an outage is withdrawn",
  async (options) => {
    const { cluster, boat, lock, heal } = await start();
    await lock({ lease: 0 });
    const stop = new AbortController();
    const waiting = lock({ ...options, signal: stop.signal });
    expect((await heal())[0]).toBe(2);
    cluster.partition([boat], [1]);
    stop.abort();
    expect(await waiting).toBeInstanceOf(Error);
    expect(await heal()).toEqual([1, 2]);
  },
);

test("a waiting retry outlasts the canceled call whose key it has found", async () => {
  const { store, lock, heal, ID } = await start();
  const holder = await lock({ lease: 0 });
  const stop = new AbortController();
  void lock({ signal: stop.signal });
  await heal();
  const retry = lock();
  await heal();
  stop.abort();
  await heal();
  await resign(store, holder);
  expect([await heal(), (await retry).lease]).toEqual([[1, 2], ID]);
});

test("all calls that wait with a lease fail when it is revoked", async () => {
  const { store, lock, heal, ID } = await start();
  await lock({ lease: 0 });
  const calls = Promise.all([lock(), lock()]);
  await heal();
  await revokeLease(store, ID);
  await heal();
  for (const { message } of await calls) expect(message).toBe("etcdserver: session is expired");
});
