/**
 * The implementation of `#start-worker` in the npm package. The worker starts from a file if
 * possible, because the runtime keeps several copies of code that it receives as a string. The code
 * is also shipped as a string inside a module, so bundlers do not have to find a separate file.
 */
import { existsSync, statfsSync } from "node:fs";
import { isAbsolute } from "node:path";
import { Worker } from "node:worker_threads";
import type { startWorker as startFromSource } from "./start-worker.ts";

/** These constants are defined at build time. They locate the worker's code for each runtime. */
declare const moduleFolder: string;
declare const workerFiles: { readonly bun: string; readonly node: string };

export const startWorker: typeof startFromSource = (options) => {
  const file = findWorkerFile();
  if (file !== null) return new Worker(file, options);
  return new Worker(require("./embedded-worker.cjs") as string, { ...options, eval: true });
};

function findWorkerFile(): string | null {
  const { bun, deno } = process.versions;
  // Deno would ask the user for permission to look for the file.
  if (deno !== undefined) return null;
  const file = `${moduleFolder}/${bun === undefined ? workerFiles.node : workerFiles.bun}`;
  // A bundler can make `moduleFolder` relative, which Node.js does not accept for a worker.
  const isLoadable = bun === undefined ? isAbsolute(file) && isOnDisk(file) : existsSync(file);
  return isLoadable ? file : null;
}

/**
 * Returns false for a file in an archive, such as Yarn's or Electron's. These tools patch
 * `existsSync` to see their archives, but the worker would not be able to load the file.
 */
function isOnDisk(file: string): boolean {
  try {
    statfsSync(file);
    return true;
  } catch {
    return false;
  }
}
