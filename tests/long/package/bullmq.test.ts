/**
 * Tests `moveQueue` against real BullMQ 5 and 6 on Valkey.
 *
 * `BULLMQ_TEST_JOBS=50000` runs the test of a busy system at full size.
 */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { moveQueue } from "../../../src/adapters/bullmq.ts";
import { connect } from "../../../src/index.ts";
import { lacksProgram } from "../../support/harness/skip.ts";
import {
  AsyncFunction,
  closing,
  containing,
  errorOf,
  hourMs,
  jobCount,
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
const silent = { onError: () => undefined };

describe.skipIf(isSkipped).each(versions)(
  "BullMQ %d",
  (version, { Queue, Worker, FlowProducer }) => {
    const newQueues = queuesOf(s, { Queue, Worker });

    test("jobs with generated options run as they do in BullMQ", async () => {
      const retention = fc.constantFrom(
        ...[true, false, 0, 1000, -1, { count: 0 }, { count: 1000 }, {}],
        ...[
          { age: 3600 },
          { age: "3600" },
          { age: 3600, count: 1000, limit: 5 },
          { age: 9, count: 0 },
        ],
      );
      const options = fc.record(
        {
          jobId: fc.constant(true),
          priority: fc.constantFrom(0, 1, 2, 2 ** 21 - 1),
          attempts: fc.constantFrom(0, 1, 2, 3, 2.5, "3"),
          backoff: fc.constantFrom(
            1,
            { type: "fixed" },
            { type: "exponential", delay: 1, jitter: 0.5 },
          ),
          lifo: fc.boolean(),
          removeOnComplete: retention,
          removeOnFail: retention,
          keepLogs: fc.constant(3),
          stackTraceLimit: fc.constantFrom(0, 1),
          sizeLimit: fc.constant(100_000),
          timestamp: fc.constant(Date.UTC(2020, 0)),
          failParentOnFailure: fc.constant(true),
          telemetry: fc.constant({ metadata: "{}", omitContext: true }),
        },
        { requiredKeys: [] },
      );
      const anyJob = fc.record({
        name: fc.constantFrom("send", "ü/:", "__default__"),
        data: fc.record({ failures: fc.nat(3), value: fc.jsonValue({ maxDepth: 2 }) }),
        opts: options,
      });
      const seed = Number(process.env["PROPERTY_SEED"] ?? 1);
      const jobs = (await fc.sample(anyJob, { seed, numRuns: 60 })).map((job, at) => ({
        ...job,
        opts: {
          timestamp: Date.UTC(2024, 0) + at,
          ...job.opts,
          jobId: job.opts.jobId && `own-${at}`,
        },
      }));
      const [control, subject] = [newQueues(), newQueues()];
      const ids = (await control.bull.addBulk(jobs)).map(({ id }) => id);
      await subject.bull.addBulk(jobs);
      expect(await subject.move()).toMatchObject({ moved: jobs.length, left: [] });

      const runs = { bullmq: new Map(), boat: new Map() };
      const run = (system, { id, name, data }, attempt, addedAt) => {
        runs[system].set(id, [...(runs[system].get(id) ?? []), { name, data, attempt, addedAt }]);
        if (attempt <= data.failures) throw new Error("down");
      };
      control.startWorker(async (job) => run("bullmq", job, job.attemptsMade + 1, job.timestamp));
      const handler = (job) => run("boat", job, job.attempt, job.addedAt);
      closing(await subject.queue.work(handler, { backoffMs: 0, prefetch: 0, ...silent }));
      await until("all jobs have ended", async () => {
        const { waiting, delayed, running } = await subject.queue.counts();
        const unfinished = ["waiting", "prioritized", "delayed", "active"];
        return (
          waiting + delayed + running + (await control.bull.getJobCountByTypes(...unfinished)) === 0
        );
      });
      // The maps are in the order of the jobs' first runs.
      expect([...runs.boat]).toEqual([...runs.bullmq]);
      const states = await Promise.all(ids.map((id) => control.bull.getJobState(id)));
      const stateOf = async (id) => (await subject.queue.get(id))?.state ?? "unknown";
      await until("the same jobs are kept", async () =>
        Bun.deepEquals(await Promise.all(ids.map(stateOf)), states),
      );
      expect(new Set(states)).toEqual(new Set(["completed", "failed", "unknown"]));
    });

    test("jobs keep their history, due time and retention, and the notes explain the rest", async () => {
      const { bull, queue, move, failUntil } = newQueues({ prefix: "{shop}" });
      await bull.add("a", 0, { jobId: "broken", removeOnFail: { age: 3600 }, attempts: 2 });
      await bull.add("a", 0, { jobId: "duplicate", deduplication: { id: "d" } });
      await bull.add("a", 0, { jobId: "retried", attempts: 9, backoff: { type: "custom" } });
      const settings = { backoffStrategy: (made) => (made < 7 ? 1 : hourMs) };
      const hasRetried = async () => (await bull.getJob("retried")).attemptsMade === 7;
      await failUntil(hasRetried, undefined, { settings });
      await bull.add("a", 0, { jobId: "string" });
      await failUntil(async () => (await bull.getFailedCount()) === 3, "a thrown string");
      const backoff = { type: "exponential", delay: 500 };
      const later = await bull.add("b", 0, {
        delay: hourMs,
        attempts: 2,
        backoff,
        removeOnFail: 5,
      });
      await later.changeDelay(2 * hourMs);
      const urgent = await bull.add("c", 0, {
        priority: 7,
        removeOnComplete: { count: 9, age: 60 },
      });
      await urgent.changePriority({ priority: 3 });
      const large = { name: "large", data: "x".repeat(900_000) };
      await bull.addBulk([large, large, large]);
      await bull.setGlobalConcurrency(4);
      const dueAt = Math.floor((await s.redis.zscore(bull.toKey("delayed"), later.id)) / 4096);
      const { finishedOn } = await bull.getJob("broken");

      const progress = [];
      const { moved, left, notes } = await move({ onProgress: (count) => progress.push(count) });
      expect([moved, left, progress.at(-1)]).toEqual([9, [], 9]);
      expect(notes.toSorted()).toEqual([
        containing("BullMQ accepts the `jobId` of a moved job again"),
        `BullMQ's global limits are copied: {"running":4}.`,
        'Without `removeOnComplete`, completed jobs are now kept for five minutes at most. Affected: 8 ("large", "a", "b").',
        containing('case "b": return 500 * 2 ** (job.attempt - 1);'),
        containing(
          "pass `keepCompletedCount: 9` to `work`. For its age, producers need `keepIdMs: 60000`",
        ),
        containing(
          "`keepFailedCount: 5` to `work`. Otherwise, failed jobs are kept for the worker's",
        ),
      ]);
      expect((await queue.get(later.id)).times).toEqual({ addedAt: later.timestamp, runAt: dueAt });
      expect(await queue.get(urgent.id)).toMatchObject({
        state: "waiting",
        name: "c",
        priority: 3,
      });
      expect(await queue.get("broken")).toMatchObject({
        state: "failed",
        attempts: 2,
        times: { finishedAt: finishedOn },
        errors: [
          { attempt: 2, message: "the receiver is down", stack: containing("bullmq.test.ts") },
        ],
      });
      const { expiresAt } = await s.boat.get(`queue/${queue.name}/:failed/broken`);
      expect(Math.abs(expiresAt - finishedOn - hourMs)).toBeLessThan(30_000);
      expect((await queue.failed()).map(({ id }) => id)).toEqual(["broken", "duplicate", "string"]);

      await queue.cancel({ state: "waiting" });
      await queue.reschedule("retried", { delayMs: 0 });
      closing(
        await queue.work(() => Promise.reject(new Error()), { backoffMs: 20_000, ...silent }),
      );
      await until("the eighth attempt", async () => (await queue.get("retried")).attempts === 8);
      const { times, errors } = await queue.get("retried");
      expect(Math.round((times.runAt - errors[1].at) / 80_000) * 80).toBe(2560);
    });

    test("what is not understood stays untouched and is named, until its step has been followed", async () => {
      const { bull, queue, move, failUntil, startWorker } = newQueues();
      await bull.add("a", 0, { jobId: "broken", timeout: 5 });
      await failUntil(async () => (await bull.getFailedCount()) === 1);
      await bull.add("a", 0, { jobId: "running" });
      const { promise: released, resolve: release } = Promise.withResolvers();
      startWorker(() => released);
      await until("the job runs", async () => (await bull.getActiveCount()) === 1);
      const clash = await bull.add("a", 0);
      await queue.add(0, { id: clash.id, name: "a" });
      await bull.add("a", "x".repeat(1_000_001), { jobId: "huge" });
      await bull.add("n".repeat(257), 0, { jobId: "long" });
      await bull.add("a", 0, { jobId: "unique", deduplication: { id: "d" } });
      await bull.add("a", 0, { jobId: "negative", priority: -1 });
      await bull.add("a", 0, { jobId: "retention", removeOnFail: { days: 3 } });
      await bull.add("a", 0, { jobId: "field" });
      await s.redis.hset(bull.toKey("field"), "gid", "tenant");
      await bull.add("a", 0, { jobId: "evicted" });
      await s.redis.del(bull.toKey("evicted"));
      const node = (jobId, children = []) => ({
        name: "a",
        queueName: bull.name,
        opts: { jobId },
        children,
      });
      await closing(new FlowProducer({ connection: s.connection })).add(
        node("parent", [node("child")]),
      );

      const jobsInRedis = () =>
        Promise.all(["huge", "parent", "broken"].map((id) => s.redis.hgetall(bull.toKey(id))));
      const before = await jobsInRedis();
      const result = await move();
      expect([result.moved, await jobsInRedis()]).toEqual([0, before]);
      expect(reasonsIn(result)).toEqual({
        [clash.id]: "a waiting job in rusty-boat has its ID",
        child: "it is part of a flow",
        broken: "it has the unknown option `timeout: 5`",
        evicted: "its data is missing",
        field: "it has the unknown field `gid`",
        huge: containing("`data` must be at most 1000000 bytes"),
        long: containing("`name` must be at most 256 bytes"),
        negative: "it has the unknown option `priority: -1`",
        parent: "it is part of a flow",
        retention: "it has the unknown option `removeOnFail.days: 3`",
        running: "it is running",
        unique: "it uses deduplication",
      });
      const { step } = result.left.find(({ id }) => id === "broken");
      await AsyncFunction("bullQueue", step.slice(step.indexOf("await")))(bull);
      release();
      await until("nothing is left", async () => (await move()).left.length === 0);
    });

    test("one note has a `backoffFor` for the jobs and schedules of all names", async () => {
      const { bull, move } = newQueues();
      const add = (name, backoff) => bull.add(name, 0, { attempts: 3, backoff });
      const backoffNote = async () => {
        const notes = (await move()).notes.filter((note) => note.includes("backoffFor"));
        expect(notes.length).toBe(1);
        return notes[0];
      };
      await Promise.all([add("a", 700), add("b", 700), bull.add("once", 0)]);
      expect(await backoffNote()).toEndWith("`backoffFor: (job) => 700` to `work`.");

      for (const backoff of [1, 700, 700, 2]) await add("mixed", backoff);
      await add('"fixed"', 700);
      await add("", 5);
      await add("none", undefined);
      await add("custom", { type: "slow" });
      await add("jitter", { type: "fixed", delay: 1000, jitter: 0.5 });
      const opts = { attempts: 3, backoff: { type: "exponential", delay: 500 } };
      await bull.upsertJobScheduler("s", { pattern: yearly }, { name: "report", opts });
      const note = await backoffNote();
      expect(note).toEndWith('most common one: "mixed".');
      const [, source] = /`backoffFor: (.*)` to `work`/.exec(note);
      const strategy = (attempt, type, error, job) => `${attempt} ${type} ${error} ${job.name}`;
      const backoffFor = Function(
        "backoffStrategy",
        "Math",
        `return ${source}`,
      )(strategy, {
        random: () => 0.5,
      });
      const names = ["mixed", '"fixed"', undefined, "none", "custom", "jitter", "report", "other"];
      const delays = [700, 700, 5, 0, "3 slow down custom", 750, 2000, undefined];
      expect(names.map((name) => backoffFor({ name, attempt: 3 }, "down"))).toEqual(delays);

      await Promise.all(Array.from({ length: 101 }, (_, at) => add(`name-${at}`, at)));
      expect(await backoffNote()).toEndWith("Only the first 100 job names are listed.");
    });

    test("if a failed job in rusty-boat has a job's ID, both steps work", async () => {
      const { bull, queue, move, startWorker } = newQueues();
      for (const id of ["finished", "replaced"]) {
        await queue.add("old", { id, failedWith: { message: "down" } });
        await bull.add("a", "new", { jobId: id });
      }
      const { left } = await move();
      const reason = "a failed job in rusty-boat has its ID";
      expect(reasonsIn({ left })).toEqual({ finished: reason, replaced: reason });
      const { step } = left.find(({ id }) => id === "replaced");
      expect(step).toStartWith("let the BullMQ workers finish it; or, ");
      await AsyncFunction("queue", step.slice(step.indexOf("await")))(queue);
      expect(await move()).toMatchObject({ moved: 1, left: [{ id: "finished" }] });
      expect(await queue.get("replaced")).toMatchObject({ state: "waiting", data: "new" });

      startWorker(async () => undefined);
      await until("nothing is left", async () => (await move()).left.length === 0);
      expect(await bull.getJobState("finished")).toBe("completed");
    });

    test("a paused queue is moved, and is paused only once", async () => {
      const { bull, queue, move } = newQueues();
      await bull.addBulk(
        [1, 2, 3].map((data) => ({ name: "send", data, opts: { removeOnComplete: true } })),
      );
      await bull.pause();
      expect(await move()).toEqual({ moved: 3, left: [], notes: [containing("queue.resume()")] });
      expect(await queue.summary()).toMatchObject({ waiting: 3, isPaused: true });
      await queue.resume();
      await bull.add("send", 4, { deduplication: { id: "d" } });
      expect(await move()).toMatchObject({ moved: 0, left: [{ id: "4" }], notes: [] });
      expect((await queue.summary()).isPaused).toBe(false);
    });

    test("a wrong queue, version or argument is an error that changes nothing", async () => {
      const { bull, queue, move } = newQueues();
      await closing(new Queue(bull.name, { connection: s.connection, prefix: "shop" })).add("a", 0);
      const ofVersion = (text) => Object.create(bull, { metaValues: { value: { version: text } } });
      const calls = {
        [`has never had a job or schedule under "bull:${bull.name}:"`]: () => move(),
        "bullmq 4.18.2 is not supported": () => moveQueue(ofVersion("bullmq:4.18.2"), queue),
        "bullmq-pro 6.1.0 is not supported": () => moveQueue(ofVersion("bullmq-pro:6.1.0"), queue),
        "this version of BullMQ is not supported": () => moveQueue(ofVersion(undefined), queue),
        "must be a `Queue` of BullMQ": () => moveQueue(queue, bull),
        "must be the result of `boat.queue(name)`": () => moveQueue(bull, bull),
        "`wrap` is unknown": () => move({ wrap: true }),
        '`overlap` must be "allow", "skip" or "wait"': () => move({ overlap: "no" }),
        "`wrapData` must be a boolean": () => move({ wrapData: "no" }),
      };
      for (const [text, call] of Object.entries(calls))
        expect(await errorOf(call())).toMatchObject({
          code: "invalid-argument",
          message: containing(text),
        });
      expect(await s.redis.keys(bull.toKey("move*"))).toEqual([]);
      expect(await s.boat.queues()).not.toContain(queue.name);
    });

    test("a producer's next job with the ID of a moved job runs, unless BullMQ would have dropped it", async () => {
      const { bull, queue, move, moveUntil, startWorker } = newQueues();
      const kinds = {
        true: { removeOnComplete: true },
        count: { removeOnComplete: { count: 0 } },
        one: { removeOnComplete: 1, removeOnFail: false },
        worker: {},
        kept: { removeOnComplete: { age: 3600 }, removeOnFail: false },
      };
      const add = (data) =>
        bull.addBulk(
          Object.entries(kinds).map(([jobId, opts]) => ({
            name: "a",
            data,
            opts: { jobId, ...opts },
          })),
        );
      await add(1);
      await move();
      await add(1);
      expect(await move()).toMatchObject({
        moved: 0,
        left: [],
        notes: expect.arrayContaining([containing("dropped as a duplicate")]),
      });
      await queue.cancel({ all: true });
      await bull.remove("kept");

      await add(2);
      await moveUntil("before release 1");
      const runs = [];
      closing(await queue.work(({ id, data }) => void runs.push(`${id} ${data}`)));
      await until("the moved jobs have run", async () => (await queue.summary()).completed === 3);
      await add(3);
      expect(Object.keys(reasonsIn(await move())).sort()).toEqual(["one", "worker"]);
      startWorker(async ({ id, data }) => void runs.push(`${id} ${data}`), {
        removeOnComplete: { count: 0 },
      });
      const expected = Object.keys(kinds).flatMap((id) =>
        id === "kept" ? `${id} 2` : [`${id} 2`, `${id} 3`],
      );
      await until("the later jobs have run", () => runs.length === expected.length);
      expect(runs.sort()).toEqual(expected.sort());
    });

    test("a job that changes while it is being moved, or whose ID is taken meanwhile, is not lost", async () => {
      const { bull, queue } = newQueues();
      const changed = await bull.add("a", "old");
      await bull.add("a", "held", { jobId: "taken" });
      const hooks = {
        "before claim 1": () => changed.updateData("new"),
        "after claim 1": () => queue.add("other", { id: "taken" }),
      };
      const result = await moveQueue(await withHook(bull, (point) => hooks[point]?.()), queue);
      expect(result).toEqual({
        moved: 2,
        left: [],
        notes: expect.arrayContaining([containing("got a new ID")]),
      });
      expect((await queue.list({ state: "waiting" })).map(({ data }) => data)).toEqual([
        "other",
        "held",
        "new",
      ]);
    });

    test("a move that stalls while another one finishes its batch adds nothing twice", async () => {
      const { bull, queue, move } = newQueues();
      const job = { name: "a", data: 0, opts: { removeOnComplete: true } };
      await bull.addBulk(Array.from({ length: 450 }, () => job));
      let hasOvertaken = false;
      const overtake = async (point) => {
        if (point !== "after claim 1") return;
        const [{ moved }, other] = await Promise.all([move(), move()]);
        hasOvertaken = moved + other.moved === 450;
        // Without their IDs, only the batch's marker can keep the jobs from being added again.
        await queue.cancel({ all: true });
      };
      expect(await moveQueue(await withHook(bull, overtake), queue)).toMatchObject({
        moved: 0,
        left: [],
      });
      expect([hasOvertaken, (await queue.counts()).waiting]).toEqual([true, 0]);
    });

    test("a named key for the queue is enough, and a full quota loses nothing", async () => {
      const { bull, queue } = newQueues();
      await bull.addBulk(Array.from({ length: 300 }, () => ({ name: "a", data: 0 })));
      const moveWith = async (name, rights) => {
        const secret = await s.boat.createKey(`${queue.name}-${name}`, rights);
        const boat = closing(await connect({ nodes: s.target.nodes, secret, timeoutMs: 60_000 }));
        return moveQueue(bull, boat.queue(queue.name));
      };
      const prefix = `queue/${queue.name}/`;
      expect((await errorOf(moveWith("reader", { read: prefix }))).code).toBe("not-permitted");
      expect(await bull.getWaitingCount()).toBe(300);
      expect(await errorOf(moveWith("small", { write: prefix, quotaBytes: 20_000 }))).toMatchObject(
        {
          code: "store-full",
          message: containing("200 jobs or schedules are on hold in Redis"),
        },
      );
      const asInGuide = { write: `${queue.name}/` };
      expect(await moveWith("large", asInGuide)).toMatchObject({ moved: 300, left: [] });
    });

    test("schedulers keep their next run, data and options, or are named", async () => {
      const { bull, queue, move } = newQueues();
      const opts = { attempts: 4, priority: 3, removeOnComplete: false };
      const add = (id, timing, template = undefined) =>
        bull.upsertJobScheduler(id, timing, template);
      await add(
        "yearly",
        { pattern: yearly, tz: "Asia/Tokyo" },
        { name: "report", data: { n: 4 }, opts },
      );
      await add("offset", { every: 24 * hourMs, offset: 1234 });
      await add("a:b:c:d:e", { every: hourMs });
      await add("immediate", { pattern: yearly, immediately: true });
      await add("limited", { pattern: yearly, limit: 3 });
      await add("ending", { every: hourMs, endDate: Date.now() + 9 * hourMs });
      await add("later", { every: hourMs, startDate: Date.now() + 9 * hourMs });
      await add("syntax", { pattern: "0 3 * * 1", nthDayOfWeek: 2 });
      await add("own", { every: hourMs });
      await queue.repeat("own", "ours", { everyMs: 2 * hourMs });
      const nextOf = Object.fromEntries(
        (await bull.getJobSchedulers()).map(({ key, next }) => [key, next]),
      );

      const result = await move();
      const schedules = result.left.filter(({ kind }) => kind === "schedule");
      expect([result.moved, result.left.length, reasonsIn({ left: schedules })]).toEqual([
        4,
        8,
        {
          ending: "it has a limit or an end date",
          later: "its start date is in the future",
          limited: "it has a limit or an end date",
          syntax: "it has the unknown option `repeat.nthDayOfWeek: 2`",
        },
      ]);
      expect(result.notes).toContainEqual(containing("cannot keep its completed jobs forever"));
      expect(result.notes).toContainEqual(containing('kept as it is. Affected: 1 ("own")'));
      const moved = await queue.schedules();
      expect(moved).toMatchObject([
        { name: "a:b:c:d:e", everyMs: hourMs, data: {} },
        { name: "immediate", cron: yearly },
        { name: "offset", everyMs: 24 * hourMs },
        { name: "own", data: "ours" },
        { name: "yearly", jobName: "report", cron: yearly, timeZone: "Asia/Tokyo", data: { n: 4 } },
      ]);
      for (const { name, nextAt } of moved) if (name !== "own") expect(nextAt).toBe(nextOf[name]);
      expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0 });
      const again = {
        name: "report",
        cron: yearly,
        timeZone: "Asia/Tokyo",
        attempts: 4,
        priority: 3,
      };
      expect(await queue.repeat("yearly", { n: 4 }, again)).toEqual({
        changed: false,
        nextAt: nextOf.yearly,
      });
    });

    test("a scheduler whose timing `repeat` would reject keeps its next run", async () => {
      const { bull, queue, move } = newQueues();
      await bull.upsertJobScheduler("fields", { pattern: "3 1 1 *", tz: "UTC" });
      await bull.upsertJobScheduler("step", { pattern: "*/90 3 1 1 *", tz: "UTC" });
      await bull.upsertJobScheduler("zone", { pattern: yearly, tz: "EST" });
      const nextOf = new Map((await bull.getJobSchedulers()).map(({ key, next }) => [key, next]));
      const { preview } = await move({ dryRun: true });

      expect(await move()).toMatchObject({ moved: 3, left: [] });
      const moved = await queue.schedules();
      expect(new Map(moved.map(({ name, nextAt }) => [name, nextAt]))).toEqual(nextOf);
      await AsyncFunction("queue", preview.afterMove.join(""))(queue);
      expect(await queue.schedules()).toEqual(moved);
    });

    test("a scheduler with `utc` keeps the time zone in which BullMQ runs it", async () => {
      useTimeZone("America/New_York");
      const { bull, queue, move } = newQueues();
      await bull.upsertJobScheduler("alone", { pattern: yearly, utc: true });
      await bull.upsertJobScheduler("both", { pattern: yearly, utc: true, tz: "Asia/Tokyo" });

      // A schedule stays in Redis if its next run in our zone differs from BullMQ's.
      expect((await move()).left).toEqual([]);
      expect((await queue.schedules()).map(({ timeZone }) => timeZone)).toEqual(
        version === 5 ? ["UTC", "UTC"] : ["America/New_York", "Asia/Tokyo"],
      );
    });

    test("a schedule neither skips nor gains a run, even if BullMQ has just started one", async () => {
      const { bull, queue, move, startWorker } = newQueues();
      const every = 500_000;
      const timeOf = async (id) =>
        Number((await bull.upsertJobScheduler(id, { every })).id.split(":")[2]);
      const advanced = await timeOf("advanced");
      const worker = startWorker(async () => undefined);
      await until("the first run", async () => (await bull.getCompletedCount()) === 1);
      await worker.close();
      // Imitate a worker that has taken the job, but has not yet added the next one.
      const started = await timeOf("started");
      await s.redis.rpoplpush(bull.toKey("wait"), bull.toKey("active"));
      await s.redis.hset(bull.toKey(`repeat:started:${started}`), "processedOn", started);
      const due = await timeOf("due");

      expect(await move()).toMatchObject({ moved: 3, left: [{ reason: "it is running" }] });
      const runs = [];
      closing(await queue.work(({ id }) => void runs.push(id)));
      await until("the run that was due", () => runs.length > 0);
      expect(runs).toEqual([`due@${new Date(due).toISOString()}`]);
      const nextRuns = (await queue.schedules()).map(({ nextAt }) => nextAt - every);
      expect(nextRuns).toEqual([advanced, due, started]);
    });

    if (version === 5)
      test("old-style repeatable jobs stay, even after a run, and their steps replace them", async () => {
        const { bull, queue, move, startWorker } = newQueues();
        const repeat = { every: 24 * hourMs, immediately: true };
        await bull.add("ran", { customer: 1 }, { repeat });
        await bull.add("keyed", {}, { repeat: { ...repeat, key: "own-key" } });
        const worker = startWorker(async () => undefined);
        await until("the first runs", async () => (await bull.getCompletedCount()) === 2);
        await worker.close();
        const options = { attempts: 4, priority: 3, removeOnComplete: true };
        await bull.add(
          "invoice",
          { customer: 2 },
          { ...options, repeat: { pattern: yearly, tz: "Asia/Tokyo" } },
        );
        await bull.add("invoice", { customer: 3 }, { repeat: { every: 24 * hourMs, limit: 2 } });

        const { moved, left } = await move();
        const schedules = left.filter(({ kind }) => kind === "schedule");
        expect([moved, left.length, schedules.map(({ reason }) => reason).sort()]).toEqual([
          0,
          8,
          [
            ...Array(3).fill("it is an old-style repeatable job"),
            containing("no equivalent of its limit"),
          ],
        ]);
        expect(schedules.map(({ step }) => step).join()).toContain(
          '{"name":"invoice","cron":"0 3 1 6 *","timeZone":"Asia/Tokyo","attempts":4,"priority":3,"keepIdMs":0}',
        );
        for (const { step } of schedules)
          await AsyncFunction("bullQueue", "queue", step)(bull, queue);
        expect((await move()).left).toEqual([]);
        const customers = (await queue.schedules()).map(
          ({ jobName, data }) => `${jobName} ${data.customer}`,
        );
        expect(customers.sort()).toEqual(["invoice 2", "invoice 3", "keyed undefined", "ran 1"]);
      });

    test("a busy system is moved by a process that is killed twice, and every job runs exactly once", async () => {
      const { bull, queue, move, failUntil, startWorker } = newQueues();
      const exponential = { type: "exponential", delay: 20_000 };
      /** The options of the surveyed applications. */
      const kinds = [
        (key) => ({ jobId: key, removeOnComplete: true, removeOnFail: true }),
        () => ({
          attempts: 3,
          backoff: exponential,
          removeOnComplete: { count: 200 },
          removeOnFail: { count: 100 },
        }),
        () => ({
          attempts: 5,
          backoff: exponential,
          removeOnComplete: true,
          removeOnFail: 100_000,
        }),
        () => ({
          attempts: 12,
          backoff: { type: "custom" },
          removeOnComplete: { age: 604_800, count: 30 },
        }),
        (key, n) => ({
          jobId: key,
          priority: 1 + (n % 5),
          removeOnComplete: true,
          removeOnFail: false,
        }),
        (_, n) => ({ delay: n, removeOnComplete: true }),
      ];
      const keys = [];
      async function add(count, optionsOf = (key, n) => kinds[keys.length % kinds.length](key, n)) {
        for (let at = 0; at < count; at += 1000) {
          const jobs = Array.from({ length: Math.min(1000, count - at) }, (_, n) => {
            const key = `job-${keys.length}`;
            keys.push(key);
            return { name: `kind-${n % 3}`, data: { key }, opts: optionsOf(key, n) };
          });
          await bull.addBulk(jobs);
        }
      }
      const tenth = jobCount / 10;
      await add(tenth, () => ({ removeOnComplete: true }));
      await failUntil(async () => (await bull.getFailedCount()) === tenth);
      await add(tenth, () => ({ delay: hourMs, removeOnComplete: true }));
      await add(8 * tenth);
      await add(5, (key) => ({ deduplication: { id: key } }));
      const node = (key, children = []) => ({
        name: "flow",
        queueName: bull.name,
        data: { key },
        children,
      });
      await closing(new FlowProducer({ connection: s.connection })).add(
        node("parent", [node("child")]),
      );
      keys.push("parent", "child");
      await bull.upsertJobScheduler("tick", { pattern: "* * * * * *" }, { name: "tick" });
      if (version === 5) await bull.add("old", {}, { repeat: { pattern: yearly } });

      const runs = new Map();
      const ranIn = { bullmq: 0, boat: 0 };
      const record = (system, key) => {
        runs.set(key, (runs.get(key) ?? 0) + 1);
        ranIn[system] += 1;
      };
      // The BullMQ worker is slow until the move has ended, so that it leaves a backlog to move.
      let pauseMs = 200;
      const handle = async ({ id, data }) => {
        record("bullmq", data.key ?? `tick@${new Date(Number(id.split(":")[2])).toISOString()}`);
        await Bun.sleep(pauseMs);
      };
      startWorker(handle, { concurrency: 2 });
      const worker = closing(
        await queue.work(({ id, data }) => record("boat", data.key ?? id), { concurrency: 50 }),
      );
      let isProducing = true;
      const producing = (async () => {
        for (; isProducing; await Bun.sleep(20)) await add(2);
      })();

      await s.runOnNode(version, bull.name, { killAt: "after claim 2" });
      await s.runOnNode(version, bull.name, { killAt: "before release 2" });
      await until("the committed batch has run", async () => (await queue.counts()).waiting === 0);
      await s.runOnNode(version, bull.name);
      isProducing = false;
      await producing;
      const { left } = await move();
      const expected =
        /^it (is running|is part of a flow|uses deduplication|is an old-style|is the next run)/;
      expect(left.filter(({ reason }) => !expected.test(reason))).toEqual([]);
      for (const { kind, step } of left)
        if (kind === "schedule") await AsyncFunction("bullQueue", "queue", step)(bull, queue);
      pauseMs = 0;
      await until("nothing is left", async () => (await move()).left.length === 0);

      await until("the due jobs have run", async () => (await queue.counts()).delayed === tenth);
      expect((await queue.counts()).failed).toBe(tenth);
      expect(keys.slice(0, 2 * tenth).filter((key) => runs.has(key))).toEqual([]);
      await queue.retry({ all: true });
      for (let at = 0; at < tenth; at += 200) {
        const page = await queue.list({ state: "delayed", limit: 200 });
        await Promise.all(page.map(({ id }) => queue.reschedule(id, { delayMs: 0 })));
      }
      await until("all jobs have run", () => keys.every((key) => runs.has(key)));
      await worker.stop();
      expect([...runs].filter(([, count]) => count !== 1)).toEqual([]);
      expect(Math.min(ranIn.bullmq, ranIn.boat - jobCount / 2)).toBeGreaterThan(0);
      process.stderr.write(
        `${keys.length} jobs; runs: ${JSON.stringify(ranIn)}; left: ${left.length}\n`,
      );
    });
  },
);
