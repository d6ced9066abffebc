/**
 * Child processes. `spawnProgram` starts this program again.
 *
 * `startChildProcess` runs a command with the standard streams of this process. An orphan reaper
 * stops the command if this process is killed.
 *
 * If stdin is a terminal, the command shares our process group, so that it can use the terminal.
 * The terminal then sends Ctrl-C to both. To stop the command, its descendants are looked up in the
 * process table. Otherwise the command gets a session of its own, and signals are sent to its
 * process group.
 *
 * A shell ends at once on SIGTERM, while its child process may need longer. So if a signal has ended the
 * command, it counts as running until its descendants have ended, too.
 */
import { closeSync, openSync, readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { inheritOwner } from "./file-owner.ts";
import { exportKeptInputs, importKeptInputs, readPipe } from "./input-file.ts";
import { jitEnvironment } from "./jit-tiers.ts";
import { type OrphanReaper, startOrphanReaper } from "./orphan-reaper.ts";

/** These signals ask a process to end. */
export const terminationSignals = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const;
/** The signals that a supervisor passes on to its command. */
export const forwardedSignals = [...terminationSignals, "SIGUSR1", "SIGUSR2"] as const;
export type ForwardedSignal = (typeof forwardedSignals)[number];

/** How a process ended. Exactly one field is not null. */
export type ProcessExit = { readonly code: number | null; readonly signal: string | null };

export type ChildProcessSignal = ForwardedSignal | "SIGKILL" | "SIGCONT" | "SIGSTOP";

/** A running command. */
export type ChildProcess = {
  readonly signal: (signal: ChildProcessSignal) => void;
  readonly ended: Promise<ProcessExit>;
};

type ChildProcessOptions = {
  /** Program and arguments. At least one element. */
  readonly argv: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
  /** Time between SIGTERM and SIGKILL if the orphan reaper stops the command. */
  readonly gracePeriodMs: number;
  readonly group: ProcessGroup;
  readonly stdin: "inherit" | "ignore";
};

export type ProcessGroup = "own-group" | "shared-group";

/** The terminal sends these signals to its whole foreground process group. */
const terminalSignals: readonly string[] = ["SIGINT", "SIGQUIT"];
/**
 * These signals have an application-specific meaning, and the default action ends a process. They
 * are sent only to the command itself.
 */
const applicationSignals: readonly string[] = ["SIGUSR1", "SIGUSR2"];
/** These signals are also sent to the descendants of the command. */
const treeSignals: readonly string[] = ["SIGTERM", "SIGHUP", "SIGKILL"];

/** These signals also reach descendants that have left the group of the command, such as the command of an inner lock. */
const enforcedSignals: readonly string[] = ["SIGKILL", "SIGSTOP", "SIGCONT"];
/** Interval at which the descendants of an ended command are looked up. */
const pollMs = 50;

/** Starts the command. Throws an OperatorError if that fails. */
export function startChildProcess(options: ChildProcessOptions): ChildProcess {
  const hasOwnGroup = options.group === "own-group" && process.platform !== "win32";
  const reaper = startOrphanReaper(options.gracePeriodMs);
  const child = spawn(options, hasOwnGroup, reaper);
  const target = hasOwnGroup ? -child.pid : child.pid;
  reaper?.watch(target);
  let hasEnded = false;
  const tree = new ProcessTree(child.pid);
  const ended = child.exited.then(async () => {
    hasEnded = true;
    const exit = exitOf(child);
    while (shellExitCode(exit) > 128 && tree.hasRunningDescendants()) await Bun.sleep(pollMs);
    reaper?.disarm();
    return exit;
  });
  const signal = (name: ChildProcessSignal): void => {
    if (process.platform === "win32") {
      if (treeSignals.includes(name) && !hasEnded) killTreeOnWindows(child);
      return;
    }
    if (hasOwnGroup && !applicationSignals.includes(name)) {
      // Before the signal, because the descendants of an ended process cannot be found.
      const descendants = tree.listDescendants();
      send(-child.pid, name);
      if (enforcedSignals.includes(name)) for (const pid of descendants) send(pid, name);
      return;
    }
    // Suspend the command first, so that it cannot start new processes between the lookup and the
    // signal.
    if (!hasOwnGroup && name === "SIGKILL" && !hasEnded) send(child.pid, "SIGSTOP");
    if (treeSignals.includes(name)) for (const pid of tree.listDescendants()) send(pid, name);
    // After the exit, the pid may belong to another process. And the terminal has already sent its
    // signals.
    if (hasEnded || (!hasOwnGroup && terminalSignals.includes(name))) return;
    send(child.pid, name);
  };
  return { signal, ended };
}

/** How a process has ended. */
export const exitOf = ({ exitCode, signalCode }: Bun.Subprocess): ProcessExit =>
  signalCode === null
    ? { code: exitCode, signal: null }
    : { code: null, signal: String(signalCode) };

/** Windows has no signals, and the console gives Ctrl-C to all its processes. A process can only be ended at once. */
function killTreeOnWindows(child: Bun.Subprocess): void {
  try {
    Bun.spawnSync(["taskkill", "/pid", `${child.pid}`, "/t", "/f"]);
  } catch {
    // Without that program, no descendants are found.
  }
  child.kill("SIGKILL");
}

function send(target: number, name: ChildProcessSignal): void {
  try {
    process.kill(target, name);
  } catch {
    // The process has just ended; `ended` reports how.
  }
}

function spawn(options: ChildProcessOptions, isDetached: boolean, reaper: OrphanReaper | null) {
  try {
    return Bun.spawn([...options.argv], {
      stdin: options.stdin,
      stdout: "inherit",
      stderr: "inherit",
      env: { ...process.env, ...options.environment, ...reaper?.environment },
      detached: isDetached,
    });
  } catch (error) {
    reaper?.disarm();
    throw cannotStartError(options.argv[0] ?? "", error);
  }
}

/**
 * Uses the exit codes of shells: 127 if the command does not exist, 126 if it cannot be executed.
 */
export function cannotStartError(name: string, error: unknown): OperatorError {
  const isMissing = errorCode(error) === "ENOENT";
  return new OperatorError({
    code: isMissing ? "no-such-command" : "command-not-executable",
    message: `the command ${name} could not be started`,
    reason: isMissing
      ? "the file does not exist, or no directory in PATH contains it"
      : errorMessage(error),
    suggestions: [
      isMissing ? "check the name of the command" : "check the execute permission of the file",
      `a line for the shell is: -- ${process.platform === "win32" ? 'cmd /c "LINE"' : "sh -c 'LINE'"}`,
    ],
    exitCode: isMissing ? exitCodes.commandNotFound : exitCodes.notExecutable,
    effect: "nothing was run",
  });
}

/** Returns the exit code that a shell would report: 128 plus the signal number after a signal. */
export const shellExitCode = ({ code, signal }: ProcessExit): number =>
  signal === null
    ? (code ?? 1)
    : 128 + (constants.signals[signal as keyof typeof constants.signals] ?? 0);

type ProcessRow = { readonly pid: number; readonly parent: number; readonly startTime: string };

/**
 * Finds the descendants of a process in the process table.
 * The start time of a process detects a reused pid.
 */
class ProcessTree {
  readonly #root: number;
  /**
   * Descendants found so far, with their start times. If the parent of a process has ended, nothing
   * else shows where the process came from.
   */
  readonly #known = new Map<number, string>();

  constructor(root: number) {
    this.#root = root;
  }

  /** Whether descendants that `listDescendants` has found still run. */
  hasRunningDescendants(): boolean {
    return this.#known.size > 0 && this.listDescendants().length > 0;
  }

  /** Returns the running descendants, including those found earlier. The root is not included. */
  listDescendants(): readonly number[] {
    const rows = processTable();
    const startTimes = new Map(rows.map((row) => [row.pid, row.startTime]));
    for (const [pid, startTime] of this.#known)
      if (startTimes.get(pid) !== startTime) this.#known.delete(pid);
    const parents = [this.#root, ...this.#known.keys()];
    for (let index = 0; index < parents.length; index++) {
      for (const row of rows) {
        if (row.parent !== parents[index] || this.#known.has(row.pid)) continue;
        this.#known.set(row.pid, row.startTime);
        parents.push(row.pid);
      }
    }
    return [...this.#known.keys()];
  }
}

/** Does not contain zombies: they have ended, and may never be reaped in a container. */
function processTable(): readonly ProcessRow[] {
  if (process.platform === "win32") return [];
  return process.platform === "linux" ? readProc() : readPs();
}

function readProc(): readonly ProcessRow[] {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.flatMap((name) => {
    try {
      // The fields after the process name, which may contain any character: state, parent, …, start
      // time (20th).
      const text = readFileSync(`/proc/${name}/stat`, "latin1");
      const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
      if (fields[0] === "Z") return [];
      return [{ pid: Number(name), parent: Number(fields[1]), startTime: fields[19] ?? "" }];
    } catch {
      // The process has ended in the meantime.
      return [];
    }
  });
}

function readPs(): readonly ProcessRow[] {
  try {
    const ran = Bun.spawnSync(["ps", "-A", "-o", "pid=,ppid=,stat=,lstart="]);
    return ran.stdout
      .toString()
      .split("\n")
      .flatMap((line) => {
        const [, pid, parent, startTime = ""] =
          /^\s*(\d+)\s+(\d+)\s+[^Z\s]\S*\s+(.*)$/.exec(line) ?? [];
        return pid === undefined ? [] : [{ pid: Number(pid), parent: Number(parent), startTime }];
      });
  } catch {
    // `ps` is not available, so no descendants are found.
    return [];
  }
}

/** `exit 6`, `SIGKILL`. */
export const describeExit = ({ code, signal }: ProcessExit): string =>
  signal ?? `exit ${code ?? "unknown"}`;

/** Tells a child process that its stdin carries what its parent has read from pipes (input-file.ts). */
const keptInputsVariable = "RUSTY_BOAT_INPUTS_ON_STDIN";

/** Call it at the start of the program, before any flag's file is read. */
export function receiveKeptInputs(): void {
  if (process.env[keptInputsVariable] === undefined) return;
  importKeptInputs(JSON.parse(Buffer.from(readPipe(0)).toString()));
}

/** The command that starts this program, without arguments. */
const ownCommandLine = (): readonly string[] =>
  Bun.isStandaloneExecutable ? [process.execPath] : [process.execPath, Bun.main];

/**
 * Starts this program in a new session, so that Ctrl-C and SIGHUP of this terminal do not reach it. Its output is
 * appended to the file; null: it goes to stderr.
 */
export function spawnProgram(
  args: readonly string[],
  logPath: string | null,
  options: { readonly serialization?: "json"; readonly ipc?: (message: unknown) => void } = {},
): Bun.Subprocess {
  const log = logPath === null ? 2 : openSync(logPath, "a", 0o600);
  if (logPath !== null) inheritOwner(logPath);
  const inputs = exportKeptInputs("process");
  const hasInputs = inputs.length > 0;
  // Child processes get all their options as flags.
  const variables = Object.entries({ ...jitEnvironment, ...process.env }).filter(
    ([name]) => !name.startsWith("RUSTY_BOAT_"),
  );
  if (hasInputs) variables.push([keptInputsVariable, "1"]);
  try {
    return Bun.spawn([...ownCommandLine(), ...args], {
      detached: true,
      stdin: hasInputs ? Buffer.from(JSON.stringify(inputs)) : "ignore",
      stdout: log,
      stderr: log,
      env: Object.fromEntries(variables),
      ...options,
    });
  } finally {
    if (logPath !== null) closeSync(log);
  }
}
