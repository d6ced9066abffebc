/**
 * The implementation of `#start-worker` when running from source. It starts worker.ts in a thread.
 */
import { existsSync } from "node:fs";
import { Worker, type WorkerOptions } from "node:worker_threads";

export function startWorker(options: WorkerOptions): Worker {
  const file = new URL("./worker.ts", import.meta.url);
  if (existsSync(file)) return new Worker(file, options);
  return new Worker(builtProgram(), { ...options, eval: true });
}

/**
 * Returns the worker's code from the built package. This is the fallback for bundled applications,
 * where worker.ts does not exist. A bundle includes the code only if the package was built before
 * bundling.
 */
function builtProgram(): string {
  try {
    return require("../../dist/library/embedded-worker.cjs") as string;
  } catch {
    throw new Error(
      "the bundle does not contain the node's code, because rusty-boat was not built; run `bunx rusty-boat --version` once, then bundle again",
    );
  }
}
