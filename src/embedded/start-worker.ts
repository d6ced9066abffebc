/** `#start-worker` when this program runs from its source: starts worker.ts. */
import { existsSync } from "node:fs";
import { Worker, type WorkerOptions } from "node:worker_threads";

export function startWorker(options: WorkerOptions): Worker {
  const file = new URL("./worker.ts", import.meta.url);
  if (existsSync(file)) return new Worker(file, options);
  throw new Error(
    "the bundle lacks the program of the node: bundle with --target=node, or with --external rusty-boat",
  );
}
