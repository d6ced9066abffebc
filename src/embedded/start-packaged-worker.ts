/**
 * The implementation of `#start-worker` in the npm package. The worker's code is shipped as a
 * string inside a module, so bundlers do not have to find a separate file.
 */
import { existsSync } from "node:fs";
import { Worker } from "node:worker_threads";
import type { startWorker as startFromSource } from "./start-worker.ts";

/**
 * These two constants are defined at build time. Together they form the path of a file that
 * contains the worker's code. On Bun, `startWorker` uses that file if the file exists. If the
 * worker were started from a string instead, Bun would keep several copies of the code in memory.
 */
declare const moduleFolder: string;
declare const bunWorkerFile: string;

export const startWorker: typeof startFromSource = (options) => {
  const file = process.versions.bun === undefined ? "" : `${moduleFolder}/${bunWorkerFile}`;
  if (existsSync(file)) return new Worker(file, options);
  return new Worker(require("./embedded-worker.cjs") as string, { ...options, eval: true });
};
