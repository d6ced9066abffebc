/** Checks whether a local process is still running, in a way that is not fooled by PID reuse. */
import { readFileSync, readlinkSync } from "node:fs";
import { errorCode } from "../base/error.ts";

/**
 * Returns this process's identity: its PID namespace and its start time. Each part is empty if
 * /proc does not provide it.
 */
export const ownIdentity = (): string => `${pidNamespace()} ${statOf("self")?.startedAt ?? ""}`;

/**
 * Returns the state of a process, given its PID and the value that `ownIdentity` returned in that
 * process. "hidden" means that the process runs in another container and is invisible to us. On a
 * system without /proc, this function cannot detect that the PID has been reused.
 */
export function stateOfProcess(pid: number, identity: string): "running" | "ended" | "hidden" {
  const [namespace, startedAt] = identity.split(" ");
  if (namespace !== pidNamespace()) return "hidden";
  const stat = statOf(pid);
  if (stat !== null) return stat.startedAt === startedAt && !stat.isZombie ? "running" : "ended";
  return isProcessRunning(pid) ? "running" : "ended";
}

/**
 * Returns true if some process with this ID is running. A zombie has exited, although it keeps its
 * ID forever in a container whose first process does not reap orphans.
 */
export function isProcessRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch (error) {
    if (errorCode(error) === "ESRCH") return false;
  }
  return statOf(pid)?.isZombie !== true;
}

function pidNamespace(): string {
  try {
    return readlinkSync("/proc/self/ns/pid");
  } catch {
    return "";
  }
}

function statOf(
  pid: number | "self",
): { readonly startedAt: string; readonly isZombie: boolean } | null {
  try {
    const text = readFileSync(`/proc/${pid}/stat`, "latin1");
    // Field 2 is the program name in parentheses, so split only what follows it. The state is field
    // 3 and the start time is field 22.
    const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
    return { startedAt: fields[19] ?? "", isZombie: fields[0] === "Z" };
  } catch {
    return null;
  }
}
