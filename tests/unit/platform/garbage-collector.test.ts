/** Tests when GarbageCollector triggers a collection. */
import { expect, spyOn, test } from "bun:test";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { GarbageCollector, garbageLimits } from "../../../src/platform/garbage-collector.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const mib = 2 ** 20;

/**
 * Simulates a process that has already run one collection. `fixedBytes` is the memory, apart from
 * live objects, that no collection can free.
 */
function processWith(liveBytes: number, fixedBytes = 60 * mib) {
  const heap = { nowMs: 0, garbageBytes: 0, collections: -1 };
  const residentBytes = (): number => liveBytes + fixedBytes + heap.garbageBytes;
  const collector = new GarbageCollector({
    now: () => heap.nowMs,
    residentBytes,
    objectBytes: () => 0,
    collect: () => {
      Object.assign(heap, {
        nowMs: heap.nowMs + 10,
        garbageBytes: 0,
        collections: heap.collections + 1,
      });
      return liveBytes;
    },
  });
  collector.collectIfDue();
  /**
   * Runs `steps` steps that each take `ms` and create `bytes` of garbage. Returns the peak resident
   * size.
   */
  const run = (steps: number, { ms, bytes }: { ms: number; bytes: number }): number => {
    let peak = 0;
    for (let step = 0; step < steps; step++) {
      heap.nowMs += ms;
      heap.garbageBytes += bytes;
      peak = Math.max(peak, residentBytes());
      collector.collectIfDue();
    }
    return peak;
  };
  return { heap, run, collector };
}

test("garbage stays a small fraction of a large heap, with only a few collections", () => {
  const { heap, run } = processWith(1000 * mib);
  expect(run(500, { ms: 20, bytes: 2 * mib })).toBeLessThan(1200 * mib);
  expect(heap.collections).toBeLessThan(14);
});

test("garbage is bounded even if it grows very quickly", () => {
  const { run } = processWith(1000 * mib);
  expect(run(500, { ms: 1, bytes: 4 * mib })).toBeLessThan(1220 * mib);
});

test("garbage is bounded while a long log is being applied and no timer can run", () => {
  const { heap, collector } = processWith(200 * mib);
  let peakBytes = 0;
  for (let entry = 0; entry < 2000; entry++) {
    heap.garbageBytes += 200 << 10;
    peakBytes = Math.max(peakBytes, heap.garbageBytes);
    collector.onWork(2048);
  }
  expect(peakBytes).toBeLessThan(100 * mib);
});

test("collections that free little memory stay within their time budget", () => {
  const { heap, run } = processWith(100 * mib, 500 * mib);
  run(1000, { ms: 1, bytes: mib / 4 });
  expect(10 * heap.collections).toBeLessThanOrEqual(heap.nowMs * garbageLimits.timeShareMax);
});

test.each([
  [4096, false],
  [300, true],
])(
  "whether a limit of %d MiB triggers a collection in a 200 MiB process: %p",
  (limit, isCollected) => {
    const { heap, run, collector } = processWith(60 * mib);
    collector.setMemoryMax(limit * mib);
    run(80, { ms: 20, bytes: mib });
    expect(heap.collections > 0).toBe(isCollected);
  },
);

test("an idle process runs one collection per interval, even if that frees too little", () => {
  const { heap, run } = processWith(100 * mib, 500 * mib);
  run(20, { ms: garbageLimits.intervalMs / 10, bytes: 0 });
  expect(heap.collections).toBe(2);
});

test("in an application's thread, traffic triggers collections at intervals proportional to the memory limit", () => {
  let collections = 0;
  const collect = () => collections++;
  const collector = new GarbageCollector({
    now: () => 0,
    residentBytes: null,
    objectBytes: () => 0,
    collect,
  });
  collector.onTraffic(100 * mib);
  expect(collections).toBe(0);
  collector.setMemoryMax(640 * mib);
  for (let count = 0; count < 100; count++) collector.onTraffic(mib);
  expect(collections).toBe(10);
});

test("in a thread that measures its buffers, large ones trigger a collection only if they stay", () => {
  const heap = { bufferBytes: 0, collections: 0 };
  const collector = new GarbageCollector({
    ...{ now: () => 0, residentBytes: null, measuresBuffers: true },
    objectBytes: () => heap.bufferBytes,
    collect: () => {
      heap.bufferBytes = 0;
      return heap.collections++;
    },
  });
  collector.setMemoryMax(640 * mib);
  for (let count = 0; count < 110; count++) collector.onTraffic(mib);
  expect(heap.collections).toBe(0);
  for (let count = 0; count < 110; count++) {
    heap.bufferBytes += mib;
    collector.onTraffic(mib);
  }
  expect(heap.collections).toBe(10);
});

test("in a thread, small inputs trigger collections only if they allocate many objects", () => {
  const heap = { garbageBytes: 0, peakBytes: 0, collections: 0 };
  const collector = new GarbageCollector({
    ...{ now: () => 0, residentBytes: null, objectBytes: () => 10 * mib + heap.garbageBytes },
    collect: () => {
      heap.garbageBytes = 0;
      return heap.collections++;
    },
  });
  collector.setMemoryMax(128 * mib);
  const work = (garbageBytes: number): void => {
    for (let count = 0; count < 1000; count++) {
      heap.garbageBytes += garbageBytes;
      heap.peakBytes = Math.max(heap.peakBytes, heap.garbageBytes);
      if (count % 2 === 0) collector.onTraffic(1024);
      else collector.onWork(1024);
    }
  };
  work(0);
  expect(heap.collections).toBe(1);
  work(100 * 1024);
  expect(heap.peakBytes).toBeWithin(2 * mib, 3 * mib);
});

test.each([
  [128, [false, true, false]],
  [256, [false, false, false]],
])("a thread with %i MiB compiles less only while it is low on memory", (limitMib, expected) => {
  const liveMib = [10, 45, 20];
  const scales = [];
  const collector = new GarbageCollector({
    ...{ now: () => 0, residentBytes: null, objectBytes: () => 0 },
    collect: () => liveMib.shift() * mib,
    setJitScale: (scale) => scales.push(scale),
  });
  collector.setMemoryMax(limitMib * mib);
  for (const _ of expected) collector.onTraffic(10 * mib);
  expect(scales.map((scale) => scale > 1)).toEqual(expected);
  expect(Math.min(...scales)).toBe(1);
});

test("the store reports the sizes of the commands and snapshot blocks that it processes", () => {
  const sizes: number[] = [];
  const { create, restore } = storeDefinition({ onWork: (bytes) => sizes.push(bytes) });
  const [machine, command] = [create(), encodeCommand({ kind: "register", nonce: 1 })];
  machine.apply(command, { index: 1, time: 0 }, null);
  const block = machine.snapshot(1000).next()!;
  restore(1).add(block);
  expect(sizes).toEqual([command.length, block.bytes.length, block.bytes.length]);
});

test.each([
  [500, 10],
  [50, 0],
])(
  "with %d MiB of live objects, 80 MiB of traffic triggers %d young-generation collections",
  (live, expected) => {
    let collections = 0;
    const collector = new GarbageCollector({
      ...{ now: () => 0, residentBytes: () => (live + 60) * mib, objectBytes: () => 0 },
      collect: () => live * mib,
      collectYoung: () => collections++,
    });
    collector.collectIfDue();
    for (let count = 0; count < 80; count++) collector.onTraffic(mib);
    expect(collections).toBe(expected);
  },
);

test("a process reads its resident size once per MiB of traffic, regardless of the number of turns", () => {
  let reads = 0;
  const collector = new GarbageCollector({
    ...{ now: () => 0, objectBytes: () => 0, collect: () => 0 },
    residentBytes: () => ++reads,
  });
  for (let turn = 0; turn < 1024; turn++) {
    collector.onTraffic(4096);
    collector.onWork(1024);
    collector.onTurn();
  }
  expect(reads).toBe(4);
});

test("in a thread, which has no timer, turns without traffic also trigger a collection", () => {
  const heap = { bytes: 0, collections: 0 };
  const collector = new GarbageCollector({
    ...{ now: () => 0, residentBytes: null, objectBytes: () => heap.bytes },
    collect: () => heap.collections++,
  });
  collector.setMemoryMax(128 * mib);
  heap.bytes = 10 * mib;
  for (let turn = 0; turn < 100; turn++) collector.onTurn();
  expect(heap.collections).toBe(1);
});

test("long-running work reads the resident size periodically, not after every step", () => {
  let reads = 0;
  const collector = new GarbageCollector({
    now: () => 0,
    objectBytes: () => 0,
    collect: () => 0,
    residentBytes: () => ++reads,
  });
  for (let step = 0; step < 640; step++) collector.onWork(1024);
  expect(reads).toBeWithin(10, 20);
});

test("the timer slows down whenever the process is idle, and speeds up again after many small inputs", () => {
  const timers = [];
  using _set = spyOn(globalThis, "setTimeout").mockImplementation((call, ms) => {
    timers.push({ call, ms });
    return { unref() {} };
  });
  const { collector } = processWith(10 * mib);
  collector.start();
  for (const _ of ["first pause", "second pause"]) {
    for (let check = 0; check < 8; check++) timers.at(-1).call();
    expect(timers.at(-1).ms).toBe(garbageLimits.checkMs.idle);
    for (let input = 0; input < 20; input++) collector.onTraffic(1024);
    expect(timers.at(-1).ms).toBe(garbageLimits.checkMs.changing);
  }
});

test.each([
  ["far below its limit", 4096, 32],
  ["near its limit", 400, 8],
  ["above its limit", 200, 8],
])("a process %s (%d MiB) runs a collection after every %d MiB of growth", (_, limit, growth) => {
  // The runtime's own memory use exceeds `overheadBytes`, as it does under a heavy job load.
  const { heap, run, collector } = processWith(100 * mib, 200 * mib);
  collector.setMemoryMax(limit * mib);
  const peakBytes = run(10 * (growth + 1), { ms: 100, bytes: mib });
  expect(heap.collections).toBe(10);
  expect(peakBytes).toBe((300 + growth + 1) * mib);
});

test.each([
  [4096, 16],
  [200, 64],
])(
  "with a limit of %d MiB, the resident size is read %d times per 64 units of traffic or work",
  (limit, expected) => {
    let reads = 0;
    const collector = new GarbageCollector({
      ...{ now: () => 0, objectBytes: () => 0, collect: () => 0 },
      residentBytes: () => 90 * mib + ++reads,
    });
    collector.setMemoryMax(limit * mib);
    collector.collectIfDue();
    for (let unit = 0; unit < 64; unit++) collector.onTraffic(garbageLimits.uncheckedBytesMax);
    expect(reads).toBe(1 + expected);
    for (let unit = 0; unit < 64; unit++) collector.onWork(garbageLimits.uncheckedWorkBytesMax);
    expect(reads).toBe(1 + 2 * expected);
  },
);

test("traffic does not trigger another read of the resident size right after the timer has read it", () => {
  let reads = 0;
  const collector = new GarbageCollector({
    ...{ now: () => 0, objectBytes: () => 0, collect: () => 0 },
    residentBytes: () => ++reads,
  });
  for (let check = 0; check < 10; check++) {
    collector.onTraffic(garbageLimits.uncheckedBytesMax / 2);
    collector.collectIfDue();
  }
  expect(reads).toBe(10);
});
