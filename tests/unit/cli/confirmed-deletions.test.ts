/** Tests that a "yes" on the command line covers only the jobs and keys that the question covered. */
import { describe, expect, spyOn, test } from "bun:test";
import * as questions from "../../../src/cli/confirm.ts";
import { Client } from "../../../src/connection/client.ts";
import { QueueAdmin } from "../../../src/library/queue/queue-admin.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { gate, useBench } from "../library/recipe-support.ts";
import { fillStore, restartWithQuota } from "../patterns/support.ts";
import { client } from "./client-support.ts";

const t = useBench();

type Interference = {
  /** Runs while the question is open. */
  readonly asked?: () => Promise<unknown>;
  /** Runs after the command's reads, just before its first write reaches the store. */
  readonly writing?: () => Promise<unknown>;
};

/** Runs a command, and answers its question with yes. */
async function confirm(line: string, { asked, writing }: Interference = {}) {
  const open = spyOn(Client, "open");
  await t.cluster.connect();
  const cluster = await open.mock.results[0]!.value;
  open.mockRestore();
  const shown: string[] = [];
  let written: Promise<unknown> | undefined;
  const submit = cluster.submit.bind(cluster);
  using _terminal = spyOn(questions, "canAsk").mockReturnValue(true);
  using _confirm = spyOn(questions, "confirm").mockImplementation(async (question) => {
    shown.push(question);
    await asked?.();
    cluster.submit = (request, done) => {
      const isWrite = /"delete|"remove/.test(JSON.stringify(request.operation));
      if (writing === undefined || !isWrite || levelOfOperation(request.operation) > cluster.level)
        return submit(request, done);
      written ??= writing();
      void written.then(() => submit(request, done));
    };
    return true;
  });
  let hasEnded = false;
  const result = client(line.split(" "), { cluster }).finally(() => (hasEnded = true));
  while (!hasEnded) await t.cluster.advance(5);
  const { exit, stdout, stderr } = await result;
  return { exit, stdout, stderr, shown };
}

const stateOf = async (id: string) => (await t.boat.queue("q").get(id))?.state;
const hourMs = 3_600_000;
const moments = ["asked", "writing"];

async function until(condition: () => unknown): Promise<void> {
  while (!(await condition())) await t.cluster.advance(20);
}

test.each([{}, { priority: 3 }, { group: "a~b" }])(
  "jobs with the options %j are cancelled by state, and their IDs are freed",
  async (options) => {
    const queue = t.boat.queue("q");
    await queue.add(1, { id: "now", ...options });
    await queue.add(1, { id: "later", delayMs: hourMs, ...options });
    expect(await confirm("queue cancel q --state delayed")).toMatchObject({
      shown: ['Delete 1 delayed job in queue "q"?'],
      stdout: "ok  1 job cancelled\n",
    });
    expect([await stateOf("now"), await stateOf("later")]).toEqual(["waiting", undefined]);
    expect((await confirm("queue cancel q --all")).stdout).toBe("ok  1 job cancelled\n");
    expect(await t.boat.count({ prefix: "queue/q/:id/" })).toBe(0);
    expect((await confirm("queue cancel q --all")).shown).toEqual([]);
  },
);

test("the group and the age are those of the question", async () => {
  const queue = t.boat.queue("q");
  for (const group of ["a", "a~b"]) {
    await queue.add(1, { id: `${group} old`, group });
    await queue.add(1, { id: `${group} delayed`, group, delayMs: hourMs });
  }
  await queue.add(1, { id: "plain" });
  await t.cluster.advance(10_000);
  await queue.add(1, { id: "young", group: "a~b" });
  const asked = () => t.cluster.advance(10_000);
  const { stdout } = await confirm("queue cancel q --group a~b --older-than 5s --json", { asked });
  expect(JSON.parse(stdout)).toMatchObject({ count: 2, spared: 1 });
  expect(await queue.counts()).toMatchObject({ waiting: 3, delayed: 1 });
  expect(await stateOf("young")).toBe("waiting");
});

test.each(["waiting", "delayed"])(
  "a job that becomes due is not one of the %s jobs",
  async (state) => {
    const queue = t.boat.queue("q");
    await queue.add(1, { id: "covered", delayMs: state === "waiting" ? 0 : hourMs });
    await queue.add(1, { id: "due", delayMs: 5000 });
    await confirm(`queue cancel q --state ${state}`, { asked: () => t.cluster.advance(6000) });
    expect([await stateOf("covered"), await stateOf("due")]).toEqual([undefined, "waiting"]);
  },
);

test.each(moments)(
  "jobs that get new data, are replaced or arrive are left alone (%s)",
  async (moment) => {
    const queue = t.boat.queue("q");
    await queue.add(1, { coalesce: "key" });
    for (const id of ["covered", "replaced"]) await queue.add(1, { id, group: "g" });
    const { shown, stdout } = await confirm("queue cancel q --state waiting", {
      async [moment]() {
        await queue.add(2, { coalesce: "key" });
        await queue.cancel("replaced");
        for (const id of ["replaced", "new"]) await queue.add(2, { id, group: "g" });
      },
    });
    expect([shown.length, stdout]).toEqual([
      1,
      "ok  1 of 3 jobs cancelled; left alone 3 jobs that may have arrived or changed after the question\n",
    ]);
    expect(await stateOf("covered")).toBeUndefined();
  },
);

test.each([
  ["--state running", "asked"],
  ["--state running", "writing"],
  ["--all", "asked"],
])("%s covers a job that renews its lease, but not one that starts (%s)", async (flags, moment) => {
  const queue = t.boat.queue("q");
  for (const id of ["short", "long", "next"]) await queue.add(1, { id });
  const [finish, stop] = [gate(), new AbortController()];
  const signals = new Map<string, AbortSignal>();
  await queue.work(
    (job, { signal }) => {
      signals.set(job.id, signal);
      if (job.id === "short") return finish.opened;
      return new Promise((done) => signal.addEventListener("abort", done));
    },
    { concurrency: 2, ttlMs: 1000, signal: stop.signal },
  );
  await until(() => signals.size === 2);
  const { stdout } = await confirm(`queue cancel q ${flags}`, {
    async [moment]() {
      finish.open();
      await until(() => signals.has("next"));
      await t.cluster.advance(1500);
    },
  });
  expect(stdout).toMatch(/1 of \d jobs cancelled; left alone 1 job/);
  expect([await stateOf("long"), await stateOf("next")]).toEqual([undefined, "running"]);
  expect([signals.get("long")!.aborted, signals.get("next")!.aborted]).toEqual([true, false]);
  await queue.cancel("next");
  stop.abort();
});

describe.each([10, 11])("at feature level %d", (level) => {
  const restart = () => t.restart({ prepare: (server) => server.changeRelease(level) });

  test.each([{}, { priority: 3 }, { group: "g" }])(
    "a job with %j that becomes due while the change is on its way is left alone",
    async (options) => {
      await restart();
      const queue = t.boat.queue("q");
      const delays = { due: 2000, soon: 30_000, later: hourMs };
      for (const [id, delayMs] of Object.entries(delays))
        await queue.add(1, { id, delayMs, ...options });
      await confirm("queue cancel q --all", { writing: () => t.cluster.advance(3000) });
      expect(await Promise.all(Object.keys(delays).map(stateOf))).toEqual([
        "waiting",
        level === 10 ? "delayed" : undefined,
        undefined,
      ]);
    },
  );

  test("the web UI cancels a job that it showed as delayed only while the job is not due", async () => {
    await restart();
    const queue = t.boat.queue("q");
    await queue.add(1, { id: "due", delayMs: 2000 });
    await queue.add(1, { id: "later", delayMs: hourMs });
    const shown = await Promise.all(["due", "later"].map((id) => queue.get(id)));
    await t.cluster.advance(3000);
    const cancel = (job) => new QueueAdmin(t.boat, "q").cancelShown(job);
    expect(await Promise.all(shown.map(cancel))).toEqual([false, true]);
    expect([await stateOf("due"), await stateOf("later")]).toEqual(["waiting", undefined]);
  });

  test.each(["failed", "completed"].flatMap((state) => moments.map((moment) => [state, moment])))(
    "`discard` leaves out the %s jobs that finish or become old enough later (%s)",
    async (state, moment) => {
      await restart();
      const queue = t.boat.queue("q");
      if (state === "completed") await queue.work(() => undefined);
      const fate = state === "failed" ? { failedWith: { message: "no" } } : { keepIdMs: hourMs };
      const finish = async (id: string, thenMs: number) => {
        await queue.add(1, { id, ...fate });
        await t.cluster.advance(thenMs);
      };
      await finish("old", 70_000);
      await finish("barely old", 2000);
      await finish("young", 4000);
      const { shown } = await confirm(`queue discard q --state ${state} --older-than 5s`, {
        [moment]: () => finish("new", 3000),
      });
      expect(shown).toEqual([expect.stringContaining(`2 ${state} jobs`)]);
      expect(await Promise.all(["old", "barely old", "young", "new"].map(stateOf))).toEqual([
        undefined,
        level === 10 ? state : undefined,
        state,
        state,
      ]);
    },
  );
});

test("the web UI's retry leaves out a coalescing job that becomes old enough later", async () => {
  const queue = t.boat.queue("q");
  const stop = new AbortController();
  await queue.work(() => Promise.reject(new Error("no")), { signal: stop.signal, onError() {} });
  for (const coalesce of ["old", "young"]) {
    await queue.add(coalesce, { coalesce, attempts: 1 });
    await t.cluster.advance(4000);
  }
  stop.abort();
  await new QueueAdmin(t.boat, "q").changeConfirmed(
    { call: "retry", selector: { olderThanMs: 5000 } },
    { ask: () => t.cluster.advance(3000), onProgress() {} },
  );
  expect(await queue.failed()).toMatchObject([{ data: "young" }]);
});

test("a confirmed `cancel` and `discard` work in a full store", async () => {
  await restartWithQuota(t);
  const queue = t.boat.queue("q");
  for (const options of [{}, { delayMs: hourMs, group: "g" }, { failedWith: { message: "no" } }])
    await queue.add(1, options);
  await t.cluster.advance(4000);
  await fillStore(t.boat);
  expect((await confirm("queue discard q --older-than 1s")).stdout).toBe("ok  1 job discarded\n");
  await fillStore(t.boat);
  expect((await confirm("queue cancel q --all")).stdout).toBe("ok  2 jobs cancelled\n");
});

async function fillQueue() {
  const queue = t.boat.queue("q");
  await queue.add(1, { id: "completed" });
  const stop = new AbortController();
  void queue.work(() => undefined, { signal: stop.signal });
  await until(async () => (await stateOf("completed")) === "completed");
  stop.abort();
  await t.cluster.advance(100);
  await queue.add(1, { id: "waiting" });
  await queue.add(1, { id: "failed", failedWith: { message: "no" } });
  await queue.repeat("hourly", 1, { everyMs: hourMs });
  await queue.setLimits({ running: 3 });
  await queue.pause();
  return queue;
}

test("`remove` deletes all keys of a queue that has not changed", async () => {
  await fillQueue();
  expect(await confirm("queue remove q")).toMatchObject({
    shown: ['Delete queue "q" with 3 jobs and 1 schedule?'],
    stdout: "ok  queue removed with 3 jobs\n",
  });
  expect(await t.boat.count({ prefix: "queue/" })).toBe(0);
});

test.each(["running", "completed"])("`remove` keeps a job that has become %s", async (state) => {
  const queue = t.boat.queue("q");
  await queue.add(1, { id: "a" });
  const { exit } = await confirm("queue remove q", {
    async asked() {
      await queue.work(() => (state === "running" ? gate().opened : undefined));
      await until(async () => (await stateOf("a")) === state);
    },
  });
  expect([exit, await stateOf("a")]).toEqual([1, state]);
});

test.each([
  ["a job", (queue) => queue.add(2), { waiting: 1 }],
  ["a delayed job", (queue) => queue.add(2, { group: "g", delayMs: hourMs }), { delayed: 1 }],
  ["a job with a priority", (queue) => queue.add(2, { priority: 2 }), { waiting: 1 }],
  ["a failed job", (queue) => queue.add(2, { failedWith: { message: "no" } }), { failed: 1 }],
  ["a limit", (queue) => queue.setLimits({ running: 4 }), { limits: { running: 4 } }],
  ["a group's pause", (queue) => queue.pause({ group: "g" }), {}],
  ["a redefined schedule", (queue) => queue.repeat("hourly", 2, { everyMs: hourMs }), {}],
])("`remove` keeps a queue that gets %s after the question", async (_, change, summary) => {
  const queue = await fillQueue();
  const { exit, stderr } = await confirm("queue remove q", { asked: () => change(queue) });
  expect([exit, stderr]).toEqual([1, expect.stringMatching(/was not removed.*3 jobs deleted/s)]);
  expect(stderr.includes("1 schedule deleted")).toBe((await queue.schedules()).length === 0);
  expect(await queue.summary()).toMatchObject({
    waiting: 0,
    failed: 0,
    isPaused: true,
    ...summary,
  });
});

test.each(["del --prefix=", "del --prefix= --in-parts", 'txn (do(put"b""1")(delete-range""))'])(
  "`%s` deletes nothing if a key is written after the question",
  async (line) => {
    await t.boat.put("a", 1);
    const { exit, stderr } = await confirm(line, { writing: () => t.boat.put("new", 1) });
    expect([exit, stderr]).toEqual([1, expect.stringContaining("since the question")]);
    expect(await t.boat.count({ prefix: "" })).toBe(2);
    expect((await confirm(line)).exit).toBe(0);
    expect(await t.boat.count({ prefix: "" })).toBe(0);
  },
);

test("`del --in-parts` removes a large queue only if it has not changed [slow]", async () => {
  const queue = t.boat.queue("q");
  await Promise.all(Array.from({ length: 10_100 }, (_, at) => queue.add(at)));
  const line = "del --prefix= --in-parts";
  expect((await confirm(line, { asked: () => queue.add("new") })).exit).toBe(1);
  expect((await queue.counts()).waiting).toBe(10_101);
  expect((await confirm(line)).exit).toBe(0);
  expect(await t.boat.count({ prefix: "" })).toBe(0);
});
