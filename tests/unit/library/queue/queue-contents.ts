/** Test fixture: the keys of a queue that has jobs in every state. */
import { expect } from "bun:test";
import { timedNameKey, waitingKey } from "../../../../src/operations/queues/queue-keys.ts";
import { entry, job, keys, runningKey, stamp } from "./scripted-host.ts";

export const [cluster, realTime] = [5000, 2 ** 40 + 100];

export function queued(due: number, priority?: number, part = "ready", group?: string) {
  const rank = priority === undefined ? undefined : 2 ** 31 + priority;
  return waitingKey(keys, { stamp: stamp(due), rank, group }, part);
}
export const groupedRunning = (leaseEnd: number) =>
  runningKey(leaseEnd).replace(keys.running, keys.groupedRunning);

/**
 * The keys of unfinished jobs by state, in the order that `list` returns them. Each key is also its
 * job's ID.
 */
export const open = {
  waiting: [
    queued(realTime, -1),
    queued(0),
    queued(cluster),
    queued(2 ** 40),
    queued(realTime - 1, 0),
    queued(realTime),
    queued(realTime, 1),
    queued(realTime, 0, "ready", "0"),
    queued(realTime - 1, 0, "later", "g"),
    queued(realTime, -1, "later"),
  ],
  delayed: [
    queued(cluster + 1),
    queued(realTime + 1, 0, "later", "g"),
    queued(realTime + 2),
    queued(realTime + 3, 0, "later"),
  ],
  running: [runningKey(1), groupedRunning(2), runningKey(3)],
};
export const failed = (id: string, finishedAt: number) => [
  entry(keys.failed + id, { ...job, id, end: { finishedAt } }),
  entry(timedNameKey(keys.failure, finishedAt, id), ""),
];
export const everything = [
  ...Object.values(open)
    .flat()
    .flatMap((id) => [entry(id, { ...job, id }), entry(keys.id + id, "")]),
  ...failed("a", 2),
  ...failed("b", 1),
  ...[..."uv"].map((id) => entry(keys.failed + id, { ...job, id })),
  entry(keys.done + stamp(2), "e"),
  entry(keys.recent + stamp(1), ["c", "d"]),
  ...[..."fgh"].map((id, at) => entry(keys.recent + stamp(3 + at), [id])),
  ...[..."abcdefghuv"].map((id) => entry(keys.id + id, "")),
  entry(keys.paused, ""),
  entry(keys.wake, ""),
];

/** Checks that the first list request picks a revision and that all later reads use it. */
export function expectOneRevision(s) {
  const [first, ...lists] = s.sent("list");
  expect(first[1]).toMatchObject({ timeoutMs: 7, limit: 1, keysOnly: true });
  for (const [, options] of [...lists, ...s.sent("get"), ...s.sent("count")])
    expect(options).toMatchObject({ timeoutMs: 7, at: 9 });
}
