/** Tests that nodes whose journals are truncated save the store, and that their advice recovers it. */
import { expect, spyOn, test } from "bun:test";
import { readdirSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { formatError } from "../../../src/cli/output/format-error.ts";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { connect } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { Applier } from "../../../src/replica/applier.ts";
import { SnapshotWriter } from "../../../src/replica/snapshots/writer.ts";
import { recordLocation } from "../../../src/storage/copy-detection.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { runArgv } from "../cli/support.ts";
import { errorOf, times } from "../library/recipe-support.ts";

useFastMachine();
const port = await freePorts();

function start(dataFolder: string, size: number, changes = {}) {
  const peers = new Map(times(size, (at) => [at + 1, { host: "127.0.0.1", port: port + at }]));
  return [...peers].map(([id, listen]) => {
    const config = {
      ...nodeDefaults,
      ...{ memoryBytesMax: 2 ** 30, heartbeatMs: 20, electionMsMin: 200, datagramBytesMax: 1200 },
      ...{ id, clusterId: 7, listen, advertise: listen, advertiseClient: null, peers, join: null },
      ...{ dataFolder, secretFile: null, repair: false, http: null, etcd: null },
    };
    return startNode({ ...config, ...changes }, createLogger("silent"), processHost);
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
  const nodes = start(out, size, { clusterId: readClusterFile(out)!.clusterId });
  try {
    await using boat = await connectClient();
    return (await boat.list({ prefix: "" })).map(({ key }) => key);
  } finally {
    await Promise.all(nodes.map((node) => node.stop({ transfersLeadership: false })));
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
  writeFileSync(join(folder, "rescued"), "");
  const [node] = start(folder, 1);
  await node.listening;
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
