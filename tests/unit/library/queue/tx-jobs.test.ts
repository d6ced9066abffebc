/** Adding and cancelling jobs inside `transact`. */
import { expect, test } from "bun:test";
import { needsLevel3 } from "../../../../src/library/recipes/queue/jobs.ts";
import { Queue } from "../../../../src/library/recipes/queue/queue.ts";
import { TxJobs } from "../../../../src/library/recipes/queue/tx-jobs.ts";
import {
  entry,
  failure,
  job,
  keys,
  readable,
  settle,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const idKey = `${keys.id}a`;
const record = { ...job, keepIdMs: 9 };
const waiting = entry(keys.waiting + stamp(due), record);
const queue = () => new Queue(s.host, "q", undefined);

test.each([
  ["queued", [{ key: "k", revision: 5 }], []],
  ["running", [{ key: "k", exists: true }], ["a"]],
  ["failed", [{ key: "k", revision: 5 }], null],
  ["completed", [], null],
])(
  "the conditions and steps of `tx.cancel` for a %s job, also if it is not awaited",
  async (place, conditions, cancelled) => {
    const reserved = [];
    const jobs = new TxJobs(s.host, {
      reserve: (steps, call) => reserved.push([call, steps.length]),
      find: () => settle().then(() => ({ place, entry: entry("k"), record })),
    });
    for (const id of "aab") jobs.add(queue(), 1, { id, onDuplicate: s.onError });
    const result = jobs.cancel(queue(), "a");
    await jobs.after();
    const added = { unique: `${keys.id}b` };
    expect(readable(jobs.steps())).toMatchObject(
      cancelled === null
        ? [added]
        : [
            needsLevel3(keys),
            { put: keys.signal, value: { cancelled } },
            added,
            { delete: "k" },
            { delete: idKey },
          ],
    );
    jobs.onCommitted([1, ...jobs.steps().map((step) => (step.unique ? { entries: [] } : 1))]);
    expect([await result, readable(jobs.conditions), s.errors, reserved.slice(2)]).toEqual([
      cancelled !== null,
      conditions,
      ["b"],
      [["tx.add", 1], ...(cancelled ? [["tx.cancel", 2]] : [])],
    ]);
  },
);

test("the error of a `tx.cancel` that is not awaited ends the transaction", async () => {
  const jobs = new TxJobs(s.host, { find: () => Promise.reject(failure("forbidden")) });
  void jobs.cancel(queue(), "a");
  await expect(jobs.after()).rejects.toThrow("forbidden");
  expect(() => jobs.add(queue(), 1, { id: "" })).toThrow("add: `id`");
  await settle();
});

test.each([
  ["completed", [false, false, false]],
  ["queued", [true, true, false]],
  [null, [true, true, false]],
])(
  "`tx.cancel` after `tx.add` returns true only if the id was free: %p",
  async (place, expected) => {
    const find = async () => place && { place, entry: waiting, record };
    const jobs = new TxJobs(s.host, { reserve: () => undefined, find });
    const cancel = () => jobs.cancel(queue(), "a");
    const addAndCancel = () => jobs.add(queue(), 1, { id: "a" }) && cancel();
    expect([await addAndCancel(), await addAndCancel(), await cancel()]).toEqual(expected);
  },
);

test("`tx.add` reads the name of a queue each time, and reports no job that was added", () => {
  const jobs = new TxJobs(s.host, { reserve: () => undefined });
  const renamed = { add: () => undefined };
  for (const name of "qr")
    jobs.add(Object.assign(renamed, { name }), 1, { id: name, onDuplicate: s.onError });
  jobs.onCommitted([{ entries: [1] }, { entries: [] }]);
  expect([jobs.steps().map(({ unique }) => unique), s.errors]).toEqual([
    ["queue/q/:id/q", "queue/r/:id/r"],
    ["r"],
  ]);
});
