/**
 * Runs the child command of `client lock` or `client elect` while holding the lock, and reports the
 * outcome.
 */
import { keyJson } from "../../../base/bytes.ts";
import { formatDuration } from "../../../base/duration.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { HeldLock } from "../../../client/locks/lock-holder.ts";
import { enqueueOperation, formatLockName, queuePrefix } from "../../../client/locks/lock-queue.ts";
import { formatNodeReports, type RequestResult } from "../../../client/request.ts";
import type { LockName } from "../../../operations/lock-keys.ts";
import {
  type ChildProcess,
  type ChildProcessSignal,
  cannotStartError,
  describeExit,
  forwardedSignals,
  type ProcessExit,
  shellExitCode,
  startChildProcess,
} from "../../../platform/child-process.ts";
import { hasControllingTerminal } from "../../../platform/hangup.ts";
import { inheritedDescriptors, namedDescriptors } from "../../../platform/inherited-descriptors.ts";
import { systemRandom } from "../../../platform/system.ts";
import { isValidUtf8 } from "../../args/flag-values.ts";
import { usageError } from "../../args/usage-errors.ts";
import { type CommandContext, type CommandExit, childExitCode } from "../../command.ts";
import { dismissInterrupt, signalExitCode } from "../../signals.ts";
import { warnOfNewStores } from "./connection.ts";
import { clientOf, type OperationScope } from "./context.ts";
import { type LockRunOptions, type LockRunResult, runWithLock } from "./lock-process.ts";
import { formatHolder, suggestLockCommand } from "./lock-show.ts";
import { gracePeriodMs, type LockedCommandResult } from "./locked-command.ts";
import { rejectedError, replyError } from "./request-errors.ts";

type LockOptions = {
  readonly lock: LockName;
  /** The maximum number of processes that may hold the lock at the same time. */
  readonly limit: number;
  /**
   * The child command and its arguments. Empty if `elect` was given no command, in which case this
   * process simply holds the leadership.
   */
  readonly commandLine: readonly string[];
  readonly owner: Uint8Array;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** Whether the command may use the terminal even if stdin is redirected. */
  readonly wantsTerminal: boolean;
};

/** The signals that make `elect` give up its leadership when it has no child command. */
const endingSignals: readonly string[] = [
  ...forwardedSignals.filter((name) => !/USR/.test(name)),
  "SIGKILL",
];

export async function runUnderLock(
  scope: OperationScope,
  options: LockOptions,
): Promise<CommandExit> {
  const { connection, context, timeoutMs } = scope;
  const client = clientOf(scope);
  const { lock, limit, commandLine, ttlMs, waitMs } = options;
  checkCommand(commandLine);
  // The interactive prompt already warns when the store is replaced, so the warning is set up here
  // only outside the prompt.
  if (context.client === undefined) warnOfNewStores(connection, context.messages);
  const usesTerminal =
    context.isStdinTerminal || (options.wantsTerminal && hasControllingTerminal());
  // Other descriptors are withheld, because a daemon that the command starts would keep the
  // caller's file locks and pipes open.
  const named = namedDescriptors(commandLine);
  const inherited = inheritedDescriptors(context.line.flags.get("secret-file"));
  const descriptors = inherited.filter((descriptor) => named.includes(descriptor));
  const group = usesTerminal ? "shared-group" : "own-group";
  const prefix = queuePrefix(lock);
  // If the interactive prompt is reading commands from a pipe or a file, the child process must not
  // inherit that stream. Otherwise, the child would consume the prompt's commands.
  const childStdin = !context.isStdinTerminal && client.stdin === null ? "ignore" : "inherit";
  let printError: unknown = null;
  const runOptions: LockRunOptions = {
    lock: {
      prefix,
      value: options.owner,
      limit,
      random: systemRandom(),
      ttlMs,
      waitMs,
      requestTimeoutMs: timeoutMs,
    },
    group,
    start: (held) =>
      commandLine.length === 0
        ? holdLeadership(context, lock, held, (error) => {
            printError = error;
          })
        : startChildProcess({
            argv: commandLine,
            environment: lockEnvironment(lock, held),
            gracePeriodMs: gracePeriodMs(ttlMs),
            group,
            stdin: childStdin,
            descriptors,
            inheritsHangup: usesTerminal && options.wantsTerminal,
          }),
    onWaiting: (predecessor) => {
      if (!context.messages.isTerminal) return;
      void context.messages.printLine(
        `waiting for ${formatLockName(lock)}, queued behind ${formatHolder(predecessor)}`,
      );
    },
  };
  const result = await client.releaseTerminal(() => runWithLock(connection, runOptions));
  const exit = await reportResult(scope, options, result);
  if (printError !== null) throw printError;
  return exit;
}

/**
 * Throws if the child command cannot be run. The check happens before the lock is requested, so
 * that a doomed command does not delay other waiters.
 */
function checkCommand(commandLine: readonly string[]): void {
  if (!commandLine.every(isValidUtf8)) {
    throw usageError({
      code: "bad-utf8",
      message: "a command argument is not valid UTF-8",
      reason: "the invalid bytes cannot be passed on to the command unchanged",
      suggestions: ["put the command in a script and run the script"],
    });
  }
  const [name] = commandLine;
  if (name === undefined || name.includes("/") || Bun.which(name) !== null) return;
  throw cannotStartError(name, Object.assign(new Error(name), { code: "ENOENT" }));
}

const lockEnvironment = ({ name }: LockName, { token, key }: HeldLock): Record<string, string> => ({
  RUSTY_BOAT_FENCING_TOKEN: `${token}`,
  RUSTY_BOAT_LOCK_NAME: name,
  RUSTY_BOAT_LOCK_KEY: Buffer.from(key, "latin1").toString(),
});

/**
 * Stands in for the child process when `elect` has no command. The stand-in announces that this
 * process is the leader and then "runs" until a signal arrives. If the announcement cannot be
 * printed, the stand-in exits immediately.
 */
function holdLeadership(
  { output }: CommandContext,
  { name }: LockName,
  { token, key }: HeldLock,
  onPrintError: (error: unknown) => void,
): ChildProcess {
  const { promise, resolve } = Promise.withResolvers<ProcessExit>();
  const announce = async (): Promise<void> => {
    await output.print({
      text: () => `ok  leader of ${name}  (token ${token})`,
      json: () => ({ ok: true, name, token, key: keyJson(key) }),
    });
    await output.flush();
  };
  void announce().catch((error) => {
    onPrintError(error);
    resolve({ code: 0, signal: null });
  });
  const signal = (signalName: ChildProcessSignal): void => {
    if (endingSignals.includes(signalName)) resolve({ code: null, signal: signalName });
  };
  return { signal, ended: promise };
}

/**
 * The kinds of result whose errors already say what happens to the entry in the lock's wait queue.
 * For these results, the command omits the redundant message that the lock "could not be released".
 */
const resultsWithOwnError: readonly string[] = ["lost", "unanswered", "refused"];

async function reportResult(
  scope: OperationScope,
  options: LockOptions,
  { result, isReleased, startError }: LockRunResult,
): Promise<CommandExit> {
  const { messages } = scope.context;
  if (!isReleased && !resultsWithOwnError.includes(result.kind)) {
    const name = formatLockName(options.lock);
    const ttl = formatDuration(options.ttlMs);
    await messages.printLine(
      `${name} could not be released: no node answered. Its lease expires in ${ttl}`,
    );
  }
  // A command that has handled Ctrl-C, as psql does, decides the exit code as it would on its own.
  if ("exit" in result && shellExitCode(result.exit) !== signalExitCode("SIGINT"))
    dismissInterrupt();
  switch (result.kind) {
    case "ran":
      return childExitCode(shellExitCode(result.exit));
    case "lost":
      throw lockLostError(options, result);
    case "not-started":
      throw startError;
    case "busy":
      throw lockBusyError(options, result);
    case "interrupted":
      await messages.printLine(
        `${formatLockName(options.lock)} was interrupted; the command was not run`,
      );
      return childExitCode(shellExitCode({ code: null, signal: result.signal }));
    case "unanswered":
    case "refused":
      throw lockFailedError(scope, options, result.result);
  }
}

function lockBusyError(
  { lock, limit, waitMs }: LockOptions,
  { predecessor }: Extract<LockedCommandResult, { kind: "busy" }>,
): OperatorError {
  const reason =
    predecessor === null
      ? "another process holds it"
      : `still queued behind ${formatHolder(predecessor)}`;
  const time = Number.isFinite(waitMs) && waitMs > 0 ? ` after ${formatDuration(waitMs)}` : "";
  return new OperatorError({
    code: "lock-busy",
    message: `${formatLockName(lock)} was not acquired`,
    reason: `${reason}${time}`,
    suggestions: [
      suggestLockCommand({ lock, limit }, { show: true }),
      "wait longer with --wait DURATION, or omit --wait to wait indefinitely",
    ],
    exitCode: exitCodes.negative,
    effect: "the command was not run",
  });
}

/** Creates the error for a lock request that the cluster rejected or did not answer in time. */
function lockFailedError(
  scope: OperationScope,
  { lock, owner, ttlMs, waitMs }: LockOptions,
  result: RequestResult | null,
): OperatorError {
  const operation = enqueueOperation({ key: queuePrefix(lock), value: owner, ttlMs });
  const request = { name: formatLockName(lock), operation, ...scope };
  const { timeoutMs } = scope;
  if (result?.kind === "rejected") return rejectedError(request, result);
  if (result?.kind === "committed") return replyError(request, null, result.reply);
  const isWaitShorter = waitMs > 0 && waitMs < timeoutMs;
  return new OperatorError({
    code: "no-answer",
    message: `${formatLockName(lock)} was not acquired`,
    reason: `the cluster did not answer in time, so it is unknown whether the lock is free${formatNodes(result)}`,
    suggestions: [
      { command: "client status" },
      `wait longer: ${isWaitShorter ? "--wait" : "--timeout"} ${formatDuration(timeoutMs * 2)}`,
    ],
    exitCode: exitCodes.notApplied,
    effect: "the command was not run, a retry is safe; any queue entry will expire with its lease",
  });
}

const formatNodes = (result: RequestResult | null): string =>
  result?.kind === "rejected" || result?.kind === "unknown"
    ? `: ${formatNodeReports(result.nodes)}`
    : "";

function lockLostError(
  { lock, commandLine, ttlMs }: LockOptions,
  result: Extract<LockedCommandResult, { kind: "lost" }>,
): OperatorError {
  const hasCommand = commandLine.length > 0;
  const exit = describeExit(result.exit);
  const commandEffect = result.wasStopped
    ? `the command was terminated (${exit}); anything it did before that remains in effect`
    : `the command exited on its own (${exit}), possibly after the lock was lost`;
  return new OperatorError({
    code: "lock-lost",
    message: `${formatLockName(lock)} was lost${hasCommand ? " while the command ran" : ""}`,
    reason:
      result.reason === "lease-ended"
        ? "its lease expired or was revoked, or another client deleted or replaced its queue entry"
        : `its lease of ${formatDuration(ttlMs)} could not be renewed in time` +
          formatNodes(result.result),
    suggestions: [
      { command: "client status" },
      `use a longer lease to survive longer outages: --ttl ${formatDuration(ttlMs * 3)}`,
    ],
    exitCode: exitCodes.lockLost,
    applied: "unknown",
    effect: hasCommand ? commandEffect : "another process may become leader",
  });
}
