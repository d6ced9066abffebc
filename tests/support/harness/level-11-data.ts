/**
 * Extends the sample data in application-data.ts with what level 11 adds: joined messages, a limit on
 * completed jobs, changes that the store limits to what a question showed, and the equal shares of a
 * cache and of job data within a named key's quota.
 */
import { expect } from "bun:test";
import { assert } from "../../../src/base/assert.ts";
import { Client } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { readPrincipals, revokeNamedKeyById } from "../../../src/connection/named-keys.ts";
import type { Boat } from "../../../src/index.ts";
import { QueueAdmin } from "../../../src/library/queue/queue-admin.ts";
import { type ConnectOptions, findTarget } from "../../../src/library/target.ts";
import type { Operation } from "../../../src/operations/command.ts";
import { eventually } from "./real-cluster.ts";

const yearMs = 365 * 86_400_000;
const keepIdMs = 25 * yearMs;

export async function writeLevel11Data(boat: Boat, part: string): Promise<void> {
  await Promise.all(["a", "", "c"].map((text) => boat.publish(`${part}-burst`, text)));

  const queue = boat.queue<string>(`${part}-counted`);
  const worker = await queue.work(({ data }) => data, { keepCompletedCount: 2 });
  for (const id of ["oldest", "discarded", "kept"]) {
    await queue.add(id, { id, keepIdMs });
    await queue.result(id);
  }
  await eventually("the oldest job is gone", async () =>
    (await queue.get("oldest")) ? null : true,
  );
  await worker.stop();

  // The discard is a sweep with a fixed time, and the cancel compares the job's delay.
  const admin = new QueueAdmin(boat, queue.name);
  const yes = { ask: async () => {}, onProgress: () => {} };
  await queue.add("canceled", { id: "canceled", delayMs: 25 * yearMs });
  await queue.add("failed", { id: "failed", failedWith: { message: "failed elsewhere" } });
  for (const change of [
    { call: "discard", selector: { state: "failed", olderThanMs: 0 } },
    { call: "cancel", selector: { state: "delayed" } },
  ] as const)
    expect(await admin.changeConfirmed(change, yes)).toMatchObject({ changed: 1 });
  expect(await queue.discard("discarded")).toBe(1);
}

/** Revokes a lease and a named key as the web UI does. The library has no call for either. */
export async function revokeAsShown(
  boat: Boat,
  { part, ...options }: ConnectOptions & { part: string },
): Promise<void> {
  const client = await Client.open((await findTarget(options)).target);
  const send = async (operation: Operation) => {
    const outcome = await new Connection(client).send({ operation }, 10_000);
    assert(outcome.kind === "committed", "the cluster answers");
    return outcome.reply;
  };
  try {
    const lease = await boat.lease({ ttlMs: yearMs });
    const { revision } = await boat.put(`${part}/revoked-as-shown`, "1", { lease });
    for (const [untilRevision, kind] of [
      [revision - 1, "condition-failed"],
      [revision, "lease-revoked"],
    ])
      expect(await send({ kind: "lease-revoke", lease: lease.id, untilRevision })).toMatchObject({
        kind,
      });

    const name = `${part}-revoked-by-id`;
    await boat.createKey(name, { read: ["config/"] });
    const { key } = (await readPrincipals(send)).find((principal) => principal.name === name)!;
    expect(await revokeNamedKeyById(send, key!.id)).toBe(true);
  } finally {
    client.close();
  }
}

/** `named` must have a quota of `quotaBytes` on the cache and the queue `name`, and no data. */
export async function shareQuotaWithJobs(
  named: Boat,
  { name, quotaBytes }: { name: string; quotaBytes: number },
): Promise<void> {
  const [queue, cache] = [named.queue<string>(name), named.cache(name)];
  const value = "x".repeat(0.2 * quotaBytes);
  const ids = ["a", "b", "c", "d"];
  const worker = await queue.work(() => {});
  for (const id of ids) {
    await queue.add(value, { id, keepIdMs });
    await queue.result(id);
  }
  await worker.stop();
  for (const key of ids) expect(await cache.put(key, value)).toBe(true);
  const entries = await Promise.all(ids.map((key) => cache.get(key)));
  const jobs = await Promise.all(ids.map((id) => queue.get(id)));
  expect(entries.map((entry) => entry !== null)).toEqual([false, false, true, true]);
  expect(jobs.map((job) => job!.data === value)).toEqual([false, false, true, true]);
  await cache.clear();
}

export async function expectLevel11DataToContinue(boat: Boat, part: string): Promise<void> {
  const queue = boat.queue<string>(`${part}-counted`);
  expect(await queue.result("kept")).toBe("kept");
  for (const id of ["oldest", "discarded", "canceled", "failed"])
    expect(await queue.add("again", { id })).toMatchObject({ added: true });
}
