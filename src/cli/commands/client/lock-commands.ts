/**
 * Defines the flags of `client lock` and `client elect`, and picks the action to run. See
 * docs/reference/client.md.
 */

import { encodeUtf8 } from "../../../base/bytes.ts";
import type { OperatorError } from "../../../base/error.ts";
import { queuePrefix } from "../../../client/locks/lock-queue.ts";
import { storeLimits } from "../../../operations/command.ts";
import { type LockName, waiterKey } from "../../../operations/lock-keys.ts";
import { processName } from "../../../platform/system.ts";
import {
  argument,
  countIn,
  duration,
  durationIn,
  encodeArgument,
  flag,
  option,
  text,
  type ValueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { usageError } from "../../args/usage-errors.ts";
import { type CommandExit, type CommandInput, command } from "../../command.ts";
import { clientArgs, withConnection } from "./context.ts";

import { watchLeader } from "./lock-observer.ts";
import { runUnderLock } from "./lock-run.ts";
import { printLockQueue } from "./lock-show.ts";

const ownerBytesMax = 1_024;
const nameBytesMax =
  storeLimits.keyBytesMax - waiterKey(queuePrefix({ kind: "semaphore", name: "" }), 0).length;

const textOfBytes = (min: number, max: number, example: string): ValueType<string> => ({
  ...text("text"),
  parse: (word) => {
    const { length } = encodeArgument(word, "the text");
    return length >= min && length <= max ? word : null;
  },
  expected: `a string of ${min} to ${max} bytes`,
  example,
});

const lockArgs = {
  name: argument("Name of the lock or election", textOfBytes(1, nameBytesMax, "deploy")),
  ttl: option(
    "Lease duration: how long others wait if this process crashes",
    durationIn({ min: 1_000, max: 60 * 60 * 1_000, example: 10_000 }),
    { default: "10s" },
  ),
  wait: option(
    "Fail if the lock is not acquired within this time; 0 means do not wait (default: wait indefinitely)",
    duration,
  ),
  as: option(
    "Name of this process in --show (default: HOST/PID)",
    textOfBytes(0, ownerBytesMax, "web-3"),
  ),
  tty: flag(
    "Let the command use the terminal, such as for a password, even if stdin is redirected",
  ),
  show: flag("Print the lock holder and the waiting processes instead of running a command"),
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
      "Use a semaphore instead of a lock, so that up to this many commands run concurrently",
      countIn({ min: 1, max: storeLimits.leasesMax, example: 3 }),
    ),
  },
  rest,
  examples: {
    "rusty-boat client lock deploy -- ./deploy.sh": "run it on one machine at a time",
    "rusty-boat client lock deploy --wait 30s -- make":
      "exit 1 if the lock is still busy after 30 s",
    "rusty-boat client lock deploy --wait 0 -- make": "exit 1 if the lock is busy",
    "rusty-boat client lock build --limit 3 -- make": "run up to three at a time",
    "rusty-boat client lock db --tty -- psql < up.sql": "let psql ask for a password",
    "rusty-boat client lock deploy --show": "show the holder and the waiting processes",
  },
  onlyLists: (flags) => flags.get("show") === "true",
  run: (call) =>
    runLockCommand(call.args.limit === undefined ? "lock" : "semaphore", call, call.args.limit),
});

export const electCommand = command({
  description:
    "Wait to become the leader, then run a command, or remain leader until a signal arrives.",
  args: { ...lockArgs, observe: flag("Print the leader and every leader change until Ctrl-C") },
  rest,
  examples: {
    "rusty-boat client elect jobs -- ./scheduler":
      "run the scheduler while this process is the leader",
    "rusty-boat client elect jobs --as web-3":
      "print a line when elected; stay leader until Ctrl-C",
    "rusty-boat client elect jobs --observe": "print the leader and every leader change",
    "rusty-boat client elect jobs --show": "show the leader and the candidates",
  },
  onlyLists: (flags) => flags.get("show") === "true" || flags.get("observe") === "true",
  run: (call) => runLockCommand("elect", call),
});

function runLockCommand(
  kind: LockName["kind"],
  { args, rest: commandLine, context }: CommandInput<typeof lockArgs>,
  limit = 1,
): Promise<CommandExit> | Promise<void> {
  const { name, ttl: ttlMs, wait: waitMs = Number.POSITIVE_INFINITY } = args;
  const selection = { context, args: { ...args, command: commandLine.length > 0 } };
  const action = pickExclusive(selection, ["--show", "--observe", "COMMAND"]);
  if (action === null && kind !== "elect") throw missingCommandError(name);
  const owner = encodeUtf8(args.as ?? processName());
  const wantsTerminal = args.tty === true;
  const options = { lock: { kind, name }, limit, commandLine, owner, ttlMs, waitMs, wantsTerminal };
  const call = { args, context };
  if (action === "--show") return withConnection(call, (scope) => printLockQueue(scope, options));
  if (action === "--observe")
    return withConnection(call, (scope) => watchLeader(scope, options.lock));
  return withConnection(call, (scope) => runUnderLock(scope, options));
}

const missingCommandError = (name: string): OperatorError =>
  usageError({
    code: "missing-argument",
    message: "rusty-boat client lock needs COMMAND",
    reason: "the lock is held while a command runs",
    suggestions: [
      { command: "client lock", args: [name], options: { "": "COMMAND" } },
      { command: "client lock", args: [name], options: { show: true } },
    ],
  });
