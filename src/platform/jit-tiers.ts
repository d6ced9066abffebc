/**
 * When the JIT compiler of a node compiles a function. A put calls about 800 functions a few times
 * each, so the lower tiers pay off early, and the top tier only under sustained load
 * (docs/performance.md). Bun reads these options only from its environment, at its start.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { type Ffi, loadFfi } from "./bun-modules.ts";
import { linuxExec } from "./libc.ts";

/** JavaScriptCore's defaults are 500, 1000 and 64000. */
export const jitEnvironment: Readonly<Record<string, string>> = {
  BUN_JSC_thresholdForJITAfterWarmUp: "100",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "250",
  BUN_JSC_thresholdForFTLOptimizeAfterWarmUp: "400000",
};

/** F_SETFD of `fcntl`. */
const setDescriptorFlags = 2;
const pointerBytes = 8;

/**
 * On Linux, executes this program again with the options that its environment lacks. Call it before
 * any file is opened. If it returns, the process continues with the options that it has.
 */
export function restartWithJitOptions(): void {
  const missing = Object.entries(jitEnvironment).filter(([name]) => !(name in process.env));
  // The channel to a parent process would not be opened again.
  if (missing.length === 0 || !Bun.isStandaloneExecutable || process.send !== undefined) return;
  const libc = linuxExec();
  const ffi = loadFfi();
  if (libc === null || ffi === null) return;
  const cString = (text: string): Buffer => Buffer.from(`${text}\0`);
  try {
    const argv = toArgv(ffi, readFileSync("/proc/self/cmdline"));
    // `process.execve` would close inherited descriptors, such as that of `--secret-file /dev/fd/9`.
    for (const descriptor of readdirSync("/proc/self/fd").filter(isInherited))
      libc.fcntl(Number(descriptor), setDescriptorFlags, 0);
    if (missing.every(([name, value]) => libc.setenv(cString(name), cString(value), 1) === 0))
      libc.execv(cString(process.execPath), argv);
  } catch {
    // /proc is not mounted.
  }
}

/** The pointers and their words share one buffer, so the garbage collector keeps both. */
function toArgv(ffi: Ffi, words: Buffer): Buffer {
  const starts = [...words.keys()].filter((at) => at === 0 || words[at - 1] === 0);
  const tableBytes = pointerBytes * (starts.length + 1);
  const argv = Buffer.from(new ArrayBuffer(tableBytes + words.length));
  argv.set(words, tableBytes);
  for (const [index, start] of starts.entries())
    argv.writeBigUInt64LE(BigInt(ffi.ptr(argv, tableBytes + start)), pointerBytes * index);
  return argv;
}

function isInherited(descriptor: string): boolean {
  try {
    return !readlinkSync(`/proc/self/fd/${descriptor}`).startsWith("anon_inode:");
  } catch {
    // The descriptor with which the folder was listed.
    return false;
  }
}
