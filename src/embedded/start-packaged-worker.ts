/**
 * The implementation of `#start-worker` in the npm package. The worker's code is shipped as a
 * string inside a module, so bundlers do not have to find a separate file.
 */
import { existsSync } from "node:fs";
import { Worker } from "node:worker_threads";
import type { startWorker as startFromSource } from "./start-worker.ts";

/**
 * Both constants are defined at build time. Bun would keep several copies of the worker's source
 * string in memory, so on Bun the same code is run from `bunWorkerFile` if that file exists.
 */
declare const moduleFolder: string;
declare const bunWorkerFile: string;

export const startWorker: typeof startFromSource = (options) => {
  const file = process.versions.bun === undefined ? "" : `${moduleFolder}/${bunWorkerFile}`;
  if (existsSync(file)) return new Worker(file, options);
  return new Worker(require("./embedded-worker.cjs") as string, { ...options, eval: true });
};
