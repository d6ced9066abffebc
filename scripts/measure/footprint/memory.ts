/** Measures a process's memory (from /proc, so Linux only) and the size of a node's files. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { procFile } from "../../shared/programs.ts";
import { bytes } from "../table.ts";

/** A process's memory use, in bytes. */
export type Memory = {
  /**
   * Resident set size. It includes shared pages, so the executable counts in full for every node.
   */
  readonly rss: number;
  /** Proportional set size. Shared pages are divided among the processes that use them. */
  readonly pss: number;
  /** Private memory, which would be freed if the process exited. */
  readonly own: number;
};

/**
 * Parses /proc/PID/smaps_rollup, which reports sizes in KiB. Returns null if a value is missing.
 */
export function parseRollup(text: string): Memory | null {
  const figure = (name: string): number =>
    1024 * Number(new RegExp(`^${name}:\\s+(\\d+) kB$`, "m").exec(text)?.[1] ?? Number.NaN);
  const [rss, pss] = [figure("Rss"), figure("Pss")];
  const own = figure("Private_Clean") + figure("Private_Dirty");
  return [rss, pss, own].some(Number.isNaN) ? null : { rss, pss, own };
}

/** Returns a process's memory use, or null if /proc is unavailable or the process has exited. */
export function memoryOf(pid: number): Memory | null {
  const text = procFile(`/proc/${pid}/smaps_rollup`);
  return text === null ? null : parseRollup(text);
}

export const shownMemory = ({ rss, pss, own }: Memory): string =>
  `RSS ${bytes(rss)}, PSS ${bytes(pss)}, private ${bytes(own)}`;

/** Returns the total size of a node's log and snapshot files, in bytes. */
export function filesOf(folder: string, node: number): number {
  const names = readdirSync(folder).filter((name) => name.startsWith(`node${node}.`));
  const sizes = names.map((name) => statSync(join(folder, name), { throwIfNoEntry: false })?.size);
  return sizes.reduce<number>((sum, size) => sum + (size ?? 0), 0);
}

/** Returns the peak resident size since the process started or `clear_refs` last reset it. */
export const peakOf = (pid: number): number =>
  1024 * Number(/^VmHWM:\s+(\d+) kB$/m.exec(procFile(`/proc/${pid}/status`) ?? "")?.[1]);
