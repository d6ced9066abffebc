/** Tests how the HTTP gateway is supervised as a child process. */
import { afterEach, expect, test } from "bun:test";
import { GatewayProcess } from "../../../src/gateway/gateway-process.ts";
import * as children from "../../../src/platform/child-process.ts";
import { restoreStubs, settle, stub, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test("a gateway process that cannot be started is reported, and the parent keeps running", async () => {
  const reasons: string[] = [];
  const gateway = new GatewayProcess({
    command: "gateway",
    ...{ flags: [], logPath: "/nonexistent/gateway.txt" },
    onListening: () => undefined,
    onFailed: (reason) => reasons.push(reason),
  });
  await gateway.stop();
  expect(reasons).toEqual([expect.stringContaining("ENOENT")]);
});

/**
 * Creates a `GatewayProcess` that spawns fake processes. The test sends their messages and makes
 * them crash.
 */
function superviseFakes() {
  const time = stubTime();
  const [spawned, ports, pauses] = [[], [], []];
  stub(children, "spawnProgram", (_words, _log, { ipc }) => {
    const { promise: exited, resolve } = Promise.withResolvers();
    spawned.push({ say: ipc, crash: () => settle(resolve(1)) });
    return { exited, exitCode: 1, signalCode: null, kill() {} };
  });
  const gateway = new GatewayProcess({
    command: "gateway",
    flags: [],
    logPath: null,
    onListening: (port) => ports.push(port),
    onFailed: (_, pauseMs) => pauses.push(pauseMs),
  });
  return { gateway, time, spawned, ports, pauses };
}

test("each new process's port is reported once, and a late message from the previous process is ignored", async () => {
  const { gateway, time, spawned, ports } = superviseFakes();
  for (const _ of [1, 2]) spawned[0].say({ port: 81, problem: null });
  await spawned[0].crash();
  spawned[0].say({ port: 81, problem: null });
  expect(gateway.problem).toStartWith("HTTP is not being served: its process has stopped");
  await time.advance(200);
  spawned[0].say({ port: 81, problem: null });
  expect([ports, gateway.problem === null]).toEqual([[81], false]);
  spawned[1].say({ port: 82, problem: null });
  expect([ports, gateway.problem]).toEqual([[81, 82], null]);
});

test("the restart delay doubles with each crash, and resets after a minute without a crash", async () => {
  const { time, spawned, pauses } = superviseFakes();
  for (const runMs of [0, 0, 0, 60_001, 0]) {
    await time.advance(runMs);
    await spawned.at(-1).crash();
    await time.advance(pauses.at(-1));
  }
  expect(pauses).toEqual([200, 400, 800, 200, 400]);
});
