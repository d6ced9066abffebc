/** Helpers for running this checkout's executable and other programs from scripts. */
import { existsSync, readFileSync } from "node:fs";
import { cpus, loadavg } from "node:os";
import { dirname, join } from "node:path";

export const root = dirname(dirname(import.meta.dir));
export const executable = join(root, "dist", "rusty-boat");

/** Prints a progress message to stderr, which keeps stdout free for results. */
export const say = (line: string): void => {
  process.stderr.write(`${line}\n`);
};

/**
 * Prints the reason without a stack trace, and exits with code 1. Use it for problems with the
 * environment rather than for bugs.
 */
export function fail(reason: string | Error): never {
  say(typeof reason === "string" ? reason : reason.message);
  process.exit(1);
}

/**
 * Environment variables for a Bun process that runs a lot of code for a minute or less. In such a
 * process, the JIT compiler's top tier and deep inlining use a third of the CPU time for little
 * gain. The thread that prepares heap blocks uses another 2 %.
 */
export const shortRunEnvironment: Readonly<Record<string, string>> = {
  BUN_JSC_useFTLJIT: "0",
  BUN_JSC_maximumInliningDepth: "2",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
};

/** Returns this process's environment, without the variables that change what `bun test` prints. */
export function plainTestEnvironment(): Record<string, string | undefined> {
  const { AGENT, CLAUDECODE, REPL_ID, FORCE_COLOR, ...rest } = process.env;
  return rest;
}

export const start = (words: readonly string[]) =>
  Bun.spawn([...words], { stdin: "ignore", stdout: "pipe", stderr: "pipe" });

/** Runs a command and returns its output. Throws with the output if it fails. */
export const output = async (words: readonly string[]): Promise<string> =>
  outputOf(start(words), words);

export async function outputOf(
  child: ReturnType<typeof start>,
  words: readonly string[],
): Promise<string> {
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const code = await child.exited;
  if (code !== 0) throw new Error(`${words.join(" ")} ended with ${code}: ${stdout}${stderr}`);
  return stdout;
}

const exit = (_: string, signal: number): never => process.exit(128 + signal);

/**
 * Calls `stop` when this process exits, even on a signal, so that child processes do not outlive
 * it. Returns a function that unregisters the handler.
 */
export function stopAtExit(stop: () => void, { isLast = false } = {}): () => void {
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
  for (const signal of signals) process.on(signal, exit);
  if (isLast) process.once("exit", stop);
  else process.prependOnceListener("exit", stop);
  return () => {
    for (const signal of signals) process.off(signal, exit);
    process.off("exit", stop);
  };
}

/** Rebuilds the executable if the sources have changed. */
export const buildExecutable = (): Promise<string> =>
  output([process.execPath, join(root, "scripts", "build", "executable.ts"), "--if-stale"]);

/** Rebuilds dist/library if the sources or the documents have changed. */
export const buildLibrary = (): Promise<string> =>
  output([process.execPath, join(root, "scripts", "build", "library.ts"), "--if-stale"]);

/** Describes the machine's CPU, operating system and Bun version, to be printed with results. */
export const machine = (): string =>
  `${cpus().length} x ${cpus()[0]?.model ?? "unknown"}, ${process.platform}, Bun ${Bun.version}`;

const load = (): string => (loadavg()[0] ?? 0).toFixed(2);

/**
 * Records the current one-minute load average. Returns a function that formats it together with the
 * load average at the time of that later call.
 */
export function watchLoad(): () => string {
  const before = load();
  return () => `load average ${before} before, ${load()} at the end`;
}

/** Reads a file in /proc, or returns null if it does not exist. */
export const procFile = (path: string): string | null =>
  existsSync(path) ? readFileSync(path, "utf8") : null;
