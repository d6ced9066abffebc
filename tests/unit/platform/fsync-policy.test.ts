/** Tests FsyncPolicy, which runs syncs inline in the event loop only if the disk is fast. */
import { expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FileDisk, FsyncPolicy, fsyncLimits } from "../../../src/platform/disk.ts";

const { fastSyncsNeeded, bytesMax } = fsyncLimits;
const smallBytes = 4096;

function recordSyncs(
  count: number,
  ms: number,
  policy = new FsyncPolicy({ countThrottles: () => 0 }),
): FsyncPolicy {
  for (let sync = 0; sync < count; sync++) policy.record(ms, smallBytes);
  return policy;
}

test("syncs run inline only after a series of fast syncs", () => {
  expect(recordSyncs(fastSyncsNeeded.atFirst - 1, 0.2).modeFor(smallBytes)).toBe("thread-pool");
  expect(recordSyncs(fastSyncsNeeded.atFirst, 0.2).modeFor(smallBytes)).toBe("inline");
});

test("syncs on a slow disk always use the thread pool", () => {
  expect(recordSyncs(5000, 3).modeFor(smallBytes)).toBe("thread-pool");
});

test("after one slow sync, it takes a long series of fast syncs to run inline again", () => {
  const policy = recordSyncs(100, 0.2);
  policy.record(fsyncLimits.slowMs, smallBytes);
  expect(recordSyncs(fastSyncsNeeded.afterSlowSync - 1, 0.2, policy).modeFor(smallBytes)).toBe(
    "thread-pool",
  );
  expect(recordSyncs(1, 0.2, policy).modeFor(smallBytes)).toBe("inline");
});

test("large syncs use the thread pool and do not affect the policy for small syncs", () => {
  const policy = recordSyncs(100, 0.2);
  expect(policy.modeFor(bytesMax + 1)).toBe("thread-pool");
  policy.record(50, bytesMax + 1);
  expect(policy.modeFor(smallBytes)).toBe("inline");
});

test.each([
  ["a fast disk whose syncs are slowed down by a busy CPU", [0.4, 1.5, 2.5, 4, 1, 12], "inline"],
  ["a disk that is rarely fast", [0.4, ...Array(15).fill(2)], "thread-pool"],
  ["a disk that is often fast, but slow on average", [0.4, 0.4, 20], "thread-pool"],
])("chooses the right sync mode for %s", (_, durationsMs, mode) => {
  const policy = recordSyncs(100, 0.2);
  for (let round = 0; round < 100; round++)
    for (const ms of durationsMs) policy.record(ms, smallBytes);
  expect(policy.modeFor(smallBytes)).toBe(mode);
});

/** Returns a policy that runs syncs inline, in a simulated container with a CPU limit. */
function policyInContainer() {
  const container = { throttles: 0 };
  const policy = new FsyncPolicy({ countThrottles: () => container.throttles });
  return { container, policy: recordSyncs(100, 0.2, policy) };
}

test("syncs stay inline if they are slow only because of CPU throttling", () => {
  const { container, policy } = policyInContainer();
  for (let period = 0; period < 100; period++) {
    container.throttles += 1;
    policy.record(fsyncLimits.throttledMsMax, smallBytes);
    expect(recordSyncs(5, 0.2, policy).modeFor(smallBytes)).toBe("inline");
  }
});

test("under CPU throttling, a slow disk is still detected at its second slow sync", () => {
  const { container, policy } = policyInContainer();
  container.throttles += 50;
  expect(recordSyncs(2, 90, policy).modeFor(smallBytes)).toBe("thread-pool");
});

test("a sync counts as slow if it takes longer than CPU throttling could explain", () => {
  const { container, policy } = policyInContainer();
  container.throttles += 1;
  policy.record(fsyncLimits.throttledMsMax + 1, smallBytes);
  expect(policy.modeFor(smallBytes)).toBe("thread-pool");
});

test("fast syncs do not read the cgroup's files", () => {
  let reads = 0;
  recordSyncs(100, fsyncLimits.slowMs - 1, new FsyncPolicy({ countThrottles: () => ++reads }));
  expect(reads).toBe(0);
});

test.each([
  [[101, 101, 101], 0, true],
  [[100, 100, 100], 0, false],
  [[5000, 5000], 0, false],
  [[500, 500, 1, 500, 500], 0, false],
  [[500, 500, 500, 1], 0, false],
  [[150, 150, 150], 4 << 20, false],
  [[250, 250, 250], 4 << 20, true],
])("after syncs of %j ms and %d bytes, a shared pool is used: %p", (durationsMs, bytes, isUsed) => {
  const policy = new FsyncPolicy({ sharesPool: true });
  for (const ms of durationsMs) policy.record(ms, bytes);
  expect(policy.isDiskSlow).toBe(isUsed);
});

test.each([
  ["uses a shared pool that has a free thread", false],
  ["syncs inline while the application occupies the pool", true],
])("a slow disk %s", async (_, isOccupied) => {
  const folder = fs.mkdtempSync(join(tmpdir(), "shared-pool-"));
  const policy = recordSyncs(3, 500, new FsyncPolicy({ sharesPool: true }));
  spyOn(policy, "record").mockReturnValue();
  const queued = [];
  using _pool = spyOn(fs, "access").mockImplementation((_, done) => queued.push(done));
  using fileSyncs = spyOn(fs, "fdatasync");
  using folderSyncs = spyOn(fs, "fsync");
  let onSynced: (kind: string) => void;
  const wasBlocked = [];
  const report = ({ outcome, blockedMs }) => {
    wasBlocked.push(blockedMs >= 0);
    onSynced(outcome.kind);
  };
  const disk = new FileDisk(folder, report, policy);
  const sync = (start, hasThread) =>
    new Promise((resolve) => {
      onSynced = resolve;
      start();
      if (hasThread) queued.pop()?.();
    });
  try {
    disk.create("file", new Uint8Array(1));
    expect(await sync(() => disk.startSync("file", 1), !isOccupied)).toBe("durable");
    expect(await sync(() => disk.startFolderSync(2), !isOccupied)).toBe("durable");
    expect(fileSyncs).toHaveBeenCalledTimes(isOccupied ? 0 : 1);
    expect(folderSyncs).toHaveBeenCalledTimes(isOccupied || process.platform === "win32" ? 0 : 1);
    expect(queued).toHaveLength(isOccupied ? 1 : 0);
    queued.pop()?.();
    await sync(() => disk.startSync("file", 3), true);
    expect(fileSyncs).toHaveBeenCalledTimes(isOccupied ? 1 : 2);
    expect(wasBlocked).toEqual([isOccupied, false, false]);
    expect(policy.record).toHaveBeenCalledTimes(2);
  } finally {
    disk.close();
    fs.rmSync(folder, { recursive: true });
  }
});
