/**
 * Bounds the garbage of this process. By itself, the runtime lets the heap grow to twice its live size before it collects,
 * which would double the memory for a large store. And it does not look for garbage while the process is idle.
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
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
  /**
   * `growthBytesMin` and the two `unchecked` limits are meant for a process near its memory limit. They are multiplied by the
   * unused memory in units of `unitBytes`, up to `factorMax`. Otherwise a busy node would always spend `timeShareMax` on collections.
   */
  slack: { unitBytes: 128 << 20, factorMax: 4 },
  /** Collections take at most this share of the time, unless the memory exceeds its limit by `urgentBytes`. */
  timeShareMax: 1 / 10,
  urgentBytes: 24 << 20,
  /** The memory is checked at the first interval while it changes, otherwise at the second. Without traffic, that grows to the third. */
  checkMs: { changing: 20, steady: 200, idle: 3200 },
  /** Between two checks, less than this is no change, and no traffic. */
  idleBytes: { change: 256 << 10, traffic: 16 << 10 },
  /** A node with ample memory may grow to this size. With a small store, earlier collections would take 8 % of a leader's time. */
  ampleBytes: 256 << 20,
  /** Objects can become garbage without any growth, so a large process is collected at this interval too. */
  intervalMs: 15_000,
  /** A large write is copied several times, and garbage can grow faster than the timer sees it. So it is also checked after this much traffic. */
  uncheckedBytesMax: 1 << 20,
  /** Small keys cause more garbage, and no timer runs while a node applies a long log. So it is checked after this much work in one turn. */
  uncheckedWorkBytesMax: 64 << 10,
  /**
   * A process collects its young objects after this much traffic. That is cheap, and the next copies reuse their memory. After a
   * full collection the system gets the memory back, and each page costs a fault when it is used again.
   */
  youngBytesMax: 8 << 20,
  /** With fewer live objects, the runtime does that often enough by itself. */
  youngLiveBytesMin: 128 << 20,
  /** A thread is collected when its traffic has this share of its memory. */
  threadTrafficShare: 1 / 64,
  /**
   * Tiny keys cause a hundred times their size in garbage, and by itself the runtime lets that grow to the size of the store. So a
   * thread is also collected when its objects have grown by this share of its memory.
   */
  threadGrowthShare: 1 / 64,
  /** The objects are measured when traffic and work have this share. */
  threadCheckShare: 1 / 16_384,
  /** Each turn of a thread counts as this much work. A scan for watchers, or a count, causes garbage without any traffic. */
  turnBytes: 2048,
} as const;

export type Heap = {
  readonly now: () => number;
  /** null: this is a thread of an application, about which the resident size says nothing. */
  readonly residentBytes: (() => number) | null;
  /** The memory that this thread has for objects, with its garbage, and without the contents of arrays. */
  readonly objectBytes: () => number;
  /** Runs a full collection. Returns the size of the live objects. */
  readonly collect: () => number;
  readonly collectYoung?: (() => void) | undefined;
};

export class GarbageCollector {
  readonly #heap: Heap;
  #liveBytes = 0;
  /** Growth up to this resident size causes no collection. */
  #allowedBytes = 0;
  /** The lowest resident size since the last collection. The system gets freed memory back with a delay. */
  #lowestBytes = 0;
  #trafficBytes = 0;
  #youngBytes = 0;
  /** null until `setMemoryMax` is called. */
  #memoryBytesMax: number | null = null;
  /** The current factor of `garbageLimits.slack`. */
  #slack = 1;
  #workBytes = 0;
  /** Traffic and work since the timer's last check. */
  #bytesSinceCheck = 0;
  /** Set while the timer has a long interval. */
  #checkSoon: (() => void) | null = null;
  #objectBytesAfterCollection = 0;
  #last: { readonly endedAt: number; readonly durationMs: number };

  constructor(heap: Heap) {
    this.#heap = heap;
    this.#last = { endedAt: heap.now(), durationMs: 0 };
  }

  /** Tells how much memory the process may use. */
  setMemoryMax(bytes: number): void {
    this.#allowedBytes = Math.min(garbageLimits.ampleBytes, bytes / 4);
    this.#memoryBytesMax = bytes;
  }

  /** Bytes have come from or gone to the network or the disk. Their copies are most of the garbage. */
  onTraffic(bytes: number): void {
    this.#youngBytes += bytes;
    if (this.#youngBytes >= garbageLimits.youngBytesMax) {
      this.#youngBytes = 0;
      if (this.#liveBytes >= garbageLimits.youngLiveBytesMin) this.#heap.collectYoung?.();
    }
    const isThread = this.#heap.residentBytes === null;
    this.#trafficBytes += bytes;
    const bytesMax = isThread
      ? garbageLimits.threadTrafficShare * this.#threadBytesMax
      : garbageLimits.uncheckedBytesMax * this.#slack;
    if (this.#trafficBytes < bytesMax)
      return isThread ? this.onWork(bytes) : this.#onActivity(bytes);
    if (isThread) this.#collectThread();
    else this.collectIfDue();
  }

  /** So many bytes are decoded or encoded. A node that starts, catches up or writes a snapshot does much of that without any traffic. */
  onWork(bytes: number): void {
    const { uncheckedWorkBytesMax, threadCheckShare, threadGrowthShare } = garbageLimits;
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
    if (grownBytes > threadGrowthShare * this.#threadBytesMax) this.#collectThread();
  }

  /** A turn has ended. A process leaves the check to its timer, because reading the resident size takes as long as a put. */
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
    this.#heap.collect();
    this.#trafficBytes = 0;
    this.#objectBytesAfterCollection = this.#heap.objectBytes();
  }

  /** Long synchronous work calls this, because no timer runs meanwhile. Returns the resident size. */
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

  /** Checks the memory until the process ends. The timer does not keep the process alive. */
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

/** Collects the heap of this thread. V8 gives that function only to contexts that are created while a flag is set. */
function collectorOnNode(): Heap["collect"] {
  let collect = (globalThis as { gc?: () => void }).gc;
  return () => {
    if (collect === undefined) {
      setFlagsFromString("--expose-gc");
      collect = runInNewContext("globalThis.gc ?? (() => {})") as () => void;
      setFlagsFromString("--no-expose-gc");
    }
    collect();
    return 0;
  };
}

export const garbageCollector = new GarbageCollector({
  now: () => performance.now(),
  residentBytes: isMainThread ? () => process.memoryUsage.rss() : null,
  objectBytes: () => process.memoryUsage().heapTotal,
  collect: process.versions.bun === undefined ? collectorOnNode() : collectOnBun,
  collectYoung:
    isMainThread && process.versions.bun !== undefined ? () => Bun.gc(false) : undefined,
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
