/** Tests starting a node and stopping it gracefully. */

import { expect, spyOn, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { folderFiles } from "../../../src/cli/commands/inspect/log-files.ts";
import { connect } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import { garbageCollector } from "../../../src/platform/garbage-collector.ts";
import { recordedEnd } from "../../../src/upgrade/detect-format.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";

useFastMachine();

const start = (dataFolder: string, port = 0, changes = {}) => {
  const listen = { host: "127.0.0.1", port };
  const config = {
    ...{
      ...nodeDefaults,
      memoryBytesMax: 2 ** 30,
      heartbeatMs: 10,
      electionMsMin: 100,
      id: 1,
      clusterId: 7,
      datagramBytesMax: 1200,
    },
    ...{
      listen,
      advertise: listen,
      advertiseClient: null,
      peers: new Map([[1, listen]]),
      join: null,
    },
    ...{ dataFolder, secretFile: null, repair: true, http: null, etcd: null },
  };
  return startNode({ ...config, ...changes }, createLogger("silent"), processHost());
};

test("several nodes can run in one process, install no signal handlers, and release their folder and port", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  const handlers = () =>
    ["SIGTERM", "SIGINT", "SIGUSR1"].map((name) => process.listenerCount(name));
  const handlersBefore = handlers();
  const first = start(join(folder, "a"));
  const { port } = (await first.listening)!;
  await using boat = await connect({ nodes: `127.0.0.1:${port}`, timeoutMs: 60_000 });
  await boat.put("k", "v");

  const second = start(join(folder, "b"));
  await second.listening;
  expect((await boat.get("k"))?.text()).toBe("v");
  await expect(start(join(folder, "a")).stopped).rejects.toMatchObject({
    details: { exitCode: 7 },
  });
  expect(handlers()).toEqual(handlersBefore);

  await Promise.all([first.stop(), second.stop()]);
  const again = start(join(folder, "a"), port);
  expect((await boat.get("k"))?.text()).toBe("v");
  expect(again.describe()).toContain("(keys 1)");
  await again.stop();
  rmSync(folder, { recursive: true });
});

test("the garbage collector is notified of each replica turn, so that separate turns are not mistaken for one long task", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  using onTurn = spyOn(garbageCollector, "onTurn");
  const node = start(folder);
  const { port } = (await node.listening)!;
  await using boat = await connect({ nodes: `127.0.0.1:${port}`, timeoutMs: 60_000 });
  await boat.put("k", "v");
  onTurn.mockClear();
  for (let count = 0; count < 20; count++) await boat.put("k", "v");
  const turns = onTurn.mock.calls.length;
  await node.stop();
  rmSync(folder, { recursive: true });
  expect(turns).toBeGreaterThanOrEqual(20);
});

test("a node whose peers have two-digit IDs can restart with the same `--peers`", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  const first = await freePorts();
  const peers = new Map([1, 10, 9].map((id, at) => [id, { host: "127.0.0.1", port: first + at }]));
  for (const _ of ["first start", "second start"]) {
    const node = start(folder, first, { peers });
    await node.listening;
    expect(node.describe()).toMatch(/9 n?10/);
    await node.stop();
  }
  rmSync(folder, { recursive: true });
});

test("a running node records a write in its location file without waiting for another request", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  const node = start(folder);
  const { port } = (await node.listening)!;
  await using boat = await connect({ nodes: `127.0.0.1:${port}`, timeoutMs: 60_000 });
  await boat.put("k", "the value");
  const offset = readFileSync(join(folder, "node1.log")).indexOf("the value");
  const recordedBytes = () => recordedEnd(folderFiles(folder), 1)?.bytes ?? 0;
  const deadline = performance.now() + 30_000;
  while (recordedBytes() <= offset && performance.now() < deadline) await Bun.sleep(20);
  const recordedWhileRunning = recordedBytes();
  await node.stop();
  rmSync(folder, { recursive: true });
  expect(offset).toBeGreaterThan(0);
  expect(recordedWhileRunning).toBeGreaterThan(offset);
});

test("a node describes itself before it listens and after it has stopped", async () => {
  const node = start(temporaryFolder());
  expect(node.describe()).toBe("(starting)");
  await node.listening;
  await node.stop();
  expect(node.describe()).toStartWith("(node 1");
});

test("a node that is stopped while it looks for its cluster does not fail, and creates no journal", async () => {
  const folder = temporaryFolder();
  const silent = await Bun.udpSocket({ hostname: "127.0.0.1" });
  const addresses = [{ host: "127.0.0.1", port: silent.port }];
  const node = start(folder, 0, { clusterId: 0, join: { addresses, as: "voter", replaces: null } });
  await node.stop().finally(() => silent.close());
  expect(await node.listening).toBeNull();
  expect(existsSync(join(folder, "node1.log"))).toBe(false);
});

test("a single node reaches the latest level, and a stop ends the wait of a node with peers", async () => {
  const single = start(temporaryFolder());
  expect(await (await single.admitted).raiseLevel()).toBe("raised");
  await single.stop();

  const port = await freePorts();
  const peers = new Map([1, 2].map((id, at) => [id, { host: "127.0.0.1", port: port + at }]));
  const member = start(temporaryFolder(), port, { peers });
  const outcome = (await member.admitted).raiseLevel();
  await member.stop();
  expect(await outcome).toBe("timed-out");
});
