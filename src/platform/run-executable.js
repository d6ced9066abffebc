/**
 * Runs the executable from Node.js, for the command `rusty-boat` of an npm package. It is JavaScript because scripts/build/command.js
 * imports it in packages where nothing is built yet.
 */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { constants } from "node:os";

export const executableName = process.platform === "win32" ? "rusty-boat.exe" : "rusty-boat";

/** @returns {string} The platform of this machine, as in scripts/build/compile.ts. */
export function currentPlatform() {
  const { platform, arch } = process;
  return `${platform}-${arch}${platform === "linux" && usesMusl() ? "-musl" : ""}`;
}

/** Minimal systems may lack `ldd`; these have glibc more often than musl. */
function usesMusl() {
  try {
    return readFileSync("/usr/bin/ldd", "latin1").includes("musl");
  } catch {
    return false;
  }
}

/**
 * Passes on the arguments and signals of this process, and exits as the executable does.
 * @param {string} executable
 */
export function runExecutable(executable) {
  const child = spawn(executable, process.argv.slice(2), { stdio: "inherit" });
  for (const signal of /** @type {const} */ (["SIGINT", "SIGTERM", "SIGHUP"])) {
    // The executable stops its nodes before it exits. It ignores the second signal if a terminal has sent Ctrl-C to both processes.
    // On Windows, the console gives it to both, and `kill` would end the executable at once.
    process.on(signal, () => process.platform === "win32" || child.kill(signal));
  }
  child.on("error", ({ message }) => fail(`the executable cannot be started: ${message}`));
  child.on("exit", (code, signal) => {
    process.exit(code ?? 128 + constants.signals[signal ?? "SIGKILL"]);
  });
}

/**
 * @param {string} message
 * @returns {never}
 */
export function fail(message) {
  process.stderr.write(`error: ${message}\n`);
  process.exit(1);
}
