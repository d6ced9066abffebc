/**
 * Keeps SIGHUP ignored if this process was started that way, as `nohup` does. Installing a handler
 * would undo that for this process, and Bun resets all signals for the processes that it starts.
 */
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";

const terminalPollMs = 1_000;
/** For this long after a closed terminal was last seen open, SIGHUP is attributed to it. */
const closingMs = 5_000;

/** Returns whether this process has a controlling terminal, whatever its standard streams are. */
export function hasControllingTerminal(): boolean {
  try {
    closeSync(openSync("/dev/tty", "r"));
    return true;
  } catch {
    return false;
  }
}

/** Returns whether SIGHUP is in a signal mask. Only Linux shows that, so it is false elsewhere. */
function hasHangupIn(mask: "SigIgn" | "SigCgt", pid: number | "self"): boolean {
  try {
    const status = readFileSync(`/proc/${pid}/status`, "latin1");
    // SIGHUP is the lowest bit of the hexadecimal mask.
    return new RegExp(`^${mask}:\\s*\\w*[13579bdf]$`, "m").test(status);
  } catch {
    return false;
  }
}

/** Stays installed, because removing the last listener would make SIGHUP fatal. */
const ignoreHangup = (): void => {};

const isHangupIgnored = (): boolean =>
  process.listeners("SIGHUP").includes(ignoreHangup) || hasHangupIn("SigIgn", "self");

/** Returns whether a process catches or ignores SIGHUP. */
export const isPreparedForHangup = (pid: number): boolean =>
  hasHangupIn("SigCgt", pid) || hasHangupIn("SigIgn", pid);

/**
 * Under `nohup`, calls `listener` for each SIGHUP, unless the terminal has just closed. A handler in
 * the command does not make that signal harmless: Go, Java and Bash catch it in order to exit.
 * Returns a function that stops listening.
 */
export function onDeliberateHangup(listener: () => void): () => void {
  if (!isHangupIgnored()) return () => {};
  let lastOpenAt = Number.NEGATIVE_INFINITY;
  const pollTerminal = (): boolean => {
    const isOpen = hasControllingTerminal();
    if (isOpen) lastOpenAt = performance.now();
    return isOpen;
  };
  const timer = pollTerminal() ? setInterval(pollTerminal, terminalPollMs).unref() : undefined;
  const onHangup = (): void => {
    if (pollTerminal() || performance.now() - lastOpenAt > closingMs) listener();
  };
  if (hasHangupIn("SigIgn", "self")) process.on("SIGHUP", ignoreHangup);
  process.on("SIGHUP", onHangup);
  return () => {
    clearInterval(timer);
    process.off("SIGHUP", onHangup);
  };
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
