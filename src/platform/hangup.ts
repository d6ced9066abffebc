/**
 * Keeps SIGHUP ignored if this process was started that way, as `nohup` does. Installing a handler
 * would undo that for this process, and Bun resets all signals for the processes that it starts.
 */
import { existsSync, readFileSync } from "node:fs";

/** Returns whether this process ignores SIGHUP. Only Linux shows that, so it is false elsewhere. */
function isHangupIgnored(): boolean {
  try {
    // SIGHUP is the lowest bit of this hexadecimal mask.
    return /^SigIgn:\s*\w*[13579bdf]$/m.test(readFileSync("/proc/self/status", "latin1"));
  } catch {
    return false;
  }
}

/** Returns the signals in `names` for which a handler may be installed. */
export const signalsToHandle = <Name extends string>(names: readonly Name[]): readonly Name[] =>
  isHangupIgnored() ? names.filter((name) => name !== "SIGHUP") : names;

/**
 * Returns a command line that runs `argv`, and ignores SIGHUP if this process does. The program
 * replaces its wrapper, so it has the PID of the started process.
 */
export function commandInheritingHangup(argv: readonly string[]): string[] {
  const [program = ""] = argv;
  // A program that cannot be run is not wrapped, so that starting it throws the usual error.
  if (!isHangupIgnored() || Bun.which(program) === null) return [...argv];
  // GNU `env` is preferred, because Debian's shell drops variables with names such as `app.mode`.
  const env = ["/usr/bin/env", "--ignore-signal=HUP", "--"] as const;
  if (!program.includes("=") && existsSync(env[0]) && Bun.spawnSync([...env]).success)
    return [...env, ...argv];
  if (!existsSync("/bin/sh")) return [...argv];
  return ["/bin/sh", "-c", 'trap "" HUP; exec "$@"', "sh", ...argv];
}
