/** Tests what is retained about a job after it completes. */

import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import {
  encodeBare,
  encodeCompleted,
  joinCompletions,
  keepSteps,
} from "../../../../src/library/queue/worker/kept-jobs.ts";
import { createMemoryStore } from "../memory-store.ts";

const keys = keysOfQueue("q");
const record = { id: "a", failures: 1, expiries: 2, data: "d" };
const decode = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));
const end = { finishedAt: 5 };
const completed = (fields, result?, storedBytes = 20_000) =>
  decode(encodeCompleted({ ...record, ...fields }, { result, end, storedBytes }));

test("a completed job retains the fields that `get` returns, with size limits on its data and result", () => {
  const shown = { addedAt: 1, priority: 2, group: "g", schedule: "s", errors: [], progress: 3 };
  const retained = { ...record, ...shown, attempts: 4, expiries: 0, end };
  expect(completed({ ...shown, attempts: 4, keepFailedMs: 500 })).toEqual(retained);
  expect(completed({ data: "é".repeat(8191) }).data).toHaveLength(8191);
  expect(completed({ data: `${"é".repeat(8191)}a` }).data).toBeUndefined();
  for (const result of [null, false, 0, { a: [1] }])
    expect(completed({}, result).result).toEqual(result);
  expect(completed({}, "r".repeat(262_142)).result).toHaveLength(262_142);
  expect(completed({}, "r".repeat(262_143)).lostResult).toBe(
    "`result` must be at most 262144 characters of JSON",
  );
  const throwing = {
    toJSON() {
      throw new Error("e".repeat(9000));
    },
  };
  expect(completed({}, throwing).lostResult.length).toBeLessThanOrEqual(500);
  expect(decode(encodeBare({ ...record, group: "g" }, { finishedAt: 7, worker: "w" }))).toEqual({
    id: "a",
    failures: 1,
    expiries: 0,
    group: "g",
    end: { finishedAt: 7 },
    lostResult: "the store was full",
  });
});

/** Applies `steps` to a store in which the job IDs "a", "b" and "c" are already in use. */
async function storeAfter(steps) {
  let now = 0;
  const store = createMemoryStore({ now: () => now });
  for (const id of "abc") await store.put(keys.id + id, "pointer");
  const { results } = await store.calls.txn({ do: steps });
  /** Returns the values of the completion records under `prefix` that are due at time `ms`. */
  async function dueAt(prefix: string, ms: number) {
    now = ms;
    const take = { take: prefix, clock: keys.clock, into: "due/", limit: 9 };
    return (await store.calls.txn({ do: [take] })).results[0].entries.map((note) => note.text());
  }
  return { results, dueAt, id: (await store.calls.get(`${keys.id}a`))?.text() };
}

const kept = new TextEncoder().encode("kept");
const noCount = { keepCompletedCount: Number.POSITIVE_INFINITY };
const recent = { keepIdMs: 0, isRecent: true };

test.each([
  ["from a level 2 producer", {}, kept, "pointer", null],
  ["with `keepIdMs` 0", { keepIdMs: 0 }, kept, undefined, null],
  ["with `keepIdMs` 9", { keepIdMs: 9 }, kept, "kept", [keys.done, 9, "a"]],
  ["with `keepIdMs` 9 in a full store", { keepIdMs: 9 }, null, "pointer", [keys.done, 9, "a"]],
  ["with a random ID", recent, kept, "kept", [keys.recent, 300_000, '["a"]']],
  ["with a random ID in a full store", recent, null, undefined, null],
])(
  "a completed job %s leaves the expected keys for the expected time",
  async (_, fields, value, id, note) => {
    const store = await storeAfter(keepSteps(keys, { ...record, ...fields }, value, noCount));
    expect(store.id).toBe(id);
    if (note !== null) {
      const [prefix, ms, text] = note;
      expect([await store.dueAt(prefix, ms - 1), await store.dueAt(prefix, ms)]).toEqual([
        [],
        [text],
      ]);
    }
    for (const prefix of [keys.done, keys.recent])
      expect(await store.dueAt(prefix, 1e6)).toEqual([]);
  },
);

test("recent jobs that complete in the same batch share one completion record", async () => {
  const completions = [
    { ...recent, id: "a" },
    { keepIdMs: 9, id: "c" },
    { ...recent, id: "b" },
  ].map((fields) => keepSteps(keys, { ...record, ...fields }, kept, noCount));
  const { steps, at } = joinCompletions(keys, completions);
  // `at` holds the index of each completion's first step, which is also where its results begin.
  expect(at.map((first) => steps[first])).toEqual(completions.map(([first]) => first));
  const store = await storeAfter(steps);
  expect(await store.dueAt(keys.recent, 300_000)).toEqual(['["a","b"]']);
  expect(await store.dueAt(keys.done, 300_000)).toEqual(["c"]);
  expect(joinCompletions(keys, [completions[1]]).steps).toEqual(completions[1]);
});
