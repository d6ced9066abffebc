/** Tests the warning for a coalescing job that receives the data of a call with another name. */
import { expect, test } from "bun:test";
import type { JobOptions, Queue } from "../../../../src/index.ts";
import { requestsOf, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const coalesce = "doc/7";
const update = { coalesce, name: "update" };
const remove = { coalesce, name: "remove" };

let queues = 0;
/** The warning is printed once for each queue name in a process. */
const newQueue = (): Queue => t.boat.queue(`names-${queues++}`);

const ways: Record<string, (q: Queue, all: JobOptions[]) => Promise<unknown>> = {
  add: async (q, all) => {
    for (const options of all) await q.add(0, options);
  },
  "concurrent adds": (q, all) => Promise.all(all.map((options) => q.add(0, options))),
  addMany: (q, all) => q.addMany(all.map((options) => ({ data: 0, ...options }))),
  "tx.add": async (q, all) => {
    await t.boat.transact((tx) => all.map((options) => tx.add(q, 0, options)));
    await t.cluster.advance(100);
  },
  "a handler's tx.add": async (q, all) => {
    const source = newQueue();
    await source.work((_job, { tx }) => all.map((options) => tx.add(q, 0, options)));
    await source.add(0);
    await t.cluster.advance(100);
  },
};

test.each(Object.keys(ways))("%s warns once if a job gets data under another name", async (way) => {
  const q = newQueue();
  await ways[way](q, [update, remove, update, remove]);
  expect(warnings).toMatchObject([
    {
      code: "coalesce-names",
      text: `a job with the name "update" in queue "${q.name}" received the data of a call with the name "remove", because both have the coalescing key "doc/7". The job keeps its name, so use one \`name\` for each key, and put the action in the data`,
    },
  ]);
  expect(await requestsOf(() => q.add(0, remove))).toHaveLength(1);
});

test.each(Object.keys(ways))("%s does not warn if each key has its own name", async (way) => {
  const other = { ...remove, coalesce: "doc/8" };
  await ways[way](newQueue(), [update, other, update, other, { id: "a" }, { id: "a", name: "x" }]);
  expect(warnings.filter(({ code }) => code !== "job-not-added")).toEqual([]);
});

test("each queue gets its warning, even for a missing name or a job that has moved", async () => {
  const debounced = { coalesce, delayMs: 1000, restartDelay: true };
  await ways.addMany(newQueue(), [update, debounced, debounced]);
  await ways.add(newQueue(), [{ coalesce }, remove]);
  expect(warnings.map(({ text }) => text)).toEqual([
    expect.stringMatching(/the name "update" in .* with no name,/),
    expect.stringMatching(/with no name in .* the name "remove",/),
  ]);
});

test("the warning does not depend on who added the job, or on a worker claiming it", async () => {
  const q = newQueue();
  await q.add(0, { ...remove, coalesce: "doc/8" });
  await t.other.queue(q.name).add(0, { ...remove, delayMs: 60_000 });
  await t.other.queue(q.name).work(() => undefined);
  await q.add(0, { ...update, delayMs: 0, restartDelay: true });
  expect(warnings).toHaveLength(1);
});

test("a new name after the job has started adds a job, without a warning or a read", async () => {
  const q = newQueue();
  await q.work(() => undefined);
  await q.result((await q.add(0, update)).id);
  expect(await requestsOf(() => q.add(0, remove))).not.toContain("get");
  expect(warnings).toEqual([]);
});

test("as the warning advises, one name with the action in the data runs the last action", async () => {
  const [q, actions] = [newQueue(), []];
  await t.boat.queue("other").add(0, remove);
  await q.add(0, { name: "plain" });
  for (const action of ["update", "remove"])
    expect(await requestsOf(() => q.add({ action }, { coalesce, name: "sync" }))).toHaveLength(1);
  await q.work(({ data }) => void actions.push(data.action));
  await t.cluster.advance("1s");
  expect([actions.at(-1), warnings]).toEqual(["remove", []]);
});

test("a job that gets data many times in a commit is read once", async () => {
  const q = newQueue();
  await q.add(0, { ...remove, coalesce: "doc/8" });
  const many = times(50, () => update);
  expect(await requestsOf(() => ways.addMany(q, many))).toHaveLength(2);
});

test("a client with more queues than it tracks still pays nothing for one name, and warns", async () => {
  await t.boat.transact((tx) => times(1001, () => tx.add(newQueue(), 0, update)));
  const q = newQueue();
  expect(await requestsOf(() => ways.add(q, [update, update]))).toHaveLength(2);
  await q.add(0, remove);
  expect(warnings).toHaveLength(1);
});
