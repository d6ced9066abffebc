/** When the garbage of the process is collected. */
import { expect, spyOn, test } from "bun:test";
import { GarbageCollector, garbageLimits } from "../../../src/platform/garbage-collector.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { encodeCommand } from "../../../src/store/operations/encoding.ts";

const mib = 2 ** 20;

/** A process that has collected once. `fixedBytes` is what no collection frees besides the live objects. */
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
  /** Returns the highest resident size. */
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

test("the garbage of a large heap stays a small part of it, with few collections", () => {
  const { heap, run } = processWith(1000 * mib);
  expect(run(500, { ms: 20, bytes: 2 * mib })).toBeLessThan(1200 * mib);
  expect(heap.collections).toBeLessThan(14);
});

test("garbage that grows very fast is bounded too", () => {
  const { run } = processWith(1000 * mib);
  expect(run(500, { ms: 1, bytes: 4 * mib })).toBeLessThan(1220 * mib);
});

test("garbage is bounded while a long log is applied, when no timer runs", () => {
  const { heap, collector } = processWith(200 * mib);
  let peakBytes = 0;
  for (let entry = 0; entry < 2000; entry++) {
    heap.garbageBytes += 200 << 10;
    peakBytes = Math.max(peakBytes, heap.garbageBytes);
    collector.onWork(2048);
  }
  expect(peakBytes).toBeLessThan(100 * mib);
});

test("collections that free little take at most their share of the time", () => {
  const { heap, run } = processWith(100 * mib, 500 * mib);
  run(1000, { ms: 1, bytes: mib / 4 });
  expect(10 * heap.collections).toBeLessThanOrEqual(heap.nowMs * garbageLimits.timeShareMax);
});

test.each([
  [4096, false],
  [300, true],
])("with a limit of %d MiB, a process of 200 MiB is collected: %p", (limit, isCollected) => {
  const { heap, run, collector } = processWith(60 * mib);
  collector.setMemoryMax(limit * mib);
  run(80, { ms: 20, bytes: mib });
  expect(heap.collections > 0).toBe(isCollected);
});

test("an idle process is collected once per interval, also if that frees too little", () => {
  const { heap, run } = processWith(100 * mib, 500 * mib);
  run(20, { ms: garbageLimits.intervalMs / 10, bytes: 0 });
  expect(heap.collections).toBe(2);
});

test("a thread of an application is collected by its traffic, in proportion to its memory", () => {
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

test("a thread is also collected by the objects that small inputs cause, and only by those", () => {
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

test("the store reports the commands and the blocks that it works on between its traffic", () => {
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
  "with %d MiB of live objects, 80 MiB of traffic cause %d collections of the young ones",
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

test("a process reads its resident size once per MiB of traffic, however many turns that takes", () => {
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

test("a thread has no timer, so it is also collected by turns without traffic", () => {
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

test("long work reads the resident size at intervals, not after every step", () => {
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

test("the timer slows down whenever the process is idle, and many small inputs wake it", () => {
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
])("a process %s (%d MiB) is collected after each %d MiB of growth", (_, limit, growth) => {
  // The runtime's own memory exceeds `overheadBytes`, as it does under a load of jobs.
  const { heap, run, collector } = processWith(100 * mib, 200 * mib);
  collector.setMemoryMax(limit * mib);
  const peakBytes = run(10 * (growth + 1), { ms: 100, bytes: mib });
  expect(heap.collections).toBe(10);
  expect(peakBytes).toBe((300 + growth + 1) * mib);
});

test.each([
  [4096, 16],
  [200, 64],
])("with a limit of %d MiB, the resident size is read %d times for 64 units", (limit, expected) => {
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
});

test("traffic does not read the resident size again if the timer has just read it", () => {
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
