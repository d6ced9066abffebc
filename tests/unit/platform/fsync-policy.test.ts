/** FsyncPolicy: syncs run in the event loop only on a fast disk. */
import { expect, test } from "bun:test";
import { FsyncPolicy, fsyncLimits } from "../../../src/platform/disk.ts";

const { fastSyncsNeeded, bytesMax } = fsyncLimits;
const smallBytes = 4096;

function recordSyncs(count: number, ms: number, policy = new FsyncPolicy()): FsyncPolicy {
  for (let sync = 0; sync < count; sync++) policy.record(ms, smallBytes);
  return policy;
}

test("`sync` is used only after a series of fast syncs", () => {
  expect(recordSyncs(fastSyncsNeeded.atFirst - 1, 0.2).modeFor(smallBytes)).toBe("thread-pool");
  expect(recordSyncs(fastSyncsNeeded.atFirst, 0.2).modeFor(smallBytes)).toBe("inline");
});

test("a slow disk always uses `async`", () => {
  expect(recordSyncs(5000, 3).modeFor(smallBytes)).toBe("thread-pool");
});

test("after one slow sync, a long series of fast ones is required", () => {
  const policy = recordSyncs(100, 0.2);
  policy.record(fsyncLimits.slowMs, smallBytes);
  expect(recordSyncs(fastSyncsNeeded.afterSlowSync - 1, 0.2, policy).modeFor(smallBytes)).toBe(
    "thread-pool",
  );
  expect(recordSyncs(1, 0.2, policy).modeFor(smallBytes)).toBe("inline");
});

test("large syncs use `async` and do not affect the policy for small ones", () => {
  const policy = recordSyncs(100, 0.2);
  expect(policy.modeFor(bytesMax + 1)).toBe("thread-pool");
  policy.record(50, bytesMax + 1);
  expect(policy.modeFor(smallBytes)).toBe("inline");
});
