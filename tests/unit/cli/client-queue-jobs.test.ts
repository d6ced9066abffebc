/**
 * Tests the `client queue` commands for jobs, pausing and schedules. They run alongside the library
 * on a simulated cluster.
 */
import { expect, spyOn, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { BoatError } from "../../../src/index.ts";
import * as jobChanges from "../../../src/library/queue/job-changes.ts";
import * as queueNames from "../../../src/library/queue/queue-names.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { gate, useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();

const commandLine = (options = {}) => queueCommands(t, options);

test("every command reports a missing queue instead of creating it", async () => {
  await t.boat.queue("mail").add(1);
  const run = await commandLine();
  const warning = 'warning: queue "mial" does not exist; the store has "mail"\n';
  for (const line of ["failed mial", "retry mial --all", "discard mial --all"])
    expect(await run(line)).toMatchObject({ exit: 0, stderr: warning });
  expect(JSON.parse((await run("failed mial --json")).stdout).exists).toBe(false);
  expect((await run("failed mail")).stderr).toBe("no failed jobs\n");
  const others =
    "show mial,jobs mial failed,cancel mial a,reschedule mial a,pause mial,resume mial,schedules mial,unschedule mial a,run mial a,retry mial a --value 1";
  for (const line of others.split(","))
    expect(await run(line)).toMatchObject({
      exit: 1,
      stderr: expect.stringMatching(/error\[no-such-queue\].*client queue ls/s),
    });
  expect(await t.boat.queues()).toEqual(["mail"]);
});

test("failed and running jobs are shown with control characters in application data escaped", async () => {
  const queue = t.boat.queue("mail");
  await queue.add({ to: "\u009b" }, { id: "a\x1b" });
  await queue.add(2, { id: "b" });
  let signal!: AbortSignal;
  const handler = async ({ id }, context) => {
    if (id !== "b") throw new Error("no\x1b[2Jroute", { cause: new Error("refused") });
    signal = context.signal;
    await context.progress(40);
    await gate().opened;
  };
  await queue.work(handler, { attempts: 1, concurrency: 2, onError: () => {} });
  await t.cluster.advance(1500);
  const run = await commandLine();
  const texts = [];
  for (const line of ["jobs mail failed", "jobs mail running", "show mail a\x1b"])
    texts.push((await run(line)).stdout);
  expect(texts[0]).toMatch(
    /^a\\\S+ {2}TIME {2}\{"to":"\\\S+"\} {2}1 failed attempt, no\\\S+\[2Jroute\n$/,
  );
  expect(texts[1]).toBe("b  TIME  2  on 127.0.1.1/1, progress 40\n");
  expect(texts[2]).toMatch(
    /state +failed\n.*\n\nattempt 1 {2}TIME\n {2}Error: no\\.* at .*caused by: .*refused/s,
  );
  expect(texts.join("").replaceAll("\n", "")).not.toMatch(/\p{Cc}/u);
  expect((await run("cancel mail a\x1b")).stderr).toMatch(/is failed.*client queue discard mail/s);
  expect((await run("cancel mail b")).stdout).toBe("ok  job cancelled\n");
  await t.cluster.advance(300);
  expect([signal.aborted, (await run("show mail b")).exit]).toEqual([true, 1]);
});

test("a queue can be paused, its delayed jobs listed in pages and rescheduled, and a schedule removed", async () => {
  const queue = t.boat.queue("mail");
  for (const [at, id] of ["c", "b", "a"].entries())
    await queue.add(at, { id, delayMs: 60_000 * (at + 1) });
  await queue.repeat("digest", {}, { everyMs: 3_600_000 });
  const run = await commandLine();
  const first = await run("jobs mail delayed --limit 2");
  const rest = await run(`jobs mail delayed ${/--after \S+/.exec(first.stderr)![0]}`);
  expect(first.stdout + rest.stdout).toBe("c  TIME  0\nb  TIME  1\na  TIME  2\n");
  await run("pause mail");
  await run("reschedule mail a");
  expect((await run("ls")).stdout).toContain(
    "       1        2        0        0  mail  (paused)\n",
  );
  expect((await run("show mail")).stdout).toMatch(/^state +paused\nwaiting +1\ndelayed +2\n/);
  await run("resume mail");
  expect((await queue.summary()).isPaused).toBe(false);
  expect((await run("schedules mail")).stdout).toMatch(/\ndigest +every 1h +TIME +- +\{\}\n$/);
  expect([
    (await run("unschedule mail digest")).exit,
    (await run("unschedule mail digest")).exit,
  ]).toEqual([0, 1]);
});

test("`cancel` and `reschedule` report a conflict and suggest pausing if the job moves in the meantime", async () => {
  await t.boat.queue("mail").add(1, { id: "poll" });
  const run = await commandLine();
  const lost = new BoatError("cancel: it moves: raise `ttlMs`", {
    code: "conflict",
    applied: "no",
  });
  const outcomes = [
    ["cancel", "cancelJob", () => Promise.reject(lost), "cancel: it moves: raise `ttlMs`"],
    ["cancel", "cancelJob", async () => false, 'job "poll" is waiting now, but was in'],
    ["reschedule", "rescheduleJob", async () => false, 'job "poll" is waiting now, but was in'],
  ] as const;
  for (const [verb, name, outcome, reason] of outcomes) {
    using _ = spyOn(jobChanges, name).mockImplementation(outcome);
    const { exit, stderr } = await run(`${verb} mail poll`);
    expect(exit).toBe(1);
    for (const text of ["error[conflict]", reason, "nothing was written"])
      expect(stderr).toContain(text);
    // The library's error already contains its own advice.
    expect(stderr.includes("client queue pause")).toBe(reason !== lost.message);
  }
  await t.boat.queue("mail").work(() => gate().opened);
  await t.cluster.advance(100);
  expect((await run("reschedule mail poll")).stderr).toContain(
    '[no-such-job]: job "poll" of queue "mail" is running',
  );
});

test("with a named key, `ls` lists only the readable queues", async () => {
  const secret = await t.boat.createKey("mon", { write: ["mon/", "z/"] });
  for (const name of ["mail", "mon/poll", "other", "z/last"]) await t.boat.queue(name).add(1);
  const named = await commandLine({ secret });
  expect((await named("show mon/typo")).stderr).toContain('the store has "mon/poll", "z/last"\n');
  const { stdout, stderr } = await named("ls");
  expect(stdout.match(/[a-z]+\/[a-z]+|mail|other/g)).toEqual(["mon/poll", "z/last"]);
  expect(stderr).toBe("showing only the keys that the named key may read\n");
  expect(JSON.parse((await named("ls --json")).stdout).partial).toBe(true);
  expect((await named("ls mon/")).stderr).toBe("");
  for (const line of ["ls other", "show mail"])
    expect((await named(line)).stderr).toContain("error[not-permitted]");
});

test("`add` applies the job options, and does not add the same ID twice", async () => {
  const run = await commandLine();
  const line = 'add mail {"to":"ann"} --id a --priority -2 --group g --attempts 3 --delay 2h';
  expect(await run(line)).toEqual({ exit: 0, stdout: "ok  job a added\n", stderr: "" });
  expect((await run(line)).stdout).toBe(
    "ok  job a not added: the queue already has a job with this id\n",
  );
  const queue = t.boat.queue("mail");
  const job = { data: { to: "ann" }, priority: -2, group: "g", state: "delayed" };
  expect(await queue.get("a")).toMatchObject(job);
  const environment = { RUSTY_BOAT_ID: "1" };
  const { stdout } = await run("add mail null --at 2140-01-31T17:00Z --json", { environment });
  const added = JSON.parse(stdout);
  expect(added).toEqual({
    ok: true,
    name: "mail",
    id: expect.stringMatching(/^\w{24}$/),
    added: true,
  });
  expect((await queue.get(added.id)).times.runAt).toBe(Date.parse("2140-01-31T17:00Z"));
  expect((await run("add mail [9007199254740991]")).exit).toBe(0);
  for (const rest of [
    "ann",
    "[-9007199254740993]",
    "1 --priority x",
    "1 --delay 1s --at @4000000000",
  ])
    expect((await run(`add mail ${rest}`)).exit).toBe(2);
});

test("s-expression output leaves application data unchanged", async () => {
  const data = { fileName: "a.pdf", b64: "aGk=", inner: [{ b64: "aGk=" }] };
  const fields = '(fileName "a.pdf") (b64 "aGk=") (inner ((b64 "aGk=")))';
  const queue = t.boat.queue("mail");
  await queue.add(data, { id: "done" });
  await queue.add(data, { id: "failed" });
  await queue.repeat("digest", data, { everyMs: 3_600_000 });
  const handler = async ({ id }, context) => {
    await context.progress(data);
    if (id === "failed") throw new Error("no route");
    return data;
  };
  await queue.work(handler, { attempts: 1, onError: () => {} });
  await t.cluster.advance(1500);
  const run = await commandLine();
  for (const line of ["show mail failed", "jobs mail failed", "failed mail", "schedules mail"])
    expect((await run(`${line} --sexpr`)).stdout).toContain(`(data ${fields})`);
  const { stdout } = await run("show mail done --sexpr");
  expect(stdout).toContain(`(result ${fields})`);
  expect(stdout).toContain("(added-at ");
  expect(JSON.parse((await run("show mail done --json")).stdout).job.result).toEqual(data);
});

test("in a narrow terminal, a job's details wrap to the next line", async () => {
  const options = { id: "a".repeat(24), group: "customer-4711", priority: 2 };
  await t.boat.queue("mail").add({ to: "ann@example.com" }, options);
  const run = await commandLine();
  const screen = async (COLUMNS: string) =>
    (await run("jobs mail waiting --no-color", { stdout: "terminal", environment: { COLUMNS } }))
      .stdout;
  const start = `${options.id}  TIME  {"to":"ann@example.com"}`;
  expect(await screen("80")).toBe(`${start}\n  priority 2, group customer-4711\n`);
  expect(await screen("200")).toBe(`${start}  priority 2, group customer-4711\n`);
});

test("the command fails if looking up the other queues fails", async () => {
  const run = await commandLine();
  using _ = spyOn(queueNames, "pageOfQueues").mockRejectedValue(
    new OperatorError({
      code: "timeout",
      message: "no answer",
      reason: "none",
      suggestions: [],
      exitCode: 3,
    }),
  );
  expect(await run("retry typo --all")).toMatchObject({ exit: 3, stdout: "" });
});

test("`show` reports which running limit is holding jobs back", async () => {
  const queue = t.boat.queue("mail");
  await queue.setLimits({ running: 4, runningPerGroup: 1 });
  for (const id of ["a", "b"]) await queue.add(0, { id, group: "customer/7" });
  await queue.work(() => gate().opened, { concurrency: 5 });
  await t.cluster.advance(100);
  const run = await commandLine();
  const reason = async () => /\nwaits because +(.*)/.exec((await run("show mail")).stdout)?.[1];
  const ofGroups = "every group with waiting jobs has reached its limit on running jobs";
  expect(await reason()).toBe(ofGroups);
  await queue.setLimits({ runningPerGroup: 1 });
  expect(await reason()).toBe(ofGroups);
  await queue.pause({ group: "other" });
  await queue.add(0, { group: "other" });
  expect(await reason()).toBe(ofGroups.replace("has reached", "is paused or has reached"));
  await queue.setLimits({ running: 1, runningPerGroup: 1 });
  expect(await reason()).toBe("the queue's limit on running jobs has been reached");
});

test("`show` and `ls` report a schedule that is overdue because there is no worker", async () => {
  await t.boat.queue("mail").repeat("digest", 0, { everyMs: 1000 });
  const run = await commandLine();
  expect((await run("ls")).stdout).not.toContain("no worker");
  await t.cluster.advance(5000);
  expect((await run("show mail")).stdout).toContain("1 schedule is overdue.");
  expect((await run("ls")).stdout).toContain("mail  (no worker)");
});

const slow = { jobs: 1, windowMs: 60_000 };
const workerRate = "a worker's rate limit has been reached";
const groupsFull = "every group with waiting jobs has reached its limit on running jobs";
test.each(
  sampled(
    [
      ["pause", "paused", "the queue is paused", { pause: {} }],
      [
        "pause",
        "groups paused",
        "every group with waiting jobs is paused",
        { pause: { group: "g" } },
      ],
      ["rate", "rate limit", "the rate limit has been reached", { limits: { rate: slow } }],
      ["rate", "rate limit", workerRate, { limit: slow }],
      ["rate", "rate limit", workerRate, { limit: slow, limits: { rate: { ...slow, jobs: 9 } } }],
      [
        "running",
        "running limit",
        "the queue's limit on running jobs has been reached",
        { limits: { running: 1 } },
      ],
      ["running", "running limit", groupsFull, { limits: { running: 9, runningPerGroup: 1 } }],
      ["no-worker", "no worker", "no worker is taking jobs", { hasWorker: false }],
    ],
    5,
  ),
)(
  "the library, `ls` and `show` agree on why a queue is blocked: %s, %s (case %#)",
  async (blockedBy, label, reason, { pause, limits = {}, limit, hasWorker = true }) => {
    const queue = t.boat.queue("mail");
    await queue.setLimits(limits, { merge: false });
    for (const id of ["a", "b"]) await queue.add(0, { id, group: "g" });
    if (pause !== undefined) await queue.pause(pause);
    if (hasWorker) await queue.work(() => gate().opened, { concurrency: 5, limit });
    await t.cluster.advance("2s");
    const run = await commandLine();
    expect((await run("ls")).stdout).toEndWith(`mail  (${label})\n`);
    expect(/\nwaits because +(.*)/.exec((await run("show mail")).stdout)?.[1]).toBe(reason);
    for (const summary of [
      await queue.summary(),
      JSON.parse((await run("show mail --json")).stdout),
    ]) {
      expect(summary.blockedBy).toBe(blockedBy);
      expect(summary).not.toHaveProperty("cause");
    }
  },
);

test("the output includes the limits, the reason why jobs are waiting, and skipped scheduled runs [slow]", async () => {
  const queue = t.boat.queue("mail");
  const rate = { jobs: 1, windowMs: 60_000 };
  for (const id of ["a", "b"]) await queue.add(0, { id, group: "customer/7" });
  await t.cluster.advance("3s");
  const run = await commandLine();
  const label = async () => /mail {2}\((.*)\)/.exec((await run("ls")).stdout)?.[1];
  expect(await label()).toBe("no worker");
  await queue.setLimits({ running: 20, runningPerGroup: 1, rate });
  await queue.work(() => gate().opened, { concurrency: 5 });
  await t.cluster.advance(100);
  expect((await run("show mail")).stdout).toMatch(
    /\nwaits because +.* has been reached\nlimits +20 running, 1 running per group, 1 start in 1m\nspace +\d.*, mostly .*\n$/,
  );
  await queue.setLimits({ rate }, { merge: false });
  expect(await label()).toBe("rate limit");
  await queue.setLimits({ running: 1, rate: null });
  expect(await label()).toBe("running limit");
  expect(JSON.parse((await run("ls --json")).stdout).queues).toMatchObject([
    { limits: { running: 1 }, blockedBy: "running" },
  ]);
  expect((await run("jobs mail waiting")).stdout).toBe("b  TIME  0  group customer/7\n");
  expect((await run("show mail b")).stdout).toMatch(/\ngroup +customer\/7\n/);
  const calls = t.boat.queue("calls");
  for (const data of [1, 2]) await calls.add(data);
  await calls.work(() => undefined, { limit: rate });
  await t.cluster.advance(100);
  expect((await run("show calls")).stdout).toContain("a worker's rate limit has been reached\n");
  await queue.repeat("digest", {}, { everyMs: 1000, overlap: "skip" });
  await t.cluster.advance(3500);
  expect((await run("schedules mail")).stdout).toMatch(
    /\n\ndigest skips a scheduled run while a run is unfinished; 2 skipped\n$/,
  );
});

test("job names are shown with control characters escaped", async () => {
  const queue = t.boat.queue("mail");
  const name = "send\x1b";
  await queue.add(0, { id: "a", name, failedWith: { message: "down" } });
  await queue.repeat("nightly", 0, { name, cron: "0 3 * * *" });
  const run = await commandLine();
  for (const line of ["jobs mail failed", "failed mail", "show mail a", "schedules mail"])
    expect((await run(line)).stdout).toMatch(/named? +send\\/);
  expect(JSON.parse((await run("show mail a --json")).stdout).job.name).toBe(name);
});
