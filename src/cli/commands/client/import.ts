/** `client import` writes the keys of an export to a cluster (backup/import/import.ts). */

import { statSync } from "node:fs";
import { Destination } from "../../../backup/destination.ts";
import { Import, importFormats } from "../../../backup/import/import.ts";
import { errorMessage, exitCodes, OperatorError, type Suggestion } from "../../../base/error.ts";
import { streamInputFile } from "../../../platform/input-file.ts";
import { argument, filePath, flag, option } from "../../args/flag-values.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import { withClusterFlags } from "../../output/format-error.ts";
import { pluralize, roundMs } from "../../output/format-values.ts";
import { createProgress } from "../../output/progress.ts";
import { Interrupted } from "../../signals.ts";
import { readText } from "../../text-input.ts";
import { consentArgs, destinationOf } from "./backup-source.ts";
import {
  clientArgs,
  type OperationScope,
  stdinOf,
  untilInterrupted,
  withConnection,
} from "./context.ts";

const importArgs = {
  file: argument(
    "Output of `export`, `etcdctl get -w json` or `consul kv export`; - for standard input",
    filePath(),
  ),
  format: option(
    `Record format: ${importFormats.join(", ")} (default: rusty-boat, or etcd for a whole response of etcd)`,
    {
      valueHint: "name",
      parse: (word) => importFormats.find((name) => name === word) ?? null,
      expected: `one of ${importFormats.join(", ")}`,
      example: "etcd",
      words: importFormats,
    },
  ),
  "require-checksum": flag("Also reject input that has no checksum"),
  "skip-leased": flag("Skip keys that have a lease or a Consul session, such as lock keys"),
  ...consentArgs,
  ...clientArgs,
} as const;

export const importCommand = command({
  description: "Import the keys from an export. Other keys are not changed.",
  args: importArgs,
  examples: {
    "rusty-boat client import backup.jsonl": "",
    "rusty-boat client import - < backup.jsonl": "read standard input",
    "consul kv export | rusty-boat client import - --format consul": "copy keys from Consul",
  },
  run: (call) => runImport(call),
});

type ImportCall = CommandInput<typeof importArgs>;

async function runImport(call: ImportCall): Promise<void> {
  const { args, context } = call;
  using checked = await Import.check({
    open: () => readInput(context, args.file),
    isRepeatable: isRegularFile(args.file),
    decode: readText,
    format: args.format,
    skipsLeased: args["skip-leased"] === true,
    requiresChecksum: args["require-checksum"] === true,
  });
  const warnings = await withConnection(call, (scope) => importAll(scope, checked, args));
  await context.output.flush();
  const { skippedKeys } = checked;
  if (skippedKeys > 0)
    await context.messages.printLine(`skipped ${pluralize(skippedKeys, "key")} with a lease`);
  for (const warning of warnings)
    await context.messages.printLine(`warning: ${withClusterFlags(warning, context.line.parsed)}`);
}

/**
 * Returns whether the input is a regular file. Other inputs, such as `/dev/stdin` or
 * `<(zcat backup.gz)`, can be read only once.
 */
function isRegularFile(path: string): boolean {
  try {
    return path !== "-" && statSync(path).isFile();
  } catch (error) {
    throw unreadableFileError(path, error);
  }
}

async function* readInput(context: CommandContext, file: string): AsyncGenerator<Uint8Array> {
  if (file === "-") return yield* stdinOf({ context }, "import -");
  try {
    yield* streamInputFile(file);
  } catch (error) {
    throw error instanceof OperatorError ? error : unreadableFileError(file, error);
  }
}

/** The flags without which a second attempt would fail or write other keys. */
const repeatedFlags = ["skip-leased", "skip-existing-queues", "without-auth"] as const;

/** The path of a pipe, such as `/dev/fd/63`, is valid only in this process, so a retry reads `-`. */
const suggestRetry = (args: ImportCall["args"]): Suggestion => ({
  command: "client import",
  args: [isRegularFile(args.file) ? args.file : "-"],
  options: {
    ...(args.format && { format: args.format }),
    ...Object.fromEntries(repeatedFlags.flatMap((name) => (args[name] ? [[name, true]] : []))),
  },
});

/** Writes the keys and prints a summary. Returns the warnings to show to the user. */
async function importAll(
  scope: OperationScope,
  checked: Import,
  args: ImportCall["args"],
): Promise<readonly string[]> {
  const { connection } = scope;
  const { messages, output } = scope.context;
  const startedAt = connection.cluster.client.now;
  const destination = new Destination("the import", destinationOf(scope, "the import"));
  const showProgress = createProgress(messages, () => connection.cluster.client.now);
  const writing = checked.write(destination, {
    acceptsMissingAuth: args["without-auth"] === true,
    skipsExistingQueues: args["skip-existing-queues"] === true,
    untilInterrupted: (items) => untilInterrupted(connection, items),
    onBatch: () => showProgress(() => checked.progress),
    retry: suggestRetry(args),
  });
  const {
    done,
    leftOutKeys: leftOut,
    warnings,
  } = await writing.catch(async (error: unknown) => {
    if (error instanceof Interrupted) await messages.printLine(checked.progress);
    throw error;
  });
  const ms = roundMs(connection.cluster.client.now - startedAt);
  const { keys, entries, line, revision } = done;
  await output.print({
    text: () => {
      const total = `${pluralize(keys, "key")} written in ${pluralize(entries, "entry", "entries")}`;
      const written = keys === 0 ? "" : `up to line ${line}, revision ${revision}, `;
      return `${output.colors.green("ok")}  ${total}  (${written}${ms.toFixed(1)} ms)`;
    },
    json: () => ({ ok: true, ...done, ...(leftOut > 0 ? { leftOut } : {}), ms }),
  });
  return warnings;
}

const unreadableFileError = (file: string, error: unknown): OperatorError =>
  new OperatorError({
    code: "unreadable-file",
    message: `cannot read ${file}`,
    reason: errorMessage(error),
    suggestions: ["check the path and its permissions"],
    exitCode: exitCodes.environment,
    effect: "nothing was written",
  });
