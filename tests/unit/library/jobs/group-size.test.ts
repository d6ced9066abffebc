/** Tests the `bytesPerGroup` limit, and the sizes that `groups` reports. */
import { expect, test } from "bun:test";
import { PermanentError } from "../../../../src/index.ts";
import { errorOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const data = "x".repeat(10_000);
/** Space for three jobs, but not for four. */
const bytesPerGroup = 39_000;
const quiet = { onError() {} };

const outcomeOf = (add: Promise<unknown>) =>
  add.then(
    () => "added",
    ({ code }) => code,
  );

async function limitedQueue() {
  const queue = t.boat.queue("q");
  await queue.setLimits({ bytesPerGroup });
  return queue;
}

const states = {
  waiting: { options: {} },
  delayed: { options: { delayMs: 1e6 } },
  running: { handler: () => new Promise(() => {}) },
  failed: {
    handler() {
      throw new PermanentError("no");
    },
  },
  completed: { handler() {} },
};

test.each(Object.keys(states))("%s jobs count toward their group's size", async (state) => {
  const { options = {}, handler } = states[state];
  const queue = await limitedQueue();
  const group = "a~b%";
  await queue.addMany(times(3, () => ({ data, group, ...options })));
  if (handler !== undefined) await queue.work(handler, { concurrency: 3, ...quiet });
  await t.cluster.advance(500);
  expect((await queue.summary())[state]).toBe(3);

  const [info] = await queue.groups();
  expect([info.group, info.bytes > 31_000, info.bytes < bytesPerGroup]).toEqual([
    group,
    true,
    true,
  ]);
  const error = await errorOf(queue.add(data, { group }));
  expect([error.code, error.applied]).toEqual(["group-full", "no"]);
  expect(error.message).toContain("has reached its `bytesPerGroup` limit of 38.1 KiB: ");
  const others = [{ group: "other", delayMs: 1e6 }, { delayMs: 1e6 }];
  for (const one of others) expect(await outcomeOf(queue.add(data, one))).toBe("added");

  const call = state === "failed" || state === "completed" ? "discard" : "cancel";
  await queue[call]({ state, group });
  expect((await queue.groups()).map((one) => one.group)).toEqual(["other"]);
  expect(await outcomeOf(queue.add(data, { group }))).toBe("added");
});

test("a group may reach its limit exactly, and all jobs of one commit count together", async () => {
  const queue = t.boat.queue("q");
  await queue.add(data, { group: "a" });
  const [{ bytes }] = await queue.groups();
  const addTwo = () => outcomeOf(queue.addMany(times(2, () => ({ data, group: "a" }))));
  await queue.setLimits({ bytesPerGroup: 3 * bytes - 1 });
  expect(await addTwo()).toBe("group-full");
  await queue.setLimits({ bytesPerGroup: 3 * bytes });
  expect(await addTwo()).toBe("added");
});

test("`group-full` names the limit that was hit, and its current value", async () => {
  const queue = t.boat.queue("qü");
  const group = "a~ü";
  const calls = [
    () => queue.add(data, { group }),
    () => queue.addMany([{ data, group }]),
    () => t.boat.transact((tx) => tx.add(queue, data, { group })),
  ];
  await queue.addMany(times(2, () => ({ data: 0, group })));
  for (const [limits, expected] of [
    [{ waitingPerGroup: 2 }, "`waitingPerGroup` limit of 2"],
    [{ bytesPerGroup: 1024 }, "`bytesPerGroup` limit of 1 KiB"],
    [{ waitingPerGroup: 2, bytesPerGroup: 1e6 }, "`waitingPerGroup` limit of 2"],
    [{ waitingPerGroup: 3, bytesPerGroup: 10_240 }, "`bytesPerGroup` limit of 10 KiB"],
  ]) {
    await queue.setLimits(limits, { merge: false });
    for (const call of calls)
      expect((await errorOf(call())).message).toContain(
        `group "${group}" in queue "qü" has reached its ${expected}: `,
      );
  }
  await queue.setLimits({ waitingPerGroup: 20, bytesPerGroup: 20_000 });
  const many = queue.addMany(times(19, () => ({ data: 0, group })));
  expect((await errorOf(many)).message).toContain("`waitingPerGroup` limit of 20");
});

test("rejected jobs read the limit only once a second", async () => {
  const other = (await t.cluster.connect()).queue("q");
  await other.setLimits({ bytesPerGroup: 100 });
  const reason = async () => (await errorOf(t.boat.queue("q").add(0, { group: "a" }))).message;
  expect(await reason()).toContain("of 100 bytes");
  await other.setLimits({ bytesPerGroup: 200 });
  expect(await reason()).toContain("of 100 bytes");
  await t.cluster.advance(1100);
  expect(await reason()).toContain("of 200 bytes");
});

test("in a full group, a job can still be added again, retried, and finish with a result and further jobs", async () => {
  const queue = await limitedQueue();
  for (const id of "abc") await queue.add(data, { id, group: "g" });
  await queue.setLimits({ bytesPerGroup: 1 });
  expect(await queue.add(data, { id: "a", group: "g" })).toEqual({ id: "a", added: false });
  await queue.work(
    ({ id, attempt }, { tx }) => {
      if (id === "b" && attempt === 1) throw new Error("again");
      if (id === "c") tx.add(queue, data, { id: "next", group: "g" });
      return data;
    },
    { attempts: 2, backoffMs: 10, ...quiet },
  );
  await t.cluster.advance("1s");
  expect(await queue.summary()).toMatchObject({ completed: 4, failed: 0 });
  const adding = t.boat.transact((tx) => tx.add(queue, 0, { group: "g" }));
  expect(await outcomeOf(adding)).toBe("group-full");
});

test("groups with only completed jobs are listed only if the limit is set", async () => {
  const queue = t.boat.queue("q");
  await queue.add(0, { group: "done", id: "a" });
  await queue.add(0, { group: "late", delayMs: 1e6 });
  await queue.work(() => {});
  await queue.result("a");
  const late = { group: "late", waiting: 0, delayed: 1, running: 0, failed: 0, isPaused: false };
  const before = await queue.groups();
  expect(before).toEqual([{ ...late, bytes: expect.any(Number) }]);
  await queue.setLimits({ bytesPerGroup });
  expect(await queue.groups()).toEqual([
    { ...late, bytes: before[0].bytes },
    { ...late, group: "done", delayed: 0, bytes: expect.any(Number) },
  ]);
});

test.each([0, 1.5, "1", false, 2 ** 44 + 1])("the limit %p is rejected", async (value) => {
  const error = await errorOf(t.boat.queue("q").setLimits({ bytesPerGroup: value }));
  expect([error.code, error.message.includes("bytesPerGroup")]).toEqual(["invalid-argument", true]);
});

test.each([
  ["waiting", {}, "the limit `waitingPerGroup` or `bytesPerGroup` caps"],
  ["waiting", { waitingPerGroup: 99 }, "those; the limit `bytesPerGroup` caps"],
  ["waiting", { bytesPerGroup: 1e9 }, /--group large` deletes those$/],
  ["failed", { waitingPerGroup: 99 }, /discard app\/q --group large` .* `bytesPerGroup` caps/],
  ["failed", { bytesPerGroup: 1e9 }, /makes them expire$/],
])(
  "`store-full` names the group whose %s jobs take the most space, and no limit from %j",
  async (state, limits, expected) => {
    const secret = await t.boat.createKey("app", { write: "app/", quotaBytes: 200_000 });
    const queue = (await t.cluster.connect({ secret })).queue("app/q");
    await queue.setLimits(limits, { merge: false });
    await queue.addMany(times(10, () => ({ data, group: "large" })));
    await queue.addMany(times(20, () => ({ data: 0, group: "long", delayMs: 1e6 })));
    if (state === "failed") await queue.work(states.failed.handler, quiet);
    await t.cluster.advance(500);
    const { code, message } = await errorOf(queue.add("x".repeat(150_000)));
    expect([code, message]).toEqual([
      "store-full",
      expect.stringContaining('10 of them in group "large"'),
    ]);
    expect(message).toMatch(expected);
  },
);

test("completed and open jobs count together", async () => {
  const queue = await limitedQueue();
  await queue.add(data, { group: "g", delayMs: 1e6 });
  await queue.addMany(times(2, () => ({ data, group: "g" })));
  await queue.work(() => {});
  await t.cluster.advance(500);
  expect(await queue.summary()).toMatchObject({ delayed: 1, completed: 2 });
  expect(await outcomeOf(queue.add(data, { group: "g" }))).toBe("group-full");
});
