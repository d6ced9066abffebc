/** Tests adding and cancelling jobs inside `transact`. */
import { expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { TxJobs } from "../../../../src/library/queue/tx-jobs.ts";
import { entry, failure, job, keys, settle, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();
const due = 2 ** 40;
const idKey = `${keys.id}a`;
const record = { ...job, keepIdMs: 9 };
const waiting = entry(keys.waiting + stamp(due), record);
const queue = () => new Queue(s.host, "q", undefined);

/**
 * Starts with job "a" in the state `place`. The transaction adds "a" twice and "b" once, and then
 * cancels "a".
 */
async function addAndCancel(place: string) {
  const store = s.useStore();
  await store.put("k", record);
  await store.put(idKey);
  const found = { place, entry: await store.calls.get("k"), record };
  const reserved = { steps: 0 };
  const jobs = new TxJobs(s.host, {
    reserve: (steps) => (reserved.steps += steps.length),
    find: () => settle().then(() => found),
  });
  for (const id of "aab") jobs.add(queue(), 1, { id, onDuplicate: s.onError });
  const cancelled = jobs.cancel(queue(), "a");
  await jobs.after();
  const commit = () => store.calls.txn({ if: jobs.conditions, do: jobs.steps() });
  return { store, jobs, cancelled, commit, reserved };
}

test.each([
  ["queued", true, [{ cancelled: [] }]],
  ["running", true, [{ cancelled: ["a"] }]],
  ["failed", false, []],
  ["completed", false, []],
])(
  "`tx.cancel` of a %s job returns %p, even if it is not awaited",
  async (place, result, signals) => {
    const { store, jobs, cancelled, commit, reserved } = await addAndCancel(place);
    await store.put(`${keys.id}b`);
    jobs.onCommitted([1, ...(await commit()).results]);
    expect([await cancelled, s.errors]).toEqual([result, ["b"]]);
    expect(await store.names(keys.id)).toEqual(result ? ["b"] : ["a", "b"]);
    expect((await store.calls.get("k")) === null).toBe(result);
    expect(await store.values(keys.signal)).toEqual(signals);
    expect(reserved.steps).toBe(result ? 5 : 3);
  },
);

test.each([
  ["queued", "rewritten", false],
  ["failed", "rewritten", false],
  ["running", "rewritten", true],
  ["running", "deleted", false],
  ["completed", "deleted", true],
])(
  "whether `tx.cancel` of a %s job commits if its key is %s before the commit: %p",
  async (place, change, succeeded) => {
    const { store, commit } = await addAndCancel(place);
    await store.calls.txn({
      do: [change === "deleted" ? { delete: "k" } : { put: "k", value: "" }],
    });
    expect((await commit()).succeeded).toBe(succeeded);
  },
);

test("an error from `tx.cancel` fails the transaction, even if the call is not awaited", async () => {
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
  "`tx.cancel` after `tx.add` returns true unless a completed job holds the ID (existing job: %p)",
  async (place, expected) => {
    const find = async () => place && { place, entry: waiting, record };
    const jobs = new TxJobs(s.host, { reserve: () => undefined, find });
    const cancel = () => jobs.cancel(queue(), "a");
    const addAndCancel = () => jobs.add(queue(), 1, { id: "a" }) && cancel();
    expect([await addAndCancel(), await addAndCancel(), await cancel()]).toEqual(expected);
  },
);

test("`tx.add` reads the queue's name on every call, and calls `onDuplicate` only for duplicates", () => {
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
