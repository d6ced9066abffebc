/** The orderly stop of a node. */

import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "../../../src/index.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import { createLogger } from "../../../src/node/logger.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";

test("nodes run side by side in one process, install no signal handlers, and release folder and port", async () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  const handlers = () =>
    ["SIGTERM", "SIGINT", "SIGUSR1"].map((name) => process.listenerCount(name));
  const handlersBefore = handlers();
  const start = (name: string, port = 0) => {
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
      ...{ dataFolder: join(folder, name), secretFile: null, repair: true, http: null, etcd: null },
    };
    return startNode(config, createLogger("silent"), processHost);
  };
  const first = start("a");
  const { port } = (await first.listening)!;
  await using boat = await connect({ nodes: `127.0.0.1:${port}`, timeoutMs: 60_000 });
  await boat.put("k", "v");

  const second = start("b");
  await second.listening;
  expect((await boat.get("k"))?.text()).toBe("v");
  await expect(start("a").stopped).rejects.toMatchObject({ details: { exitCode: 7 } });
  expect(handlers()).toEqual(handlersBefore);

  await Promise.all([first.stop(), second.stop()]);
  const again = start("a", port);
  expect((await boat.get("k"))?.text()).toBe("v");
  expect(again.describe()).toContain("(keys 1)");
  await again.stop();
  rmSync(folder, { recursive: true });
});
