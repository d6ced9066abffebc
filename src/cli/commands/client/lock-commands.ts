/**
 * `client lock` and `client elect`: run a command while this process holds a lock or is the leader. With `--show` and
 * `--observe`, they print the holder and the processes that wait (docs/cli.md).
 */
import { hostname } from "node:os";
import { bytesJson, emptyBytes, encodeUtf8, keyJson } from "../../../base/bytes.ts";
import { formatDuration } from "../../../base/duration.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { nextRevision, noRevision, type Revision } from "../../../base/ids.ts";
import {
  enqueueOperation,
  formatLockName,
  inQueueOrder,
  isWaiterKey,
  type LockName,
  queuePrefix,
  waiterKey,
} from "../../../client/lock-queue.ts";
import {
  forwardedSignals,
  gracePeriodMs,
  type LockedCommandOptions,
  type LockedCommandResult,
  type ProcessExit,
} from "../../../client/locked-command.ts";
import { formatNodeReports, type RequestResult } from "../../../client/request.ts";
import {
  type ChildProcess,
  type ChildProcessSignal,
  cannotStartError,
  describeExit,
  type ProcessGroup,
  shellExitCode,
  startChildProcess,
} from "../../../platform/child-process.ts";
import { LockRunner } from "../../../platform/lock-runner.ts";
import { systemClock, systemRandom } from "../../../platform/system.ts";
import { type KeyVersion, listAllKeys, storeLimits } from "../../../store/command.ts";
import {
  argument,
  countIn,
  duration,
  durationIn,
  encodeArgument,
  flag,
  isValidUtf8,
  option,
  text,
  type ValueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { usageError } from "../../args/usage-errors.ts";
import {
  type CommandContext,
  type CommandExit,
  type CommandInput,
  childExitCode,
  command,
} from "../../command.ts";
import { formatValue } from "../../output/format-values.ts";
import type { Output } from "../../output/output.ts";
import type { ClusterClient } from "./connection.ts";
import {
  clientArgs,
  clientOf,
  type OperationScope,
  throwIfInterrupted,
  withConnection,
} from "./context.ts";
import { readPages } from "./read-commands.ts";
import { rejectedError, replyError } from "./request-errors.ts";
import { readChanges } from "./watch.ts";

const ownerBytesMax = 1_024;
const nameBytesMax =
  storeLimits.keyBytesMax - waiterKey(queuePrefix({ kind: "semaphore", name: "" }), 0).length;

const textOfBytes = (min: number, max: number, example: string): ValueType<string> => ({
  ...text("text"),
  parse: (word) => {
    const { length } = encodeArgument(word, "the text");
    return length >= min && length <= max ? word : null;
  },
  expected: `a text of ${min} to ${max} bytes`,
  example,
});

const lockArgs = {
  name: argument("Name of the lock", textOfBytes(1, nameBytesMax, "deploy")),
  ttl: option(
    "Lease duration: how long others wait if this process crashes",
    durationIn({ min: 1_000, max: 60 * 60 * 1_000, example: 10_000 }),
    { default: "10s" },
  ),
  wait: option(
    "Fail if the lock is not acquired within this time; 0: do not wait (default: wait without limit)",
    duration,
  ),
  as: option(
    "Name of this process in --show (default: HOST/PID)",
    textOfBytes(0, ownerBytesMax, "web-3"),
  ),
  show: flag("Print the holder and the waiting processes; run no command"),
  ...clientArgs,
} as const;

const rest = {
  name: "command",
  description: "Command to run, with its own flags",
  min: 0,
  isCommandLine: true,
} as const;

export const lockCommand = command({
  description: "Run a command while holding a lock.",
  args: {
    ...lockArgs,
    limit: option(
      "A semaphore instead of a lock: up to this many commands run at the same time",
      countIn({ min: 1, max: storeLimits.leasesMax, example: 3 }),
    ),
  },
  rest,
  examples: {
    "rusty-boat client lock deploy -- ./deploy.sh": "run it on one machine at a time",
    "rusty-boat client lock deploy --wait 30s -- make":
      "exit 1 if the lock is still busy after 30 s",
    "rusty-boat client lock deploy --wait 0 -- make": "exit 1 if the lock is busy",
    "rusty-boat client lock build --limit 3 -- make": "run it up to three times at once",
    "rusty-boat client lock deploy --show": "show the holder and the waiting processes",
  },
  run: (call) =>
    runLockCommand(call.args.limit === undefined ? "lock" : "semaphore", call, call.args.limit),
});

export const electCommand = command({
  description: "Wait to become the leader, then run a command, or stay leader until a signal.",
  args: { ...lockArgs, observe: flag("Print the leader and every change of it until Ctrl-C") },
  rest,
  examples: {
    "rusty-boat client elect jobs -- ./scheduler":
      "run the scheduler while this process is the leader",
    "rusty-boat client elect jobs --as web-3":
      "print a line when elected; stay leader until Ctrl-C",
    "rusty-boat client elect jobs --observe": "print the leader and every change of it",
    "rusty-boat client elect jobs --show": "show the leader and the candidates",
  },
  run: (call) => runLockCommand("elect", call),
});

type LockOptions = {
  readonly lock: LockName;
  /** Number of holders at the same time. */
  readonly limit: number;
  /** Empty for `elect` without a command, which only holds the leadership. */
  readonly commandLine: readonly string[];
  readonly owner: Uint8Array;
  readonly ttlMs: number;
  readonly waitMs: number;
};

function runLockCommand(
  kind: LockName["kind"],
  { args, rest: commandLine, context }: CommandInput<typeof lockArgs>,
  limit = 1,
): Promise<CommandExit> | Promise<void> {
  const { name, ttl: ttlMs, wait: waitMs = Number.POSITIVE_INFINITY } = args;
  const selection = { context, args: { ...args, command: commandLine.length > 0 } };
  const action = pickExclusive(selection, ["--show", "--observe", "COMMAND"]);
  if (action === null && kind !== "elect") throw missingCommandError(name);
  const owner = encodeUtf8(args.as ?? `${hostname()}/${process.pid}`);
  const options = { lock: { kind, name }, limit, commandLine, owner, ttlMs, waitMs };
  const call = { args, context };
  if (action === "--show") return withConnection(call, (scope) => printLockQueue(scope, options));
  if (action === "--observe") return withConnection(call, (scope) => watchLeader(scope, options));
  return withConnection(call, (scope) => runUnderLock(scope, options));
}

async function runUnderLock(scope: OperationScope, options: LockOptions): Promise<CommandExit> {
  const { connection, context, timeoutMs } = scope;
  const client = clientOf(scope);
  const { lock, limit, commandLine, ttlMs, waitMs } = options;
  checkCommand(commandLine);
  const group = context.isStdinTerminal ? "shared-group" : "own-group";
  const prefix = queuePrefix(lock);
  // If the prompt reads its commands from a pipe, the child must not consume them.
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
          }),
    onWaiting: (predecessor) => {
      if (!context.messages.isTerminal) return;
      void context.messages.printLine(
        `waiting for ${formatLockName(lock)}, queued behind ${formatHolder(predecessor)}`,
      );
    },
  };
  const result = await client.releaseTerminal(() => runWithLock(connection.client, runOptions));
  const exit = await reportResult(scope, options, result);
  if (printError !== null) throw printError;
  return exit;
}

/** Called before the lock is requested, so that a command that cannot run does not block the lock. */
function checkCommand(commandLine: readonly string[]): void {
  if (!commandLine.every(isValidUtf8)) {
    throw usageError({
      code: "bad-utf8",
      message: "an argument of the command is not valid UTF-8",
      reason: "the invalid bytes cannot be passed on to the command unchanged",
      suggestions: ["put the command into a script, and run the script"],
    });
  }
  const [name] = commandLine;
  if (name === undefined || name.includes("/") || Bun.which(name) !== null) return;
  throw cannotStartError(name, Object.assign(new Error(name), { code: "ENOENT" }));
}

type HeldLock = { readonly token: number; readonly key: string };

const lockEnvironment = ({ name }: LockName, { token, key }: HeldLock): Record<string, string> => ({
  RUSTY_BOAT_FENCING_TOKEN: `${token}`,
  RUSTY_BOAT_LOCK_NAME: name,
  RUSTY_BOAT_LOCK_KEY: Buffer.from(key, "latin1").toString(),
});

/**
 * Replaces the child process for `elect` without a command: prints the leadership and lasts until a
 * signal. Ends immediately if the line cannot be printed.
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

/** The errors of these results already say what happens to the queue entry. */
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
      suggestLockCommand({ lock, limit }, "--show"),
      "wait longer: --wait DURATION, or without a limit: leave out --wait",
    ],
    exitCode: exitCodes.negative,
    effect: "the command was not run",
  });
}

/** The cluster refused the request for the lock, or did not answer in time. */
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
    effect:
      "the command was not run, a retry is safe; the queue entry, if there is one, expires with its lease",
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
    ? `the command was terminated (${exit}); its effects until then remain`
    : `the command ended by itself (${exit}), possibly after the lock was lost`;
  return new OperatorError({
    code: "lock-lost",
    message: `${formatLockName(lock)} was lost${hasCommand ? " while the command ran" : ""}`,
    reason:
      result.reason === "lease-ended"
        ? "its lease expired or was revoked"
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

const missingCommandError = (name: string): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client lock needs COMMAND",
    reason: "the lock is held while a command runs",
    suggestions: [
      { command: "client lock", args: [name], flags: ["--", "COMMAND"] },
      { command: "client lock", args: [name], flags: ["--show"] },
    ],
  });

/** The signals that end `elect` without a command. */
const endingSignals: readonly string[] = [
  ...forwardedSignals.filter((name) => !/USR/.test(name)),
  "SIGKILL",
];

type LockRunOptions = {
  readonly lock: LockedCommandOptions;
  readonly group: ProcessGroup;
  /** Throws an OperatorError if the process cannot be started. */
  readonly start: (held: HeldLock) => ChildProcess;
  readonly onWaiting: (predecessor: KeyVersion) => void;
};

type LockRunResult = {
  readonly result: LockedCommandResult;
  /** Whether the queue entry was deleted. Otherwise it expires with its lease. */
  readonly isReleased: boolean;
  readonly startError: unknown;
};

/**
 * Runs a child process while a lock is held (client/locked-command.ts): starts it, forwards signals to it, and stops
 * together with it.
 */
function runWithLock(
  cluster: ClusterClient,
  { lock, group, start, onWaiting }: LockRunOptions,
): Promise<LockRunResult> {
  const { promise, resolve } = Promise.withResolvers<LockRunResult>();
  let child: ChildProcess | null = null;
  let startError: unknown = null;
  /** Result of the last failed request to enter the queue. */
  let enqueueFailure: RequestResult | null = null;

  const submit: ClusterClient["submit"] = (request, onResult) =>
    cluster.submit(request, (result) => {
      const isEnqueue = request.operation.kind === "put";
      if (isEnqueue && result.kind !== "committed") enqueueFailure = result;
      onResult(result);
    });
  const runner = new LockRunner({ clock: systemClock, submit }, lock, {
    start(held) {
      try {
        child = start(held);
      } catch (error) {
        startError = error;
        return command.onStartFailed(systemClock.now());
      }
      void child.ended.then((exit) => {
        command.onExit(exit, systemClock.now());
        step();
      });
    },
    signal: (signal) => child?.signal(signal),
    onWaiting,
    onEnd(result, isReleased) {
      runner.stop();
      removeListeners();
      if (result.kind !== "unanswered") return resolve({ result, isReleased, startError });
      // The pending request completes with the state of each node, which the error message needs.
      cluster.timeOutAll();
      resolve({ result: { ...result, result: enqueueFailure }, isReleased, startError });
    },
  });
  const { command, step } = runner;

  const listeners: (readonly [NodeJS.Signals, () => void])[] = forwardedSignals.map((name) => [
    name,
    () => {
      command.onSignal(name, systemClock.now());
      // The connection handles the same signal first and ends all pending requests. Requests of the
      // next step must be sent after that.
      queueMicrotask(step);
    },
  ]);
  const onContinue = (): void => {
    command.onResumed();
    step();
  };
  // A stopped process cannot renew the lease, so the child stops together with this process.
  const onStop = (): void => {
    child?.signal("SIGSTOP");
    process.kill(process.pid, "SIGSTOP");
  };
  listeners.push(["SIGCONT", onContinue]);
  // In a shared process group, the terminal stops the child itself.
  if (group === "own-group") listeners.push(["SIGTSTP", onStop]);
  for (const [name, listener] of listeners) process.on(name, listener);
  const removeListeners = (): void => {
    for (const [name, listener] of listeners) process.off(name, listener);
  };

  step();
  return promise;
}

const formatHolder = ({ value, revision }: Pick<KeyVersion, "value" | "revision">): string =>
  `${formatOwner(value)} (token ${revision})`;

/** The text that the owner passed with `--as`. */
const formatOwner = (value: Uint8Array | null): string =>
  value === null || value.length === 0 ? "unnamed" : formatValue(value);

type LockQueueState = {
  /** In queue order: the first entry holds the lock. */
  readonly entries: readonly KeyVersion[];
  /** Revision at which the queue was read. */
  readonly revision: Revision;
};

async function readLockQueue(scope: OperationScope, lock: LockName): Promise<LockQueueState> {
  const prefix = queuePrefix(lock);
  const operation = { ...listAllKeys, prefix, includeValues: true };
  const entries: KeyVersion[] = [];
  let revision = noRevision;
  for await (const page of readPages(scope, { operation })) {
    for (const item of page.items) if (isWaiterKey(prefix, item.key)) entries.push(item);
    revision = page.revision ?? revision;
  }
  return { entries: inQueueOrder(entries), revision };
}

/** Fails with exit code 1 if the lock is not held. */
async function printLockQueue(scope: OperationScope, options: LockOptions): Promise<void> {
  const { lock, limit } = options;
  const queue = await readLockQueue(scope, lock);
  const holders = queue.entries.slice(0, limit);
  const waiting = queue.entries.slice(limit);
  const [holder] = holders;
  if (holder === undefined) throw notHeldError(options);
  const role = lock.kind === "elect" ? "leads" : "holds";
  const format = ({ revision, value }: KeyVersion, state: string): string =>
    `${revision}  ${state}  ${formatOwner(value)}`;
  await scope.context.output.print({
    text: () =>
      [
        ...holders.map((entry) => format(entry, role)),
        ...waiting.map((entry) => format(entry, "waits")),
      ].join("\n"),
    json: () => ({
      ok: true,
      name: lock.name,
      ...(lock.kind === "semaphore"
        ? { holders: holders.map(queueEntryJson) }
        : { holder: queueEntryJson(holder) }),
      waiting: waiting.map(queueEntryJson),
      revision: queue.revision,
    }),
  });
}

const queueEntryJson = ({ key, revision, lease, value }: KeyVersion) => ({
  token: revision,
  lease,
  owner: bytesJson(value ?? emptyBytes),
  key: keyJson(key),
});

/** `client lock build --limit 3 --show`. */
const suggestLockCommand = (
  { lock, limit }: Pick<LockOptions, "lock" | "limit">,
  ...flags: readonly string[]
) => ({
  command: `client ${lock.kind === "elect" ? "elect" : "lock"}`,
  args: [lock.name],
  flags: [...(lock.kind === "semaphore" ? ["--limit", `${limit}`] : []), ...flags],
});

const notHeldError = (options: LockOptions): OperatorError => {
  const { lock } = options;
  return new OperatorError({
    code: "not-held",
    message:
      lock.kind === "elect"
        ? `election ${JSON.stringify(lock.name)} has no leader`
        : `${formatLockName(lock)} is not held`,
    reason: "no process holds it or waits for it",
    suggestions: [suggestLockCommand(options, ...(lock.kind === "elect" ? [] : ["--", "COMMAND"]))],
    exitCode: exitCodes.negative,
    effect: "nothing to show",
  });
};

/** Prints the leader, and every change of the leader in order, until a signal arrives. */
async function watchLeader(scope: OperationScope, { lock }: LockOptions): Promise<void> {
  const queue = await readLockQueue(scope, lock);
  const { connection, context } = scope;
  const prefix = queuePrefix(lock);
  const entries = new Map(queue.entries.map((item) => [item.key, item]));
  let leader = queue.entries[0];
  await printLeader(context.output, lock, { leader, revision: queue.revision });
  const watch = { prefix, from: nextRevision(queue.revision) };
  for await (const update of readChanges(scope, watch)) {
    if (update.kind === "compacted") throw compactedError(lock);
    for (const event of update.events) {
      if (!isWaiterKey(prefix, event.key)) continue;
      if (event.value === null) entries.delete(event.key);
      else entries.set(event.key, event);
      const [first] = inQueueOrder(entries.values());
      if (first?.revision === leader?.revision) continue;
      leader = first;
      await printLeader(context.output, lock, { leader, revision: event.revision });
    }
  }
  throwIfInterrupted(connection);
}

type LeaderState = { readonly leader: KeyVersion | undefined; readonly revision: Revision };

async function printLeader(output: Output, { name }: LockName, { leader, revision }: LeaderState) {
  await output.print({
    text: () =>
      leader === undefined
        ? `${revision}  no leader`
        : `${revision}  leads  ${formatOwner(leader.value)}  (token ${leader.revision})`,
    json: () => ({ revision, name, leader: leader === undefined ? null : queueEntryJson(leader) }),
  });
  await output.flush();
}

const compactedError = (lock: LockName): OperatorError =>
  new OperatorError({
    code: "compacted",
    message: `cannot observe all changes of ${formatLockName(lock)}`,
    reason: "the revisions with the next changes were compacted",
    suggestions: [{ command: `client ${lock.kind}`, args: [lock.name], flags: ["--observe"] }],
    exitCode: exitCodes.negative,
    effect: "some changes of the leader may be missing",
  });
