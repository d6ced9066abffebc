/** Starts Valkey and a node for the tests of `moveQueue`, and interrupts moves at chosen points. */
import { afterAll, beforeAll, expect, onTestFinished } from "bun:test";
import { mkdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as bullmq6 from "bullmq";
import * as bullmq5 from "bullmq-5";
import { Redis } from "ioredis";
import { buildLibrary, root } from "../../../scripts/shared/programs.ts";
import { moveQueue } from "../../../src/adapters/bullmq.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

export const jobCount = Number(process.env["BULLMQ_TEST_JOBS"] ?? 600);
export const hourMs = 3_600_000;
export const versions = [
  [5, bullmq5],
  [6, bullmq6],
] as const;

export const until = (what, isDone) =>
  eventually(what, async () => (await isDone()) || null, Math.max(40_000, 4 * jobCount));

export function closing(resource) {
  onTestFinished(() => (resource.close ?? resource.stop).call(resource));
  return resource;
}

/**
 * Returns a view of a BullMQ queue that calls `hook` with "before NAME COUNT" and "after NAME COUNT"
 * around each script that `moveQueue` runs. The child process uses this function's source too.
 */
export async function withHook(bull, hook) {
  const real = await (bull.client ?? bull.getBackend().client);
  const counts = {};
  const client = {
    defineCommand: (name, script) => real.defineCommand(name, script),
    async runCommand(name, args) {
      counts[name] = (counts[name] ?? 0) + 1;
      const point = `${name.split(":")[1]} ${counts[name]}`;
      await hook(`before ${point}`);
      const result = await real.runCommand(name, args);
      await hook(`after ${point}`);
      return result;
    },
  };
  return Object.create(bull, {
    client: { value: client },
    getBackend: { value: () => ({ client }) },
  });
}

export const AsyncFunction = (async () => undefined).constructor;
export const yearly = "0 3 1 6 *";
export const errorOf = (call) =>
  call.then(
    () => expect.unreachable(),
    (error) => error,
  );
export const reasonsIn = ({ left }) =>
  Object.fromEntries(left.map(({ id, reason }) => [id, reason]));
export const containing = (text) => expect.stringContaining(text);

let queueCount = 0;

/** Returns a function that creates a queue in each system, and functions that work on them. */
export function queuesOf(s, { Queue, Worker }) {
  return function newQueues(options = {}) {
    const name = `q${++queueCount}`;
    const common = { connection: s.connection, ...options };
    const bull = closing(new Queue(name, common));
    const queue = s.boat.queue(name);
    const startWorker = (handler, own = {}) =>
      closing(new Worker(name, handler, { ...common, ...own }));
    return {
      bull,
      queue,
      startWorker,
      move: (given = undefined) => moveQueue(bull, queue, given),
      /** Runs the waiting jobs in BullMQ, where they throw, until `isDone`. */
      async failUntil(isDone, thrown = new Error("the receiver is down"), own = {}) {
        const worker = startWorker(() => Promise.reject(thrown), { concurrency: 50, ...own });
        await until("the jobs have failed", isDone);
        await worker.close();
      },
      async moveUntil(point) {
        const stop = (at) => at === point && Promise.reject(new Error("stopped"));
        expect((await errorOf(moveQueue(await withHook(bull, stop), queue))).message).toBe(
          "stopped",
        );
      },
    };
  };
}

export function useTimeZone(timeZone) {
  const { timeZone: original } = Intl.DateTimeFormat().resolvedOptions();
  onTestFinished(() => {
    process.env["TZ"] = original;
  });
  process.env["TZ"] = timeZone;
}

const mover = `import { Queue } from "bullmq";
  import { connect } from "rusty-boat";
  import { moveQueue } from "rusty-boat/bullmq";
  const { hostname: host, port } = new URL(process.env.REDIS_URL);
  const bull = new Queue(process.argv[2], { connection: { host, port } });
  const boat = await connect({ timeoutMs: 60_000 });
  const kill = (point) => point === process.env.KILL_AT && process.kill(process.pid, "SIGKILL");
  const result = await moveQueue(await (${withHook})(bull, kill), boat.queue(bull.name));
  console.log(JSON.stringify(result));
  await Promise.all([bull.close(), boat.dispose()]);`;

export function useServers() {
  const folder = temporaryFolder();
  let valkey: Bun.Subprocess;
  let cluster: RealCluster;
  const servers = {
    boat: undefined as Boat,
    redis: undefined as Redis,
    connection: { host: "127.0.0.1", port: 0 },
    /** The options of `connect`. */
    target: { nodes: "", secretFile: "", timeoutMs: 60_000 },

    /** Runs a program on Node.js with the built package. By default, the program calls `moveQueue`. */
    async runOnNode(version, name, { killAt = undefined, source = mover } = {}) {
      const cwd = join(folder, `${version}`);
      writeFileSync(join(cwd, "move.mjs"), source);
      const env = {
        PATH: process.env["PATH"],
        REDIS_URL: `redis://127.0.0.1:${servers.connection.port}`,
        RUSTY_BOAT_DATA: cluster.folder,
        TZ: process.env["TZ"],
        KILL_AT: killAt,
      };
      const words = ["node", "move.mjs", name];
      const child = Bun.spawn(words, { cwd, env, stderr: "pipe" });
      const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
      await child.exited;
      expect([child.signalCode ?? child.exitCode, stderr]).toEqual([killAt ? "SIGKILL" : 0, ""]);
      return stdout;
    },
  };

  function link(from, name, to) {
    mkdirSync(join(folder, from, "node_modules"), { recursive: true });
    symlinkSync(join(root, to), join(folder, from, "node_modules", name), "junction");
  }

  beforeAll(async () => {
    await buildLibrary();
    await buildExecutable();
    const basePort = await freePorts();
    const { connection, target } = servers;
    connection.port = basePort + 20;
    const flags = ["--bind", connection.host, "--port", `${connection.port}`, "--save", ""];
    valkey = Bun.spawn(["valkey-server", ...flags], { cwd: folder, stdout: "ignore" });
    cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
    Object.assign(target, { nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile });
    servers.boat = await connect(target);
    servers.redis = new Redis(connection);
    link("", "rusty-boat", "dist/library");
    link("", "ioredis", "node_modules/ioredis");
    link("5", "bullmq", "node_modules/bullmq-5");
    link("6", "bullmq", "node_modules/bullmq");
  });

  afterAll(async () => {
    servers.boat?.close();
    servers.redis?.disconnect();
    valkey?.kill("SIGKILL");
    await cluster?.destroy();
    rmSync(folder, { recursive: true, force: true });
  });
  return servers;
}
