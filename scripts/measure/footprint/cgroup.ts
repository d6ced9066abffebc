/** Runs programs under a memory limit that the kernel enforces. Needs root and cgroup v1. */
import { mkdirSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { procFile } from "../../shared/programs.ts";

export type Cgroup = {
  /** Returns a command line that runs `words` inside the cgroup. */
  readonly enclose: (words: readonly string[]) => string[];
  /** Waits until the cgroup's processes, which must have been killed, are gone, and removes it. */
  readonly remove: () => void;
};

/**
 * Creates a memory cgroup below the one that this process is in. Returns null if that is not
 * possible.
 */
export function createCgroup(name: string, limitBytes: number): Cgroup | null {
  const parent = /^\d+:memory:(.*)$/m.exec(procFile("/proc/self/cgroup") ?? "")?.[1];
  if (parent === undefined) return null;
  const folder = join("/sys/fs/cgroup/memory", parent, `${name}-${process.pid}`);
  try {
    mkdirSync(folder);
  } catch {
    return null;
  }
  writeFileSync(join(folder, "memory.limit_in_bytes"), `${limitBytes}`);
  writeFileSync(join(folder, "memory.swappiness"), "0");
  const procs = join(folder, "cgroup.procs");
  return {
    enclose: (words) => ["sh", "-c", 'echo $$ > "$0" && exec "$@"', procs, ...words],
    remove() {
      for (let waits = 0; waits < 500 && procFile(join(folder, "tasks")); waits++)
        Bun.sleepSync(10);
      rmdirSync(folder);
    },
  };
}
