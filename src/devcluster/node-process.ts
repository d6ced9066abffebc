/**
 * Runs a node as a child process of the supervisor and reads the node's output. Node 1 logs to
 * `node1.txt`, and so on.
 *
 * Each node runs in its own process session, so that Ctrl-C reaches only the supervisor. If the
 * supervisor exits, each node sees its IPC channel close and stops. However, a paused node cannot
 * react to the closed channel, so a helper process (the orphan reaper) kills the node instead.
 */
import { appendFileSync, lstatSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type ExitCode, exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { GatewayProblems } from "../gateway/gateway-process.ts";
import type { BlockedLinks } from "../node/link-filter.ts";
import type { ProcessExit } from "../platform/child-process.ts";
import { exitOf, spawnProgram } from "../platform/child-process.ts";
import { readBytes } from "../platform/disk.ts";
import { inheritOwner } from "../platform/file-owner.ts";
import { type OrphanReaper, startOrphanReaper } from "../platform/orphan-reaper.ts";

export type NodeSignal = "SIGTERM" | "SIGKILL" | "SIGSTOP" | "SIGCONT";

/** The IPC message that asks a node to stop. It replaces SIGTERM on Windows. */
type StopRequest = { readonly kind: "stop" };

export const isStopRequest = (message: unknown): boolean =>
  (message as Partial<StopRequest> | null)?.kind === "stop";

/** A handle to a running node. Tests implement it without real processes. */
export interface NodeProcess {
  readonly pid: number;
  readonly signal: (signal: NodeSignal) => void;
  readonly send: (message: BlockedLinks | GatewayProblems) => void;
  readonly exited: Promise<ProcessExit>;
}

/**
 * Tells a node that `cluster up` has started it. An IPC channel does not show that, because process
 * managers such as PM2 open one too. Unlike a flag, a variable does not stop an earlier release.
 */
const supervisedVariable = "RUSTY_BOAT_SUPERVISED";

export const isStartedByClusterUp = (): boolean => process.env[supervisedVariable] === "1";

export function spawnNode(args: readonly string[], logPath: string): NodeProcess {
  const child = spawnProgram(args, logPath, {
    serialization: "json",
    ipc: () => undefined,
    environment: { [supervisedVariable]: "1" },
  });
  // The reaper kills the node if the supervisor exits. A running node stops on its own when the IPC
  // channel closes, so the reaper is only needed while the node is paused.
  let reaper: OrphanReaper | null = null;
  const disarmReaper = (): void => {
    reaper?.disarm();
    reaper = null;
  };
  const send = (message: BlockedLinks | GatewayProblems | StopRequest): void => {
    try {
      child.send(message);
    } catch {
      // The channel is closed because the node is stopping. `exited` will report the exit.
    }
  };
  return {
    pid: child.pid,
    signal: (signal) => {
      if (process.platform === "win32") {
        if (signal === "SIGSTOP") throw cannotPauseError();
        // On Windows, SIGTERM would kill the process immediately, without a graceful shutdown.
        if (signal === "SIGTERM") return send({ kind: "stop" });
      }
      if (signal === "SIGSTOP") {
        reaper ??= startOrphanReaper(0);
        reaper?.watch(child.pid);
      }
      child.kill(signal);
      if (signal === "SIGCONT") disarmReaper();
    },
    send,
    exited: child.exited.then(() => {
      disarmReaper();
      return exitOf(child);
    }),
  };
}

const cannotPauseError = (): OperatorError =>
  new OperatorError({
    code: "not-on-windows",
    message: "a node cannot be paused on Windows",
    reason: "Windows has no signal that suspends a process",
    suggestions: [{ purpose: "cut the node off instead", command: "cluster partition NODE" }],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });

/**
 * Returns the exit code to report when a child process has exited unexpectedly. The result is the
 * child's `code` if that code is one of our own failure codes, and `exitCodes.environment`
 * otherwise.
 */
export const failureExitCode = (code: number | null): ExitCode =>
  Object.values(exitCodes).find((known) => known === code && code !== 0) ?? exitCodes.environment;

/** Maximum number of bytes to read from a log file at a time. */
const readBytesMax = 1 << 20;
const errorBlockLinesMax = 40;

export const nodeLogPath = (dataFolder: string, node: NodeId): string =>
  join(dataFolder, `node${node}.txt`);

const logBytesMax = 32 << 20;

/**
 * Moves the contents of a large `NAME.txt` to `NAME.old.txt`. The log is copied and truncated instead
 * of renamed, because its writer keeps it open. If the copy fails, the log is truncated anyway,
 * because the usual cause is a full disk.
 */
export function rotateLog(path: string, bytesMax: number = logBytesMax): void {
  try {
    if ((lstatSync(path, { throwIfNoEntry: false })?.size ?? 0) < bytesMax) return;
    const oldPath = path.replace(/\.txt$/, ".old.txt");
    try {
      rmSync(oldPath, { force: true });
      writeFileSync(oldPath, "", { flag: "wx", mode: 0o600 });
      inheritOwner(oldPath);
      // A log from an earlier release can have any size, and copying all of it could fill the disk.
      for (let at = Math.max(0, sizeOf(path) - 2 * bytesMax); at < sizeOf(path);) {
        const bytes = readBytes(path, at, readBytesMax);
        appendFileSync(oldPath, bytes);
        at += bytes.length;
      }
    } finally {
      truncateSync(path);
    }
  } catch {
    // A log that cannot be rotated must not stop the cluster.
  }
}

/** Lines read from a log file. Pass `offset` to `readNewLines` to continue after them. */
export type LogLines = { readonly lines: readonly string[]; readonly offset: number };

const noLines: LogLines = { lines: [], offset: 0 };

/**
 * Returns the last `count` lines of a file, including an unterminated final line. Returns no lines
 * if the file does not exist.
 */
export function lastLines(path: string, count: number): LogLines {
  const size = sizeOf(path);
  if (size === 0) return noLines;
  const from = Math.max(0, size - readBytesMax);
  const lines = decodeLines(readBytes(path, from, size - from));
  if (lines.at(-1) === "") lines.pop();
  if (from > 0) lines.shift();
  return { lines: count === 0 ? [] : lines.slice(-count), offset: size };
}

/**
 * Returns the complete lines after `offset`. If the file has shrunk below that offset, reading
 * starts over from the beginning.
 */
export function readNewLines(path: string, offset: number): LogLines {
  const size = sizeOf(path);
  if (size === 0) return noLines;
  const from = size < offset ? 0 : offset;
  const bytes = readBytes(path, from, readBytesMax);
  const end = bytes.lastIndexOf(0x0a) + 1;
  if (end === 0) return { lines: [], offset: from };
  return { lines: decodeLines(bytes.subarray(0, end - 1)), offset: from + end };
}

/**
 * Returns up to `count` lines from the end of a log. If there is an error message near the end, the
 * result starts at that message, because the very last lines may be just a stack trace.
 */
export function lastLogLines(path: string, count: number): readonly string[] {
  const { lines } = lastLines(path, errorBlockLinesMax);
  const block = lines.findLastIndex((line) => line.startsWith("error["));
  return block < 0 ? lines.slice(-count) : lines.slice(block, block + count);
}

/**
 * Returns the message and reason of the error at the end of a log, as one line. If there is no
 * error, returns the log's last lines instead.
 */
export function lastErrorText(path: string): string {
  const lines = lastLogLines(path, 2).map((line) =>
    line.trim().replace(/^(error\[[\w-]+\]:|why) +/, ""),
  );
  return lines.filter((line) => line !== "").join("; ") || "the log is empty";
}

const sizeOf = (path: string): number => statSync(path, { throwIfNoEntry: false })?.size ?? 0;

const decodeLines = (bytes: Uint8Array): string[] => new TextDecoder().decode(bytes).split("\n");
