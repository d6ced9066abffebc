/**
 * Generates questions about one queue, and the writes that move its jobs between running, failed
 * and gone. The writes are plain puts and deletes, because the store model has no "take" step.
 */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Revision } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import { type Operation, putOperation } from "../../../../src/operations/command.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { formatDue } from "../../../../src/operations/queues/timed-steps.ts";
import { pick } from "../../../../src/simulator/distributions.ts";

const keys = queueKeysOf("asked");
/** The IDs look generated, so a node searches for a job even though it has no `id/ID` key. */
const ids = ["a", "b", "c"].map((digit) => digit.repeat(24));

const runningKeysOf = (id: string): string[] =>
  [1, 2].map((leaseEnd) => `${keys.running}${formatDue(leaseEnd)}-${id.slice(12)}-0000`);

export function drawJobMove(random: Random): Operation {
  const id = pick(random, ids);
  const value = encodeUtf8(JSON.stringify({ id, failures: 0, expiries: 0 }));
  if (random.below(5) === 0)
    return putOperation(keys.failed + id, value, { expiry: { kind: "ttl", ttlMs: 300 } });
  const oldKeys = runningKeysOf(id);
  const newKey = random.below(3) === 0 ? null : pick(random, oldKeys);
  const success = [
    ...(newKey === null ? [] : [putOperation(newKey, value)]),
    ...oldKeys.filter((key) => key !== newKey).map((key) => ({ kind: "delete", key }) as const),
  ];
  return { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
}

export function drawQuestion(random: Random, earlier: Revision): Operation {
  const query = { kind: "queue-query", prefix: keys.all, group: "", after: "" } as const;
  const current = { ...query, limit: 1 + random.below(3), revision: 0 as Revision };
  // At an earlier revision, a cursor can name a deleted key, which the model does not predict. All
  // jobs therefore fit on one page.
  const past = { ...query, limit: ids.length, revision: earlier };
  const atAnyRevision = random.below(3) === 0 ? past : current;
  return pick<Operation>(random, [
    { ...atAnyRevision, topic: "job", id: pick(random, ids) },
    { ...atAnyRevision, topic: "job", id: pick(random, ids) },
    { ...atAnyRevision, topic: "running-jobs" },
    { ...current, topic: "counts" },
    { ...current, topic: "first-keys", prefix: "queue/" },
  ]);
}
