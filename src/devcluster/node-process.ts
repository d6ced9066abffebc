/**
 * A node as a child process of the supervisor. Each node runs in its own session, so that Ctrl-C reaches
 * only the supervisor. A node stops when its IPC channel to the supervisor closes. A paused node cannot do
 * that, so an orphan reaper kills it if the supervisor ends.
 *
 * The output of node 1 is in the text log `node1.txt`.
 */
import { statSync } from "node:fs";
import { join } from "node:path";
import { type ExitCode, errorCode, exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import type { GatewayProblems } from "../gateway/gateway-process.ts";
import type { BlockedLinks } from "../node/link-filter.ts";
import type { ProcessExit } from "../platform/child-process.ts";
import { exitOf, spawnProgram } from "../platform/child-process.ts";
import { readBytes } from "../platform/disk.ts";
import { type OrphanReaper, startOrphanReaper } from "../platform/orphan-reaper.ts";

export type NodeSignal = "SIGTERM" | "SIGKILL" | "SIGSTOP" | "SIGCONT";

/** Takes the place of SIGTERM on Windows. */
type StopRequest = { readonly kind: "stop" };

export const isStopRequest = (message: unknown): boolean =>
  (message as Partial<StopRequest> | null)?.kind === "stop";

/** A running node. Tests use an implementation without processes. */
export interface NodeProcess {
  readonly pid: number;
  readonly signal: (signal: NodeSignal) => void;
  readonly send: (message: BlockedLinks | GatewayProblems) => void;
  readonly exited: Promise<ProcessExit>;
}

export function spawnNode(args: readonly string[], logPath: string): NodeProcess {
  const child = spawnProgram(args, logPath, { serialization: "json", ipc: () => undefined });
  // Set while the node is paused. It then does not notice that its channel is closed.
  let reaper: OrphanReaper | null = null;
  const disarmReaper = (): void => {
    reaper?.disarm();
    reaper = null;
  };
  const send = (message: BlockedLinks | GatewayProblems | StopRequest): void => {
    try {
      child.send(message);
    } catch {
      // The channel is closed, because the node is stopping. `exited` reports the end of the process.
    }
  };
  return {
    pid: child.pid,
    signal: (signal) => {
      if (process.platform === "win32") {
        if (signal === "SIGSTOP") throw cannotPauseError();
        // There, SIGTERM ends a process at once.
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

/** The exit code with which to report that a child process has ended unexpectedly with `code`. */
export const failureExitCode = (code: number | null): ExitCode =>
  Object.values(exitCodes).find((known) => known === code && code !== 0) ?? exitCodes.environment;

/** Whether a process with this id exists. The system may have reused the id for another process. */
export function processExists(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    // EPERM: the process exists, but belongs to another user.
    return errorCode(error) === "EPERM";
  }
}

/** At most this much of a log is read at once. */
const readBytesMax = 1 << 20;
const errorBlockLinesMax = 40;

export const nodeLogPath = (dataFolder: string, node: NodeId): string =>
  join(dataFolder, `node${node}.txt`);

/** `offset`: the position for `readNewLines`. */
export type LogLines = { readonly lines: readonly string[]; readonly offset: number };

const noLines: LogLines = { lines: [], offset: 0 };

/** Returns the last `count` lines, including an incomplete last one. No lines if the file does not exist. */
export function lastLines(path: string, count: number): LogLines {
  const size = sizeOf(path);
  if (size === 0) return noLines;
  const from = Math.max(0, size - readBytesMax);
  const lines = decodeLines(readBytes(path, from, size - from));
  if (lines.at(-1) === "") lines.pop();
  if (from > 0) lines.shift();
  return { lines: count === 0 ? [] : lines.slice(-count), offset: size };
}

/** Returns the complete lines after `offset`. If the file became shorter, it is read from its beginning. */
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
 * Returns the last output of a program: its error block if there is one (a stack trace may follow
 * it), otherwise the last lines.
 */
export function lastLogLines(path: string, count: number): readonly string[] {
  const { lines } = lastLines(path, errorBlockLinesMax);
  const block = lines.findLastIndex((line) => line.startsWith("error["));
  return block < 0 ? lines.slice(-count) : lines.slice(block, block + count);
}

/** Message and reason of the error at the end of a log, or the last lines if there is no error. */
export function lastErrorText(path: string): string {
  const lines = lastLogLines(path, 2).map((line) =>
    line.trim().replace(/^(error\[[\w-]+\]:|why) +/, ""),
  );
  return lines.filter((line) => line !== "").join("; ") || "the log is empty";
}

const sizeOf = (path: string): number => statSync(path, { throwIfNoEntry: false })?.size ?? 0;

const decodeLines = (bytes: Uint8Array): string[] => new TextDecoder().decode(bytes).split("\n");
