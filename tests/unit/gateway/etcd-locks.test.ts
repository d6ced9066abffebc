/** etcd's Lock and Election services, on a simulated cluster. */
import { expect, onTestFinished, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/change-feed.ts";
import { acquire, proclaim, resign } from "../../../src/gateway/etcd/locks.ts";
import type { LeaderKey } from "../../../src/gateway/etcd/messages.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

async function startElections() {
  const { cluster, store, client } = await simulatedEtcd();
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  /** Returns after a simulated second. `key` is set when the candidate leads. */
  const campaign = async (name: string, lease = 0) => {
    const candidate: { key?: LeaderKey } = {};
    const waiter = { name, lease, value: encodeUtf8("first") };
    void acquire({ store, feed }, waiter, new AbortController().signal).then(({ leader }) => {
      candidate.key = leader;
    });
    await cluster.advance("1s");
    return candidate;
  };
  return { cluster, store, campaign };
}

test("the next candidate leads when the leader resigns, and not when it proclaims a value", async () => {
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

test("a waiter notices a release that is the next change after its arrival", async () => {
  const { cluster, store, campaign } = await startElections();
  const first = await campaign("job");
  const second = await campaign("job");
  await resign(store, first.key!);
  await cluster.advance("1s");
  expect(second.key).toBeDefined();
});

test("a leader that campaigns again with its lease keeps its key", async () => {
  const { store, campaign } = await startElections();
  const { key } = await campaign("job");
  await proclaim(store, key!, encodeUtf8("second"));
  expect((await campaign("job", key!.lease)).key).toEqual(key!);
});

test("a lock does not wait for locks whose names begin with its name", async () => {
  const { campaign } = await startElections();
  for (const name of ["job-1", "jobs", "job"]) expect((await campaign(name)).key).toBeDefined();
});
