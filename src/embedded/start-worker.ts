/** `#start-worker` when this program runs from its source: starts worker.ts. */
import { existsSync } from "node:fs";
import { Worker, type WorkerOptions } from "node:worker_threads";

export function startWorker(options: WorkerOptions): Worker {
  const file = new URL("./worker.ts", import.meta.url);
  if (existsSync(file)) return new Worker(file, options);
  return new Worker(builtProgram(), { ...options, eval: true });
}

/** A bundle has no worker.ts. But the bundler has added the program of the built package, if that was there. */
function builtProgram(): string {
  try {
    return require("../../dist/library/embedded-worker.cjs") as string;
  } catch {
    throw new Error(
      "the bundle lacks the program of the node, because rusty-boat was not built: run `bunx rusty-boat --version` once, and bundle again",
    );
  }
}
