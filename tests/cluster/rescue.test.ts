/** Tests that nodes that lose files replace them or save the store, and that their advice recovers it. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import {
  cpSync,
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { seededRandom } from "../../src/base/random.ts";
import { rootCommand } from "../../src/cli/commands/root.ts";
import { formatError } from "../../src/cli/output/format-error.ts";
import { readClusterFile } from "../../src/devcluster/cluster-file.ts";
import { connect } from "../../src/index.ts";
import { nodeDefaults } from "../../src/node/config.ts";
import { lossTiming } from "../../src/node/folder-keeper.ts";
import { createLogger } from "../../src/node/logger.ts";
import { processHost } from "../../src/node/process-host.ts";
import { startNode } from "../../src/node/start-node.ts";
import { FileDisk } from "../../src/platform/disk.ts";
import { Applier } from "../../src/replica/applier.ts";
import { SnapshotManager } from "../../src/replica/snapshots/manager.ts";
import { SnapshotWriter } from "../../src/replica/snapshots/writer.ts";
import { recordLocation } from "../../src/storage/copy-detection.ts";
import { useFastMachine } from "../support/harness/fast-machine.ts";
import { freePorts } from "../support/harness/ports.ts";
import { eventually, temporaryFolder } from "../support/harness/real-cluster.ts";
import { posixTest } from "../support/harness/skip.ts";
import { sweep } from "../support/harness/sweep.ts";
import { runArgv } from "../unit/cli/support.ts";
import { errorOf, times } from "../unit/library/recipe-support.ts";

useFastMachine();
const port = await freePorts();
const timing = { ...lossTiming };
beforeAll(() => void Object.assign(lossTiming, { settleMs: 20, pollMs: 5 }));
afterAll(() => void Object.assign(lossTiming, timing));
const warnings: string[] = [];
const log = { ...createLogger("silent"), warn: (text: string) => warnings.push(text) };

function start(dataFolder: string, size: number, changes = {}) {
  const peers = new Map(times(size, (at) => [at + 1, { host: "127.0.0.1", port: port + at }]));
  return [...peers].map(([id, listen]) => {
    const config = {
      ...nodeDefaults,
      ...{ memoryBytesMax: 2 ** 30, heartbeatMs: 20, electionMsMin: 200, datagramBytesMax: 1200 },
      ...{ id, clusterId: 7, listen, advertise: listen, advertiseClient: null, peers, join: null },
      ...{ dataFolder, secretFile: null, repair: false, http: null, etcd: null },
    };
    return startNode({ ...config, ...changes }, log, processHost());
  });
}

const connectClient = () => connect({ nodes: `127.0.0.1:${port}`, timeoutMs: 60_000 });
const failuresOf = (nodes) => Promise.all(nodes.map(({ stopped }) => errorOf(stopped)));

function truncateLogs(folder: string, size = 0): void {
  for (const name of readdirSync(folder))
    if (name.endsWith(".log")) truncateSync(join(folder, name), size);
}

/** Follows the error's first suggestion, and returns the keys of the recovered cluster. */
async function recoverKeys(error, size: number): Promise<string[]> {
  const out = join(temporaryFolder(), "recovered");
  let [text] = JSON.parse(formatError(error, { format: "json" })).error.suggestions;
  while (!text.includes("created cluster")) {
    const words = /cluster recover .*/.exec(text)![0].replaceAll("'", "").split(" ");
    const argv = words.map((word) => (word === "recovered" ? out : word));
    const { stdout, stderr } = await runArgv(rootCommand, argv);
    expect(stderr).toBe("");
    expect(stdout).toMatch(/rescued copy, .*no write that was acknowledged before the rescue/s);
    expect(stdout).not.toMatch(/end of the log|not necessary/);
    text = stdout;
  }
  return startAndListKeys(out, size, { clusterId: readClusterFile(out)!.clusterId });
}

const stopAll = (nodes) =>
  Promise.all(nodes.map((node) => node.stop({ transfersLeadership: false })));

async function startAndListKeys(folder: string, size: number, changes = {}): Promise<string[]> {
  const nodes = start(folder, size, changes);
  try {
    await using boat = await connectClient();
    return (
      await Promise.race([boat.list({ prefix: "" }), ...nodes.map(({ stopped }) => stopped)])
    ).map(({ key }) => key);
  } finally {
    await stopAll(nodes);
  }
}

test.each([1, 3])(
  "if all of %d busy nodes are hit, no acknowledged write is lost",
  async (size) => {
    const folder = temporaryFolder();
    const failures = failuresOf(start(folder, size, { snapshotEntries: 20 }));
    const boat = await connectClient();
    const acknowledged: string[] = [];
    const writers = times(4, async (writer) => {
      for (let count = 0; ; count++) {
        await boat.put(`${writer}/${count}`, "v");
        if (acknowledged.push(`${writer}/${count}`) === 70) truncateLogs(folder);
      }
    }).map(errorOf);
    const errors = await failures;
    boat.close();
    await Promise.all(writers);
    for (const { message } of errors)
      expect(message).toMatch(/was truncated .* has saved its store/);
    truncateLogs(join(folder, "rescued"));
    for (const place of [folder, join(folder, "rescued")])
      for (const { details } of await failuresOf(start(place, size)))
        expect(details.exitCode).toBe(6);
    expect(await recoverKeys(errors[0], size)).toEqual(expect.arrayContaining(acknowledged));
  },
);

test("a rescue during a snapshot includes unapplied entries, and a restart points to it", async () => {
  const folder = temporaryFolder();
  const stalled = spyOn(SnapshotWriter.prototype, "nextDeadline").mockReturnValue(Infinity);
  const failures = failuresOf(start(folder, 1, { snapshotEntries: 10 }));
  const boat = await connectClient();
  do await boat.put("applied", "v");
  while (stalled.mock.calls.length === 0);
  const apply = spyOn(Applier.prototype, "applyCommitted").mockImplementation(({ log }) => {
    if (Buffer.from(log.entryAt(log.lastIndex).body).includes("logged")) truncateLogs(folder, 300);
    return true;
  });
  const put = errorOf(boat.put("logged", "v"));
  await failures;
  for (const spy of [stalled, apply]) spy.mockRestore();
  boat.close();
  await put;
  const [error] = await failuresOf(start(folder, 1));
  expect(await recoverKeys(error, 1)).toEqual(["applied", "logged"]);
});

test("a node that cannot save its store says so, and stops", async () => {
  const folder = temporaryFolder();
  const [node] = start(folder, 1);
  await node.listening;
  const { create } = FileDisk.prototype;
  using _ = spyOn(FileDisk.prototype, "create").mockImplementation(function (...args) {
    if (this.folder.endsWith("rescued")) throw new Error("the disk is full");
    create.apply(this, args);
  });
  truncateLogs(folder);
  expect((await errorOf(node.stop())).details).toMatchObject({
    code: "folder-lost",
    reason: expect.stringContaining("could not be saved"),
    suggestions: ["restore a backup"],
  });
});

test("a truncated closed segment is noticed, and so is an incomplete copy of the rescue", async () => {
  const folder = temporaryFolder();
  const failures = failuresOf(start(folder, 1, { segmentBytesMax: 4096 }));
  const findClosed = () => readdirSync(folder).find((name) => /\d{15}\.log$/.test(name));
  const boat = await connectClient();
  do await boat.put("k", "v".repeat(3000));
  while (findClosed() === undefined);
  boat.close();
  truncateSync(join(folder, findClosed()), 100);
  const [error] = await failures;
  expect(error.message).toContain(`${findClosed()} was truncated`);
  expect(await recoverKeys(error, 1)).toEqual(["k"]);

  const data = join(folder, "rescued");
  const file = join(data, "node1.rescued");
  // A copy that ends between two records looks intact, and is only shorter than its recorded size.
  recordLocation(new FileDisk(data, () => {}), 1, { segment: 2, bytes: statSync(file).size + 8 });
  const { stdout, stderr } = await runArgv(rootCommand, [
    "cluster",
    "recover",
    "--dry-run",
    "--data",
    data,
  ]);
  expect(stdout + stderr).toContain("end of the log is lost");
});

const namesIn = (folder: string, pattern: RegExp): string[] =>
  readdirSync(folder)
    .filter((name) => pattern.test(name))
    .sort();

function remove(folder: string, pattern: RegExp): void {
  for (const name of namesIn(folder, pattern)) rmSync(join(folder, name));
}

/** Starts nodes, and fills several segments with values of irregular sizes. */
async function startFilled(size: number, { seed = 1, ...changes } = {}) {
  const random = seededRandom(seed);
  const folder = temporaryFolder();
  const nodes = start(folder, size, { segmentBytesMax: 4096, ...changes });
  const keys: string[] = [];
  const write = async (count: number): Promise<void> => {
    await using boat = await connectClient();
    for (let at = 0; at < count; at++) {
      keys.push(`${1000 + keys.length}`);
      await boat.put(keys.at(-1), "v".repeat(random.below(5000)));
    }
  };
  await write(10);
  warnings.length = 0;
  return { random, folder, nodes, keys, write };
}

for (const seed of times(sweep({ sample: 2, whole: 16 }), (at) => 1 + at))
  test(`whichever closed files are deleted, the nodes start again with every key (seed ${seed})`, async () => {
    const size = seed % 2 === 0 ? 2 : 1;
    const changes = seed % 4 < 2 ? {} : { snapshotEntries: 9 };
    const { random, folder, nodes, keys, write } = await startFilled(size, { seed, ...changes });
    for (let round = 0; round < 2; round++) {
      for (const name of namesIn(folder, /\d{15}\.(log|snapshot)$|location-/))
        if (random.below(3) === 0) rmSync(join(folder, name));
      await write(1 + random.below(4));
    }
    await stopAll(nodes);
    expect(await startAndListKeys(folder, size)).toEqual(keys);
  });

test("an idle node replaces a segment, and then the new snapshot and its location file", async () => {
  const { folder, nodes, keys } = await startFilled(1);
  const segments = namesIn(folder, /\d{15}\.log$/);
  rmSync(join(folder, segments[1]));
  await eventually("the folder is repaired", () => warnings[1] ?? null);
  expect(warnings[0]).toContain(`${segments[1]} for its next start, but the file was deleted`);
  expect(namesIn(folder, /\d{15}\.log$/)[0]).toBe(segments[2]);
  for (const name of namesIn(folder, /\.snapshot$|location-/)) truncateSync(join(folder, name));
  await stopAll(nodes);
  expect(warnings[2]).toContain(".snapshot for its next start, but the file was truncated");
  expect(await startAndListKeys(folder, 1)).toEqual(keys);
});

test("a node replaces a snapshot that was cut in half, and starts again", async () => {
  const { folder, nodes, keys } = await startFilled(1, { snapshotEntries: 9 });
  await eventually("a snapshot exists", () => namesIn(folder, /\.snapshot$/)[0] ?? null);
  await stopAll(nodes);
  const [node] = start(folder, 1);
  await node.listening;
  const file = join(folder, namesIn(folder, /\.snapshot$/)[0]);
  truncateSync(file, statSync(file).size >> 1);
  await node.stop();
  expect(warnings[0]).toContain(`${file} for its next start, but the file was truncated`);
  expect(await startAndListKeys(folder, 1)).toEqual(keys);
});

test("a single node ignores the loss of a segment that its snapshot covers [slow]", async () => {
  const { folder, nodes, keys } = await startFilled(1);
  const segments = namesIn(folder, /\d{15}\.log$/);
  // This first loss makes the node take a snapshot.
  rmSync(join(folder, segments[0]));
  await stopAll(nodes);
  const [node] = start(folder, 1);
  await node.listening;
  warnings.length = 0;
  rmSync(join(folder, segments[2]));
  await node.stop();
  expect([warnings, existsSync(join(folder, segments[1]))]).toEqual([[], true]);
  expect(await startAndListKeys(folder, 1)).toEqual(keys);
});

test("a node that stops before it has replaced a file saves its store", async () => {
  const { folder, nodes, keys } = await startFilled(1);
  using _ = spyOn(SnapshotManager.prototype, "dueReason").mockReturnValue(null);
  lossTiming.stopMsMax = 30;
  remove(folder, /0001\.log$/);
  const error = await errorOf(stopAll(nodes));
  lossTiming.stopMsMax = timing.stopMsMax;
  expect(await recoverKeys(error, 1)).toEqual(keys);
});

posixTest(
  "after `rm *.log`, the store is saved, and the commands and the next start point to it",
  async () => {
    const { folder, nodes, keys } = await startFilled(1);
    remove(folder, /\.log$/);
    const error = await errorOf(stopAll(nodes));
    expect(error.message).toContain("node1.log was deleted");
    expect(await recoverKeys(error, 1)).toEqual(keys);
    const run = (line: string) => runArgv(rootCommand, [...line.split(" "), "--data", folder]);
    const rescued = join(folder, "rescued");
    const advice = `cluster recover --dry-run --data ${rescued}`;
    const doctor = `cluster doctor --timeout 20ms --nodes 127.0.0.1:${port}`;
    expect((await run("cluster recover --dry-run")).stderr).toContain(advice);
    expect((await run("cluster doctor --timeout 20ms")).stderr).toContain(advice);
    const [refusal] = await failuresOf(start(folder, 1));
    expect(await recoverKeys(refusal, 1)).toEqual(keys);
    writeFileSync(join(rescued, "node1.start-empty"), "");
    expect(await startAndListKeys(folder, 1)).toEqual([]);
    for (const line of [doctor, "cluster recover --dry-run"]) {
      expect((await run(line)).stdout).toContain(advice);
      const { stdout } = await run(`${line} --json`);
      expect(JSON.parse(stdout).rescued).toEqual({ folder: rescued, nodes: [1] });
    }
  },
);

const removals: Record<string, (folder: string) => void> = {
  deleted: (folder) => rmSync(folder, { recursive: true }),
  emptied: (folder) => remove(folder, /^[^.]/),
  replaced(folder) {
    const moved = join(temporaryFolder(), "moved");
    renameSync(folder, moved);
    cpSync(moved, folder, { recursive: true });
  },
};

for (const [name, finish] of Object.entries(removals))
  posixTest(`nothing is written to a folder that is ${name} soon after its log`, async () => {
    const folder = temporaryFolder();
    const nodes = start(folder, 1);
    await nodes[0].listening;
    const list = () => (existsSync(folder) ? namesIn(folder, /^[^.]/) : null);
    const { promise: hasNoticed, resolve } = Promise.withResolvers();
    using _ = spyOn(log, "info").mockImplementation((text) => {
      if (text.includes("has stopped")) setImmediate(resolve);
    });
    remove(folder, /\.log$/);
    await hasNoticed;
    finish(folder);
    const left = list();
    const [error] = await failuresOf(nodes);
    expect(error.message).toContain("have disappeared");
    expect(list()).toEqual(left);
  });
