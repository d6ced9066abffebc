/** Tests how often a node measures its free disk space. */
import { afterEach, expect, test } from "bun:test";
import { startCapacityMonitor } from "../../../src/node/capacity-monitor.ts";
import { nodeDefaults } from "../../../src/node/config.ts";
import * as resources from "../../../src/platform/resources.ts";
import { restoreStubs, settle, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test("a busy node notices every change in free space within half a second", async () => {
  let freeBytes = 2 ** 40;
  stub(resources, "measureFolder", async () => ({ freeBytes, fileBytes: new Map() }));
  const monitor = await startCapacityMonitor({ ...nodeDefaults, id: 1, memoryBytesMax: 2 ** 30 });
  const reserve = freeBytes - monitor.spareDiskBytes();
  for (const now of [500, 1000, 1500]) {
    freeBytes -= 2 ** 30;
    monitor.beforeTurn(now, { isBusy: true, isWaking: false });
    await settle();
    expect(monitor.spareDiskBytes()).toBe(freeBytes - reserve);
  }
});
