/** Tells whether a process of this machine still runs, although its pid can be used again. */
import { readFileSync, readlinkSync } from "node:fs";
import { errorCode } from "../base/error.ts";

/** The namespace of the pid and the start time, where Linux shows them. */
export const ownIdentity = (): string => `${pidNamespace()} ${statOf("self")?.startedAt ?? ""}`;

/** "hidden": the process is in another container. Without /proc, any process with this pid counts. */
export function stateOfProcess(pid: number, identity: string): "running" | "ended" | "hidden" {
  const [namespace, startedAt] = identity.split(" ");
  if (namespace !== pidNamespace()) return "hidden";
  const stat = statOf(pid);
  if (stat !== null) return stat.startedAt === startedAt && !stat.isZombie ? "running" : "ended";
  try {
    process.kill(pid, 0);
    return "running";
  } catch (error) {
    return errorCode(error) === "ESRCH" ? "ended" : "running";
  }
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
    // The third and the 22nd field. The second one is the name of the program, in parentheses.
    const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
    return { startedAt: fields[19] ?? "", isZombie: fields[0] === "Z" };
  } catch {
    return null;
  }
}
