/** Runs the programs that scripts need: the executable of this checkout, and helper programs. */
import { existsSync, readFileSync } from "node:fs";
import { cpus, loadavg } from "node:os";
import { dirname, join } from "node:path";

export const root = dirname(dirname(import.meta.dir));
export const executable = join(root, "dist", "rusty-boat");

/** Progress messages go to stderr, results to stdout. */
export const say = (line: string): void => {
  process.stderr.write(`${line}\n`);
};

/** Ends the script because of its environment, without a stack trace. */
export function fail(reason: string | Error): never {
  say(typeof reason === "string" ? reason : reason.message);
  process.exit(1);
}

/**
 * The environment for a process of Bun that runs much code for a minute or less. There, the JIT
 * compiler's top tier and its deep inlining take a third of the processor time, and gain little.
 */
export const shortRunEnvironment: Readonly<Record<string, string>> = {
  BUN_JSC_useFTLJIT: "0",
  BUN_JSC_maximumInliningDepth: "2",
};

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

/** Calls `stop` if this process ends, also by a signal: child processes would survive it. Returns a function that cancels that. */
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

/** Describes the machine, without which the results are meaningless. */
export const machine = (): string =>
  `${cpus().length} x ${cpus()[0]?.model ?? "unknown"}, ${process.platform}, Bun ${Bun.version}`;

const load = (): string => (loadavg()[0] ?? 0).toFixed(2);

/**
 * Load average of the minute before this call, and of the minute before the returned function is
 * called.
 */
export function watchLoad(): () => string {
  const before = load();
  return () => `load average ${before} before, ${load()} at the end`;
}

/** Reads a file of /proc; null if it does not exist. */
export const procFile = (path: string): string | null =>
  existsSync(path) ? readFileSync(path, "utf8") : null;
