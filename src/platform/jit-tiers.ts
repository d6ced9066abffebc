/**
 * When the JIT compiler of a node compiles a function. A put calls about 800 functions a few times
 * each, so the lower tiers pay off early, and the top tier only under sustained load
 * (docs/performance.md). Bun reads these options only from its environment, at its start.
 */
import { readdirSync, readFileSync, readlinkSync, statSync } from "node:fs";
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
/** AT_EXECFN of `getauxval`: the path that was passed to `execve`, with its links unresolved. */
const executedPathEntry = 31;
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
    // Linux names a process after this path. `process.execPath` would name it after a link's target.
    const path = String(libc.getauxval(executedPathEntry));
    const commandLine = readFileSync("/proc/self/cmdline");
    if (!isRunningExecutable(path) || !hasArguments(commandLine, process.argv.slice(2))) return;
    const argv = toArgv(ffi, commandLine);
    // `process.execve` would close inherited descriptors, such as that of `--secret-file /dev/fd/9`.
    for (const descriptor of readdirSync("/proc/self/fd").filter(isInherited))
      libc.fcntl(Number(descriptor), setDescriptorFlags, 0);
    if (missing.every(([name, value]) => libc.setenv(cString(name), cString(value), 1) === 0))
      libc.execv(cString(path), argv);
  } catch {
    // /proc is not mounted, or the path no longer exists.
  }
}

/** False if an upgrade has just replaced the file, or if a loader or an emulator runs it. */
function isRunningExecutable(path: string): boolean {
  const named = statSync(path, { bigint: true });
  const running = statSync("/proc/self/exe", { bigint: true });
  return named.dev === running.dev && named.ino === running.ino;
}

/**
 * Whether the contents of /proc/self/cmdline are a program name and exactly these arguments.
 * Emulators such as Rosetta add their own words, which a second start would take for arguments.
 */
export function hasArguments(commandLine: Buffer, expected: readonly string[]): boolean {
  const afterName = commandLine.subarray(commandLine.indexOf(0) + 1);
  return afterName.toString() === expected.map((word) => `${word}\0`).join("");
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
