/** Tests the conversion of format 1 journals on the simulated disk. */

import { describe, expect, test } from "bun:test";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { DiskFault, SimDisk } from "../../../src/simulator/disk.ts";
import { recordLocation } from "../../../src/storage/copy-detection.ts";
import type { Disk } from "../../../src/storage/disk.ts";
import { applyCommand } from "../../../src/store/store.ts";
import { acceptCopyOfAnyFormat, isFormat1 } from "../../../src/upgrade/detect-format.ts";
import { describeFixture } from "../../support/harness/released-data.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { LogWriter, put, register } from "../cli/inspect-support.ts";
import {
  contentsOf,
  convertDisk,
  copyFiles,
  diskOf,
  fixtureDisk,
  newDisk,
  oldRequest,
  refusalOf,
  startNode,
  withHomeFiles,
} from "./support.ts";

function stateOf(disk: Disk, node: number) {
  const { content: store, metadata } = startNode(disk, node).snapshot!;
  return {
    revision: store.keys.revision as number,
    keys: [...store.keys].map(([key, { value, revision }]) => ({
      key,
      value: decodeUtf8(value),
      revision,
    })),
    leases: [...store.leases.byId.values()].map(({ id, ttlMs, keys }) => ({
      lease: id,
      ttlMs,
      keys: keys.size,
    })),
    voters: metadata.configuration.voters,
    learners: metadata.configuration.learners,
  };
}

const keysOf = (disk: Disk, node: number): string[] =>
  stateOf(disk, node).keys.map(({ key, value, revision }) => `${key}=${value}@${revision}`);

/** Returns a node's log in which entries 1 to 3 are committed. */
const logOf = (node: number): LogWriter =>
  new LogWriter(node)
    .enterTerm(1, 1)
    .write(["leader", register, put("a", "1")])
    .advanceCommit();

/**
 * Returns the logs of three nodes. Nodes 2 and 3 have acknowledged entry 4, but have not recorded
 * that it is committed.
 */
const clusterLogs = () =>
  [logOf(1), logOf(2).write([put("b", "2")]), logOf(3).write([put("b", "2")])] as const;

test.each([
  ["format-1-log", [1, 2, 3]],
  ["format-1-snapshots", [2, 3, 4, 5]],
] as const)(
  "%s: after conversion, every member has the state that the old release reported",
  (name, members) => {
    const disk = withHomeFiles(fixtureDisk(name));
    const [before, originals] = [contentsOf(disk), newDisk()];
    expect(convertDisk(disk, "folder", originals)).toMatchObject({ skipped: [], remaining: [] });
    const { requestId: _, ...expected } = describeFixture(name);
    for (const node of members) expect<object>(stateOf(disk, node)).toEqual(expected);
    expect(contentsOf(originals)).toEqual(before);
    expect(disk.list().filter((file) => /home|convert/.test(file))).toEqual([]);
  },
);

describe("choosing the log to convert", () => {
  test("a lagging node gets the writes that the other nodes have acknowledged", () => {
    const disk = diskOf(...clusterLogs());
    convertDisk(disk);
    expect(keysOf(disk, 1)).toEqual(["a=1@3", "b=2@4"]);
  });

  test("a deposed leader's log is discarded even though it is longer", () => {
    const deposed = logOf(1).write([put("x", "1"), put("y", "1"), put("z", "1")]);
    const elected = (node: number) =>
      logOf(node)
        .enterTerm(2, 2)
        .write(["leader", put("b", "2")]);
    const disk = diskOf(deposed, elected(2), elected(3));
    convertDisk(disk);
    expect(keysOf(disk, 1)).toEqual(["a=1@3", "b=2@5"]);
    const hardStates = [1, 2].map((node) => startNode(disk, node).hardState);
    expect<object>(hardStates).toEqual([
      { term: 2, votedFor: null },
      { term: 2, votedFor: 2 },
    ]);
  });

  test("a torn write at the end of a log is ignored", () => {
    const disk = diskOf(...clusterLogs());
    disk.append("node2.log", Uint8Array.of(1, 2, 3));
    convertDisk(disk);
    expect(keysOf(disk, 2)).toEqual(["a=1@3", "b=2@4"]);
  });

  test("a damaged log is replaced, but does not count toward the majority", () => {
    const [first, second, third] = clusterLogs();
    (second.disk as SimDisk).flipBit("node2.log", 8 * 330);
    const two = diskOf(first, second);
    expect(refusalOf(two, () => convertDisk(two))).toBe("conversion-needs-majority");
    const all = diskOf(first, second, third);
    convertDisk(all);
    expect(keysOf(all, 2)).toEqual(["a=1@3", "b=2@4"]);
  });

  test("a journal with an unreadable header is skipped, and the others are converted", () => {
    const disk = diskOf(...clusterLogs());
    disk.flipBit("node3.log", 8 * 20);
    const { converted, skipped } = convertDisk(disk);
    expect<object>(converted).toEqual([1, 2]);
    expect(skipped.map(({ problem }) => problem.details.code)).toEqual(["log-damaged"]);
  });

  test("logs from two different clusters are rejected", () => {
    const disk = diskOf(logOf(1), logOf(2), new LogWriter(3, { cluster: 7 }));
    expect(refusalOf(disk, () => convertDisk(disk))).toBe("wrong-folder");
  });

  test("a cluster that has never had a leader is converted", () => {
    const disk = diskOf(new LogWriter(1), new LogWriter(2), new LogWriter(3));
    convertDisk(disk);
    expect(stateOf(disk, 1)).toMatchObject({ revision: 1, keys: [], voters: [1, 2, 3] });
  });

  test("a node that has not been added yet keeps an empty log, so that it asks to join", () => {
    const disk = diskOf(...clusterLogs(), new LogWriter(4));
    convertDisk(disk);
    expect(startNode(disk, 4)).toMatchObject({ snapshot: null, base: { index: 0 } });
  });
});

test("format 1 conditions compare log indexes, and the store's revision becomes the last log index", () => {
  const requests = [
    oldRequest(2, 3, "a", "no", 2),
    oldRequest(3, 3, "a", "yes", 3),
    oldRequest(4, 8),
  ];
  const disk = diskOf(logOf(1).write(requests), logOf(2));
  convertDisk(disk);
  expect(keysOf(disk, 2)).toEqual(["a=yes@5"]);
  expect(stateOf(disk, 2).revision).toBe(6);
});

test("a lease keeps its remaining time", () => {
  const disk = diskOf(logOf(1).write([oldRequest(2, 15, 5000), "leader", "leader"]), logOf(2));
  convertDisk(disk);
  const { content: store, metadata } = startNode(disk, 1).snapshot!;
  expect(store.leases.byId.get(4)!.deadline - metadata.time).toBe(4998);
});

test("a lease that exceeds the limits of level 1 is converted, and can expire at that level", () => {
  const puts = Array.from({ length: 1100 }, (_, n) => {
    const fields = [14, `${n}`.padEnd(1024, "k"), "", 4, 0, 0];
    return oldRequest(n + 3, ...fields);
  });
  const disk = diskOf(logOf(1).write([oldRequest(2, 15, 5000), ...puts]), logOf(2));
  convertDisk(disk);
  expect(stateOf(disk, 2).leases).toEqual([{ lease: 4, ttlMs: 5000, keys: 1100 }]);

  const { content: store, metadata } = startNode(disk, 2).snapshot!;
  const position = { index: metadata.last.index + 1, time: metadata.time + 5000 };
  applyCommand(store, position, { kind: "expire", leases: [4] });
  expect([[...store.keys].map(([key]) => key), store.leases.byId.size]).toEqual([["a"], 0]);
});

test("copied journals are converted only after the copies have been accepted", () => {
  const disk = fixtureDisk("format-1-log");
  expect(refusalOf(disk, () => convertDisk(disk))).toBe("journal-copied");
  for (const node of [1, 2]) acceptCopyOfAnyFormat(disk, nodeId(node));
  expect<object>(convertDisk(disk).converted).toEqual([1, 2]);
  acceptCopyOfAnyFormat(disk, nodeId(3));
  expect<object>(convertDisk(disk).converted).toEqual([3]);
});

test("a lagging node is converted even if a release has already started it as format 2", () => {
  const withNoop = (node: number) => logOf(node).write([oldRequest(2, 8)]);
  const disk = diskOf(withNoop(1), withNoop(2), logOf(3));
  recordLocation(disk, nodeId(3), { segment: 1, bytes: disk.size("node3.log") });
  convertDisk(disk);
  convertDisk(disk, "node");
  expect(keysOf(disk, 3)).toEqual(["a=1@3"]);
  expect(disk.list()).not.toContain("converted.snap");
});

describe("converting nodes on several machines", () => {
  /**
   * Copies the machines' files into one folder, runs the conversion there as `cluster convert`
   * does, and returns that folder.
   */
  function convertCopies(...machines: readonly Disk[]): Disk {
    const copies = newDisk();
    for (const machine of machines) copyFiles(machine, copies);
    expect(convertDisk(copies, "copies").converted).toEqual([]);
    return copies;
  }

  const machines = () => clusterLogs().map((log) => diskOf(log)) as [SimDisk, SimDisk, SimDisk];

  test("one node out of three cannot convert its log on its own", () => {
    const [, disk] = machines();
    expect(refusalOf(disk, () => convertDisk(disk, "node"))).toBe("conversion-required");
  });

  test("a cluster's only voter can convert its log on its own", () => {
    const disk = diskOf(logOf(1).write([{ voters: [nodeId(1)], outgoing: [], learners: [] }]));
    convertDisk(disk, "node");
    expect(keysOf(disk, 1)).toEqual(["a=1@3"]);
  });

  test("given converted.snap, each node can convert its log on its own", () => {
    const disks = machines();
    const copies = convertCopies(disks[0], disks[1]);
    for (const [at, disk] of disks.entries()) {
      copyFiles(copies, disk, /^converted/);
      convertDisk(disk, "node");
      expect(keysOf(disk, at + 1)).toEqual(["a=1@3", "b=2@4"]);
    }
  });

  test("a node rejects a converted.snap that was made from copies older than its log", () => {
    const [, disk] = machines();
    copyFiles(convertCopies(diskOf(logOf(1)), diskOf(logOf(2))), disk, /^converted/);
    expect(refusalOf(disk, () => convertDisk(disk, "node"))).toBe("conversion-outdated");
  });

  test("a node rejects a converted.snap that was only partially copied", () => {
    const [disk, other] = machines();
    copyFiles(convertCopies(disk, other), disk, /^converted/);
    disk.truncate("converted.snap", 100);
    expect(refusalOf(disk, () => convertDisk(disk, "node"))).toBe("snapshot-damaged");
  });

  test("nodes recognize each other's incarnations only if they have the same state", () => {
    const incarnationsWith = (last: LogWriter) => {
      const disk = diskOf(logOf(1).recordPeer(2, 0xa2), last);
      convertDisk(disk);
      return [startNode(disk, 1).peers.get(nodeId(2)), startNode(disk, 2).identity.incarnation];
    };
    const [expected, own] = incarnationsWith(logOf(2));
    expect(own).toBe(expected);
    expect(incarnationsWith(logOf(2).write(["leader"]))[1]).not.toBe(expected);
  });
});

describe("a conversion that is interrupted at any disk operation", () => {
  const start = withHomeFiles(fixtureDisk("format-1-snapshots", /^(node[234]|cluster)/));
  const { requestId: _, ...expected } = describeFixture("format-1-snapshots");

  /**
   * Runs a conversion and injects `fault` at disk operation number `count`. Returns null if the
   * conversion finishes before that operation.
   */
  function interrupt(count: number, fault: DiskFault) {
    const [disk, originals] = [start.copy(), newDisk()];
    let remaining = count;
    let operation = "";
    disk.faults = ({ kind }) => {
      if (--remaining !== 0) return null;
      operation = kind;
      return fault;
    };
    originals.faults = disk.faults;
    try {
      convertDisk(disk, "folder", originals);
      return null;
    } catch (error) {
      if (remaining > 0) throw error;
      return [disk, originals, operation] as const;
    }
  }

  test.each([
    ["a kill", { kind: "power-cut" }, 0],
    ["a full disk", { kind: "refused", code: "disk-full" }, 0],
    ["a power cut", { kind: "power-cut" }, 2],
  ] as const)("by %s is completed by the next attempt", (_name, fault, powerCuts) => {
    const random = seededRandom(1);
    let count = 1;
    for (; ; count += sweep({ sample: 9, whole: 1 })) {
      const disks = interrupt(count, fault);
      if (disks === null) break;
      // Before a folder sync, most file names are not durable yet, and any subset of them can
      // survive.
      const cuts = disks[2] === "syncFolder" ? 6 * powerCuts : powerCuts;
      for (let cut = Math.min(1, cuts); cut <= cuts; cut++) {
        const [disk, originals] = [disks[0].copy(), disks[1].copy()];
        if (cut > 0)
          for (const one of [disk, originals]) one.crash(cut === 1 ? "lose-all" : random);
        convertDisk(disk, "folder", originals);
        for (const one of [disk, originals]) one.crash("lose-all");
        for (const node of [2, 3, 4]) expect<object>(stateOf(disk, node)).toEqual(expected);
        expect(contentsOf(originals)).toEqual(contentsOf(start));
      }
    }
    expect(count).toBeGreaterThan(100);
  });

  test("never lets a copy of the folder pass as the original [slow]", () => {
    const fault = { kind: "power-cut" } as const;
    let count = 1;
    for (let disks = interrupt(count, fault); disks !== null; disks = interrupt(++count, fault)) {
      const copy = newDisk();
      copyFiles(disks[0], copy);
      const startCopy = () => {
        if (isFormat1(copy, nodeId(2))) convertDisk(copy);
        if (isFormat1(copy, nodeId(2))) throw new Error("it is a copy");
        startNode(copy, 2);
      };
      expect(startCopy).toThrow("a copy");
    }
  });
});
