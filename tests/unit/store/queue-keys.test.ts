/**
 * Tests the format of a queue's keys. The expected keys are spelled out because the format is
 * persistent and must not change.
 */
import { expect, test } from "bun:test";
import { formatGroup } from "../../../src/operations/queues/names-in-keys.ts";
import {
  groupOfSchedule,
  isGroupOfSchedule,
  parseQueueKey,
  parseRunning,
  parseWaiting,
  queueKeysOf,
  renewalOf,
  returnedKey,
  splitAtTimes,
  waitingKey,
} from "../../../src/operations/queues/queue-keys.ts";
import {
  isControlKey,
  isRunningKey,
  jobStateOfKey,
} from "../../../src/operations/queues/queue-rules.ts";
import { formatDue, formatRank } from "../../../src/operations/queues/timed-steps.ts";

const keys = queueKeysOf("billing/mail");
const { name, all, anyWaiting: _waiting, anyRunning: _running, ...kinds } = keys;
const due = "0000000000aa";
const arrival = "-000000000007-0001";
const stamp = due + arrival;

test.each(Object.entries(kinds))(
  "a `%s` key is parsed into its queue name and kind",
  (kind, start) => {
    const key = start.endsWith("/") ? `${start}x/:clock` : start;
    expect(parseQueueKey(key)).toEqual({ queue: name, kind });
  },
);

test.each([
  "queue/q/:clocks",
  "queue/q/:notes/x",
  "queue/q/tick/x",
  "my/queue/q/:clock",
  "queue//:clock",
])("%s is an ordinary key, not a queue key", (key) => expect(parseQueueKey(key)).toBeNull());

test.each([
  [`waiting/${stamp}`, { stamp }, "ready"],
  [`waiting_ranked/later/${stamp}-00000005`, { stamp, rank: 5 }, "later"],
  [`waiting_ranked/ready/00000005-${stamp}`, { stamp, rank: 5 }, "ready"],
  [`waiting_grouped/later/${stamp}-00000005~a/b`, { stamp, rank: 5, group: "a/b" }, "later"],
  [`waiting_grouped/ready/a/b~00000005-${stamp}`, { stamp, rank: 5, group: "a/b" }, "ready"],
] as const)(
  "the waiting key %s can be formatted, parsed and split at its due time",
  (path, position, part) => {
    const key = all + path;
    expect(waitingKey(keys, position, part)).toBe(key);
    expect(parseWaiting(keys, key)).toEqual(position);
    expect(splitAtTimes(key, parseQueueKey(key)!)?.head).toBe(key.slice(0, key.indexOf(due)));
  },
);

test.each([
  ["running/", "", undefined, `waiting/${stamp}`],
  ["running/", "", 5, `waiting_ranked/ready/00000005-${stamp}`],
  ["running_grouped/", "g~", undefined, `waiting_grouped/ready/g~80000000-${stamp}`],
])(
  "a running job under %s%s with rank %p can be renewed, and is requeued as %s",
  (path, group, rank, back) => {
    const run = `${arrival}~${due}~${group}z~host~1`;
    const key = `${all}${path}0000000000ff${run}`;
    expect(parseRunning(keys, key).start).toEqual({ startedAt: 35, worker: "host~1" });
    expect(renewalOf(keys, key)).toEqual({ schedule: all + path, arrival: run });
    expect(returnedKey(keys, key, rank)).toBe(all + back);
    expect(splitAtTimes(key, parseQueueKey(key)!)).toMatchObject({
      due: "0000000000ff",
      earlierDue: due,
    });
  },
);

test.each([
  ["running/", "", { arrival: "", start: {} }],
  ["running/", stamp, { arrival, start: {} }],
  ["running/", `${stamp}~`, { arrival, due: "", start: {} }],
  ["running/", `${stamp}~${due}~z`, { arrival, due, start: { startedAt: 35, worker: "" } }],
  ["running_grouped/", `${stamp}~${due}~~`, { arrival, due, start: {} }],
  ["running_grouped/", `${stamp}~${due}~a~`, { arrival, due, group: "a", start: {} }],
])("the incomplete key %s%s is parsed as far as possible", (path, rest, parsed) => {
  expect(parseRunning(keys, all + path + rest)).toEqual(parsed);
});

test("times and ranks are formatted as fixed-width hexadecimal numbers", () => {
  for (let bits = 0; bits < 48; bits++)
    for (const number of [2 ** bits - 1, 2 ** bits, 2 ** bits + 10, 2 ** bits + 0.5]) {
      expect(formatDue(number)).toBe(number.toString(16).padStart(12, "0"));
      expect(formatRank(number)).toBe(number.toString(16).padStart(8, "0"));
    }
  expect(formatDue(2 ** 50)).toBe("ffffffffffff");
});

test("an escaped group name cannot be mistaken for another group or for a schedule", () => {
  const groups = ["a~", "a%7e", "a%", groupOfSchedule("a")].map(formatGroup);
  expect(new Set(groups).size).toBe(4);
  expect(groups.filter((group) => group.includes("~") || isGroupOfSchedule(group))).toEqual([]);
});

test("up to level 3, a full store classifies every key as release 0.3.0 does, including malformed keys", () => {
  const released = {
    job: /^queue\/.*?\/:(waiting|waiting_ranked|running|failed)\//s,
    control: /^queue\/.*?\/:(waiting\/!paused|signal|signal\/restored|limit\/\d+)$/s,
    running: /^queue\/.*\/:running\//s,
  };
  const paths = Object.values(kinds).map((key) => key.slice(all.length));
  const starts = ["queue/q/:", "queue//:", "queue/:", "queue/\n/:", "queue/q/:x/:", "x/queue/q/:"];
  const ends = ["", "7", "x", "/", "\n", ...paths.map((path) => `/:${path}`)];
  const candidates = starts.flatMap((start) =>
    paths.flatMap((path) => ends.map((end) => start + path + end)),
  );
  const differing = candidates.filter((key) => {
    const path = released.job.exec(key)?.[1];
    const state = path === undefined ? null : path === "running" ? "running" : "other";
    const isRunning = released.running.test(key) || /^queue\/.*\/:running_grouped\//s.test(key);
    return (
      jobStateOfKey(key, 3) !== state ||
      isControlKey(key, 3) !== released.control.test(key) ||
      isRunningKey(key) !== isRunning
    );
  });
  expect(differing).toEqual([]);
});
