/** Tests etcd's Lock and Election services on a simulated cluster. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { etcdError } from "../../../src/gateway/etcd/errors.ts";
import { KnownHolders } from "../../../src/gateway/etcd/leases/known-holders.ts";
import {
  acquire,
  observeLeader,
  proclaim,
  resign,
} from "../../../src/gateway/etcd/leases/locks.ts";
import type { LeaderKey } from "../../../src/gateway/etcd/messages.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

async function startElections() {
  const { cluster, store, client } = await simulatedEtcd();
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  /**
   * Starts a campaign and returns the candidate after one simulated second. Its `key` is set once
   * it becomes the leader. Campaigns that are still waiting fail when the test ends, and their
   * errors are ignored.
   */
  const campaign = async (name: string, lease = 0) => {
    const candidate: { key?: LeaderKey } = {};
    const waiter = { name, lease, value: encodeUtf8("first") };
    void acquire({ store, feed }, waiter, new AbortController().signal).then(
      ({ leader }) => {
        candidate.key = leader;
      },
      () => undefined,
    );
    await cluster.advance("1s");
    return candidate;
  };
  return { cluster, store, feed, campaign };
}

test("the next candidate is elected when the leader resigns, but not when it proclaims a value", async () => {
  const { cluster, store, campaign } = await startElections();
  const first = await campaign("job");
  const second = await campaign("job");
  await proclaim(store, first.key!, encodeUtf8("second"));
  await cluster.advance("1s");
  expect(second.key).toBeUndefined();
  await resign(store, first.key!);
  await cluster.advance("1s");
  expect(second.key).toBeDefined();
});

test("a waiter notices a release that happens in the very next revision after it joined", async () => {
  const { cluster, store, campaign } = await startElections();
  const first = await campaign("job");
  const second = await campaign("job");
  await resign(store, first.key!);
  await cluster.advance("1s");
  expect(second.key).toBeDefined();
});

test("a leader that campaigns again with the same lease keeps its key", async () => {
  const { store, campaign } = await startElections();
  const { key } = await campaign("job");
  await campaign("job");
  await proclaim(store, key!, encodeUtf8("second"));
  expect((await campaign("job", key!.lease)).key).toEqual(key!);
});

test("the gateway forgets a leader when it resigns, but not when its predecessor resigns again", async () => {
  const { store, campaign } = await startElections();
  const isKnown = ({ key }) => store.lockHolders.has({ ...key, storeId: store.nodes.store?.id });
  const first = await campaign("jobs/mail");
  await resign(store, first.key);
  expect(isKnown(first)).toBe(false);
  const second = await campaign("jobs/mail");
  await resign(store, first.key);
  expect(isKnown(second)).toBe(true);
});

test("known holders match exactly, and the oldest are forgotten at the memory limit", () => {
  const known = new KnownHolders();
  const holders = [..."abc"].map((letter) => {
    const name = letter.repeat(900_000);
    return { name, key: `${name}/1`, rev: 5, storeId: 7 };
  });
  for (const at of [0, 1, 0, 0, 2]) known.add(holders[at]);
  expect(holders.map((holder) => known.has(holder))).toEqual([true, false, true]);
  for (const change of [{ key: "a/2" }, { rev: 6 }, { storeId: 8 }])
    expect(known.has({ ...holders[0], ...change })).toBe(false);
});

test("a lock does not wait for other locks whose names start with its name", async () => {
  const { campaign } = await startElections();
  for (const name of ["job-1", "jobs", "job"]) expect((await campaign(name)).key).toBeDefined();
});

test("as in etcd, a slow observer receives every proclaimed value and then the next leader", async () => {
  const { cluster, store, feed, campaign } = await startElections();
  const values: (string | null)[] = [];
  const stall = Promise.withResolvers<void>();
  const send = ({ kv }: { kv: { value: Uint8Array } }) => {
    values.push(decodeUtf8(kv.value));
    return stall.promise;
  };
  const caller = new AbortController();
  const observed = observeLeader({ store, feed }, "job", { send, end: () => {} }, caller.signal);
  await cluster.advance("100ms");
  const first = await campaign("job");
  await campaign("job");
  for (const value of "abc") await proclaim(store, first.key!, encodeUtf8(value));
  await resign(store, first.key!);
  stall.resolve();
  await cluster.advance("1s");
  caller.abort();
  await observed;
  expect(values).toEqual(["first", "a", "b", "c", "first"]);
});

test("waiters that arrive together share list requests, and exactly one is elected", async () => {
  const { store, campaign } = await startElections();
  const list = spyOn(store, "list");
  const candidates = await Promise.all(Array.from({ length: 40 }, () => campaign("job")));
  expect(candidates.filter(({ key }) => key !== undefined)).toHaveLength(1);
  expect(list.mock.calls.length).toBeWithin(1, 10);
});

test("a waiter keeps its position in the queue if the cluster is temporarily unavailable", async () => {
  const { cluster, store, campaign } = await startElections();
  const first = await campaign("job");
  const second = await campaign("job");
  spyOn(store, "list").mockRejectedValueOnce(etcdError("noLeader"));
  await resign(store, first.key!);
  await cluster.advance("1s");
  expect(second.key).toBeDefined();
});

test("a waiter with a two-digit revision does not overtake a waiter with a one-digit revision", async () => {
  const { store, campaign } = await startElections();
  const first = await campaign("job");
  while (store.revision < 10) await proclaim(store, first.key, encodeUtf8("again"));
  expect((await campaign("job")).key).toBeUndefined();
});
