/**
 * Starts and signals child processes. `spawnProgram` starts another instance of this program.
 * `startChildProcess` runs a command that inherits our standard streams. If our own process is
 * killed, an orphan reaper stops the command.
 *
 * A command must share our process group in order to use the terminal. The terminal then sends
 * Ctrl-C to both processes. To stop such a command, we look up its descendants in the process table.
 * Any other command runs in its own session, and we signal its process group. That also reaches the
 * processes whose parent has exited, which the process table no longer shows as descendants.
 *
 * A shell exits immediately on SIGTERM, but its children may take longer. A command that was
 * terminated by a signal therefore counts as running until the command's descendants have exited
 * too.
 */
import { closeSync, openSync, readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { inheritOwner } from "./file-owner.ts";
import { commandInheritingHangup } from "./hangup.ts";
import { exportKeptInputs, importKeptInputs, readPipe } from "./input-file.ts";
import { jitEnvironment } from "./jit-tiers.ts";
import { type OrphanReaper, startOrphanReaper } from "./orphan-reaper.ts";

/** Signals that ask a process to terminate. */
export const terminationSignals = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const;
/** Signals that a supervising process forwards to the command it runs. */
export const forwardedSignals = [...terminationSignals, "SIGUSR1", "SIGUSR2"] as const;
export type ForwardedSignal = (typeof forwardedSignals)[number];

/**
 * How a process exited: with an exit code or by a signal. Exactly one of the fields is non-null.
 */
export type ProcessExit = { readonly code: number | null; readonly signal: string | null };

export type ChildProcessSignal = ForwardedSignal | "SIGKILL" | "SIGCONT" | "SIGSTOP";

/** A running command. */
export type ChildProcess = {
  readonly pid?: number;
  readonly signal: (signal: ChildProcessSignal) => void;
  readonly ended: Promise<ProcessExit>;
};

type ChildProcessOptions = {
  /** The program followed by its arguments. Must not be empty. */
  readonly argv: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
  /** How long the orphan reaper waits between SIGTERM and SIGKILL when it stops the command. */
  readonly gracePeriodMs: number;
  readonly group: ProcessGroup;
  readonly stdin: "inherit" | "ignore";
  /** Descriptors above 2 that the command receives under the same numbers. */
  readonly descriptors?: readonly number[];
  /** Whether the command ignores SIGHUP if this process does. A shell then cannot trap it. */
  readonly inheritsHangup?: boolean;
};

export type ProcessGroup = "own-group" | "shared-group";

/** The terminal sends these signals to its whole foreground process group. */
const terminalSignals: readonly string[] = ["SIGINT", "SIGQUIT"];
/**
 * Signals whose meaning is defined by the application. These signals terminate any process that
 * does not handle them. We therefore send them only to the command, not to the command's
 * descendants.
 */
const applicationSignals: readonly string[] = ["SIGUSR1", "SIGUSR2"];
/** Signals that are sent to the command's descendants as well as to the command. */
const treeSignals: readonly string[] = ["SIGTERM", "SIGHUP", "SIGKILL"];

/**
 * Signals that must also reach descendants outside the command's process group. For example, a
 * command that runs under a nested lock has its own group.
 */
const enforcedSignals: readonly string[] = ["SIGKILL", "SIGSTOP", "SIGCONT"];
/** Interval for checking whether the descendants of a terminated command are still running. */
const pollMs = 50;

/** Starts the command. Throws an OperatorError if it cannot be started. */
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
      // List the descendants before sending the signal, because they cannot be traced once their
      // parent has exited.
      const descendants = tree.listDescendants();
      send(-child.pid, name);
      if (enforcedSignals.includes(name)) for (const pid of descendants) send(pid, name);
      return;
    }
    // Suspend the command first, so that it cannot spawn new processes while we list its
    // descendants and signal them.
    if (!hasOwnGroup && name === "SIGKILL" && !hasEnded) send(child.pid, "SIGSTOP");
    if (treeSignals.includes(name)) for (const pid of tree.listDescendants()) send(pid, name);
    // Do not signal a command that has exited, because its PID may have been reused. Also skip
    // signals that the terminal has already delivered.
    if (hasEnded || (!hasOwnGroup && terminalSignals.includes(name))) return;
    send(child.pid, name);
  };
  return { pid: child.pid, signal, ended };
}

/** Returns the exit code or the terminating signal of a process that has exited. */
export const exitOf = ({ exitCode, signalCode }: Bun.Subprocess): ProcessExit =>
  signalCode === null
    ? { code: exitCode, signal: null }
    : { code: null, signal: String(signalCode) };

/**
 * Forcibly kills a process and its descendants. Windows has no signals with which to request a
 * graceful stop, and the console already delivers Ctrl-C to all of its processes.
 */
function killTreeOnWindows(child: Bun.Subprocess): void {
  try {
    Bun.spawnSync(["taskkill", "/pid", `${child.pid}`, "/t", "/f"]);
  } catch {
    // If `taskkill` is not available, only the child itself is killed.
  }
  child.kill("SIGKILL");
}

function send(target: number, name: ChildProcessSignal): void {
  try {
    process.kill(target, name);
  } catch {
    // The process has already exited. The `ended` promise reports its exit status.
  }
}

function spawn(options: ChildProcessOptions, isDetached: boolean, reaper: OrphanReaper | null) {
  const { argv, descriptors = [], inheritsHangup } = options;
  const byNumber = Array.from({ length: Math.max(0, ...descriptors) + 1 }, (_, descriptor) =>
    descriptors.includes(descriptor) ? descriptor : ("ignore" as const),
  );
  try {
    return Bun.spawn(inheritsHangup ? commandInheritingHangup(argv) : [...argv], {
      stdio: [options.stdin, "inherit", "inherit", ...byNumber.slice(3)],
      env: { ...process.env, ...options.environment, ...reaper?.environment },
      detached: isDetached,
    });
  } catch (error) {
    reaper?.disarm();
    throw cannotStartError(argv[0] ?? "", error);
  }
}

/**
 * Returns the error for a command that failed to start. The exit code follows the shell convention:
 * 127 if the command does not exist, 126 if it cannot be executed.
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
      `to run a shell command line, use: -- ${process.platform === "win32" ? 'cmd /c "LINE"' : "sh -c 'LINE'"}`,
    ],
    exitCode: isMissing ? exitCodes.commandNotFound : exitCodes.notExecutable,
    effect: "nothing was run",
  });
}

/**
 * Returns the exit code that a shell would report. For a process that was terminated by a signal,
 * that is 128 plus the signal number.
 */
export const shellExitCode = ({ code, signal }: ProcessExit): number =>
  signal === null
    ? (code ?? 1)
    : 128 + (constants.signals[signal as keyof typeof constants.signals] ?? 0);

type ProcessRow = { readonly pid: number; readonly parent: number; readonly startTime: string };

/**
 * Finds the descendants of a process in the process table. It compares start times to detect reused
 * PIDs.
 */
class ProcessTree {
  readonly #root: number;
  /**
   * Start times of the descendants found so far, by PID. Once a process's parent has exited, the
   * process table no longer shows that the process is a descendant. We therefore have to remember
   * the descendants ourselves.
   */
  readonly #known = new Map<number, string>();

  constructor(root: number) {
    this.#root = root;
  }

  /** Returns true if any descendant found by an earlier `listDescendants` call is still running. */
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

/**
 * Lists the running processes. Zombies are left out, because they have already exited and in a
 * container may never be reaped.
 */
function processTable(): readonly ProcessRow[] {
  if (process.platform === "win32") return [];
  return process.platform === "linux" ? readProc() : readPs();
}

function readProc(): readonly ProcessRow[] {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.flatMap((name) => {
    try {
      // The process name can contain any character, so parse only the fields after the name. Of
      // those fields, the first is the state, the second is the parent PID, and the 20th is the
      // start time.
      const text = readFileSync(`/proc/${name}/stat`, "latin1");
      const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
      if (fields[0] === "Z") return [];
      return [{ pid: Number(name), parent: Number(fields[1]), startTime: fields[19] ?? "" }];
    } catch {
      // The process exited after we listed /proc.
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

/** Formats an exit status for messages, for example `exit 6` or `SIGKILL`. */
export const describeExit = ({ code, signal }: ProcessExit): string =>
  signal ?? `exit ${code ?? "unknown"}`;

/**
 * Environment variable that tells a child process to read forwarded input files from stdin. An
 * input file that is a pipe can be read only once. After reading such a file, the parent must
 * therefore forward the contents to the child (see input-file.ts).
 */
const keptInputsVariable = "RUSTY_BOAT_INPUTS_ON_STDIN";

/**
 * Reads the piped inputs that the parent process forwarded on stdin, if any. Call it at startup,
 * before reading any file that a flag names.
 */
export function receiveKeptInputs(): void {
  if (process.env[keptInputsVariable] === undefined) return;
  importKeptInputs(JSON.parse(Buffer.from(readPipe(0)).toString()));
}

/** Returns the command line that starts this program, without any arguments. */
const ownCommandLine = (): readonly string[] =>
  Bun.isStandaloneExecutable ? [process.execPath] : [process.execPath, Bun.main];

type ProgramOptions = {
  readonly serialization?: "json";
  readonly ipc?: (message: unknown) => void;
  /** Variables to add to the child's environment. */
  readonly environment?: Readonly<Record<string, string>>;
};

/**
 * Starts another instance of this program. The child runs in a new session, so that it does not
 * receive this terminal's Ctrl-C or SIGHUP. The child's output is appended to `logPath`, or goes to
 * stderr if `logPath` is null.
 */
export function spawnProgram(
  args: readonly string[],
  logPath: string | null,
  { environment = {}, ...options }: ProgramOptions = {},
): Bun.Subprocess {
  const log = logPath === null ? 2 : openSync(logPath, "a", 0o600);
  if (logPath !== null) inheritOwner(logPath);
  const inputs = exportKeptInputs("process");
  const hasInputs = inputs.length > 0;
  // Do not pass on `RUSTY_BOAT_*` variables, because the child receives all of its options as
  // flags.
  const variables = Object.entries({ ...jitEnvironment, ...process.env }).filter(
    ([name]) => !name.startsWith("RUSTY_BOAT_"),
  );
  if (hasInputs) variables.push([keptInputsVariable, "1"]);
  try {
    return Bun.spawn(commandInheritingHangup([...ownCommandLine(), ...args]), {
      detached: true,
      stdin: hasInputs ? Buffer.from(JSON.stringify(inputs)) : "ignore",
      stdout: log,
      stderr: log,
      env: { ...Object.fromEntries(variables), ...environment },
      ...options,
    });
  } finally {
    if (logPath !== null) closeSync(log);
  }
}
