/**
 * Generates shapes of data, as the writes that an application would send. A job's keys and record
 * are those that the library writes for `add` without an ID.
 */
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { queueKeysOf, waitingPrefix } from "../../../src/operations/queues/queue-keys.ts";

const hex = (number, length) => number.toString(16).padStart(length, "0");

function addJob(at, dataBytes, { queue = "reminders", group, priority, delayMs = 0 }) {
  const keys = queueKeysOf(queue);
  const id = hex(Math.imul(at, 0x9e3779b1) >>> 0, 24);
  const rules = { failures: 0, expiries: 0, keepIdMs: 0, isRecent: true, priority, group };
  const value = encodeUtf8(
    JSON.stringify({ id, ...rules, addedAt: 1.8e12, data: "d".repeat(dataBytes) }),
  );
  const rank = group === undefined && !priority ? undefined : 2 ** 31 + (priority ?? 0);
  const prefix = waitingPrefix(keys, { rank, group });
  const step = { kind: "schedule", prefix, clock: keys.clock, unique: keys.id + id, time: "real" };
  return { ...step, delayMs, value, rank, group };
}

/**
 * Each function returns the fields of the job or key number `at`. `few` is a number from 1 to 4,
 * which stays the same within a shape.
 */
const kinds = {
  keys: () => ({ expiry: null }),
  TTLs: () => ({ expiry: { kind: "ttl", ttlMs: 86_400_000 } }),
  "plain jobs": () => ({}),
  "large groups": (at, few) => ({ group: `tenant-${at % (20 * few)}` }),
  "one-job groups": (at) => ({ group: `customer/${at}` }),
  "tiny groups": (at, few) => ({ group: `user-${Math.floor(at / (1 + few))}`, priority: at % few }),
  priorities: (at, few) => ({ priority: 1 + (at % 30 ** few) }),
  "small queues": (at, few) => ({ queue: `user-${Math.floor(at / few)}` }),
  "small queues with groups": (at) => ({ queue: `user-${at}`, group: "mail" }),
  "small queues with priorities": (at) => ({ queue: `user-${at}`, priority: 1 }),
  "one-job groups with long names": (at) => ({ group: `${at}`.padEnd(150, "g") }),
};
export const kindNames = Object.keys(kinds);

/** The kinds that can count more than at level 5, as docs/reference/old-data.md says. */
const costlierKinds = kindNames.slice(-3);

/**
 * Returns a shape that consists of the given kind of data and, for some seeds, of one other kind.
 * `write(at)` returns the write number `at`.
 */
export function generateShape(kind, seed) {
  const random = seededRandom(seed);
  const pick = (list) => list[random.below(list.length)];
  const others = random.below(3) === 0 ? [pick(kindNames.slice(0, -costlierKinds.length))] : [];
  const parts = [kind, ...others].map((name) => ({
    name,
    few: 1 + random.below(4),
    dataBytes: pick([0, 100, 100, 600]),
    delayMs: pick([0, 7 * 86_400_000]),
  }));
  return {
    description: JSON.stringify(parts),
    canCountMore: costlierKinds.includes(kind),
    write(at) {
      const { name, few, dataBytes, delayMs } = parts[at % parts.length];
      const fields = kinds[name](Math.floor(at / parts.length), few);
      return "expiry" in fields
        ? putOperation(`key/${hex(at, 8 * few)}`, new Uint8Array(dataBytes), fields)
        : addJob(at, dataBytes, { ...fields, delayMs });
    },
  };
}
