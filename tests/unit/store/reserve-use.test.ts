/**
 * Tests which writes may use the reserve of a full store. Each disallowed row differs from an
 * allowed row in only one respect.
 */
import { expect, test } from "bun:test";
import { itemBytes } from "../../../src/operations/sizes/size-rules.ts";
import { reserveUseOf } from "../../../src/store/keys/reserve.ts";

const [granted, ttl] = [7, 8];
const job = (state: string, id = "old") => `queue/a/b/:${state}/${id}`;
const store = {
  level: 3,
  has: (key: string) => key.endsWith("old"),
  isGranted: (id) => id === granted,
};
const put = (key: string, lease = 0, bytes = 500) => [
  key,
  { lease, value: new Uint8Array(bytes - itemBytes(key.length, 0)) },
];
const remove = (key: string) => [key, null];
const KiB = 1024;

test.each([
  ["a lock entry", [put("lock/a/1", ttl, 16 * KiB)], "lock"],
  ["a lock entry that is too large", [put("lock/a/1", ttl, 16 * KiB + 1)], null],
  ["a lock entry without a lease", [put("lock/a/1")], null],
  ["a lock entry written together with another key", [put("k", ttl), put("lock/a/1", ttl)], null],
  ["a key attached to a granted lease", [put("k", granted, KiB)], "session"],
  ["a leased key that is too large", [put("k", granted, KiB + 1)], null],
  ["a key with a TTL", [put("k", ttl), put("l", granted)], null],
  ["pausing a queue", [put("queue/q/:waiting/!paused", 0, 8 * KiB)], "job"],
  ["a signal and a rate window", [put("queue/q/:signal"), put("queue/q/:limit/1000")], "job"],
  ["a rate window that is too large", [put("queue/q/:limit/1000", 0, 8 * KiB + 1)], null],
  ["a key that only starts like a signal key", [put("queue/q/:signals")], null],
  ["a key that only ends like a signal key", [put("my/queue/q/:signal")], null],
  ["a new job", [put(job("waiting", "new"))], null],
  ["a job that is claimed", [remove(job("waiting_ranked")), put(job("running", "new"))], "job"],
  ["a job that is retried", [remove(job("failed")), put(job("waiting", "new"))], "job"],
  [
    "a move of a job that does not exist",
    [remove(job("failed", "no")), put(job("waiting", "new"))],
    null,
  ],
  [
    "a job that replaces a key that is not a job",
    [remove("queue/q/:id/old"), put(job("waiting", "new"))],
    null,
  ],
  [
    "two jobs that replace one",
    [remove(job("failed")), put(job("failed", "1")), put(job("failed", "2"))],
    null,
  ],
  [
    "a move combined with a rewrite of an existing job",
    [remove(job("failed")), put(job("waiting")), put(job("failed", "2"))],
    "job",
  ],
  ["a handler's writes", [remove(job("running")), remove(job("failed")), put("k")], "job-result"],
  ["writes combined with a cancellation", [remove(job("waiting")), put("k")], null],
])("decides whether the reserve may be used for %s", (_, writes, use) => {
  expect(reserveUseOf(writes, 1, store)).toBe(use);
});

test("each job that changes state may grow by up to 32 KiB", () => {
  const writes = [remove(job("waiting")), remove(job("failed")), put(job("failed", "new"))];
  const uses = [64 * KiB, 64 * KiB + 1].map((bytes) => reserveUseOf(writes, bytes, store));
  expect(uses).toEqual(["job", null]);
});
