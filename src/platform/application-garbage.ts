/**
 * Collects the garbage that an embedded node's backup leaves on the application's thread. The backup
 * copies each byte several times, and the runtime would let those copies grow to about 100 MiB.
 * With these collections, it needs memory only for its code and a few pages in flight, and for S3
 * also for the runtime's `fetch` and one part of an upload.
 *
 * The heap belongs to the application, which must not be paused for long. We therefore collect the
 * young generation, whose cost does not depend on the heap's size, and the whole heap only while it
 * is small.
 */
import { getHeapStatistics } from "node:v8";
import { loadJsc } from "./bun-modules.ts";
import { createNodeCollector } from "./node-collector.ts";

export const applicationGarbageLimits = {
  /** The young generation is collected each time this many bytes have been processed. */
  workBytes: 1 << 20,
  /** A key counts as this many additional bytes, for the objects that decoding it creates. */
  keyBytes: 256,
  /**
   * The whole heap is collected once it has grown by `max(growthBytesMin, growthShare * heap size)`.
   * A larger heap takes longer to collect, and is therefore collected less often.
   */
  growthBytesMin: 4 << 20,
  growthShare: 1 / 3,
  /** A heap that is larger than this is never collected as a whole. */
  heapBytesMax: 64 << 20,
} as const;

export type ApplicationHeap = {
  readonly collectYoung: () => void;
  readonly collectAll: () => void;
  /** Returns the size of the objects and array buffers that survived the last collection. */
  readonly bytes: () => number;
};

export class ApplicationGarbage {
  #heap: ApplicationHeap | null = null;
  #workBytes = 0;
  /** The smallest size of the heap since the last full collection. */
  #lowestBytes = Number.POSITIVE_INFINITY;

  /** Until this method is called, `onWork` does nothing. */
  start(heap: ApplicationHeap = heapOfThisThread()): void {
    this.#heap ??= heap;
  }

  /** Records that `bytes` bytes with `keys` keys in them have been read or written. */
  onWork(bytes: number, keys = 0): void {
    const { workBytes, keyBytes, growthBytesMin, growthShare, heapBytesMax } =
      applicationGarbageLimits;
    const heap = this.#heap;
    if (heap === null) return;
    this.#workBytes += bytes + keys * keyBytes;
    if (this.#workBytes < workBytes) return;
    this.#workBytes = 0;
    heap.collectYoung();
    const heapBytes = heap.bytes();
    this.#lowestBytes = Math.min(this.#lowestBytes, heapBytes);
    const growthBytes = Math.max(growthBytesMin, growthShare * this.#lowestBytes);
    if (heapBytes < this.#lowestBytes + growthBytes || heapBytes > heapBytesMax) return;
    heap.collectAll();
    this.#lowestBytes = heap.bytes();
  }
}

function heapOfThisThread(): ApplicationHeap {
  const jsc = loadJsc();
  if (jsc !== null) {
    let bytes = 0;
    return {
      collectYoung() {
        bytes = jsc.edenGC();
      },
      collectAll() {
        bytes = jsc.fullGC();
      },
      bytes: () => bytes,
    };
  }
  const collect = createNodeCollector();
  return {
    collectYoung: () => collect({ type: "minor" }),
    collectAll: () => collect(),
    bytes() {
      const { used_heap_size, external_memory } = getHeapStatistics();
      return used_heap_size + external_memory;
    },
  };
}

export const applicationGarbage = new ApplicationGarbage();
