/** Temporary folders of scripts and tests, and the end of the processes that they have left running, as after a failure. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { stopAtExit } from "./programs.ts";

type Process = { readonly pid: number; readonly parent: number; readonly command: string };

/** Without zombies. Empty if the system has no `ps`. */
function listProcesses(): readonly Process[] {
  if (Bun.which("ps") === null) return [];
  const ps = Bun.spawnSync(["ps", "-A", "-ww", "-o", "pid=,ppid=,stat=,args="]);
  return [...`${ps.stdout}`.matchAll(/^ *(\d+) +(\d+) +[^Z ]\S* +(.*)/gm)]
    .map(([, pid, parent, command = ""]) => ({ pid: Number(pid), parent: Number(parent), command }))
    .filter(({ pid }) => pid !== ps.pid);
}

/**
 * The descendants of `parent`, and each rusty-boat whose command line names one of the folders, with its descendants: a detached
 * cluster has no parent.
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

/** A negative number is a process group. */
export function killIfRunning(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // It has ended.
  }
}

/** Repeats, because a supervisor can start a node just before it is killed. */
export function killLeftovers(folders: readonly string[], parent: number | null): void {
  for (let round = 0; round < 20; round++) {
    const pids = findLeftovers(folders, parent);
    if (pids.size === 0) return;
    for (const pid of pids) killIfRunning(pid);
  }
}

const folders: string[] = [];
let cancelExitHandler = (): void => {};

/** The folder is removed by `removeLeftovers`, at the latest when this process ends. */
export function temporaryFolder(): string {
  if (folders.length === 0) cancelExitHandler = stopAtExit(removeLeftovers, { isLast: true });
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  folders.push(folder);
  return folder;
}

/** If there are temporary folders, kills all that this process has started, and removes them. */
export function removeLeftovers(): void {
  if (folders.length === 0) return;
  cancelExitHandler();
  killLeftovers(folders, process.pid);
  for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true });
}
