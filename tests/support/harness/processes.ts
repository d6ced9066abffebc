/** Helpers for tests that start child processes. */
import { readFileSync } from "node:fs";
import { eventually } from "./real-cluster.ts";

/**
 * Returns whether a process is running. On Linux, a zombie (a process that has exited but has not
 * been reaped yet) counts as not running.
 */
export function isProcessAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    if (process.platform !== "linux") return true;
    const text = readFileSync(`/proc/${pid}/stat`, "latin1");
    return text.slice(text.lastIndexOf(")") + 2, text.lastIndexOf(")") + 3) !== "Z";
  } catch {
    return false;
  }
}

export const waitForExit = (pid: number): Promise<"exited"> =>
  eventually(`process ${pid} ends`, () => (isProcessAlive(pid) ? null : "exited"));
