/** Follows docs/guides/bullmq.md with real BullMQ 5 and 6, and tests the options that it uses. */
import { describe, expect, onTestFinished, spyOn, test } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";
import { moveQueue } from "../../../src/adapters/bullmq.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { nextRun } from "../../../src/library/queue/schedule-times.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";
import {
  AsyncFunction,
  closing,
  containing,
  errorOf,
  hourMs,
  queuesOf,
  reasonsIn,
  until,
  useServers,
  useTimeZone,
  versions,
  withHook,
  yearly,
} from "./bullmq-support.ts";

const isSkipped = lacksProgram("node") || lacksProgram("valkey-server");
const s = isSkipped ? null : useServers();
const guide = readFileSync(join(root, "docs/guides/bullmq.md"), "utf8");
const [script, editing] = [...guide.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code);
/** An interval that is long enough for no run to become due during a test. */
const every = 100_000 * hourMs;

const run = (code, scope) => AsyncFunction(...Object.keys(scope), code)(...Object.values(scope));
const follow = ({ step }, bullQueue, queue) =>
  run(step.slice(step.indexOf("await ")), { bullQueue, queue });

/** Returns the contents of both systems, as far as a preview could change them. */
async function contentsOf(bull) {
  const keys = (await s.redis.keys(bull.toKey("*"))).sort();
  const read = async (key) => [
    key,
    await ((await s.redis.type(key)) === "hash" ? s.redis.hgetall(key) : s.redis.dump(key)),
  ];
  const entries = await s.boat.list({ prefix: `queue/${bull.name}/` });
  return [await Promise.all(keys.map(read)), entries.map(({ key, revision }) => [key, revision])];
}

describe.skipIf(isSkipped).each(versions)("BullMQ %d", (version, bullmq) => {
  const newQueues = queuesOf(s, bullmq);

  /** Makes a preview and then the move, and checks that they agree. */
  async function previewAndMove({ bull, move }, options = {}) {
    const before = await contentsOf(bull);
    const dry = await move({ ...options, dryRun: true });
    expect(await contentsOf(bull)).toEqual(before);
    const { moved, left, notes } = await move(options);
    expect([dry.moved, dry.left]).toEqual([moved, left]);
    const topicsOf = (all) => all.map((note) => note.replace("will be", "is").split(". ")[0]);
    expect(topicsOf(dry.notes)).toEqual(expect.arrayContaining(topicsOf(notes)));
    return { moved, left, notes, dry };
  }

  /** Starts the next job, as a worker that then hangs would. */
  const startJob = ({ startWorker }) =>
    startWorker(null, { lockDuration: hourMs }).getNextJob("token", { block: false });

  /** Returns the next three runs of each schedule, by running them early in a copy of the queue. */
  async function runsInBullMq(original) {
    const copy = newQueues();
    const prefix = original.toKey("");
    for (const key of await s.redis.keys(`${prefix}*`))
      await s.redis.copy(key, copy.bull.toKey(key.slice(prefix.length)));
    const worker = copy.startWorker(null, { lockDuration: hourMs });
    const runs = [];
    for (let round = 0; round < 3; round++)
      for (const next of await copy.bull.getDelayed()) {
        const at = Math.floor((await s.redis.zscore(copy.bull.toKey("delayed"), next.id)) / 4096);
        await next.promote();
        const { id, name, data } = await worker.getNextJob("token", { block: false });
        // The delay of a job is computed a moment before the job is stored.
        const planned = Number(id.split(":").at(-1));
        expect(Math.abs(at - planned)).toBeLessThan(60_000);
        runs.push(JSON.stringify([name, data, planned]));
      }
    return runs.sort();
  }

  const runsOf = (schedules) =>
    schedules
      .flatMap(({ jobName, data, nextAt, ...timing }) => {
        const after = (last) => nextRun(timing, { last, now: last });
        return [nextAt, after(nextAt), after(after(nextAt))].map((at) =>
          JSON.stringify([jobName, data, at]),
        );
      })
      .sort();

  test("the guide's steps keep the limits, the backoff and the runs of every schedule", async () => {
    useTimeZone("America/New_York");
    const queues = newQueues();
    const { bull, queue } = queues;
    const odd = "\"a' `b` $& \\ \n\u2028ü";
    await bull.upsertJobScheduler("started", { every });
    await (await startJob(queues)).moveToCompleted(null, "token", false);
    await bull.upsertJobScheduler("defaults", { pattern: yearly });
    await bull.upsertJobScheduler("offset", { every, offset: 1234 });
    const template = {
      name: odd,
      data: JSON.parse('{"__proto__":{"a":1}}'),
      opts: { attempts: 4, priority: 3, removeOnFail: { age: 60 } },
    };
    await bull.upsertJobScheduler(
      odd,
      { pattern: yearly, tz: "Asia/Tokyo", startDate: 1e12 },
      template,
    );
    if (version === 5) {
      await bull.add("invoices", { plan: 1 }, { repeat: { every } });
      await bull.add("invoices", { plan: 2 }, { jobId: "two", repeat: { pattern: yearly } });
      await bull.add("keyed", {}, { repeat: { pattern: yearly, key: "own" } });
      // BullMQ keeps using a key that an early release has created.
      await s.redis.zadd(bull.toKey("repeat"), 0, `early::::${yearly}`);
      await s.redis.hset(bull.toKey(`repeat:early::::${yearly}`), "name", "early");
      await bull.add("early", { id: 7 }, { repeat: { pattern: yearly } });
    }
    const expected = await runsInBullMq(bull);
    await bull.setGlobalConcurrency(1);
    await bull.setGlobalRateLimit(2, hourMs);
    const opts = {
      attempts: 4,
      backoff: 8 * hourMs,
      traceparent: `00-${"1".repeat(32)}-${"2".repeat(16)}-01`,
    };
    await bull.addBulk(Array.from({ length: 300 }, (_, data) => ({ name: "call", data, opts })));

    const source = script.replaceAll('"mail"', JSON.stringify(bull.name));
    const move = () =>
      s.runOnNode(version, bull.name, { source: source.replace("dryRun: true,", "") });
    const counts = `moved ${300 + expected.length / 3}, left 0`;
    const started = [];
    const handler = ({ data }) => Promise.reject(new Error(`call ${started.push(data)} fails`));
    const boat = closing(await connect(s.target));
    const scope = { queue: boat.queue(queue.name), handler };
    captureWarnings();
    let printed = [];
    const steps = {
      async "Run the preview"() {
        printed = (await s.runOnNode(version, bull.name, { source })).split(/^\/\/ \w+$/m);
        for (const text of [
          counts.replace("moved", "would move"),
          "`defaults: { attempts: 1 }`",
          "fits: true",
          "`limiter`",
          "without `tz`",
          "twice the limit",
          "its retries",
        ])
          expect(printed[0]).toContain(text);
      },
      'Deploy the "before" calls,': () => run(printed[1], scope),
      "Call `moveQueue`": async () => expect(await move()).toContain(counts),
      async 'Deploy the "after" calls'() {
        const stored = async () =>
          (await s.boat.list({ prefix: `queue/${queue.name}/:repeat/` })).map(
            ({ revision }) => revision,
          );
        const before = await stored();
        expect(printed[2].trim().split("\n").length).toBe(before.length);
        await run(printed[2], scope);
        expect(await stored()).toEqual(before);
      },
      "Call `moveQueue` again,": async () => expect(await move()).toContain("moved 0, left 0"),
    };
    for (const [, title] of guide.matchAll(/^\d\. \*\*(.*?)\*\*/gm)) await steps[title]();

    await until("two jobs have failed", async () => (await queue.counts()).delayed === 2);
    const limits = { running: 1, rate: { jobs: 2, windowMs: hourMs } };
    expect(await queue.summary()).toMatchObject({ waiting: 298, blockedBy: "rate", limits });
    expect(started).toEqual([0, 1]);
    const [{ times, errors }] = await queue.list({ state: "delayed" });
    expect(Math.round((times.runAt - errors[0].at) / hourMs)).toBe(8);
    const schedules = await queue.schedules();
    expect(runsOf(schedules)).toEqual(expected);
    expect(new Set(schedules.map(({ overlap }) => overlap))).toEqual(new Set(["wait"]));
    expect(await bull.getJobSchedulers()).toEqual([]);
  });

  test("a preview without other options agrees with the move, and its calls keep the next runs", async () => {
    const queues = newQueues({ defaultJobOptions: { attempts: 2, backoff: 700 } });
    const { bull, queue } = queues;
    await bull.add("running", 0, { backoff: 5 });
    await startJob(queues);
    await bull.add("a", 0, { jobId: "duplicate" });
    await queue.add(0, { id: "duplicate", name: "a" });
    await bull.add("unique", 0, { deduplication: { id: "d" }, backoff: 6 });
    await s.redis.del(bull.toKey((await bull.add("evicted", 0)).id));
    await bull.upsertJobScheduler("immediate", { pattern: yearly, immediately: true });
    await bull.upsertJobScheduler("limited", { every, limit: 2 });
    await bull.upsertJobScheduler("n".repeat(300), { every }, { name: "long" });
    await bull.pause();

    const { moved, dry } = await previewAndMove(queues);
    expect(moved).toBe(2);
    for (const text of [
      "will be paused",
      "`defaults: { attempts: 2 }`",
      "dropped as a duplicate",
      "sees only the backoffs",
    ])
      expect(dry.notes).toContainEqual(containing(text));
    const schedules = await queue.schedules();
    expect(schedules.map(({ overlap }) => overlap)).toEqual(["wait", "wait"]);
    await run(dry.preview.afterMove.join(""), { queue });
    expect(await queue.schedules()).toEqual(schedules);
    const work = (_, { backoffFor }) =>
      ["running", "unique", "other"].map((name) => backoffFor({ name }));
    expect(
      await run(`return ${dry.preview.beforeMove}`, { queue: { work }, handler: null }),
    ).toEqual([5, 6, 700]);
  });

  test("a preview counts the TTLs of a failed job, but not a job that completes meanwhile", async () => {
    const queues = newQueues();
    const { bull, queue } = queues;
    await bull.add("a", 0, { removeOnFail: { age: 3600 } });
    await (await startJob(queues)).moveToFailed(new Error("down"), "token");
    await bull.add("a", 0);
    const complete = async (at) =>
      at === "after list 1" && (await startJob(queues)).moveToCompleted(null, "token", false);
    const dry = await moveQueue(await withHook(bull, complete), queue, { dryRun: true });

    await queues.move();
    const entries = await s.boat.list({ prefix: `queue/${queue.name}/` });
    // These are the charges for a key and its TTL in docs/reference/limits.md.
    const bytes = entries
      .filter(({ expiresAt }) => expiresAt !== undefined)
      .reduce((sum, entry) => sum + entry.key.length + entry.bytes.length + 72 + 80, 0);
    expect(dry).toMatchObject({ moved: 1, left: [], preview: { bytes } });
  });

  test("a move copies the global limits before the first job, and only once", async () => {
    const { bull, queue, move } = newQueues();
    await bull.add("a", 0);
    await bull.setGlobalConcurrency(3);
    await bull.setGlobalRateLimit(2, hourMs);
    await queue.setLimits({ runningPerGroup: 2 });
    let limits = null;
    const look = async (at) => {
      if (at === "before claim 1") limits = await queue.limits();
    };
    await moveQueue(await withHook(bull, look), queue);
    expect(limits).toEqual({ running: 3, runningPerGroup: 2, rate: { jobs: 2, windowMs: hourMs } });

    await queue.setLimits({ running: 9, rate: null });
    await move();
    expect(await queue.limits()).toEqual({ running: 9, runningPerGroup: 2 });
  });

  test("a move changes nothing while the new queue has a higher limit", async () => {
    const queues = newQueues();
    const { bull, queue, move } = queues;
    await bull.add("a", 0);
    await bull.pause();
    await bull.setGlobalConcurrency(3);
    await bull.setGlobalRateLimit(2, hourMs);
    await queue.setLimits({ running: 4 });
    const before = await contentsOf(bull);
    expect((await move({ dryRun: true })).notes[0]).toContain("Pass `running: 3`");
    expect((await errorOf(move())).message).toContain("Pass `running: 3`");
    expect(await contentsOf(bull)).toEqual(before);
    await queue.setLimits({ running: 3 });
    expect((await previewAndMove(queues)).moved).toBe(1);
  });

  test("a worker's active limiter stops a move until the new queue has a rate", async () => {
    const { bull, queue, move, startWorker } = newQueues();
    await bull.addBulk([0, 1].map((data) => ({ name: "a", data, opts: { backoff: 5 } })));
    const limiter = { max: 1, duration: hourMs };
    await startWorker(null, { limiter }).getNextJob("token", { block: false });
    const before = await contentsOf(bull);
    expect((await move({ dryRun: true })).preview.needsRate).toBe(true);
    const { message } = await errorOf(move());
    expect(message).toContain("`limiter` is active");
    expect(await contentsOf(bull)).toEqual(before);
    await run(`await ${/`(queue\.setLimits.*?)`/.exec(message)[1]}`, { queue, ...limiter });
    expect((await move()).moved).toBe(1);
  });

  test("a failed call gives its notes, and so do the preview and the call that follow it", async () => {
    const queues = newQueues();
    const { bull, queue } = queues;
    const job = { name: "a", data: 0, opts: { attempts: 2, backoff: 700 } };
    await bull.addBulk(Array.from({ length: 400 }, () => job));
    const secret = await s.boat.createKey(queue.name, {
      write: `${queue.name}/`,
      quotaBytes: 100_000,
    });
    const limited = closing(
      await connect({ nodes: s.target.nodes, secret, timeoutMs: 60_000 }),
    ).queue(queue.name);
    const dry = await moveQueue(bull, limited, { dryRun: true });
    expect(dry.preview.fits).toBeNull();
    expect(dry.notes).toContainEqual(containing("named key has a smaller quota"));

    const error = await errorOf(moveQueue(bull, limited));
    const { moved, notes } = await previewAndMove(queues);
    for (const text of [error.message, error.stack, error.notes[0], notes[0]]) {
      expect(text).toContain("(job) => 700");
      expect(text).not.toMatch(/delete|cancel/);
    }
    expect([error.code, moved]).toEqual(["store-full", 200]);
    const { usedBytes } = (await s.boat.namedKeys()).find(({ name }) => name === queue.name);
    expect(dry.preview.bytes / usedBytes).toBeCloseTo(1, 2);

    await bull.addBulk([job]);
    await queues.moveUntil("before release 1");
    expect((await previewAndMove(queues)).moved).toBe(0);
  });

  test("a scheduler that is edited between two calls stays, until its step applies the edit", async () => {
    const queues = newQueues();
    const { bull, queue, move } = queues;
    const cron = { pattern: yearly, tz: "UTC" };
    const edits = {
      data: [cron, { data: { to: "new" } }],
      name: [cron, { name: "new" }],
      offset: [{ every, offset: 2000 }],
      options: [cron, { opts: { attempts: 5 } }],
      time: [{ ...cron, pattern: "0 4 1 6 *" }],
      zone: [{ ...cron, tz: "Asia/Tokyo" }],
    };
    for (const id of Object.keys(edits))
      await bull.upsertJobScheduler(id, id === "offset" ? { every, offset: 1000 } : cron);
    await bull.upsertJobScheduler("unchanged", { every });
    await startJob(queues).then((job) => job.moveToCompleted(null, "token", false));
    await move();
    await queue.repeat("unchanged", "ours", { everyMs: every });
    await bull.upsertJobScheduler("unchanged", { every });
    for (const [id, edit] of Object.entries(edits)) await bull.upsertJobScheduler(id, ...edit);

    const { left, notes } = await previewAndMove(queues);
    const edited = left.filter(({ reason }) => reason.includes("saved again"));
    expect(edited.map(({ id }) => id).sort()).toEqual(Object.keys(edits));
    expect(notes).toContainEqual(expect.stringMatching(/although it differs.* 1 \("unchanged"\)/));
    for (const entry of edited) await follow(entry, bull, queue);
    expect(await move({ overlap: "wait" })).toMatchObject({ moved: 6, left: [] });
    expect((await queue.schedules())[0].data).toEqual({ to: "new" });

    // Release 0.6.0 did not record what it had moved.
    await s.redis.del(bull.toKey("move:digests"));
    await s.redis.hdel(bull.toKey("move:state"), "hasDigests");
    await bull.upsertJobScheduler("data", cron);
    await bull.upsertJobScheduler("name", ...edits.name);
    expect((await move()).left).toMatchObject([{ id: "data" }, { kind: "job" }]);
  });

  test("the guide's functions edit and delete schedules before, during and after the move", async () => {
    const { bull, queue, move } = newQueues();
    const { saveDigest, deleteDigest } = await run(
      `${editing}; return { saveDigest, deleteDigest }`,
      { bullQueue: bull, queue },
    );
    const times = ["start", "before claim 1", "after claim 1", "end"];
    // This ID looks like the key of an old-style repeatable job.
    const untouched = "0123456789abcdef".repeat(2);
    const ids = [untouched, ...times.flatMap((time) => [`edit ${time}`, `delete ${time}`])];
    for (const id of ids.filter((one) => one !== "delete after claim 1"))
      await bull.upsertJobScheduler(id, { pattern: yearly }, { name: "digest", data: "old" });
    const change = async (time) => {
      if (!times.includes(time)) return;
      await saveDigest(`edit ${time}`, "new", { cron: yearly, timeZone: "UTC" });
      await deleteDigest(`delete ${time}`);
    };
    await change("start");
    await moveQueue(await withHook(bull, change), queue, { repeatables: true, overlap: "wait" });
    await change("end");
    expect(await move()).toMatchObject({ moved: 0, left: [] });
    expect((await queue.schedules()).map(({ name, data }) => [name, data])).toEqual([
      [untouched, "old"],
      ...times.toSorted().map((time) => [`edit ${time}`, "new"]),
    ]);
  });

  test("`stalled` moves a running job only if it has no lock when it is claimed", async () => {
    const queues = newQueues();
    const { bull, queue, move } = queues;
    const lockOf = (id) => bull.toKey(`${id}:lock`);
    for (const jobId of ["first", "second", "locked", "unique"]) {
      await bull.add("a", 0, { jobId, ...(jobId === "unique" && { deduplication: { id: "d" } }) });
      await startJob(queues);
    }
    expect((await move()).notes).toEqual([]);
    await s.redis.del(["first", "second", "unique"].map(lockOf));
    expect(await move()).toMatchObject({ moved: 0, notes: [containing("`stalled: true`")] });
    // Imitate a worker that died before it added the schedule's next job.
    const scheduled = await bull.upsertJobScheduler("s", { every });
    await s.redis.rpoplpush(bull.toKey("wait"), bull.toKey("active"));
    await s.redis.hset(bull.toKey(scheduled.id), "processedOn", 1, "stalledCounter", 1);
    await bull.add("a", 0, { jobId: "waiting" });

    const { left, notes } = await previewAndMove(queues, { stalled: true });
    expect(left).toMatchObject([
      { id: "unique", step: containing("start a BullMQ worker") },
      { id: "locked", step: containing("when its lock has expired") },
    ]);
    expect(notes).toContainEqual(containing("starts again from the beginning. Affected: 3"));
    const runs = [];
    closing(await queue.work(({ id, attempt }) => void runs.push([id, attempt])));
    await until("the jobs have run", () => runs.length === 4);
    expect(runs).toEqual(["first", "second", "waiting", scheduled.id].map((id) => [id, 1]));

    await s.redis.del(lockOf("locked"));
    const lockAgain = (at) => at === "before claim 1" && s.redis.set(lockOf("locked"), "token");
    const result = await moveQueue(await withHook(bull, lockAgain), queue, { stalled: true });
    expect([result.moved, reasonsIn(result).locked]).toEqual([0, "it is running"]);
  });

  test("the step for a start date, an end date or a limit has the call and what it lacks", async () => {
    const queues = newQueues();
    const { bull, queue } = queues;
    const date = "2200-01-01T00:00:00.000Z";
    const cron = { pattern: yearly, tz: "Asia/Tokyo" };
    const add = (id, timing) => bull.upsertJobScheduler(id, timing, { name: "promo", data: id });
    for (const [id, limit] of Object.entries({ spent: 1, ran: 5 })) {
      await add(id, { every, limit });
      await (await startJob(queues)).moveToCompleted(null, "token", false);
    }
    await add("due", { every, limit: 2 });
    await add("both", { ...cron, limit: 3, endDate: date });
    await add("cron", { ...cron, startDate: date });
    await add("hourly", { every: hourMs, startDate: date });
    const expected = [
      'remove it with: await bullQueue.removeJobScheduler("spent")',
      '("ran")` after 4 runs',
      '("due")` after 1 run)',
      `("both")\` at ${date} or after 3 runs`,
      `until ${date}`,
      "until 2199-12-31T23:00:0",
    ];
    if (version === 5) {
      await bull.add("promo", "old", { repeat: { ...cron, endDate: new Date(date) } });
      expected.push(`at ${date}): await bullQueue.removeRepeatableByKey`);
    }
    const { left } = await previewAndMove(queues, { repeatables: true, overlap: "wait" });
    const entries = left.filter(({ kind }) => kind === "schedule");
    for (const text of expected) expect(entries.map(({ step }) => step).join("\n")).toContain(text);
    for (const entry of entries) await follow(entry, bull, queue);
    // The run that was already due moves as an ordinary job.
    expect(await queues.move()).toMatchObject({ moved: 1, left: [] });
    const schedules = await queue.schedules();
    expect(schedules.length).toBe(expected.length - 1);
    expect(schedules[0]).toMatchObject({
      jobName: "promo",
      data: "both",
      cron: yearly,
      timeZone: cron.tz,
      overlap: "wait",
    });
  });

  if (version === 5) {
    test("the notes give the new name of every repeatable job that was not replaced first", async () => {
      const queues = newQueues();
      const { bull, queue } = queues;
      const repeat = { pattern: yearly, tz: "UTC" };
      for (let user = 0; user <= 60; user++)
        await bull.add("digest", user, { repeat: { ...repeat }, jobId: `user${user}` });
      const saveDigest = await run(`${editing}; return saveDigest`, { bullQueue: bull, queue });
      await bull.removeRepeatable("digest", repeat, "user7");
      await saveDigest("user7", 7, { cron: yearly, timeZone: "UTC" });

      const { moved, left, notes } = await previewAndMove(queues, { repeatables: true });
      const schedules = await queue.schedules();
      expect([moved, left, schedules.pop().name]).toEqual([60, [], "user7"]);
      for (const { name, data } of schedules)
        expect(notes.find((note) => note.includes(`"jobId":"user${data}"`))).toContain(name);
    });

    test.each([false, true])(
      "a repeatable job ends with one schedule, whoever writes its call (`repeatables: %p`)",
      async (repeatables) => {
        const queues = newQueues();
        const { bull, queue, move } = queues;
        const repeat = { pattern: yearly, tz: "UTC" };
        await bull.add("ran", 1, { jobId: "x", repeat: { every, immediately: true } });
        await (await startJob(queues)).moveToCompleted(null, "token", false);
        await bull.add("invoices", 1, { repeat });
        await bull.add("invoices", 2, { repeat, jobId: "other-data" });
        await bull.add("invoices", 1, { repeat: { ...repeat, tz: "Asia/Tokyo" } });
        await bull.add("invoices", 1, { repeat: { ...repeat, key: "own" } });
        await bull.add("other", 1, { repeat });
        await queue.repeat("by-hand", 1, { name: "invoices", cron: yearly });

        const { moved, dry } = await previewAndMove(queues, { repeatables });
        expect([moved, dry.preview.afterMove.length]).toEqual([repeatables ? 5 : 0, 5]);
        expect(dry.notes.join().includes("`repeatables: true`")).toBe(!repeatables);
        await run(dry.preview.afterMove.join(""), { queue });
        await bull.add("other", 1, { repeat, jobId: "second" });
        for (const entry of (await move({ repeatables })).left)
          if (entry.kind === "schedule") await follow(entry, bull, queue);
        expect((await move()).left).toEqual([]);
        const names = (await queue.schedules()).map(({ name }) => name.replace(/\/\w{8}$/, "/"));
        expect(names).toEqual([
          "by-hand",
          "invoices/",
          "invoices/",
          "other/",
          "other/",
          "own",
          "ran/",
        ]);
      },
    );

    test("a repeatable job stays while a live worker is about to add its next run", async () => {
      const { bull, move } = newQueues();
      const { id } = await bull.add("a", 0, { repeat: { every, immediately: true } });
      await s.redis.rpoplpush(bull.toKey("wait"), bull.toKey("active"));
      await s.redis.hset(bull.toKey(id), "processedOn", 1);
      await s.redis.set(bull.toKey(`${id}:lock`), "token");
      const options = { repeatables: true, stalled: true };
      expect((await move(options)).moved).toBe(0);
      await s.redis.del(bull.toKey(`${id}:lock`));
      expect(await move(options)).toMatchObject({ moved: 2, left: [] });
    });
  }

  if (version === 6)
    test("the preview says whether the backlog fits into an embedded node", async () => {
      const { bull } = newQueues();
      const data = temporaryFolder();
      const boat = await open({ data, memoryBytes: 128 << 20, timeoutMs: 60_000 });
      onTestFinished(async () => {
        await boat.dispose();
        rmSync(data, { recursive: true, force: true });
      });
      captureWarnings();
      const queue = boat.queue("mail");
      // Leave space for about three large jobs.
      const large = "x".repeat(500_000);
      const fill = (at) => boat.put(`${at}`, large).then(() => fill(at + 1));
      expect((await errorOf(fill(0))).code).toBe("store-full");
      for (const key of ["0", "1", "2"]) await boat.delete(key);
      async function addAndPreview() {
        await bull.addBulk(Array(2).fill({ name: "a", data: large }));
        return await moveQueue(bull, queue, { dryRun: true });
      }
      expect((await addAndPreview()).preview.fits).toBe(true);
      await moveQueue(bull, queue);
      const { preview, notes } = await addAndPreview();
      expect([preview.fits, notes.at(-1)]).toEqual([false, containing("more memory")]);
      const { code, message } = await errorOf(moveQueue(bull, queue));
      expect([code, message]).toEqual(["store-full", expect.not.stringMatching(/delete|cancel/)]);
    });
});

function captureWarnings() {
  const warnings = [];
  const spy = spyOn(process, "emitWarning").mockImplementation((text) => void warnings.push(text));
  onTestFinished(() => spy.mockRestore());
  return warnings;
}
