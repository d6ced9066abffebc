/** Measures the memory of a process (Linux only, from /proc) and the size of its data directory. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { procFile } from "../../shared/programs.ts";
import { bytes } from "../table.ts";

/** In bytes. */
export type Memory = {
  /** All resident pages, including shared ones: the executable counts fully for every node. */
  readonly rss: number;
  /** Shared pages count in proportion to the number of processes. */
  readonly pss: number;
  /** Memory that would be freed if the process ended. */
  readonly own: number;
};

/** Parses /proc/PID/smaps_rollup, with sizes in KiB. Returns null if a value is missing. */
export function parseRollup(text: string): Memory | null {
  const figure = (name: string): number =>
    1024 * Number(new RegExp(`^${name}:\\s+(\\d+) kB$`, "m").exec(text)?.[1] ?? Number.NaN);
  const [rss, pss] = [figure("Rss"), figure("Pss")];
  const own = figure("Private_Clean") + figure("Private_Dirty");
  return [rss, pss, own].some(Number.isNaN) ? null : { rss, pss, own };
}

/** Returns null if the system does not report it, or the process has ended. */
export function memoryOf(pid: number): Memory | null {
  const text = procFile(`/proc/${pid}/smaps_rollup`);
  return text === null ? null : parseRollup(text);
}

export const shownMemory = ({ rss, pss, own }: Memory): string =>
  `RSS ${bytes(rss)}, PSS ${bytes(pss)}, private ${bytes(own)}`;

/** Size of the files of one node: logs and snapshots. */
export function filesOf(folder: string, node: number): number {
  const names = readdirSync(folder).filter((name) => name.startsWith(`node${node}.`));
  const sizes = names.map((name) => statSync(join(folder, name), { throwIfNoEntry: false })?.size);
  return sizes.reduce<number>((sum, size) => sum + (size ?? 0), 0);
}

/** The highest resident size since the process started, or since its `clear_refs` was written. */
export const peakOf = (pid: number): number =>
  1024 * Number(/^VmHWM:\s+(\d+) kB$/m.exec(procFile(`/proc/${pid}/status`) ?? "")?.[1]);
