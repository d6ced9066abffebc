/**
 * Tests which writes may use the reserve of a full store. Each disallowed row differs from an
 * allowed row in only one respect.
 */
import { expect, test } from "bun:test";
import { itemBytes } from "../../../src/operations/sizes/size-rules.ts";
import { classifyWrite } from "../../../src/store/space/write-kinds.ts";

const [granted, ttl] = [7, 8];
const job = (state: string, id = "old") => `queue/a/b/:${state}/${id}`;
const store = {
  level: 3,
  keys: { has: (key: string) => key.endsWith("old") },
  leases: { byId: new Map([[granted, { origin: "grant" }]]) },
};
const put = (key: string, lease = 0, bytes = 500) => [
  key,
  { lease, value: new Uint8Array(bytes - itemBytes(key.length, 0)) },
];
const remove = (key: string) => [key, null];
const KiB = 1024;

test.each([
  ["a lock entry", [put("lock/a/1", ttl, 16 * KiB)], "lock"],
  ["a lock entry that is too large", [put("lock/a/1", ttl, 16 * KiB + 1)], "ordinary"],
  ["a lock entry without a lease", [put("lock/a/1")], "ordinary"],
  [
    "a lock entry written together with another key",
    [put("k", ttl), put("lock/a/1", ttl)],
    "ordinary",
  ],
  ["a key attached to a granted lease", [put("k", granted, KiB)], "session"],
  ["a leased key that is too large", [put("k", granted, KiB + 1)], "ordinary"],
  ["a key with a TTL", [put("k", ttl), put("l", granted)], "ordinary"],
  ["pausing a queue", [put("queue/q/:waiting/!paused", 0, 8 * KiB)], "job-change"],
  [
    "a signal and a rate window",
    [put("queue/q/:signal"), put("queue/q/:limit/1000")],
    "job-change",
  ],
  ["a rate window that is too large", [put("queue/q/:limit/1000", 0, 8 * KiB + 1)], "ordinary"],
  ["a key that only starts like a signal key", [put("queue/q/:signals")], "ordinary"],
  ["a key that only ends like a signal key", [put("my/queue/q/:signal")], "ordinary"],
  ["a new job", [put(job("waiting", "new"))], "ordinary"],
  [
    "a job that is claimed",
    [remove(job("waiting_ranked")), put(job("running", "new"))],
    "job-change",
  ],
  ["a job that is retried", [remove(job("failed")), put(job("waiting", "new"))], "job-change"],
  [
    "a move of a job that does not exist",
    [remove(job("failed", "no")), put(job("waiting", "new"))],
    "ordinary",
  ],
  [
    "a job that replaces a key that is not a job",
    [remove("queue/q/:id/old"), put(job("waiting", "new"))],
    "ordinary",
  ],
  [
    "two jobs that replace one",
    [remove(job("failed")), put(job("failed", "1")), put(job("failed", "2"))],
    "ordinary",
  ],
  [
    "a move combined with a rewrite of an existing job",
    [remove(job("failed")), put(job("waiting")), put(job("failed", "2"))],
    "job-change",
  ],
  ["a handler's writes", [remove(job("running")), remove(job("failed")), put("k")], "job-result"],
  ["writes combined with a cancellation", [remove(job("waiting")), put("k")], "ordinary"],
])("classifies %s", (_, writes, kind) => {
  expect(classifyWrite(store, writes, { growthBytes: 1 })).toBe(kind);
});

test("each job that changes state may grow by up to 32 KiB", () => {
  const writes = [remove(job("waiting")), remove(job("failed")), put(job("failed", "new"))];
  const kinds = [64 * KiB, 64 * KiB + 1].map((growthBytes) =>
    classifyWrite(store, writes, { growthBytes }),
  );
  expect(kinds).toEqual(["job-change", "ordinary"]);
});
