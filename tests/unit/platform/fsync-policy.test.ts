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

test.each([
  ["a fast disk whose syncs a busy processor prolongs", [0.4, 1.5, 2.5, 4, 1, 12], "inline"],
  ["a disk that is rarely fast", [0.4, ...Array(15).fill(2)], "thread-pool"],
  ["a disk that is often fast, but slow on average", [0.4, 0.4, 20], "thread-pool"],
])("%s", (_, durationsMs, mode) => {
  const policy = recordSyncs(100, 0.2);
  for (let round = 0; round < 100; round++)
    for (const ms of durationsMs) policy.record(ms, smallBytes);
  expect(policy.modeFor(smallBytes)).toBe(mode);
});
