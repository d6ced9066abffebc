/**
 * Launches the executable from Node.js, on behalf of the npm package's `rusty-boat` command. This
 * file is plain JavaScript because scripts/build/command.js imports it before anything has been
 * built.
 */
import { spawn } from "node:child_process";
import { readFileSync, writeSync } from "node:fs";
import { constants } from "node:os";

export const executableName = process.platform === "win32" ? "rusty-boat.exe" : "rusty-boat";

/** @returns {string} This machine's platform name, in the form used by scripts/build/compile.ts. */
export function currentPlatform() {
  const { platform, arch } = process;
  return `${platform}-${arch}${platform === "linux" && usesMusl() ? "-musl" : ""}`;
}

/**
 * Returns true if the system's C library is musl. A minimal system may have no `ldd` to inspect. We
 * then assume glibc, which is more likely than musl.
 */
function usesMusl() {
  try {
    return readFileSync("/usr/bin/ldd", "latin1").includes("musl");
  } catch {
    return false;
  }
}

/**
 * Runs the executable with this process's arguments, forwards signals to it, and exits with its
 * exit status.
 * @param {string} executable
 */
export function runExecutable(executable) {
  const child = spawn(executable, process.argv.slice(2), { stdio: "inherit" });
  for (const signal of /** @type {const} */ (["SIGINT", "SIGTERM", "SIGHUP"])) {
    // Forward the signal and keep waiting, because the executable stops its nodes before exiting.
    // If a terminal sent Ctrl-C to both this process and the executable, the executable ignores the
    // duplicate signal. On Windows we forward nothing. The console already notifies both processes,
    // and `kill` would terminate the executable immediately.
    process.on(signal, () => process.platform === "win32" || child.kill(signal));
  }
  process.once("SIGHUP", () => explainHangup(executable));
  child.on("error", ({ message }) => fail(`the executable cannot be started: ${message}`));
  child.on("exit", (code, signal) => {
    // A shell stops its script after Ctrl-C only if the command dies of the signal.
    if (signal === "SIGINT" && process.platform !== "win32") {
      process.removeAllListeners(signal);
      process.kill(process.pid, signal);
    }
    process.exit(code ?? 128 + constants.signals[signal ?? "SIGKILL"]);
  });
}

/**
 * Node.js resets ignored signals when it starts, so we cannot tell whether `nohup` was used.
 * @param {string} executable
 */
function explainHangup(executable) {
  try {
    writeSync(
      2,
      `warning: the command received SIGHUP (hangup), which normally stops it; Node.js undoes nohup, so to outlive the terminal, run the executable itself under nohup: ${executable}\n`,
    );
  } catch {
    // Standard error was the terminal that has just closed.
  }
}

/**
 * @param {string} message
 * @returns {never}
 */
export function fail(message) {
  process.stderr.write(`error: ${message}\n`);
  process.exit(1);
}
