/**
 * Tunes the JIT compilation thresholds for a node's process. A single put request runs about 800
 * functions, and calls each of them only a few times. The lower JIT tiers therefore pay off early,
 * while the top tier pays off only under sustained load (see docs/reference/performance.md). Bun
 * reads the JIT options only at startup, and only from environment variables, so on Linux a
 * standalone node re-executes itself.
 *
 * Bun's `--compile-jit-policy` option is not enough, because it can only make the optimization tiers
 * start later. If the middle tier starts later, the first puts after startup are slower.
 */
import { readFileSync, statSync } from "node:fs";
import { type Ffi, loadFfi } from "./bun-modules.ts";
import { inheritedDescriptors } from "./inherited-descriptors.ts";
import { linuxExec } from "./libc.ts";

type Variables = Readonly<Record<string, string>>;

/** The JIT thresholds. JavaScriptCore's defaults are 500, 1000 and 64000. */
const thresholds: Variables = {
  BUN_JSC_thresholdForJITAfterWarmUp: "100",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "250",
  BUN_JSC_thresholdForFTLOptimizeAfterWarmUp: "400000",
};

/**
 * With one core or less, the compiler takes its time from the requests, and uses about 40 % of a new
 * node's CPU time. An earlier middle tier shortens the warm-up. Less inlining would also shorten it,
 * but would slow down the warm node.
 */
const singleCoreOptions: Variables = {
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "100",
};

/** Returns the JIT options for a process with this many cores, as environment variables. */
export const jitEnvironmentFor = (cores: number | undefined): Variables =>
  cores === 1 ? { ...thresholds, ...singleCoreOptions } : thresholds;

/** The JIT options for this process. Bun's count of cores respects a container's CPU limit. */
export const jitEnvironment = jitEnvironmentFor(globalThis.navigator?.hardwareConcurrency);

/** The `fcntl` command F_SETFD. */
const setDescriptorFlags = 2;
/**
 * The `getauxval` entry AT_EXECFN: the path that was passed to `execve`, with symlinks unresolved.
 */
const executedPathEntry = 31;
const pointerBytes = 8;

/**
 * On Linux, re-executes this program in order to add any JIT options that are missing from the
 * environment. Call this function before opening any file. If the function returns, the program was
 * not re-executed and keeps its current options.
 */
export function restartWithJitOptions(): void {
  const missing = Object.entries(jitEnvironment).filter(([name]) => !(name in process.env));
  // Do not re-execute if there is an IPC channel to a parent process, because the re-executed
  // program would not reopen the channel.
  if (missing.length === 0 || !Bun.isStandaloneExecutable || process.send !== undefined) return;
  const libc = linuxExec();
  const ffi = loadFfi();
  if (libc === null || ffi === null) return;
  const cString = (text: string): Buffer => Buffer.from(`${text}\0`);
  try {
    // Linux derives the process name from the executed path, so reuse the path that this process
    // was started with. If we used `process.execPath`, a process started through a symlink would be
    // renamed after the link's target.
    const path = String(libc.getauxval(executedPathEntry));
    const commandLine = readFileSync("/proc/self/cmdline");
    if (!isRunningExecutable(path) || !hasArguments(commandLine, process.argv.slice(2))) return;
    const argv = toArgv(ffi, commandLine);
    // Clear close-on-exec and call `execv` directly. `process.execve` would close inherited
    // descriptors, such as the one in `--secret-file /dev/fd/9`.
    for (const descriptor of inheritedDescriptors()) libc.fcntl(descriptor, setDescriptorFlags, 0);
    if (missing.every(([name, value]) => libc.setenv(cString(name), cString(value), 1) === 0))
      libc.execv(cString(path), argv);
  } catch {
    // /proc is not mounted, or the path no longer exists.
  }
}

/**
 * Returns true if `path` is the executable that is currently running. The result is false if an
 * upgrade has just replaced the file, or if the program runs under a loader or an emulator.
 */
function isRunningExecutable(path: string): boolean {
  const named = statSync(path, { bigint: true });
  const running = statSync("/proc/self/exe", { bigint: true });
  return named.dev === running.dev && named.ino === running.ino;
}

/**
 * Returns true if `commandLine`, the contents of /proc/self/cmdline, is a program name followed by
 * exactly the expected arguments. Emulators such as Rosetta insert extra words, which the
 * re-executed program would mistake for arguments.
 */
export function hasArguments(commandLine: Buffer, expected: readonly string[]): boolean {
  const afterName = commandLine.subarray(commandLine.indexOf(0) + 1);
  return afterName.toString() === expected.map((word) => `${word}\0`).join("");
}

/**
 * Builds a C `argv` array from NUL-terminated words. The pointers and the strings share one buffer,
 * so that the garbage collector cannot free the strings while the array is in use.
 */
function toArgv(ffi: Ffi, words: Buffer): Buffer {
  const starts = [...words.keys()].filter((at) => at === 0 || words[at - 1] === 0);
  const tableBytes = pointerBytes * (starts.length + 1);
  const argv = Buffer.from(new ArrayBuffer(tableBytes + words.length));
  argv.set(words, tableBytes);
  for (const [index, start] of starts.entries())
    argv.writeBigUInt64LE(BigInt(ffi.ptr(argv, tableBytes + start)), pointerBytes * index);
  return argv;
}
