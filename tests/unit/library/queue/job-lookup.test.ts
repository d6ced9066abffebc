/** Tests how a job is looked up by its ID below feature level 12. */
import { expect, test } from "bun:test";
import { findJob } from "../../../../src/library/queue/questions.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { entry, job, keys, runningKey, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const idKey = `${keys.id}a`;
const record = { ...job, keepIdMs: 9 };
const pointer = entry(idKey, stamp(due));
const waiting = entry(keys.waiting + stamp(due), record);
const running = entry(runningKey(900, 1, due), record);
const completed = (key: string, revision = 5) => entry(key, { ...job, result: 7 }, revision);
const queue = () => new Queue(s.host, "q", undefined);

test.each([
  ["waits", [pointer, waiting], "queued", 3],
  ["was requeued without a label", [pointer, entry(keys.waiting + stamp(0))], "queued", 3],
  [
    "has a rank",
    [entry(idKey, `${stamp(1)}-80000000`), entry(`${keys.ranked}later/${stamp(1)}-80000000`)],
    "queued",
    4,
  ],
  ["runs", [pointer, running, entry(runningKey(900, 2))], "running", 4],
  [
    "is running with a different arrival",
    [pointer, entry(keys.running + stamp(9, 2)), entry(runningKey(900, 3, due))],
    "running",
    4,
  ],
  [
    "had its key reused by another job",
    [pointer, entry(waiting.key, { ...job, id: "b" })],
    "completed",
    3,
  ],
  ["is completed", [completed(idKey)], "completed", 0],
  ["is unknown", [entry(runningKey())], undefined, 1],
])(
  "looking up a job that %s takes only a few reads, all at one revision",
  async (_, entries, place, gets) => {
    s.store(...entries);
    const found = await findJob(s.root, keys, "a", { timeoutMs: 7 });
    expect([found.job?.place, s.sent("get").length]).toEqual([place, gets]);
    for (const [range, options] of [...s.sent("get"), ...s.sent("list").slice(1)]) {
      expect(options).toMatchObject({ timeoutMs: 7, at: 9 });
      // Any list that reads values must have a limit.
      if (range.prefix !== undefined) expect(options.keysOnly || options.limit > 0).toBe(true);
    }
  },
);

test.each([
  [[], 1, null, null],
  [[], 1, {}, "failed"],
  [[], undefined, null, "failed"],
  [[pointer], 1, null, "failed"],
])(
  "a failed job is re-read only if it has a TTL and no ID key (case %#)",
  async (entries, expiresAt, present, place) => {
    s.store(...entries);
    s.replies.get = (key, { at }) => (at === 0 ? present : { ...entry(key), expiresAt });
    const found = await queue().get("a");
    expect(found?.state ?? null).toBe(place);
  },
);

test.each([
  ["a".repeat(24), 3],
  ["a".repeat(25), 1],
  ["g".repeat(24), 1],
])(
  "the queue is scanned for a missing job only if its ID looks generated: %s",
  async (id, lists) => {
    s.store();
    expect([await queue().get(id), s.sent("list").length]).toEqual([null, lists]);
  },
);

test("the scan for a level 2 producer's job finds it on the second page and stops there", async () => {
  const id = "a".repeat(24);
  const jobs = Array.from({ length: 3500 }, (_, at) =>
    entry(keys.waiting + stamp(at), at === 1500 ? { ...job, id } : job),
  );
  s.store(...jobs);
  const { list } = s.replies;
  let listed = 0;
  s.replies.list = (...given) => {
    const found = list(...given);
    listed += found.length;
    return found;
  };
  expect((await findJob(s.root, keys, id, {})).job.entry.key).toBe(jobs[1500].key);
  expect(listed).toBeLessThan(3000);
});

test("the scan for a level 2 producer's job skips jobs from later feature levels", async () => {
  const id = "a".repeat(24);
  s.store(entry(keys.waiting + stamp(due), { ...job, id }));
  expect((await findJob(s.root, keys, id, {})).job).toBeNull();
});
