/**
 * Triggers garbage collections to limit how much garbage this process accumulates. By default, the
 * runtime lets the heap grow to twice its live size before collecting. That policy would double the
 * memory used by a large store. The runtime also never collects while the process is idle.
 */
import { getHeapStatistics } from "node:v8";
import { isMainThread } from "node:worker_threads";
import { must } from "../base/assert.ts";
import { isWorthFreeing } from "../base/bytes.ts";
import { loadJsc } from "./bun-modules.ts";
import { createNodeCollector } from "./node-collector.ts";

export const garbageLimits = {
  /**
   * Resident memory allowed on top of the live objects, for the runtime, compiled code and garbage.
   */
  overheadBytes: 96 << 20,
  /**
   * Memory allowed in addition to `overheadBytes`, as a fraction of the total size of the live
   * objects. This allowance keeps a large heap from being scanned too often.
   */
  overheadShare: 1 / 16,
  /**
   * Minimum growth in memory use between two collections. It prevents back-to-back collections when
   * memory use is still high after a collection.
   */
  growthBytesMin: 8 << 20,
  /**
   * Relaxes the collection thresholds when plenty of memory is free. The thresholds
   * `growthBytesMin`, `uncheckedBytesMax` and `uncheckedWorkBytesMax` are tuned for a process near
   * its memory limit. Each is multiplied by `clamp(unused memory / unitBytes, 1, factorMax)`.
   * Far below the limit, a full collection thus needs 32 MiB of growth instead of 8 MiB. Without
   * this factor, a busy node would always spend a tenth of its time (`timeShareMax`) on collections.
   */
  slack: { unitBytes: 128 << 20, factorMax: 4 },
  /**
   * Maximum fraction of time spent on garbage collection. This cap is ignored once memory use is
   * more than `urgentBytes` above the level that triggers a collection.
   */
  timeShareMax: 1 / 10,
  urgentBytes: 24 << 20,
  /**
   * Intervals between memory checks: `changing` while memory use is changing, and `steady`
   * otherwise. Without network or disk traffic, the interval backs off to `idle`.
   */
  checkMs: { changing: 20, steady: 200, idle: 3200 },
  /**
   * The process counts as idle if, between two checks, its memory use changes by less than `change`
   * bytes and it transfers less than `traffic` bytes.
   */
  idleBytes: { change: 256 << 10, traffic: 16 << 10 },
  /**
   * On a machine with plenty of memory, growing memory use does not trigger a collection until the
   * process reaches this size. With a lower threshold, the leader of a small store would spend 8%
   * of its time collecting garbage.
   */
  ampleBytes: 256 << 20,
  /**
   * Interval between periodic garbage collections in a large process. Objects can become garbage
   * without any new allocations, so these collections run even if memory use has not grown.
   */
  intervalMs: 15_000,
  /**
   * Memory use is checked after this many bytes of network or disk traffic, without waiting for the
   * timer. A large write is copied several times, so garbage can pile up between two timer checks.
   */
  uncheckedBytesMax: 1 << 20,
  /**
   * Memory use is checked as soon as this many bytes have been encoded or decoded within a single
   * replica turn. A timer is not enough, because it cannot fire while the node is applying a long
   * log. The threshold is low because small keys produce a lot of garbage per byte.
   */
  uncheckedWorkBytesMax: 64 << 10,
  /**
   * The young generation is collected after this many bytes of network or disk traffic. Such a
   * collection is cheap, and later allocations can reuse the freed memory. In contrast, a full
   * collection would return the memory to the operating system. Allocating that memory again would
   * cost one page fault per page.
   */
  youngBytesMax: 8 << 20,
  /**
   * We collect the young generation only if the live objects take up at least this many bytes. With
   * a smaller heap, the runtime's own collections of the young generation are frequent enough.
   */
  youngLiveBytesMin: 128 << 20,
  /**
   * A worker thread collects garbage whenever its network and disk traffic, or the growth of its
   * heap, reaches this fraction of its memory limit. Traffic alone is not enough, because processing
   * a tiny key produces a hundred times the key's size in garbage.
   */
  threadGarbageShare: 1 / 64,
  /**
   * Multiplies a worker thread's JIT thresholds while its live objects leave less than
   * `overheadBytes` of its limit. Bun then compiles only the hottest functions, which saves about
   * 10 MiB of code and of the compiler's temporary memory.
   */
  lowMemoryJitScale: 16,
  /**
   * Determines how often a worker thread measures its heap. The thread takes a measurement each
   * time it has transferred, encoded or decoded another `threadCheckShare * memory limit` bytes.
   */
  threadCheckShare: 1 / 16_384,
  /**
   * When a worker thread estimates its garbage, each replica turn counts as this many bytes of
   * work. This accounts for turns that produce garbage without any I/O, such as those that count
   * keys or scan changes for watchers. On the main thread, these bytes only help decide whether the
   * process is idle.
   */
  turnBytes: 2048,
} as const;

export type Heap = {
  readonly now: () => number;
  /**
   * Returns the process's resident set size. This field is null when the node runs in an
   * application's worker thread, because the size of the whole process says nothing about that
   * thread.
   */
  readonly residentBytes: (() => number) | null;
  /** Returns the size of this thread's object heap, including garbage. */
  readonly objectBytes: () => number;
  /**
   * True if `objectBytes` includes the contents of array buffers. Large buffers are normally freed,
   * so their traffic then need not count as garbage. Bun updates their size only in a collection.
   */
  readonly measuresBuffers?: boolean;
  /** Runs a full collection. Returns the size of the live objects, or 0 on Node.js. */
  readonly collect: () => number;
  readonly collectYoung?: (() => void) | undefined;
  /** Multiplies the thresholds at which this thread's functions are compiled. */
  readonly setJitScale?: ((scale: number) => void) | undefined;
};

export class GarbageCollector {
  readonly #heap: Heap;
  #liveBytes = 0;
  /** Growth does not trigger a collection while the resident size is at or below this value. */
  #allowedBytes = 0;
  /**
   * Lowest resident size since the last collection. The size can keep falling for a while after a
   * collection, because freed memory is returned to the operating system with a delay.
   */
  #lowestBytes = 0;
  #trafficBytes = 0;
  #youngBytes = 0;
  /** The memory limit. Null until `setMemoryMax` is called. */
  #memoryBytesMax: number | null = null;
  /** The multiplier currently applied to the collection thresholds (see `garbageLimits.slack`). */
  #slack = 1;
  #workBytes = 0;
  /** Bytes transferred, encoded or decoded since the last timer check. */
  #bytesSinceCheck = 0;
  /**
   * Brings the next memory check forward. Non-null only while the timer has backed off to a long
   * interval.
   */
  #checkSoon: (() => void) | null = null;
  #objectBytesAfterCollection = 0;
  #last: { readonly endedAt: number; readonly durationMs: number };

  constructor(heap: Heap) {
    this.#heap = heap;
    this.#last = { endedAt: heap.now(), durationMs: 0 };
  }

  /** Sets the amount of memory that the process or worker thread may use. */
  setMemoryMax(bytes: number): void {
    this.#allowedBytes = Math.min(garbageLimits.ampleBytes, bytes / 4);
    this.#memoryBytesMax = bytes;
  }

  /**
   * Records bytes transferred to or from the network or disk. Copies of these bytes make up most of
   * the garbage.
   */
  onTraffic(bytes: number): void {
    this.#youngBytes += bytes;
    if (this.#youngBytes >= garbageLimits.youngBytesMax) {
      this.#youngBytes = 0;
      if (this.#liveBytes >= garbageLimits.youngLiveBytesMin) this.#heap.collectYoung?.();
    }
    const isThread = this.#heap.residentBytes === null;
    if (isThread && this.#heap.measuresBuffers === true && isWorthFreeing(bytes))
      return this.onWork(bytes);
    this.#trafficBytes += bytes;
    const bytesMax = isThread
      ? garbageLimits.threadGarbageShare * this.#threadBytesMax
      : garbageLimits.uncheckedBytesMax * this.#slack;
    if (this.#trafficBytes < bytesMax)
      return isThread ? this.onWork(bytes) : this.#onActivity(bytes);
    if (isThread) this.#collectThread();
    else this.collectIfDue();
  }

  /**
   * Records the number of bytes that were encoded or decoded. Encoding and decoding produce garbage
   * even without any I/O, especially when a node starts, catches up or writes a snapshot.
   */
  onWork(bytes: number): void {
    const { uncheckedWorkBytesMax, threadCheckShare, threadGarbageShare } = garbageLimits;
    const isThread = this.#heap.residentBytes === null;
    this.#workBytes += bytes;
    this.#onActivity(bytes);
    const bytesMax = isThread
      ? threadCheckShare * this.#threadBytesMax
      : uncheckedWorkBytesMax * this.#slack;
    if (this.#workBytes < bytesMax) return;
    if (!isThread) return void this.collectIfDue();
    this.#workBytes = 0;
    const grownBytes = this.#heap.objectBytes() - this.#objectBytesAfterCollection;
    if (grownBytes > threadGarbageShare * this.#threadBytesMax) this.#collectThread();
  }

  /**
   * Records the end of a replica turn. On the main thread, checking memory use is left to the
   * timer, because reading the resident size is as expensive as handling a put request.
   */
  onTurn(): void {
    if (this.#heap.residentBytes === null) return this.onWork(garbageLimits.turnBytes);
    this.#workBytes = 0;
    this.#onActivity(garbageLimits.turnBytes);
  }

  #onActivity(bytes: number): void {
    this.#bytesSinceCheck += bytes;
    if (this.#bytesSinceCheck >= garbageLimits.idleBytes.traffic) this.#checkSoon?.();
  }

  get #threadBytesMax(): number {
    return this.#memoryBytesMax ?? Number.POSITIVE_INFINITY;
  }

  #collectThread(): void {
    const { overheadBytes, lowMemoryJitScale } = garbageLimits;
    const liveBytes = this.#heap.collect();
    const isMemoryLow = liveBytes + overheadBytes > this.#threadBytesMax;
    this.#heap.setJitScale?.(isMemoryLow ? lowMemoryJitScale : 1);
    this.#trafficBytes = 0;
    this.#objectBytesAfterCollection = this.#heap.objectBytes();
  }

  /**
   * Runs a garbage collection if one is due. Returns the process's resident size, or 0 in a worker
   * thread. Long-running synchronous code must call this method regularly, because such code keeps
   * the collector's timer from firing.
   */
  collectIfDue(): number {
    const { overheadBytes, overheadShare, growthBytesMin, timeShareMax, intervalMs } =
      garbageLimits;
    const { residentBytes } = this.#heap;
    if (residentBytes === null) return 0;
    const bytes = residentBytes();
    this.#trafficBytes = 0;
    this.#workBytes = 0;
    this.#slack = slackFor((this.#memoryBytesMax ?? 0) - bytes);
    this.#lowestBytes = Math.min(this.#lowestBytes, bytes);
    const now = this.#heap.now();
    const sinceMs = now - this.#last.endedAt;
    if (bytes <= overheadBytes) return bytes;
    const bytesMax = Math.max(
      this.#liveBytes * (1 + overheadShare) + overheadBytes,
      this.#lowestBytes + growthBytesMin * this.#slack,
      this.#allowedBytes,
    );
    if (bytes <= bytesMax && sinceMs < intervalMs) return bytes;
    const isUrgent = bytes > bytesMax + garbageLimits.urgentBytes;
    if (!isUrgent && sinceMs * timeShareMax < this.#last.durationMs) return bytes;
    this.#liveBytes = this.#heap.collect();
    this.#lowestBytes = residentBytes();
    const endedAt = this.#heap.now();
    this.#last = { endedAt, durationMs: endedAt - now };
    return this.#lowestBytes;
  }

  /**
   * Starts periodic memory checks, which continue until the process exits. The timer does not keep
   * the process alive.
   */
  start(): void {
    const { checkMs, idleBytes } = garbageLimits;
    const checkAfter = (ms: number, bytesBefore: number): void => {
      const timer = setTimeout(() => {
        const bytes = this.collectIfDue();
        const isIdle = this.#bytesSinceCheck < idleBytes.traffic && ms >= checkMs.steady;
        this.#bytesSinceCheck = 0;
        if (Math.abs(bytes - bytesBefore) >= idleBytes.change) checkAfter(checkMs.changing, bytes);
        else checkAfter(isIdle ? Math.min(2 * ms, checkMs.idle) : checkMs.steady, bytes);
      }, ms).unref();
      const checkSoon = (): void => {
        clearTimeout(timer);
        checkAfter(checkMs.changing, bytesBefore);
      };
      this.#checkSoon = ms > checkMs.steady ? checkSoon : null;
    };
    checkAfter(checkMs.steady, 0);
  }
}

function slackFor(unusedBytes: number): number {
  const { unitBytes, factorMax } = garbageLimits.slack;
  return Math.min(Math.max(1, unusedBytes / unitBytes), factorMax);
}

function collectOnBun(): number {
  Bun.gc(true);
  return must(loadJsc(), "the runtime is Bun").heapSize();
}

function collectorOnNode(): Heap["collect"] {
  const collect = createNodeCollector();
  return () => {
    collect();
    return 0;
  };
}

function bytesOnNode(): number {
  const { total_heap_size, external_memory } = getHeapStatistics();
  return total_heap_size + external_memory;
}

export const garbageCollector = new GarbageCollector({
  now: () => performance.now(),
  residentBytes: isMainThread ? () => process.memoryUsage.rss() : null,
  objectBytes:
    process.versions.bun === undefined ? bytesOnNode : () => process.memoryUsage().heapTotal,
  measuresBuffers: process.versions.bun === undefined,
  collect: process.versions.bun === undefined ? collectorOnNode() : collectOnBun,
  collectYoung:
    isMainThread && process.versions.bun !== undefined ? () => Bun.gc(false) : undefined,
  setJitScale: process.versions.bun === undefined ? undefined : Bun.unsafe.setJITPolicy,
});

/**
 * Schedules a one-time cleanup, one second from now, that frees the compiled code and garbage left
 * over from this thread's startup. Only has an effect on Bun.
 */
export function freeStartupMemory(): void {
  if (process.versions.bun === undefined) return;
  setTimeout(() => {
    // `Bun.shrink` is deprecated, so a later version of Bun may not have it.
    Bun.shrink?.();
    Bun.gc(true);
  }, 1000).unref();
}
