/** Tests that a node that is replaying its log reports this to clients and can be stopped. */

import { expect, spyOn, test } from "bun:test";
import { nodeId } from "../../../src/base/ids.ts";
import type { Steps } from "../../../src/base/steps.ts";
import { connect } from "../../../src/index.ts";
import { StartCanceled } from "../../../src/node/life-cycle.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { runReplay } from "../../../src/node/replay-runner.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { systemClock } from "../../../src/platform/system.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";

/** Starts a replay. By default, it runs until `finish` or `stop` is called. */
async function startReplay(givenSteps?: Steps<string>) {
  const me = nodeId(1);
  const definition = storeDefinition();
  const disk = new FileDisk(temporaryFolder(), () => {});
  const create = { incarnation: 5, configuration: { voters: [me], outgoing: [], learners: [] } };
  openJournal({ disk, node: me, cluster: 7, create, restore: definition.restore });
  const listen = { host: "127.0.0.1", port: await freePorts() };
  let isFinished = false;
  function* steps(): Steps<string> {
    while (!isFinished) yield;
    return "replayed";
  }
  const announced = Promise.withResolvers<string>();
  const lines: string[] = [];
  const info = (line: string): void => {
    lines.push(line);
    announced.resolve(line);
  };
  const stopRequest = Promise.withResolvers<string>();
  const result = runReplay(givenSteps ?? steps(), {
    disk,
    definition,
    listen,
    machine: processHost().machine,
    isMtuFixed: false,
    transport: { me, addresses: new Map([[me, listen]]), datagramBytesMax: 1200 },
    keys: wellKnownKeys,
    log: { ...createLogger("silent"), info },
    stopRequested: stopRequest.promise,
  }).finally(() => disk.close());
  const finish = () => {
    isFinished = true;
  };
  return { listen, result, lines, announced: announced.promise, finish, stop: stopRequest.resolve };
}

test("clients are told that the node is replaying its log, and the port is released afterwards", async () => {
  const { listen, result, announced, finish } = await startReplay();
  try {
    expect(await announced).toBe("n1 is replaying its log");
    await using boat = await connect({ nodes: `127.0.0.1:${listen.port}`, timeoutMs: 1000 });
    const errors = await Promise.all(
      [boat.put("a", "1"), boat.get("a")].map((call) => call.catch((error) => error)),
    );
    for (const error of errors) {
      expect(error).toMatchObject({ code: "no-leader", applied: "no" });
      expect(error.message).toMatch(/still starting.*1 is replaying its log/);
    }
    expect((await boat.status()).nodes).toMatchObject([{ id: 1, role: "replaying" }]);
  } finally {
    finish();
  }
  expect(await result).toBe("replayed");
  (await Bun.udpSocket({ hostname: listen.host, port: listen.port })).close();
});

test("a stop request aborts the replay", async () => {
  const { result, stop } = await startReplay();
  stop("SIGTERM");
  await expect(result).rejects.toBeInstanceOf(StartCanceled);
});

test("a long replay logs its progress every two seconds", async () => {
  let now = Math.ceil(systemClock.now());
  using _ = spyOn(systemClock, "now").mockImplementation(() => now);
  function* steps(): Steps<string> {
    for (let done = 1; done <= 7; done++) {
      now += 1000;
      yield done === 4 ? undefined : { activity: "applying its log", done, total: 7 };
    }
    return "replayed";
  }
  const { result, lines } = await startReplay(steps());
  expect(await result).toBe("replayed");
  expect(lines).toEqual([
    "n1 is replaying its log",
    "n1 is applying its log: 28 %",
    "n1 is still reading its files",
    "n1 is applying its log: 85 %",
  ]);
});
