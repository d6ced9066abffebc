/** Tests when a restored key expires. */

import { expect, test } from "bun:test";
import { NewLeases } from "../../../src/backup/new-leases.ts";
import { expiryOf, SavedExpiry } from "../../../src/backup/saved-expiry.ts";
import { change, destinationOf, leases, saved } from "./fake-destination.ts";

test("a key keeps its expiry time, and is skipped once that time has passed", async () => {
  expect([saved(4), saved(0, 7, 9), saved(4, 7, 9)].map(expiryOf)).toEqual([
    { kind: "ttl", ttlMs: 1000 },
    { kind: "at", expiresAt: 9 },
    { kind: "at", expiresAt: 9, ttlMs: 7 },
  ]);
  const remaining = async (keys) => {
    const destination = destinationOf({ leases });
    const expiry = new SavedExpiry(destination, new NewLeases(destination));
    return [await expiry.remaining(keys, 3), expiry.warnings];
  };
  const until = (key, expiresAt, id = 9) => change(key, saved(id, 1000, expiresAt));
  const kept = [change("plain"), until("soon", 5001), until("renewed", 1, 4)];
  expect(await remaining([until("gone", 5000), until("rate-limit/x", 1), ...kept])).toEqual([
    kept,
    [expect.stringMatching(/^the import skips 1 key whose TTL has expired: .?gone.?$/)],
  ]);
});

test.each([
  ["queue/q/:limit/0", 0],
  ["queue/q/:result/7", 0],
  ["queue/q/:reserved/nightly", 0],
  ["queue/q/:id/7", 0],
  ["queue/q/:done/1", 0],
  ["queue/q/:recent/1", 0],
  ["queue/q/:failed/7", 1],
  ["queue/q/:paused/acme", 1],
  ["queue/q/limit/0", 1],
])("skipping the expired key %s causes %d warnings", (key, count) => {
  const destination = destinationOf({ id: 1, leases });
  const expiry = new SavedExpiry(destination, new NewLeases(destination));
  expiry.noteLeftOut(key);
  expect(expiry.warnings).toHaveLength(count);
});
