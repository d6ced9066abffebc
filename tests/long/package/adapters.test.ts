/**
 * Tests the adapters against real nodes and the third-party packages that they plug into, which are
 * installed into an empty folder.
 *
 * Keyv 5 publishes a test suite for stores, and it runs here. unstorage does not publish its tests,
 * so the tests here check the same behavior. Neither package is among the test tools, because the
 * suite needs Vitest, and unstorage's peer range conflicts with ioredis 6.
 */

import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "bun:test";
import { cpSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { schedule } from "node-cron";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { runCoordinator } from "../../../src/adapters/node-cron.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { examplesIn } from "../../support/harness/examples.ts";
import { UserFolder } from "../../support/harness/installation.ts";
import { poll } from "../../support/harness/poll.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  runProgram,
  steadyLeaderFlag,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks } from "../../support/harness/skip.ts";

const packages = ["keyv@5.6.0", "@keyv/test-suite@2.1.2", "unstorage@1.17.6"];
const folder = temporaryFolder();
writeFileSync(join(folder, "package.json"), "{}");
const { success: isInstalled } = Bun.spawnSync(
  [process.execPath, "add", "--ignore-scripts", ...packages],
  { cwd: folder },
);
const isSkipped = lacks(`${packages.join(", ")} from npm`, isInstalled);

const load = (name: string) => import(Bun.resolveSync(name, folder));

const basePort = await freePorts();
let cluster: RealCluster;
let boat: Boat;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off", steadyLeaderFlag] });
  boat = await connect({
    nodes: `127.0.0.1:${basePort}`,
    secretFile: cluster.secretFile,
  });
});

afterAll(async () => {
  boat?.close();
  await cluster?.destroy();
  rmSync(folder, { recursive: true, force: true });
});

const keyvOptions = [{}, { cache: "keyv" }];

describe.skipIf(isSkipped).each(keyvOptions)("Keyv's own test suite, with %j", async (options) => {
  if (isSkipped) return;
  const { default: keyvTestSuite, keyvIteratorTests } = await load("@keyv/test-suite");
  const { default: Keyv } = await load("keyv");
  const it = (name: string, run: (context: object) => unknown) =>
    test(name, async () => void (await run({ expect })));
  for (const suite of [keyvTestSuite, keyvIteratorTests]) {
    suite({ beforeEach, afterEach, it }, Keyv, () => new KeyvBoat(boat, options));
  }
});

describe("node-cron", () => {
  test("only one of two instances executes each scheduled run", async () => {
    const other = await connect({
      nodes: `127.0.0.1:${basePort + 1}`,
      secretFile: cluster.secretFile,
    });
    const executed: string[] = [];
    const refused: string[] = [];
    const tasks = [boat, other].map((client) => {
      const run = ({ date }: { date: Date }) => void executed.push(date.toISOString());
      const task = schedule("* * * * * *", run, {
        ...{ name: "job", distributed: true, runCoordinator: runCoordinator(client) },
      });
      task.on("execution:skipped", ({ date, reason }: { date: Date; reason: string }) => {
        if (reason === "not-elected") refused.push(date.toISOString());
      });
      return task;
    });
    await eventually("three runs", () =>
      refused.filter((date) => executed.includes(date)).length >= 3 ? true : null,
    );
    for (const task of tasks) await task.destroy();
    other.close();
    expect(new Set(executed).size).toBe(executed.length);
  });

  test("no instance executes the job while the cluster is unreachable", async () => {
    const alone = await connect({ nodes: "127.0.0.1:1", timeoutMs: 100 });
    // A timeout on a busy machine can blame the event loop instead of the nodes.
    await poll(() =>
      expect(runCoordinator(alone).shouldRun("job:now", 1000)).rejects.toThrow("no node answered"),
    );
    alone.close();
  });
});

describe.skipIf(isSkipped)("unstorage", () => {
  const open = async (prefix: string) => {
    const { createStorage } = await load("unstorage");
    return createStorage({ driver: boatDriver({ boat, prefix }) });
  };

  test("items can be stored, listed by base and removed", async () => {
    const storage = await open("items/");
    await storage.setItem("a:text", "one");
    await storage.setItem("a:b:json", { two: [2] });
    await storage.setItemRaw("bytes", new Uint8Array([0, 255]));
    expect(await storage.getItem("a:text")).toBe("one");
    expect(await storage.getItem("a:b:json")).toEqual({ two: [2] });
    expect(new Uint8Array(await storage.getItemRaw("bytes"))).toEqual(new Uint8Array([0, 255]));
    expect(await storage.getItem("missing")).toBeNull();
    expect(await storage.hasItem("a:text")).toBe(true);
    expect(await storage.getKeys("a")).toEqual(["a:b:json", "a:text"]);
    expect(await storage.getKeys("", { maxDepth: 1 })).toEqual(["a:text", "bytes"]);
    await storage.removeItem("a:text");
    expect(await storage.hasItem("a:text")).toBe(false);
    expect(await boat.list({ prefix: "items/" })).toHaveLength(2);
    await storage.clear();
    expect(await storage.getKeys()).toEqual([]);
  });

  test("the cluster removes an item when its TTL expires, and a watch reports the removal", async () => {
    const storage = await open("watched/");
    const events: string[] = [];
    const unwatch = await storage.watch((event: string, key: string) => {
      events.push(`${event} ${key}`);
    });
    await boat.put("watched/a:b", "from another program");
    await storage.setItem("short", "", { ttl: 0.3 });
    await eventually("three events", () => (events.length === 3 ? true : null));
    expect(events).toEqual(["update a:b", "update short", "remove short"]);
    await unwatch();
  });
});

/**
 * Source code that fails the type check if an adapter does not implement its package's interface.
 */
const interfaces = `
  import type { KeyvStoreAdapter } from "keyv";
  import type { RunCoordinator } from "node-cron";
  import type { Boat } from "rusty-boat";
  import { KeyvBoat } from "rusty-boat/keyv";
  import { runCoordinator } from "rusty-boat/node-cron";
  import { boatDriver } from "rusty-boat/unstorage";
  import type { Driver } from "unstorage";
  export const keyv = (boat: Boat): KeyvStoreAdapter => new KeyvBoat(boat);
  export const cron = (boat: Boat): RunCoordinator => runCoordinator(boat);
  export const unstorage = (boat: Boat): Driver => boatDriver({ boat });`;

test.skipIf(isSkipped)("the manual's examples of the adapters run", async () => {
  const run = async (...words: string[]): Promise<string> => {
    const env = {
      ...process.env,
      ...{ RUSTY_BOAT_URL: `127.0.0.1:${basePort}`, RUSTY_BOAT_SECRET_FILE: cluster.secretFile },
    };
    const child = Bun.spawn([process.execPath, ...words], { cwd: folder, env, stdout: "pipe" });
    const output = await child.stdout.text();
    expect({ output, exit: await child.exited }).toEqual({ output, exit: 0 });
    return output;
  };
  const root = join(import.meta.dir, "../../..");
  await buildLibrary();
  symlinkSync(join(root, "dist", "library"), join(folder, "node_modules", "rusty-boat"));
  for (const name of [
    "express",
    "express-session",
    "@types/express",
    "@types/express-session",
    "fastify",
    "@fastify",
    "node-cron",
    "express-rate-limit",
    "rate-limiter-flexible",
    "@nestjs",
    "socket.io",
    "socket.io-adapter",
  ]) {
    const link = join(folder, "node_modules", name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(join(root, "node_modules", name), link);
  }
  const examples = await examplesIn("guides/sessions.md", "reference/adapters.md");
  const files = examples.map((_, at) => `example${at}.ts`);
  for (const [at, code] of examples.entries()) {
    // The examples leave their clients open, so they would never exit on their own.
    writeFileSync(join(folder, files[at]!), `${code}\nprocess.exit();\n`);
  }
  writeFileSync(join(folder, "interfaces.ts"), interfaces);
  const types = ["--types", join(root, "node_modules", "bun-types"), "--skipLibCheck"];
  const modules = ["--module", "Preserve", "--target", "ESNext", "--noEmit", "--strict"];
  await run(
    join(root, "node_modules", ".bin", "tsc"),
    ...types,
    ...modules,
    ...files,
    "interfaces.ts",
  );
  const outputs = await Promise.all(files.map((file) => run(file)));
  const [, , , storage, keyv] = outputs;
  expect(outputs).toContain("remaining: 4\n");
  expect(storage).toContain("blue");
  expect(keyv).toContain('user: "Ada"');

  // This folder has Keyv 5. The nested folder has Keyv 6 instead.
  mkdirSync(join(folder, "newest", "node_modules"), { recursive: true });
  symlinkSync(join(root, "node_modules", "keyv"), join(folder, "newest", "node_modules", "keyv"));
  const keyvFile = files[examples.findIndex((code) => code.includes("KeyvBoat"))];
  cpSync(join(folder, keyvFile), join(folder, "newest", "keyv.ts"));
  await run(join(root, "node_modules", ".bin", "tsc"), ...types, ...modules, "newest/keyv.ts");
  expect(await run("newest/keyv.ts")).toContain('user: "Ada"');
});

test.skipIf(isSkipped)(
  "the adapters work with the lowest version in each peer dependency range",
  async () => {
    await buildLibrary();
    const library = join(import.meta.dir, "../../../dist/library");
    const { peerDependencies } = await Bun.file(join(library, "package.json")).json();
    const lowest = Object.entries(peerDependencies).map(([name, range]) => {
      const [major, minor = 0, patch = 0] = range.match(/\d+/g);
      return `${name}@${major}.${minor}.${patch}`;
    });
    const user = new UserFolder(temporaryFolder(), {
      ...process.env,
      RUSTY_BOAT_URL: `127.0.0.1:${basePort}`,
      RUSTY_BOAT_SECRET_FILE: cluster.secretFile,
    });
    await user.call(process.execPath, "add", "--ignore-scripts", ...lowest, "socket.io@4.7.5");
    cpSync(library, join(user.path, "node_modules", "rusty-boat"), { recursive: true });
    const [, , cron, storage, keyv, tracing] = await examplesIn(
      "guides/sessions.md",
      "reference/adapters.md",
    );
    const run = async (code: string): Promise<string> => {
      writeFileSync(join(user.path, "example.ts"), `${code}\nprocess.exit();\n`);
      return user.call(process.execPath, "example.ts");
    };
    const everySecond = cron.replace("0 3 * * *", "* * * * * *");
    const untilRun = `const [task] = cron.getTasks().values();
      await new Promise((resolve) => task.once("execution:finished", resolve));`;
    expect(await run(everySecond + untilRun)).toContain("only this instance");
    expect(await run(storage)).toContain("blue");
    // Keyv 5.0.0's ES module fails to load regardless of the store, so use `require`.
    const requiresKeyv = keyv.replace('import Keyv from "keyv"', 'const Keyv = require("keyv")');
    expect(await run(requiresKeyv)).toContain('user: "Ada"');
    const storedSession = `import { connect } from "rusty-boat";
      import { BoatStore } from "rusty-boat/express-session";
      const store = new BoatStore(await connect());
      await new Promise((resolve) => store.set("id", { cookie: {}, user: "Ada" }, resolve));
      console.log(await new Promise((resolve) => store.load("id", (_, { user }) => resolve(user))));`;
    expect(await run(storedSession)).toContain("Ada");
    const limited = (await examplesIn("reference/adapters.md")).find((code) =>
      code.includes("RateLimiterBoat"),
    );
    expect(await run(limited)).toContain("remaining:");
    const [chat, emitting] = (await examplesIn("reference/adapters.md")).slice(-2);
    await run(emitting);
    const secondServer = `const other = new Server({ adapter: createAdapter(await connect()) });
      io.on("ask", (ack) => ack("pong"));
      while ((await other.sockets.adapter.serverCount()) < 2) await Bun.sleep(10);
      console.log(await other.serverSideEmitWithAck("ask"));`;
    expect(await run(chat + secondServer)).toContain("pong");
    const tracedJob = `const boat = await (await import("rusty-boat")).connect();
      await boat.put("traced", "call");
      const queue = boat.queue("lowest");
      await queue.add("traced job");
      console.log(await new Promise((resolve) => queue.work(({ data }) => resolve(data))));`;
    expect(await run(tracing + tracedJob)).toContain("traced job");
  },
);

test("OpenTelemetry: a request and its job in another process share one trace, and the retry links to it", async () => {
  const spansOf = async (role: string) => {
    const program = join(import.meta.dir, "../../support/harness/traced-program.ts");
    const words = [program, role, `127.0.0.1:${basePort}`, cluster.secretFile];
    const { stdout, stderr } = await runProgram(process.execPath, words);
    expect(stderr).toBe("");
    return JSON.parse(stdout);
  };
  const [[, send, request], [put, first, , second]] = await Promise.all(
    ["producer", "worker"].map(spansOf),
  );
  const { trace } = request;
  expect([send, first, put, second]).toMatchObject([
    { name: "send traced", trace, parent: request.id },
    { name: "process traced", trace, parent: send.id },
    { name: "put", trace, parent: first.id },
    { name: "process traced", parent: null, links: [`${trace} ${send.id}`] },
  ]);
  expect(second.trace).not.toBe(trace);
});
