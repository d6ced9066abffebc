/**
 * Runs the script from docs/guides/bullmq.md on Node.js, against real BullMQ on Valkey.
 *
 * `BULLMQ_TEST_JOBS=50000` runs the test of a busy system at full size.
 */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "bun:test";
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { FlowProducer, Queue, Worker } from "bullmq";
import { Redis } from "ioredis";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  temporaryFolder,
} from "../../harness/real-cluster.ts";
import { lacksProgram } from "../../harness/skip.ts";

const jobCount = Number(process.env["BULLMQ_TEST_JOBS"] ?? 1500);
const hourMs = 3_600_000;
const folder = temporaryFolder();
let cluster: RealCluster;
let valkey: Bun.Subprocess;
let boat: Boat;
let redis: Redis;
let connection: { host: string; port: number };

const until = (what, isDone) =>
  eventually(what, async () => (await isDone()) || null, Math.max(40_000, 4 * jobCount));

/**
 * This module is loaded before the script. It kills the process when the script is about to send a
 * certain Redis command for the given time. `watch` follows a claim, and `exec` follows a commit.
 */
const killer = `import { Redis } from "ioredis";
  let [command, count] = process.env.KILL_AT?.split(" ") ?? [];
  const { sendCommand } = Redis.prototype;
  Redis.prototype.sendCommand = function (sent, ...others) {
    if (sent.name === command && --count === 0) process.kill(process.pid, "SIGKILL");
    return sendCommand.call(this, sent, ...others);
  };`;

async function move(name, killAt = undefined) {
  const env = {
    PATH: process.env["PATH"],
    REDIS_URL: `redis://127.0.0.1:${connection.port}`,
    RUSTY_BOAT_DATA: cluster.folder,
    KILL_AT: killAt,
    TZ: "Asia/Tokyo",
  };
  const child = Bun.spawn(["node", "--import", "./killer.mjs", "move.mjs", name], {
    cwd: folder,
    env,
    stderr: "pipe",
  });
  const [stdout, stderr] = await Promise.all([
    child.stdout.text(),
    child.stderr.text(),
    child.exited,
  ]);
  expect([child.signalCode ?? child.exitCode, stderr]).toEqual([killAt ? "SIGKILL" : 0, ""]);
  return stdout;
}

function closing(resource) {
  onTestFinished(() => resource.close());
  return resource;
}

/** Runs the queue's waiting jobs in BullMQ until `count` of them have failed. */
async function failJobs(bull, count) {
  const fail = () => Promise.reject(new Error("the receiver is down"));
  const worker = new Worker(bull.name, fail, { connection, concurrency: 50 });
  await until("the jobs have failed", async () => (await bull.getFailedCount()) === count);
  await worker.close();
}

describe.skipIf(lacksProgram("node") || lacksProgram("valkey-server"))("moving from BullMQ", () => {
  beforeAll(async () => {
    await buildLibrary();
    await buildExecutable();
    const basePort = await freePorts();
    connection = { host: "127.0.0.1", port: basePort + 20 };
    const flags = ["--bind", connection.host, "--port", `${connection.port}`, "--save", ""];
    valkey = Bun.spawn(["valkey-server", ...flags], { cwd: folder, stdout: "ignore" });
    cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
    const secretFile = join(cluster.folder, "secret");
    boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile, timeoutMs: 60_000 });
    redis = new Redis(connection);
    const guide = readFileSync(join(root, "docs/guides/bullmq.md"), "utf8");
    writeFileSync(join(folder, "move.mjs"), /```js\n([\s\S]*?)```/.exec(guide)[1]);
    writeFileSync(join(folder, "killer.mjs"), killer);
    mkdirSync(join(folder, "node_modules"));
    const link = (name, path) =>
      symlinkSync(join(root, path), join(folder, "node_modules", name), "junction");
    link("rusty-boat", "dist/library");
    for (const name of ["bullmq", "ioredis"]) link(name, `node_modules/${name}`);
  });

  afterAll(async () => {
    boat?.close();
    redis?.disconnect();
    valkey?.kill("SIGKILL");
    await cluster?.destroy();
    rmSync(folder, { recursive: true, force: true });
  });

  test("jobs and schedules keep their properties, and the rest is named and left in Redis", async () => {
    const bull = closing(new Queue("kinds", { connection }));
    const queue = boat.queue("kinds");
    await bull.add("broken", { n: 0 }, { jobId: "broken" });
    await failJobs(bull, 1);
    const clash = await bull.add("plain", "from BullMQ");
    await queue.add("from a new producer", { id: clash.id });
    const plain = await bull.add("plain", { n: 1 }, { attempts: 4 });
    await bull.add("urgent", { n: 2 }, { jobId: "urgent", priority: 7 });
    const later = await bull.add("later", { n: 3 }, { jobId: "later", delay: hourMs });
    for (const at of [1, 2, 3, 4, 5])
      await bull.add("large", "x".repeat(900_000), { jobId: `large-${at}` });
    await bull.add("huge", "x".repeat(1_000_001), { jobId: "huge" });
    await bull.add("unique", {}, { jobId: "unique", deduplication: { id: "d" } });
    const children = [{ name: "child", queueName: "kinds", opts: { jobId: "child" } }];
    await closing(new FlowProducer({ connection })).add({
      name: "parent",
      queueName: "kinds",
      opts: { jobId: "parent" },
      children,
    });
    const yearly = await bull.upsertJobScheduler(
      "yearly",
      { pattern: "0 3 1 6 *" },
      { name: "report", data: { n: 4 } },
    );
    await bull.upsertJobScheduler("hourly", { every: hourMs });
    await bull.upsertJobScheduler("limited", { pattern: "0 3 1 6 *", limit: 3 });
    await bull.upsertJobScheduler("weekdays", { pattern: "@weekdays" });
    await bull.pause();

    await move("kinds", "eval 1");
    const output = await move("kinds");
    const left = [...output.matchAll(/^left in Redis: (\w+ (?:repeat:)?[\w-]+)/gm)].map(
      ([, what]) => what,
    );
    const leftJobs = [
      clash.id,
      "child",
      "huge",
      "parent",
      "repeat:limited",
      "repeat:weekdays",
      "unique",
    ];
    expect(left.toSorted()).toEqual([
      ...leftJobs.map((id) => `job ${id}`),
      "schedule limited",
      "schedule weekdays",
    ]);
    expect(output).toEndWith(`${leftJobs.length} jobs are still in Redis\n`);
    expect((await bull.getJobSchedulers()).map(({ key }) => key).sort()).toEqual([
      "limited",
      "weekdays",
    ]);

    expect(await queue.counts()).toMatchObject({ waiting: 9, delayed: 2, failed: 1 });
    expect((await queue.summary()).blockedBy).toBe("pause");
    expect(await queue.get(plain.id)).toMatchObject({ data: { name: "plain", data: { n: 1 } } });
    expect(
      (await boat.list({ prefix: "queue/kinds/:waiting" })).map((entry) => entry.text()).join(),
    ).toContain('"attempts":4');
    expect(await queue.get("urgent")).toMatchObject({ state: "waiting", priority: 7 });
    expect((await queue.get("later")).times.runAt).toBe(later.timestamp + hourMs);
    const { state, errors } = await queue.get("broken");
    expect([state, errors[0].message, errors[0].stack]).toEqual([
      "failed",
      "the receiver is down",
      expect.stringContaining("bullmq.test.ts"),
    ]);
    expect(await queue.schedules()).toMatchObject([
      { name: "hourly", everyMs: hourMs },
      {
        name: "yearly",
        cron: "0 3 1 6 *",
        timeZone: "Asia/Tokyo",
        data: { name: "report", data: { n: 4 } },
      },
    ]);
    expect(
      await queue.get(`yearly@${new Date(yearly.opts.prevMillis).toISOString()}`),
    ).toMatchObject({ state: "delayed" });
    expect(await boat.queues()).toEqual(["kinds"]);

    await bull.add("urgent", { n: 2 }, { jobId: "urgent" });
    expect(await move("kinds")).toEndWith(
      `moved 0 jobs and 0 schedules; ${leftJobs.length} jobs are still in Redis\n`,
    );
  });

  test("a busy system is moved by a script that is killed twice, and every job runs exactly once", async () => {
    const bull = closing(new Queue("busy", { connection }));
    const queue = boat.queue("busy");
    const runs = new Map();
    const ranIn = { bullmq: 0, boat: 0 };
    const record = (system, name) => {
      runs.set(name, (runs.get(name) ?? 0) + 1);
      ranIn[system] += 1;
    };
    const names = [];
    /** The jobs forget their IDs when they complete, so no ID can hide a batch that is added twice. */
    async function add(count, options = () => ({})) {
      for (let at = 0; at < count; at += 1000) {
        const jobs = Array.from({ length: Math.min(1000, count - at) }, (_, n) => {
          const name = `job-${names.length}`;
          names.push(name);
          return { name, data: { n }, opts: { removeOnComplete: true, ...options(n, name) } };
        });
        await bull.addBulk(jobs);
      }
    }
    const tenth = jobCount / 10;
    await add(tenth);
    await failJobs(bull, tenth);
    await add(4 * tenth);
    await add(2 * tenth, (n, name) => ({ priority: 1 + (n % 5), jobId: name }));
    await add(2 * tenth, (n) => ({ delay: 5 * n }));
    await add(tenth, () => ({ delay: hourMs }));
    names.push("parent", "child");
    await closing(new FlowProducer({ connection })).add({
      name: "parent",
      queueName: "busy",
      children: [{ name: "child", queueName: "busy" }],
    });
    await bull.upsertJobScheduler("tick", { pattern: "* * * * * *" }, { name: "tick" });

    // The BullMQ worker is slow until the script has run, so that it leaves a backlog to move.
    let pauseMs = 200;
    const handle = async ({ name, id }) => {
      record(
        "bullmq",
        name === "tick" ? `tick@${new Date(Number(id.split(":")[2])).toISOString()}` : name,
      );
      await Bun.sleep(pauseMs);
    };
    closing(new Worker("busy", handle, { connection, concurrency: 2 }));
    const worker = await queue.work(
      ({ id, data }) => record("boat", data.name === "tick" ? id : data.name),
      { concurrency: 50 },
    );
    onTestFinished(() => worker.stop());
    let isProducing = true;
    const producing = (async () => {
      for (; isProducing; await Bun.sleep(20)) await add(2);
    })();

    await move("busy", "watch 4");
    await move("busy", "multi 2");
    const { jobs } = JSON.parse(await redis.get("bull:busy:move:batch"));
    await until(
      "the committed batch has run",
      async () => (await queue.counts()).waiting === 0 && (await queue.get(jobs[0].id)) === null,
    );
    await move("busy");
    isProducing = false;
    await producing;
    pauseMs = 0;
    await until("nothing is left", async () => (await move("busy")).includes("nothing is left"));

    await until("the due jobs have run", async () => (await queue.counts()).delayed <= tenth + 1);
    expect((await queue.counts()).failed).toBe(tenth);
    expect(names.slice(0, tenth).filter((name) => runs.has(name))).toEqual([]);
    await queue.retry({ all: true });
    const inAnHour = names.slice(9 * tenth, 10 * tenth);
    expect(inAnHour.filter((name) => runs.has(name))).toEqual([]);
    for (let at = 0; at <= tenth; at += 200) {
      const page = await queue.list({ state: "delayed", limit: 200 });
      await Promise.all(page.map(({ id }) => queue.reschedule(id, { delayMs: 0 })));
    }
    await until("all jobs have run", () => names.every((name) => runs.has(name)));
    await worker.stop();
    expect([...runs].filter(([, count]) => count !== 1)).toEqual([]);
    expect(Math.min(ranIn.bullmq, ranIn.boat - jobCount / 2)).toBeGreaterThan(0);
    process.stderr.write(`${names.length} jobs; runs: ${JSON.stringify(ranIn)}\n`);
  });
});
