/** Tests how a node budgets its memory and disk space. */
import { expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir, totalmem } from "node:os";
import { dirname, join } from "node:path";
import { formatBytes } from "../../../src/base/byte-size.ts";
import { budgetsFor, capacityOf } from "../../../src/node/budgets.ts";
import { memoryShare } from "../../../src/node/config.ts";
import { countCpuThrottles, memoryLimitBytes } from "../../../src/platform/resources.ts";

const mib = 2 ** 20;
const budgets = (memoryMib: number, diskMib = Number.POSITIVE_INFINITY) =>
  budgetsFor({ memoryBytes: memoryMib * mib, diskBytes: diskMib * mib, segmentBytesMax: 64 * mib });

test.each([40, 100, 1000, 100_000])(
  "a disk of %d MiB has space for the log and two snapshots of a full store",
  (diskMib) => {
    const own = budgets(1_000_000, diskMib);
    const { diskBytes, historyBytes } = capacityOf(own, {
      roomBytes: diskMib * mib,
      snapshotBytes: 0,
    });
    const snapshotBytes = diskBytes + historyBytes;
    const logBytes = Math.max(own.logBytes, snapshotBytes) + own.keptLogBytes + own.segmentBytes;
    expect(2 * snapshotBytes + logBytes).toBeLessThan(diskMib * mib);
    expect(diskBytes).toBeGreaterThan((diskMib * mib) / 8);
  },
);

test("if another program fills the disk, the store's capacity drops to zero while the log still fits", () => {
  expect(capacityOf(budgets(4096), { roomBytes: 300 * mib, snapshotBytes: 0 }).diskBytes).toBe(0);
});

test("the space used by an oversized old snapshot does not count as capacity until that snapshot is replaced", () => {
  const roomWith = (snapshotMib: number): number =>
    capacityOf(budgets(16_384), { roomBytes: 2416 * mib, snapshotBytes: snapshotMib * mib })
      .diskBytes / mib;
  expect([0, 500, 1064].map(roomWith)).toEqual([500, 500, 0]);
});

test("docs/reference/limits.md lists the correct quotas for several memory sizes", () => {
  const quotas = [200, 300, 512, 1024, 4096, 16_384].map((size) => budgets(size).storeBytes);
  const document = readFileSync(join(import.meta.dir, "../../../docs/reference/limits.md"), "utf8");
  expect(document).toContain(`| quota | ${quotas.map(formatBytes).join(" | ")} |`);
});

// A lower quota could leave an existing store full after an upgrade, and a higher one could keep a
// store from fitting after a rollback.
test.each([
  [false, { 200: 4, 300: 50, 512: 162, 1024: 451 }],
  [true, { 128: 32, 160: 51, 256: 107, 512: 258, 1024: 578 }],
])(
  "below level 6, the quotas are those of earlier releases (embedded: %p)",
  (isEmbedded, released) => {
    for (const [memoryMib, quotaMib] of Object.entries(released)) {
      const machine = { diskBytes: Infinity, segmentBytesMax: mib, isEmbedded };
      const own = budgetsFor({ ...machine, memoryBytes: Number(memoryMib) * mib });
      const disk = { roomBytes: Infinity, snapshotBytes: 0 };
      expect(capacityOf(own, disk, 5).memoryBytes).toBe(quotaMib * mib);
      expect(capacityOf(own, disk, 6).memoryBytes).toBe(own.storeBytes);
    }
  },
);

test("raising the level to 6 never lowers the quota, whatever the memory and the disk", () => {
  for (const isEmbedded of [false, true])
    for (const diskBytes of [40 * mib, 500 * mib, Infinity])
      for (let size = isEmbedded ? 128 : 200; size < 2 ** 20; size = Math.ceil(size * 1.02)) {
        const machine = { memoryBytes: size * mib, diskBytes, segmentBytesMax: mib, isEmbedded };
        const { storeBytes, earlierStoreBytes } = budgetsFor(machine);
        expect(storeBytes).toBeGreaterThanOrEqual(earlierStoreBytes);
      }
});

test("docs/reference/limits.md lists the correct quotas for an embedded node", () => {
  const machine = { diskBytes: Infinity, segmentBytesMax: mib, isEmbedded: true };
  const quotas = [128, 160, 256, 512, 1024].map((size) =>
    formatBytes(budgetsFor({ ...machine, memoryBytes: size * mib }).storeBytes),
  );
  const document = readFileSync(join(import.meta.dir, "../../../docs/reference/limits.md"), "utf8");
  expect(document).toContain(`| quota | ${quotas.join(" | ")} |`);
});

test("a node with little memory writes and sends snapshots in smaller pieces, and has a lower limit for loading a snapshot alongside its store", () => {
  expect([256, 512].map((size) => budgets(size))).toMatchObject([
    { sliceBytes: 3 * mib, chunkBytes: 192 << 10, secondStateBytes: 3 * mib },
    { sliceBytes: 4 * mib, chunkBytes: 256 << 10, secondStateBytes: 4 * mib },
  ]);
});

test("the budget for changes kept for watchers scales with memory", () => {
  expect([300, 16_384].map((size) => budgets(size).watchBytes / mib)).toEqual([9, 64]);
});

test("nodes and gateways on one machine share its memory", () => {
  expect(memoryShare({ bytes: 1060 * mib, nodes: 3, gateways: 2 })).toBe(300 * mib);
});

test.each<[string, Record<string, string>, number]>([
  ["no cgroup", {}, totalmem()],
  [
    "no limit",
    { "proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "max\n" },
    totalmem(),
  ],
  [
    "a limit on its parent cgroup",
    {
      "proc/self/cgroup": "0::/a/b\n",
      "sys/fs/cgroup/a/b/memory.max": "9000\n",
      "sys/fs/cgroup/a/memory.max": "7000\n",
    },
    7000,
  ],
  [
    "a throttling threshold below its limit",
    {
      "proc/self/cgroup": "0::/\n",
      "sys/fs/cgroup/memory.max": "5000\n",
      "sys/fs/cgroup/memory.high": "4000\n",
    },
    4000,
  ],
  [
    "cgroup v1 in a container",
    {
      "proc/self/cgroup": "11:cpu:/\n10:memory:/docker/1f\n0::/\n",
      "sys/fs/cgroup/memory/memory.limit_in_bytes": "5000\n",
    },
    5000,
  ],
  ...["docker/1f/", ""].map((folder) => [
    `cgroup v1 and a limit on a hidden parent, mounted at /${folder}`,
    {
      "proc/self/cgroup": "10:memory:/docker/1f\n",
      [`sys/fs/cgroup/memory/${folder}memory.limit_in_bytes`]: "9223372036854771712\n",
      [`sys/fs/cgroup/memory/${folder}memory.stat`]:
        "rss 10\nhierarchical_memory_limit 6000\nhierarchical_memsw_limit 9000\n",
    },
    6000,
  ]),
])("detects the memory limit of a process with %s", (_, files, expected) => {
  expect(readFromFiles(files, memoryLimitBytes)).toBe(expected);
});

test.each([
  ["no cgroups", {}, 0],
  [
    "cgroup v2 and a limit on its parent",
    {
      "proc/self/cgroup": "0::/a/b\n",
      "sys/fs/cgroup/a/b/cpu.stat": "nr_periods 90\nnr_throttled 3\nthrottled_usec 700\n",
      "sys/fs/cgroup/a/cpu.stat": "nr_periods 90\nnr_throttled 40\n",
      "sys/fs/cgroup/cpu.stat": "usage_usec 500\n",
    },
    43,
  ],
  [
    "cgroup v1 in a container",
    {
      "proc/self/cgroup": "11:cpu,cpuacct:/docker/1f\n10:cpuset:/\n",
      "sys/fs/cgroup/cpu/cpu.stat": "nr_periods 90\nnr_throttled 12\n",
    },
    12,
  ],
])("counts CPU throttling events for a process with %s", (_, files, expected) => {
  expect(readFromFiles(files, countCpuThrottles)).toBe(expected);
});

/**
 * Writes `files` to a temporary folder and calls `read` with that folder as the file system root.
 */
function readFromFiles(files: Record<string, string>, read: (root: string) => number): number {
  const root = mkdtempSync(join(tmpdir(), "cgroup-"));
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), text);
  }
  const result = read(root);
  rmSync(root, { recursive: true });
  return result;
}

test.each([
  [256, 102_000],
  [512, 499_000],
])("a node with %d MiB has space for %d typical jobs", (memoryMib, jobs) => {
  expect(budgets(memoryMib).storeBytes / 495).toBeGreaterThan(jobs);
});

test("the smallest embedded node has a quota of 32 MiB", () => {
  const machine = { memoryBytes: 128 * mib, diskBytes: Infinity, segmentBytesMax: mib };
  expect(budgetsFor({ ...machine, isEmbedded: true }).storeBytes).toBe(32 * mib);
});

test("only an embedded node asks for a surcharge, and only from level 6 on", () => {
  const surchargeOf = (isEmbedded: boolean, level: number) => {
    const machine = { memoryBytes: 256 * mib, diskBytes: Infinity, segmentBytesMax: mib };
    const own = budgetsFor({ ...machine, isEmbedded });
    return capacityOf(own, { roomBytes: Infinity, snapshotBytes: 0 }, level).surchargeBytes;
  };
  expect(surchargeOf(true, 6)).toBe(8 * mib);
  expect([surchargeOf(true, 5), surchargeOf(false, 6)]).toEqual([undefined, undefined]);
});
