/**
 * Preloaded into every process in the soak test, including the nodes. It periodically runs a full
 * garbage collection and appends the live heap size to a file named after the process ID.
 */
import { appendFileSync } from "node:fs";
import { join } from "node:path";

const { SOAK_SAMPLE_FOLDER: folder = ".", SOAK_SAMPLE_MS: intervalMs } = process.env;

/** Collects garbage and returns the live heap size, including the contents of typed arrays. */
async function liveBytes() {
  if (process.versions.bun !== undefined) {
    const { heapSize } = await import("bun:jsc");
    Bun.gc(true);
    return heapSize();
  }
  // V8 frees the contents of typed arrays one collection after the arrays themselves.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

setInterval(async () => {
  appendFileSync(join(folder, `${process.pid}`), `${await liveBytes()}\n`);
}, Number(intervalMs)).unref();
