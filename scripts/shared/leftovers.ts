/**
 * Manages temporary folders for scripts and tests, and kills any processes that they leave running,
 * for example after a failure.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { stopAtExit } from "./programs.ts";

type Process = { readonly pid: number; readonly parent: number; readonly command: string };

/** Lists all processes except zombies. Returns an empty list if `ps` is not installed. */
function listProcesses(): readonly Process[] {
  if (Bun.which("ps") === null) return [];
  const ps = Bun.spawnSync(["ps", "-A", "-ww", "-o", "pid=,ppid=,stat=,args="]);
  return [...`${ps.stdout}`.matchAll(/^ *(\d+) +(\d+) +[^Z ]\S* +(.*)/gm)]
    .map(([, pid, parent, command = ""]) => ({ pid: Number(pid), parent: Number(parent), command }))
    .filter(({ pid }) => pid !== ps.pid);
}

/**
 * Returns the descendants of `parent`, plus every rusty-boat process whose command line mentions
 * one of `folders`, and its descendants. Matching by folder finds detached clusters, which are not
 * descendants of `parent`.
 */
function findLeftovers(folders: readonly string[], parent: number | null): ReadonlySet<number> {
  const processes = listProcesses();
  const isDetached = ({ command }: Process): boolean =>
    basename(command.split(" ")[0]!) === "rusty-boat" &&
    folders.some((folder) => command.includes(folder));
  const found = new Set(
    processes.filter((one) => one.parent === parent || isDetached(one)).map(({ pid }) => pid),
  );
  for (const pid of found) for (const one of processes) if (one.parent === pid) found.add(one.pid);
  return found;
}

/** Kills a process if it is still running. A negative `pid` refers to a process group. */
export function killIfRunning(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // The process has already exited.
  }
}

/**
 * Kills leftover processes. It loops, because a supervisor can start a node just before it dies.
 */
export function killLeftovers(folders: readonly string[], parent: number | null): void {
  for (let round = 0; round < 20; round++) {
    const pids = findLeftovers(folders, parent);
    if (pids.size === 0) return;
    for (const pid of pids) killIfRunning(pid);
  }
}

const folders: string[] = [];
let cancelExitHandler = (): void => {};

/** Creates a temporary folder, which is deleted by `removeLeftovers` or when this process exits. */
export function temporaryFolder(): string {
  if (folders.length === 0) cancelExitHandler = stopAtExit(removeLeftovers, { isLast: true });
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  folders.push(folder);
  return folder;
}

/**
 * Kills all processes started by this one, and deletes the temporary folders. Does nothing if there
 * are no temporary folders.
 */
export function removeLeftovers(): void {
  if (folders.length === 0) return;
  cancelExitHandler();
  killLeftovers(folders, process.pid);
  for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true });
}
