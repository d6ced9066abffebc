/**
 * Tests the preallocation of the active segment with zeros. The zeros must not be mistaken for a
 * torn write, and must not hide real damage.
 */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { millis, noIndex } from "../../../src/base/ids.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { DiskQueue, diskRetryMs } from "../../../src/storage/disk-queue.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { batchHeaderRecordBytes } from "../../../src/storage/record.ts";
import { findStartOfZeros } from "../../../src/storage/record-reader.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { readSegment, scanJournal } from "../../../src/storage/scan.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { afterPowerCut, findProblem } from "./random-workload.ts";
import { cluster, me, newDisk, open, scan, three, Workbench } from "./workbench.ts";

const file = "node1.log";

/** Writes a durable batch with one entry, and returns the offset after it. */
function write(bench: Workbench, bytes = 100): number {
  bench.recordEntry(new Uint8Array(bytes).fill(7));
  bench.syncAll();
  return bench.journal.end.bytes;
}

function start(extensionBytes = 4096): Workbench {
  const bench = new Workbench(newDisk(), extensionBytes);
  bench.recordState(1, me);
  write(bench);
  return bench;
}

function errorCodeOf(act: () => unknown): string {
  try {
    act();
    return "none";
  } catch (error) {
    if (error instanceof OperatorError) return error.details.code;
    throw error;
  }
}

describe("the writer", () => {
  /**
   * Creates a journal that preallocates 8 KiB at a time. `flush` writes one batch and returns its
   * disk effects.
   */
  function writer(segmentBytesMax: number) {
    const create = { incarnation: 1, configuration: three };
    const options = { disk: newDisk(), node: me, cluster, create, restore: restoreStore };
    const { journal } = openJournal({ ...options, segmentBytesMax, extensionBytes: 8192 });
    journal.recordState({ term: 1, votedFor: null });
    let index = 0;
    const flush = (batchBytes: number): string => {
      const body = new Uint8Array(batchBytes - batchHeaderRecordBytes - 32 - (index ? 0 : 16));
      journal.recordEntry({ index: ++index, term: 1, time: millis(0), kind: "command", body });
      const effects = journal.flush({ commitIndex: noIndex });
      journal.onSynced(effects.at(-1).operationId);
      return effects.map(({ kind, size }) => (size ? `${kind} ${size}` : kind)).join(", ");
    };
    // The file now ends at byte 1024.
    const first = flush(1024 - journal.end.bytes - batchHeaderRecordBytes);
    return { journal, flush, first };
  }

  test("preallocates up to a page boundary, and again when the zeros are used up", () => {
    const { first, flush } = writer(1 << 20);
    expect(first).toBe("append, extend 12288, sync");
    expect(flush(10_240)).toBe("append, sync");
    expect(flush(1024)).toBe("append, extend 20480, sync");
  });

  test("does not preallocate after a batch larger than 16 KiB", () => {
    const { flush } = writer(1 << 20);
    expect(flush(16_392)).toBe("append, sync");
    expect(flush(16_384)).toBe("append, extend 45056, sync");
  });

  test("preallocates only up to the segment size, and trims the zeros before rotating", () => {
    const { first, flush } = writer(5000);
    expect(first).toBe("append, extend 8192, sync");
    expect(flush(4096)).toBe("append, sync");
    expect(flush(1024)).toBe("truncate 5120, rotate, append, extend 8192, sync");
  });

  test("neither extends nor truncates a segment that is exactly full", () => {
    const { flush } = writer(4096);
    expect(flush(3072)).toBe("append, sync");
    expect(flush(1024)).toBe("rotate, append, extend 4096, sync");
  });

  test("trims the zeros only once, and preallocates again for a later batch", () => {
    const { journal, flush } = writer(1 << 20);
    expect(journal.cutZeros()).toEqual([{ kind: "truncate", file, size: 1024 }]);
    expect(journal.cutZeros()).toEqual([]);
    expect(flush(1024)).toBe("append, extend 12288, sync");
  });

  test("ends up with the same files as without preallocation", () => {
    const [extended, plain] = [4096, 0].map((extensionBytes) => {
      const bench = start(extensionBytes);
      for (let batch = 0; batch < 30; batch++) write(bench, 500);
      bench.writeTrailer();
      bench.cutZeros();
      return bench.disk.list().map((name) => [name, bench.disk.read(name, 0, 1 << 20)]);
    });
    expect(extended).toHaveLength(5);
    expect(extended).toEqual(plain);
  });
});

test.each([0, 1000])(
  "a graceful shutdown after %i ms of idle time trims the zeros after the trailer",
  (ms) => {
    const simulated = new SimCluster({ seed: 1, servers: 1 });
    simulated.start();
    simulated.runUntil(() => simulated.leaders().length === 1, 5000);
    simulated.clock.advance(ms);
    const server = simulated.server(1);
    expect(server.disk.size(file)).toBe(8192);
    server.shutDown();
    simulated.runUntil(() => !server.isRunning, 5000);
    const size = server.disk.size(file);
    expect(scan(server.disk)).toMatchObject({
      end: { position: { offset: size } },
      durableOffset: size - batchHeaderRecordBytes,
    });
  },
);

describe("when a disk write fails,", () => {
  function failExtension(code: string): Workbench {
    const bench = new Workbench(newDisk(), 4096);
    bench.disk.faults = ({ kind }) =>
      kind === "extend" ? { kind: "partial-write", code, bytes: 1000 } : null;
    bench.recordState(1, me);
    return bench;
  }

  test("batches are still written if there is no space to preallocate", () => {
    const bench = failExtension("disk-full");
    for (let batch = 0; batch < 3; batch++) expect(write(bench)).toBe(bench.disk.size(file));
    expect(open(afterPowerCut(bench.disk, 0)).recovered.entries).toHaveLength(3);
  });

  test("any other error during preallocation stops the node", () => {
    expect(() => write(failExtension("io"))).toThrow("extend node1.log: io");
  });

  test("a partially written batch is completed in place once there is space again", () => {
    const { disk, journal } = start();
    const queue = new DiskQueue({ disk, canWait: () => true, report: () => {} });
    disk.faults = () => ({ kind: "partial-write", code: "disk-full", bytes: 7 });
    journal.recordState({ term: 2, votedFor: me });
    queue.perform(millis(0), journal.flush({ commitIndex: noIndex }));
    disk.faults = () => null;
    queue.perform(millis(diskRetryMs), []);
    expect(scan(disk)).toMatchObject({ problem: null, state: { hardState: { term: 2 } } });
  });
});

describe("after a crash", () => {
  test("the zeros are removed without reporting a truncation or making a backup", () => {
    const { disk, journal } = start();
    expect(disk.size(file)).toBe(4096);
    expect(scan(disk).problem).toBeNull();
    expect(open(disk).recovered).toMatchObject({ truncatedTail: null, entries: { length: 1 } });
    expect(disk.list()).toEqual([file]);
    expect(disk.size(file)).toBe(journal.end.bytes + batchHeaderRecordBytes);
  });

  test("a batch counts as a torn write only if some but not all of its sectors were written", () => {
    const bench = start();
    const from = bench.journal.end.bytes;
    bench.recordEntry(new Uint8Array(1800 - from - batchHeaderRecordBytes - 32).fill(7));
    bench.flush();
    for (let lost = 0; lost < 16; lost++) {
      const disk = bench.disk.copy();
      for (const sector of [0, 1, 2, 3].filter((bit) => lost & (1 << bit))) {
        const at = Math.max(from, sector * 512);
        disk.overwrite(file, at, new Uint8Array((sector + 1) * 512 - at));
      }
      const kind = lost === 0 || lost === 15 ? undefined : "torn-write";
      expect(scan(disk).problem?.kind).toBe(kind);
      expect(findProblem(bench, disk)).toBeNull();
    }
  });

  test("the backup of a torn write excludes the zeros after it", () => {
    const { disk, journal } = start();
    const offset = journal.end.bytes;
    disk.overwrite(file, offset + 600, Uint8Array.of(1));
    expect(open(disk).recovered.truncatedTail).toMatchObject({ offset, bytes: 601 });
  });
});

describe("durable records that were overwritten with zeros", () => {
  /**
   * Overwrites the second batch with zeros. The zeros continue to the end of the file unless `to`
   * is set.
   */
  function zero(options: { isStopped?: boolean; keptBytes?: number; to?: "batch-end" }) {
    const bench = start();
    const { disk, journal } = bench;
    const from = journal.end.bytes + (options.keptBytes ?? 0);
    const batchEnd = write(bench);
    bench.writeTrailer();
    if (options.isStopped) bench.cutZeros();
    disk.overwrite(file, from, new Uint8Array((options.to ? batchEnd : disk.size(file)) - from));
    return bench;
  }

  test("count as damage if a later batch header survives, and can be salvaged", () => {
    const { disk } = zero({ to: "batch-end" });
    expect(errorCodeOf(() => open(disk))).toBe("log-damaged");
    const result = salvageJournal(disk, { node: me, cluster }, restoreStore);
    expect(result.salvage.damages).toHaveLength(1);
    expect(result.salvage.log.last.index).toBe(2);
  });

  test.each([
    [{ isStopped: true }, "torn-write", "log-damaged"],
    [{ keptBytes: 8 }, "torn-write", "log-damaged"],
    [{}, undefined, "journal-rolled-back"],
  ])(
    "up to the end of the file are detected through the location file (%j)",
    (options, problem, code) => {
      const { disk, journal } = zero(options);
      expect(scan(disk).problem?.kind).toBe(problem);
      recordLocation(disk, me, journal.end);
      expect(errorCodeOf(() => checkNotCopied(disk, me))).toBe(code);
    },
  );

  test("are not reported if the zeros start exactly where the location file says that the journal ends", () => {
    const { disk, journal } = start();
    recordLocation(disk, me, journal.end);
    expect(errorCodeOf(() => checkNotCopied(disk, me))).toBe("none");
  });

  test("count as damage in a closed segment or a header, even if the file size looks preallocated", () => {
    const bytes = start().disk.read(file, 0, 4096);
    const problemOf = (role: string) => {
      const source = { size: 4096, read: (at, length) => bytes.slice(at, at + length) };
      return scanJournal([{ name: file, role, source }], { from: "any-segment" }).problem;
    };
    expect(problemOf("closed")).toMatchObject({ kind: "damaged", proof: { kind: "closed" } });
    bytes.fill(0);
    expect(problemOf("active")).toMatchObject({ kind: "damaged", proof: { kind: "header" } });
  });
});

test.each([1, 2, 3])(
  "a concurrent reader sees no damage if the node writes after read number %i",
  (readCount) => {
    const bench = start();
    let reads = 0;
    const read = (offset: number, length: number): Uint8Array => {
      const bytes = bench.disk.read(file, offset, length);
      if (++reads === readCount) for (let batch = 0; batch < 3; batch++) write(bench);
      return bytes;
    };
    const records = readSegment({ name: file, role: "active", source: { size: 4096, read } });
    let next = records.next();
    while (!next.done) next = records.next();
    expect(next.value.problem).toBeNull();
  },
);

test("the start of the trailing zeros is found anywhere in a large file", () => {
  const size = 9 << 20;
  for (const last of [8, (1 << 20) - 1, 1 << 20, size - 1]) {
    const bytes = new Uint8Array(size);
    bytes[7] = 1;
    const source = { size, read: (at, length) => bytes.subarray(at, at + length) };
    bytes[last] = 1;
    expect(findStartOfZeros(source, 8)).toBe(last + 1);
  }
});
