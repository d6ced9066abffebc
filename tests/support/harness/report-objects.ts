/**
 * A `bun --preload` script that makes the process answer every message from its parent with the
 * number of live objects on its heap.
 */
import { heapStats } from "bun:jsc";

process.on("message", () => {
  Bun.gc(true);
  process.send?.(heapStats().objectCount);
});
