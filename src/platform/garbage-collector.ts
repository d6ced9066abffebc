/**
 * Bounds the garbage of this process. By itself, the runtime lets the heap grow to twice its live size before it collects,
 * which would double the memory for a large store. And it does not look for garbage while the process is idle.
 */
import { isMainThread } from "node:worker_threads";
import { must } from "../base/assert.ts";
import { loadJsc } from "./bun-modules.ts";

export const garbageLimits = {
  /** Resident memory besides the live objects: the runtime, compiled code, and garbage. */
  overheadBytes: 96 << 20,
  /** The same as a share of the live objects, so that a large heap is not scanned more often. */
  overheadShare: 1 / 16,
  /** If a collection has not brought the memory below the limit, the next one waits until it has grown by this much. */
  growthBytesMin: 8 << 20,
  /** Collections take at most this share of the time, unless the memory exceeds its limit by `urgentBytes`. */
  timeShareMax: 1 / 10,
  urgentBytes: 24 << 20,
  /** The memory is checked at the first interval while it changes, otherwise at the second. */
  checkMs: { changing: 20, steady: 200 },
  /** A node with ample memory may grow to this size. With a small store, earlier collections would take 8 % of a leader's time. */
  ampleBytes: 256 << 20,
  /** Objects can become garbage without any growth, so a large process is collected at this interval too. */
  intervalMs: 15_000,
} as const;

export type Heap = {
  readonly now: () => number;
  readonly residentBytes: () => number;
  /** Runs a full collection. Returns the size of the live objects. */
  readonly collect: () => number;
};

export class GarbageCollector {
  readonly #heap: Heap;
  #liveBytes = 0;
  /** Growth up to this resident size causes no collection. */
  #allowedBytes = 0;
  /** The lowest resident size since the last collection. The system gets freed memory back with a delay. */
  #lowestBytes = 0;
  #last: { readonly endedAt: number; readonly durationMs: number };

  constructor(heap: Heap) {
    this.#heap = heap;
    this.#last = { endedAt: heap.now(), durationMs: 0 };
  }

  /** Tells how much memory the process may use. */
  setMemoryMax(bytes: number): void {
    this.#allowedBytes = Math.min(garbageLimits.ampleBytes, bytes / 4);
  }

  /** Long synchronous work calls this, because no timer runs meanwhile. Returns the resident size. */
  collectIfDue(): number {
    const { overheadBytes, overheadShare, growthBytesMin, timeShareMax, intervalMs } =
      garbageLimits;
    const bytes = this.#heap.residentBytes();
    this.#lowestBytes = Math.min(this.#lowestBytes, bytes);
    const now = this.#heap.now();
    const sinceMs = now - this.#last.endedAt;
    if (bytes <= overheadBytes) return bytes;
    const bytesMax = Math.max(
      this.#liveBytes * (1 + overheadShare) + overheadBytes,
      this.#lowestBytes + growthBytesMin,
      this.#allowedBytes,
    );
    if (bytes <= bytesMax && sinceMs < intervalMs) return bytes;
    const isUrgent = bytes > bytesMax + garbageLimits.urgentBytes;
    if (!isUrgent && sinceMs * timeShareMax < this.#last.durationMs) return bytes;
    this.#liveBytes = this.#heap.collect();
    this.#lowestBytes = this.#heap.residentBytes();
    const endedAt = this.#heap.now();
    this.#last = { endedAt, durationMs: endedAt - now };
    return this.#lowestBytes;
  }

  /** Checks the memory until the process ends. The timer does not keep the process alive. */
  start(): void {
    const { changing, steady } = garbageLimits.checkMs;
    const check = (bytesBefore: number): void => {
      const bytes = this.collectIfDue();
      setTimeout(check, bytes === bytesBefore ? steady : changing, bytes).unref();
    };
    setTimeout(check, steady, 0).unref();
  }
}

export const garbageCollector = new GarbageCollector({
  now: () => performance.now(),
  // The resident size says nothing about a node in a thread of an application, so that node is left to the runtime.
  residentBytes: () => (isMainThread ? process.memoryUsage.rss() : 0),
  collect: () => {
    Bun.gc(true);
    return must(loadJsc(), "the executable is Bun").heapSize();
  },
});

/** On Bun: frees the compiled code and the garbage of this thread's start, once, a second from now. */
export function freeStartupMemory(): void {
  if (process.versions.bun === undefined) return;
  setTimeout(() => {
    // Deprecated, so a later Bun may lack it.
    Bun.shrink?.();
    Bun.gc(true);
  }, 1000).unref();
}
