/**
 * Checks that `etcd3`, an etcd client from npm, works with rusty-boat. The tests cover keys,
 * transactions, watches, leases, locks and elections.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { Etcd3, EtcdLockFailedError } from "etcd3";
import { eventually } from "./real-cluster.ts";

/** Defines the tests. `findAddress` returns the address of the etcd API once it responds. */
export function testEtcdClient(findAddress: () => Promise<string>): void {
  let address: string;
  let client: Etcd3;

  beforeAll(async () => {
    address = await findAddress();
    client = new Etcd3({ hosts: `http://${address}` });
  });
  afterAll(() => client.close());

  test("keys can be written, listed and deleted", async () => {
    await Promise.all(["b", "a", "c"].map((key) => client.put(`keys/${key}`).value(key)));
    const listed = client.getAll().prefix("keys/").sort("Key", "Descend").limit(2);
    expect(await listed.strings()).toEqual({ "keys/c": "c", "keys/b": "b" });
    expect(await client.delete().prefix("keys/")).toMatchObject({ deleted: "3" });
    expect(await client.get("keys/a")).toBeNull();
  });

  test("Hash changes after a put, and returns the same value as HashKV", async () => {
    const before = await client.maintenance.hash();
    const { revision } = (await client.put("hashed").value("yes")).header;
    // The hash describes the gateway's own node, and a follower applies the put after the leader.
    const { header, hash } = await eventually("the node has applied the put", async () => {
      const after = await client.maintenance.hash();
      return Number(after.header.revision) >= Number(revision) ? after : null;
    });
    expect(header.revision).toBe(revision);
    expect(hash).not.toBe(before.hash);
    // The client's own `hashKV` throws a TypeError before it sends a request.
    const body = JSON.stringify({ revision });
    const response = await fetch(`http://${address}/v3/maintenance/hashkv`, {
      method: "POST",
      body,
    });
    expect(await response.json()).toMatchObject({ hash });
  });

  test("a watch reports changes", async () => {
    const watcher = await client.watch().prefix("watched/").create();
    const seen: string[] = [];
    watcher.on("put", ({ key, value }) => seen.push(`put ${key} ${value}`));
    watcher.on("delete", ({ key }) => seen.push(`delete ${key}`));
    await client.put("watched/a").value(1);
    await client.delete().key("watched/a");
    await eventually("both events have arrived", () => (seen.length === 2 ? seen : null));
    expect(seen).toEqual(["put watched/a 1", "delete watched/a"]);
    await watcher.cancel();
  });

  test("concurrent transactions do not lose increments", async () => {
    await client.put("counter").value(0);
    const increment = () =>
      client.stm({ retries: 100 }).transact(async (transaction) => {
        const count = await transaction.get("counter").number();
        await transaction.put("counter").value(count! + 1);
      });
    await Promise.all(Array.from({ length: 8 }, increment));
    expect(await client.get("counter").number()).toBe(8);
  });

  test("a lock has only one holder, and revoking a lease deletes its keys", async () => {
    const lock = await client.lock("mutex").acquire();
    const refusal = await client
      .lock("mutex")
      .acquire()
      .catch((error) => error);
    expect(refusal).toBeInstanceOf(EtcdLockFailedError);
    await lock.release();
    await client.lock("mutex").do(() => client.put("held").value("yes"));
    const lease = client.lease(60);
    await lease.put("leased").value("yes");
    await lease.revoke();
    expect(await client.get("leased")).toBeNull();
  });

  test("an election has one leader, and the next candidate takes over when the leader resigns", async () => {
    const election = client.election("election");
    const first = election.campaign("first");
    await new Promise((resolve) => first.once("elected", () => resolve(null)));
    const second = client.election("election").campaign("second");
    expect(await election.leader()).toBe("first");
    const elected = new Promise((resolve) => second.once("elected", () => resolve("second")));
    await first.resign();
    expect(await elected).toBe("second");
    await second.resign();
  });
}
