/** `#start-worker` in the npm package. The program of the worker is a string in a module, so a bundler has no second file to find. */
import { existsSync } from "node:fs";
import { Worker } from "node:worker_threads";
import type { startWorker as startFromSource } from "./start-worker.ts";

/** The build defines both. Bun keeps several copies of such a string, so it runs the same program from this file, if that is at its place. */
declare const moduleFolder: string;
declare const bunWorkerFile: string;

export const startWorker: typeof startFromSource = (options) => {
  const file = process.versions.bun === undefined ? "" : `${moduleFolder}/${bunWorkerFile}`;
  if (existsSync(file)) return new Worker(file, options);
  return new Worker(require("./embedded-worker.cjs") as string, { ...options, eval: true });
};
