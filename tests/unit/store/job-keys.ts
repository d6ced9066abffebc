/** Builds the keys and values of jobs in every state, without the library. */
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { putOperation } from "../../../src/operations/command.ts";

export const hex = (number: number, length = 12) => number.toString(16).padStart(length, "0");
export const stamp = (at: number) => `${hex(1e12 + at)}-${hex(at)}-0000`;
const record = (group, data = "") =>
  JSON.stringify({ id: "a", group, end: { finishedAt: 1e12 }, data });

/** Each function returns the key and value of a job in the given queue, group and rank. */
export const jobs = {
  plain: (at, queue) => [`queue/${queue}/:waiting/${stamp(at)}`, "1"],
  ranked: (at, queue, _, rank) => [
    `queue/${queue}/:waiting_ranked/ready/${hex(rank, 8)}-${stamp(at)}`,
    "1",
  ],
  delayed: (at, queue, _, rank) => [
    `queue/${queue}/:waiting_ranked/later/${stamp(at)}-${hex(rank, 8)}`,
    "1",
  ],
  grouped: (at, queue, group, rank) => [
    `queue/${queue}/:waiting_grouped/ready/${group}~${hex(rank, 8)}-${stamp(at)}`,
    "1",
  ],
  groupedDelayed: (at, queue, group, rank) => [
    `queue/${queue}/:waiting_grouped/later/${stamp(at)}-${hex(rank, 8)}~${group}`,
    "1",
  ],
  running: (at, queue, group) => [
    `queue/${queue}/:running_grouped/${stamp(at)}~${hex(0)}~${group}~0~w`,
    "1",
  ],
  failed: (at, queue, group) => [`queue/${queue}/:failed/${hex(at, 24)}`, record(group)],
  completed: (at, queue, group) => [
    `queue/${queue}/:id/${hex(at, 24)}`,
    record(group, "d".repeat(300)),
  ],
  paused: (_, queue, group) => [`queue/${queue}/:paused/${group}`, ""],
};

export const putOf = ([key, value]) => putOperation(key, encodeUtf8(value));
