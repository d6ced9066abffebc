/**
 * Checks that several processes can share a data folder while the one running the node is replaced.
 */
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../shared/processes.ts";
import { say } from "../../shared/programs.ts";
import type { Project, Row } from "./project.ts";

/**
 * A program that keeps incrementing a shared counter and logs each result. It also logs when it
 * acquires or loses a lock.
 */
const counter = `import { appendFileSync } from "node:fs";
  import { open } from "rusty-boat/embedded";
  const boat = await open({ data: "./state", shared: true, timeoutMs: 60_000 });
  const note = (line) => appendFileSync("notes", line + "\\n");
  let isEnding = false;
  process.on("SIGINT", () => (isEnding = true));
  boat.lock("job", { ttlMs: 600_000 }).then((lock) => {
    note("locked by " + process.pid);
    lock.signal.addEventListener("abort", () => isEnding || note("lost"));
  }, () => {});
  process.send?.("ready");
  while (!isEnding) {
    note(await boat.increment("count") + " " + process.pid);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
  await boat.dispose();
  process.exit();`;

class Notes {
  readonly #folder: string;

  constructor({ folder, write }: Project) {
    this.#folder = folder;
    write({ "counter.js": counter, notes: "" });
  }

  get text(): string {
    return readFileSync(join(this.#folder, "notes"), "utf8");
  }

  /** The ID of the process that is running the node, or null if there is none. */
  get holder(): number | null {
    const lock = join(this.#folder, "state", ".node1.lock");
    const [socket] = existsSync(lock) ? readdirSync(lock) : [];
    return socket === undefined ? null : Number.parseInt(socket, 10);
  }

  /** Waits until `count` different processes have logged a new increment, and returns their IDs. */
  async counting(count: number): Promise<readonly number[]> {
    const from = this.text.length;
    const pids = (): number[] => [
      ...new Set(
        [...this.text.slice(from).matchAll(/^\d+ (\d+)\n/gm)].map(([, pid]) => Number(pid)),
      ),
    ];
    await until(() => pids().length >= count, `${count} processes that count`);
    return pids();
  }

  /**
   * Asserts that no write was lost or duplicated, and that the lock was never lost. Each killed
   * process may have made one write that it did not log.
   */
  check({ killed }: { readonly killed: number }): void {
    const sums = [...this.text.matchAll(/^(\d+) /gm)].map(([, sum]) => Number(sum));
    assert.equal(new Set(sums).size, sums.length, "a sum was given twice, so a write was lost");
    const unnoted = sums.reduce((a, b) => Math.max(a, b)) - sums.length;
    assert.ok(unnoted <= killed, `${unnoted} writes were applied twice`);
    assert.doesNotMatch(this.text, /lost/);
    say(`  ${sums.length} writes; ${unnoted} more of ${killed} killed processes`);
  }
}

async function killHolders(project: Project): Promise<void> {
  const notes = new Notes(project);
  project.write({
    "primary.js": `import cluster from "node:cluster";
      cluster.setupPrimary({ exec: "counter.js" });
      for (let worker = 0; worker < 4; worker++) cluster.fork();
      cluster.on("exit", (_, code, signal) => signal === "SIGKILL" && cluster.fork());`,
  });
  const primary = project.run("primary.js");
  const killed: number[] = [];
  const pausesMs: number[] = [];
  for (let round = 0; round < 5; round++) {
    await notes.counting(4);
    killed.push(notes.holder!);
    process.kill(killed.at(-1)!, "SIGKILL");
    const killedAt = performance.now();
    await until(() => ![null, killed.at(-1)].includes(notes.holder), "the next holder");
    await notes.counting(1);
    pausesMs.push(Math.round(performance.now() - killedAt));
  }
  const pids = await notes.counting(4);
  // The lock is granted only once, because its lease outlasts the check even if its holder is
  // killed.
  assert.equal(notes.text.match(/locked by/g)?.length, 1);
  const stored = Number(await project.command("client get count"));
  for (const pid of pids) process.kill(pid, "SIGINT");
  assert.equal(await primary.output(), "");
  assert.ok(stored > 0);
  notes.check({ killed: killed.length });
  say(`  from kill -9 to the next write: ${pausesMs.join(", ")} ms`);
}

const waitingJobs = 100_000;
const reloads = 10;

/**
 * A web server that adds a job for each request. Its worker completes those jobs, while a second
 * queue holds a large backlog. It uses the library's default timeout, and drains its connections
 * when PM2 stops it.
 */
const webServer = `import { createServer } from "node:http";
  import { Server } from "node:net";
  import { open } from "rusty-boat/embedded";
  const boat = await open({ data: "./state", shared: true });
  const orders = boat.queue("orders");
  const worker = await orders.work(() => {}, { concurrency: 8 });
  const server = createServer((request, response) =>
    orders.add({ path: request.url }).then(
      () => response.end(String(process.pid)),
      (error) => response.writeHead(500).end(error.message),
    ),
  );
  server.listen(Number(process.env.PORT), "127.0.0.1", () => process.send("ready"));
  process.on("SIGINT", async () => {
    // The HTTP server's own close would drop the connections whose request has not arrived yet.
    await new Promise((resolve) => Server.prototype.close.call(server, resolve));
    await worker.stop();
    await boat.dispose();
    process.exit();
  });`;

const fillBacklog = `import { open } from "rusty-boat/embedded";
  const boat = await open({ data: "./state", timeoutMs: 60_000 });
  const backlog = boat.queue("backlog");
  for (let order = 0; order < ${waitingJobs}; )
    await backlog.addMany(Array.from({ length: 2000 }, () => ({ data: { order: order++ } })));
  await boat.dispose();`;

/**
 * Runs clients that send requests sequentially, each on a new connection, until `stop` is called.
 */
class WebLoad {
  readonly failures: string[] = [];
  readonly durationsMs: number[] = [];
  /** The IDs of the processes that have served a request. */
  readonly pids = new Set<string>();
  #isStopped = false;
  readonly #clients: readonly Promise<void>[];

  constructor(port: number, clients: number) {
    this.#clients = Array.from({ length: clients }, async () => {
      while (!this.#isStopped) {
        await this.#request(port).catch((error: unknown) => this.failures.push(String(error)));
        await Bun.sleep(10);
      }
    });
  }

  async #request(port: number): Promise<void> {
    const startedAt = performance.now();
    const response = await fetch(`http://127.0.0.1:${port}/`, { keepalive: false });
    const body = await response.text();
    if (!response.ok) throw new Error(body);
    this.pids.add(body);
    this.durationsMs.push(performance.now() - startedAt);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#clients);
  }
}

async function reloadWithBacklog(project: Project): Promise<void> {
  project.write({ "server.js": webServer, "fill.js": fillBacklog });
  await project.run("fill.js").output();
  const probe = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } });
  const { port } = probe;
  probe.stop(true);
  const variables = { PM2_HOME: join(project.folder, "pm2"), PORT: `${port}` };
  const pm2 = (line: string) => project.run(`node_modules/.bin/pm2 ${line}`, variables);
  pm2("start server.js -i 2 --no-daemon --wait-ready --listen-timeout 60000 --kill-timeout 60000");
  const answers = (): Promise<boolean> =>
    fetch(`http://127.0.0.1:${port}/`, { keepalive: false }).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(answers, "the first instance");
  const load = new WebLoad(port, 8);
  try {
    for (let round = 1; round <= reloads; round++) {
      await until(() => load.pids.size >= 2 * round, "answers of both instances");
      await pm2("reload server").output();
    }
    await until(() => load.pids.size >= 2 * (reloads + 1), "answers of the last instances");
  } finally {
    await load.stop();
  }
  const longestMs = Math.round(load.durationsMs.reduce((a, b) => Math.max(a, b)));
  say(
    `  ${load.durationsMs.length} requests, ${load.failures.length} failed; the slowest took ${longestMs} ms`,
  );
  assert.deepEqual(load.failures, []);
  const { waiting } = JSON.parse(await project.command("client queue show backlog --json"));
  assert.equal(waiting, waitingJobs);
  await pm2("stop server").output();
}

export const processRows: readonly Row[] = [
  ...(["node", "bun"] as const).map((runtime) => ({
    name: "node:cluster, while the holder is killed five times",
    runtime,
    check: killHolders,
  })),
  {
    name: "a deployment starts the new process first, and a script runs beside them",
    runtime: "node",
    async check(project) {
      const notes = new Notes(project);
      const old = project.run("counter.js");
      await notes.counting(1);
      const next = project.run("counter.js");
      await notes.counting(2);
      project.write({
        "script.js": `import { boat } from "./lib/boat.js";
          await boat.put("color", "blue");
          await boat.dispose();`,
      });
      assert.equal(await project.run("script.js").output(), "");
      assert.equal(await old.exit("SIGINT"), 0);
      await until(() => notes.text.includes(`locked by ${next.child.pid}`), "the lock");
      assert.equal(await project.command("client get color"), "blue");
      assert.equal(await next.exit("SIGINT"), 0);
      notes.check({ killed: 0 });
    },
  },
  {
    ...{ name: "PM2 in cluster mode, with a reload", runtime: "node", packages: ["pm2@7.1.5"] },
    async check(project) {
      const notes = new Notes(project);
      const pm2 = (line: string) =>
        project.run(`node_modules/.bin/pm2 ${line}`, { PM2_HOME: join(project.folder, "pm2") });
      pm2(
        "start counter.js -i 2 --no-daemon --wait-ready --listen-timeout 60000 --kill-timeout 60000",
      );
      const before = await notes.counting(2);
      await pm2("reload counter").output();
      const after = await notes.counting(2);
      assert.equal(new Set([...before, ...after]).size, 4);
      await pm2("stop counter").output();
      notes.check({ killed: 0 });
    },
  },
  {
    name: "PM2 with 100,000 waiting jobs, reloaded ten times under load",
    runtime: "node",
    packages: ["pm2@7.1.5"],
    check: reloadWithBacklog,
  },
];
