/**
 * For `bun --preload`: the process responds to each message of its parent with the number of its
 * reachable objects.
 */
import { heapStats } from "bun:jsc";

process.on("message", () => {
  Bun.gc(true);
  process.send?.(heapStats().objectCount);
});
