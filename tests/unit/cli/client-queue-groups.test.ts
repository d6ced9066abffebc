/**
 * Tests the `client queue` commands for groups, limits and bulk changes. They run alongside the
 * library on a simulated cluster.
 */
import { expect, spyOn, test } from "bun:test";
import * as questions from "../../../src/cli/confirm.ts";
import { PermanentError } from "../../../src/index.ts";
import { gate, times, useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();

async function flood() {
  const queue = t.boat.queue("hooks");
  await queue.addMany([
    ...times(3, () => ({ data: 0, group: "acme" })),
    { data: 0, group: "b\x1b" },
  ]);
  return { queue, run: await queueCommands(t) };
}

test("a coalescing job is shown with its key, and not as the job of a schedule", async () => {
  const { id } = await t.boat.queue("pages").add(1, { coalesce: "page/7" });
  const run = await queueCommands(t);
  for (const line of ["jobs pages waiting", `show pages ${id}`]) {
    const { stdout } = await run(line);
    expect(stdout).toMatch(/coalescing key +page\/7/);
    expect(stdout).not.toContain("schedule");
  }
});

const earlierJob = "an earlier job with the same coalescing key or schedule has not finished";
const eitherReason = `their group has reached its limit on running jobs, or ${earlierJob}`;
const inGroups = (count: number, options = {}) =>
  times(count, (at) => ({ data: 0, group: `g${at}`, ...options }));

test.each([
  ["is in its backoff", earlierJob, { fails: true }],
  ["is running", earlierJob, {}],
  ["is running beside a group without a backlog", earlierJob, { limit: 1, jobs: inGroups(1) }],
  ["is running beside a paused group", earlierJob, { limit: 1, jobs: inGroups(1), pauses: true }],
  [
    "is in its backoff beside many idle groups",
    earlierJob,
    { limit: 1, fails: true, jobs: inGroups(100, { delayMs: 1e6 }) },
  ],
  [
    "is running beside a full group",
    eitherReason,
    { limit: 1, jobs: [...inGroups(2), ...inGroups(1)] },
  ],
  [
    "is running beside more groups than are listed",
    eitherReason,
    { limit: 1, jobs: inGroups(100, { delayMs: 1e6 }) },
  ],
])("a job waits for an earlier job of its key, which %s", async (_, reason, setup) => {
  const { fails = false, pauses = false, limit, jobs = [] } = setup;
  const queue = t.boat.queue("q");
  await queue.setLimits({ runningPerGroup: limit ?? null });
  if (pauses) await queue.pause({ group: "g0" });
  await queue.addMany([{ data: 0, coalesce: "k" }, ...jobs]);
  const handler = () => (fails ? Promise.reject(new Error()) : gate().opened);
  await queue.work(handler, { concurrency: 9, backoffMs: 1e6, onError() {} });
  await t.cluster.advance(100);
  await queue.add(1, { coalesce: "k" });
  await t.cluster.advance("2s");
  const run = await queueCommands(t);
  expect(/\nwaits because +(.*)/.exec((await run("show q")).stdout)?.[1]).toBe(reason);
  const label = reason === earlierJob ? "behind earlier jobs" : "running limit";
  expect((await run("ls")).stdout).toEndWith(`q  (${label})\n`);
  expect(JSON.parse((await run("show q --json")).stdout).blockedBy).toBe("running");
});

test("a job that waits for its schedule's earlier run is not blamed on a limit", async () => {
  const queue = t.boat.queue("q");
  await queue.repeat("digest", 0, { everyMs: 1000, overlap: "wait" });
  await queue.work(() => gate().opened, { concurrency: 2 });
  await t.cluster.advance(3500);
  const run = await queueCommands(t);
  expect((await run("show q")).stdout).toContain(earlierJob);
  const [{ id }] = await queue.list({ state: "waiting" });
  expect((await run(`add q --from ${id}`)).stderr).toBe(
    "warning: a copy can overlap with the schedule's runs; to prevent that, run the schedule instead\n",
  );
});

test.each(["waiting", "completed", "failed"])(
  "the copy of a %s coalescing job leaves the key's newer data alone, and warns",
  async (state) => {
    const queue = t.boat.queue("q");
    const { id } = await queue.add("old", { coalesce: "k" });
    if (state !== "waiting") {
      const handler = () => state === "completed" || Promise.reject(new Error());
      const worker = await queue.work(handler, { attempts: 1, onError() {} });
      await t.cluster.advance(100);
      await worker.stop();
    }
    const newer = await queue.add("new", { coalesce: "k" });
    const run = await queueCommands(t);
    expect(await run(`add q --from ${id} --id copy`)).toMatchObject({
      exit: 0,
      stderr:
        "warning: a copy has no coalescing key, so it can overlap with the jobs that have the original's key\n",
    });
    expect((await queue.get(newer.id)).data).toBe("new");
    for (const line of [`add q --from ${id} --id copy`, "add q --from copy"])
      expect((await run(line)).stderr).toBe("");
  },
);

test("a group that floods a queue can be found, capped, paused and cancelled", async () => {
  const { queue, run } = await flood();
  await queue.setLimits({ running: 5, runningPerGroup: 2 });
  expect((await run("limits hooks --waiting-per-group 3 --rate 10/1m --running none")).stdout).toBe(
    "ok  2 running per group, 3 waiting per group, 10 starts in 1m\n",
  );
  expect(await run("add hooks 1 --group acme")).toMatchObject({
    exit: 1,
    stderr: expect.stringContaining("error[group-full]"),
  });
  await run("pause hooks --group acme");
  const [, first, second] = (await run("groups hooks")).stdout.split("\n");
  expect([first, second.includes("\x1b")]).toEqual([
    "       3        0        0        0    1.4 KiB  acme  (paused, full)",
    false,
  ]);
  expect(JSON.parse((await run("show hooks --group acme --json")).stdout)).toMatchObject({
    waiting: 3,
    isPaused: true,
  });
  expect(
    JSON.parse((await run("jobs hooks waiting --group acme --json")).stdout).jobs,
  ).toHaveLength(3);
  expect((await run("cancel hooks --group acme --older-than 1h --yes")).stdout).toBe(
    "ok  0 jobs cancelled\n",
  );
  expect((await run("cancel hooks --group acme --yes")).stdout).toBe("ok  3 jobs cancelled\n");
  await run("resume hooks --group acme");
  expect(await queue.groups()).toMatchObject([{ group: "b\x1b", waiting: 1 }]);
});

test("`limits` sets and removes the size limit for groups, and keeps it when another limit changes", async () => {
  const { queue, run } = await flood();
  expect((await run("limits hooks --bytes-per-group 1KiB")).stdout).toBe("ok  1 KiB per group\n");
  await run("limits hooks --running 3");
  expect(await queue.limits()).toEqual({ running: 3, bytesPerGroup: 1024 });
  expect((await run("add hooks 1 --group acme")).stderr).toContain("error[group-full]");
  expect((await run("limits hooks --bytes-per-group 1KB")).stderr).toContain("KiB");
  await run("limits hooks --bytes-per-group none");
  const [{ bytes }] = await queue.groups();
  expect(JSON.parse((await run("groups hooks --json")).stdout).groups[0].bytes).toBe(bytes);
  expect(JSON.parse((await run("show hooks --group acme --json")).stdout).bytes).toBe(bytes);
});

test("`groups` says when its limit leaves groups out", async () => {
  const { queue, run } = await flood();
  const { length } = await queue.groups();
  for (const limit of [length - 1, length, 1000]) {
    const { groups, more } = JSON.parse((await run(`groups hooks --limit ${limit} --json`)).stdout);
    expect([groups.length, more]).toEqual([Math.min(limit, length), limit < length]);
    expect((await run(`groups hooks --limit ${limit}`)).stderr.includes("more groups")).toBe(more);
  }
});

test("a full group is marked, and `add` names its limit", async () => {
  const { queue, run } = await flood();
  const [{ bytes }] = await queue.groups();
  const labelsAt = async (bytesPerGroup) => {
    await queue.setLimits({ waitingPerGroup: 50, bytesPerGroup });
    return (await run("groups hooks")).stdout.match(/\(.*\)/g);
  };
  expect(await labelsAt(2 * bytes)).toBeNull();
  expect(await labelsAt(bytes + 1)).toEqual(["(nearly full)"]);
  expect(await labelsAt(bytes)).toEqual(["(full)"]);
  const limit = "`bytesPerGroup` limit of 1.4 KiB";
  expect((await run("show hooks --group acme")).stdout).toContain(`full (${limit})`);
  const { stderr } = await run("add hooks 1 --group acme");
  expect(stderr.replace(/\s+/g, " ")).toContain(`has reached its ${limit}`);
});

test("`groups` says where to find the size of a group that has only completed jobs", async () => {
  const queue = t.boat.queue("hooks");
  await queue.add(0, { id: "a", group: "acme" });
  await queue.work(() => {});
  await queue.result("a");
  const run = await queueCommands(t);
  expect((await run("groups hooks")).stderr).toContain("only completed jobs");
  expect((await run("show hooks --group acme")).stdout).toMatch(/size +[1-9]\d+ bytes/);
});

test.each(["limits hoks", "limits hoks --running 1"])(
  "%s fails, and creates no queue",
  async (line) => {
    const { run } = await flood();
    expect(await run(line)).toMatchObject({
      exit: 1,
      stderr: expect.stringContaining('error[no-such-queue]: queue "hoks" does not exist'),
    });
    expect(await t.boat.count({ prefix: "queue/hoks/" })).toBe(0);
  },
);

test.each([
  [
    "cancel hooks --group acme --state waiting",
    '3 waiting jobs of group "acme" in queue "hooks"',
    1,
  ],
  ["remove hooks", 'queue "hooks" with 4 jobs', 0],
])("%s shows the job count and deletes only after confirmation", async (line, what, left) => {
  const { queue, run } = await flood();
  const refused = await run(line);
  expect(refused).toMatchObject({
    exit: 1,
    stderr: expect.stringContaining(`would delete ${what}`),
  });
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using confirm = spyOn(questions, "confirm")
    .mockResolvedValueOnce(false)
    .mockResolvedValueOnce(true);
  expect([(await run(line)).exit, (await queue.counts()).waiting]).toEqual([1, 4]);
  expect([(await run(line)).exit, (await queue.counts()).waiting]).toEqual([0, left]);
  expect(confirm.mock.lastCall[0]).toBe(`Delete ${what}?`);
});

test("retry and discard respect --group, and `discard --all` needs a confirmation", async () => {
  const { queue, run } = await flood();
  const worker = await queue.work(() => Promise.reject(new PermanentError()), { onError() {} });
  await t.cluster.advance(500);
  await worker.stop();
  expect((await run("discard hooks --all --group acme")).exit).toBe(1);
  expect((await run("retry hooks --group acme")).stdout).toBe("ok  3 jobs retried\n");
  expect((await run("discard hooks --all")).stderr).toContain("error[not-confirmed]");
  expect((await run("discard hooks --all --yes")).stdout).toBe("ok  1 job discarded\n");
});

test.each([
  "cancel hooks",
  "cancel hooks a --group acme",
  "cancel hooks --state failed",
  "limits hooks --rate 5",
])("%s is a usage error", async (line) => {
  const { run } = await flood();
  expect((await run(line)).exit).toBe(2);
});

test("pausing a group without jobs prints a warning, because its name may be mistyped", async () => {
  const { run } = await flood();
  expect(await run("pause hooks --group acme")).toMatchObject({ exit: 0, stderr: "" });
  expect(await run("pause hooks --group acmee")).toMatchObject({
    exit: 0,
    stderr: 'warning: group "acmee" has no jobs\n',
  });
});

test("if a named key's quota is full, `add` reports which queue is using the space", async () => {
  const secret = await t.boat.createKey("web", { write: "web/", quotaBytes: 200_000 });
  const data = "x".repeat(2000);
  await t.boat.queue("web/hooks").addMany(times(60, () => ({ data, group: "acme" })));
  const run = await queueCommands(t, { secret });
  const { exit, stderr } = await run(`add web/hooks "${"x".repeat(100_000)}"`);
  expect(exit).toBe(1);
  expect(stderr).toContain("error[store-full]");
  expect(stderr).toContain('Queue "web/hooks" uses');
  expect(stderr).toContain("`rusty-boat client queue cancel web/hooks --group acme` deletes those");
});

test.each([0, 3_600_000])(
  "the commands in a `store-full` error free the space of jobs with a delay of %d ms",
  async (delayMs) => {
    const secret = await t.boat.createKey("web", { write: "web/", quotaBytes: 100_000 });
    await t.boat.queue("web/hooks").add("x".repeat(200_000), { delayMs });
    const run = await queueCommands(t, { secret });
    const { stderr } = await run("add web/hooks 1");
    expect(stderr).toContain("error[store-full]");
    for (const [, line] of stderr.matchAll(/`rusty-boat client queue (.*?)`/g))
      await run(`${line} --yes`);
    expect((await run("add web/hooks 1")).exit).toBe(0);
  },
);
