/**
 * `client import` writes the keys of an export to a cluster. It also reads the output of etcd and
 * Consul (see backup/import-parser.ts).
 *
 * The command reads its input more than once: it validates all of it, compares its queues with the
 * store's, and only then writes. Input that can be read only once is first copied to a spool.
 */

import { statSync } from "node:fs";
import { BatchWriter } from "../../../backup/batch-writer.ts";
import { Batches, type KeyChange } from "../../../backup/batches.ts";
import { Destination } from "../../../backup/destination.ts";
import { ExportChecksum, exportVersion } from "../../../backup/export-format.ts";
import { ImportParser, type ImportRemarks, importFormats } from "../../../backup/import-parser.ts";
import { isQueueKey } from "../../../backup/job-keys.ts";
import { describeSyntaxError, type JsonRecord, JsonRecords } from "../../../backup/json-records.ts";
import { LiveKeys } from "../../../backup/live-keys.ts";
import { ReservedKeys, renamedKey } from "../../../backup/reserved-keys.ts";
import { unprotectedError } from "../../../backup/restore/access.ts";
import { expiryOf } from "../../../backup/saved-expiry.ts";
import { Spool } from "../../../backup/spool.ts";
import { concat, emptyBytes } from "../../../base/bytes.ts";
import { appliedState, errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import type { KnownErrorCode } from "../../../base/error-codes.ts";
import { putOperation } from "../../../operations/command.ts";
import { isPlausibleRevision } from "../../../operations/revision-jump.ts";
import { validateOperation } from "../../../operations/validation.ts";
import { streamInputFile } from "../../../platform/input-file.ts";
import { argument, filePath, flag, option } from "../../args/flag-values.ts";
import { usageError } from "../../args/usage-errors.ts";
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
import { invalidOperationError } from "./request-errors.ts";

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

/**
 * `client import`: writes the keys in batches, with one log entry per batch. It is safe to run a
 * failed import again. Writing the same value to a key a second time changes only the key's
 * revision.
 */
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

/** The state collected during one pass over the import's input. */
class ImportPass {
  readonly parser: ImportParser;
  readonly reserved = new ReservedKeys();
  /** Whether the export's last line has been read, and has a checksum. */
  hasChecksum = false;
  /**
   * Whether the export's first line says that the source cluster had authentication enabled for the
   * etcd API.
   */
  hasAuth = false;
  hasQueues = false;

  constructor(args: ImportCall["args"]) {
    this.parser = new ImportParser(args.format, { skipsLeased: args["skip-leased"] === true });
  }
}

/** An input that has been validated. `read` parses it again. */
type CheckedInput = {
  readonly checked: ImportPass;
  readonly read: () => AsyncIterable<ImportBatch>;
};

async function runImport(call: ImportCall): Promise<void> {
  const { args, context } = call;
  const { file } = args;
  using spool = isRegularFile(file) ? null : new Spool();
  async function* readFirst(): AsyncGenerator<Uint8Array> {
    for await (const chunk of readInput(context, file)) {
      spool?.append(chunk);
      yield chunk;
    }
  }
  async function* readAgain(): AsyncGenerator<Uint8Array> {
    yield* spool?.chunks() ?? readInput(context, file);
  }
  const checked = await checkInput(call, readFirst());
  const read = () => readBatches(readAgain(), new ImportPass(args));
  const warnings = await withConnection(call, (scope) => importAll(scope, { checked, read }, args));
  await context.output.flush();
  const { skippedKeys, remarks } = checked.parser;
  if (skippedKeys > 0)
    await context.messages.printLine(`skipped ${pluralize(skippedKeys, "key")} with a lease`);
  for (const warning of [...formatRemarks(remarks), ...warnings])
    await context.messages.printLine(`warning: ${withClusterFlags(warning, context.line.parsed)}`);
}

const formatRemarks = ({ etcd, flags }: ImportRemarks): readonly string[] => [
  ...(etcd > 0 ? ["etcd revisions and versions are not imported; the keys get new ones"] : []),
  ...(flags > 0 ? [`Consul flags are not imported: ${pluralize(flags, "key")} had flags`] : []),
];

/** Validates the whole input without writing anything. */
async function checkInput(
  { args }: ImportCall,
  input: AsyncIterable<Uint8Array>,
): Promise<ImportPass> {
  const reading = new ImportPass(args);
  try {
    for await (const _ of readBatches(input, reading));
  } catch (error) {
    throw withNothingWritten(error);
  }
  const { knownRevision, isPartial, remarks } = reading.parser;
  if (args["require-checksum"] === true && !reading.hasChecksum) throw missingChecksumError();
  if (!reading.hasChecksum && !isPlausibleRevision({ unixMs: Date.now(), knownRevision }))
    throw implausibleRevisionError(knownRevision);
  if (isPartial) throw partialResponseError();
  if (remarks.etcd > 0 && remarks.withoutValue === remarks.etcd) throw keysOnlyError();
  return reading;
}

/** Throws if the import would expose the keys, or leave out jobs, without the user's consent. */
async function checkStore(
  { connection }: OperationScope,
  destination: Destination,
  { checked, read, args }: CheckedInput & Pick<ImportCall, "args">,
): Promise<void> {
  const needsAuth = checked.hasAuth && args["without-auth"] !== true;
  if (needsAuth && !(await destination.source.hasEtcdAuth()))
    throw unprotectedError(
      "an export contains no users, and authentication is disabled here or hidden from a named key",
    );
  if (!checked.hasQueues || args["skip-existing-queues"] === true) return;
  const live = new LiveKeys(destination, { isDryRun: true });
  const origin = { revision: checked.parser.knownRevision, isOwn: async () => false };
  for await (const { puts } of untilInterrupted(connection, read()))
    await live.sort(
      puts.filter(({ key }) => isQueueKey(key)),
      origin,
    );
  live.checkQueues();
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

/**
 * Writes all batches to the cluster and prints a summary. Returns any warnings to show to the user.
 */
async function importAll(
  scope: OperationScope,
  { checked, read }: CheckedInput,
  args: ImportCall["args"],
): Promise<readonly string[]> {
  const { file, format } = args;
  const { connection } = scope;
  const { messages, output } = scope.context;
  const startedAt = connection.cluster.client.now;
  const destination = new Destination("the import", destinationOf(scope, "the import"));
  const live = new LiveKeys(destination);
  const writer = new BatchWriter(destination, { live });
  const { reserved } = checked;
  const renames = reserved.count > 0 && (await destination.source.reservesCachePrefix());
  if (renames) reserved.checkNames();
  const { done } = writer;
  const progress = () => `${pluralize(done.keys, "key")} written, up to line ${done.line}`;
  const showProgress = createProgress(messages, () => connection.cluster.client.now);
  let hasSentKeys = false;
  try {
    await checkStore(scope, destination, { checked, read, args });
    for await (const { puts, ...batch } of untilInterrupted(connection, read())) {
      await writer.jumpOver(checked.parser.knownRevision);
      hasSentKeys ||= puts.length > 0;
      const changes = renames ? puts.map((put) => ({ ...put, key: renamedKey(put.key) })) : puts;
      await writer.write(changes, batch);
      showProgress(progress);
    }
    await writer.end();
    // An application can have created a queue since the check.
    if (args["skip-existing-queues"] !== true) live.checkQueues();
  } catch (error) {
    await writer.settle();
    if (error instanceof Interrupted) await messages.printLine(progress());
    if (!(error instanceof OperatorError)) throw error;
    const { details } = error;
    if (done.keys === 0 && appliedState(details) === "no")
      throw hasSentKeys ? error : withNothingWritten(error);
    throw new OperatorError({
      ...details,
      message: `the import is incomplete: ${details.message}`,
      reason: `${details.reason}; ${progress()}, possibly more`,
      // The path of a pipe, such as `/dev/fd/63`, is valid only in this process. If the input is a
      // pipe, the suggested command therefore reads standard input (`-`) instead.
      suggestions: [
        {
          command: "client import",
          args: [isRegularFile(file) ? file : "-"],
          options: {
            ...(format && { format }),
            ...Object.fromEntries(
              repeatedFlags.flatMap((name) => (args[name] ? [[name, true]] : [])),
            ),
          },
        },
        ...details.suggestions,
      ],
      applied: done.keys > 0 ? "yes" : appliedState(details),
      effect: "the keys written so far remain; writing a key again changes only its revision",
    });
  }
  const ms = roundMs(connection.cluster.client.now - startedAt);
  const { keys, entries, line, revision } = done;
  const leftOut = live.leftOutKeys;
  await output.print({
    text: () => {
      const total = `${pluralize(keys, "key")} written in ${pluralize(entries, "entry", "entries")}`;
      const written = keys === 0 ? "" : `up to line ${line}, revision ${revision}, `;
      return `${output.colors.green("ok")}  ${total}  (${written}${ms.toFixed(1)} ms)`;
    },
    json: () => ({ ok: true, ...done, ...(leftOut > 0 ? { leftOut } : {}), ms }),
  });
  return [...writer.warnings, ...(renames ? [reserved.warning] : [])];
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

type ImportBatch = {
  readonly puts: readonly KeyChange[];
  readonly line: number;
  readonly cluster: number | null;
  readonly leadMs: number;
};

/** An etcd snapshot is a bbolt database, which has this number after its first page header. */
const boltMagic = { offset: 16, bytes: [0xed, 0xda, 0x0c, 0xed] } as const;

async function* rejectEtcdSnapshot(input: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let head: Uint8Array | null = emptyBytes;
  for await (const chunk of input) {
    if (head === null) {
      yield chunk;
      continue;
    }
    const start: Uint8Array = concat([head, chunk]);
    // Other input must not be held back, because the writer of a pipe may pause.
    head =
      start[0] === 0 && start.length < boltMagic.offset + boltMagic.bytes.length ? start : null;
    if (boltMagic.bytes.every((byte, at) => start[boltMagic.offset + at] === byte))
      throw invalidFileError({
        code: "bad-line",
        message: "the input is an etcd snapshot",
        reason: "`import` reads etcd's JSON output, not its database file",
        suggestions: [
          'run `etcdctl get "" --from-key -w json > etcd.json`, and import that file with --skip-leased',
          "if etcd is no longer running, first start one from the snapshot: `etcdutl snapshot restore FILE`",
        ],
      });
    if (head === null) yield start;
  }
  if (head !== null) yield head;
}

async function* readRecords(
  pieces: AsyncIterable<string>,
  records: JsonRecords,
): AsyncGenerator<JsonRecord> {
  for await (const piece of pieces) yield* records.push(piece);
  yield* records.end();
}

/**
 * Parses the input into batches. Throws at the first invalid record, or if the input is truncated.
 */
async function* readBatches(
  input: AsyncIterable<Uint8Array>,
  reading: ImportPass,
): AsyncGenerator<ImportBatch> {
  const { parser } = reading;
  const records = new JsonRecords();
  const batches = new Batches();
  const checksum = new ExportChecksum();
  let keys = 0;
  let cluster: number | null = null;
  let leadMs = 0;
  let lastLine: "optional" | "expected" | "seen" = "optional";
  let isEmpty = true;
  for await (const record of readRecords(readText(rejectEtcdSnapshot(input)), records)) {
    const parsed = parser.parse(record);
    if (lastLine === "seen")
      throw invalidRecordError(record, "follows the last line of the export");
    switch (parsed.kind) {
      case "malformed":
        throw invalidRecordError(record, parsed.reason, parsed.advice);
      case "response":
        break;
      case "first":
        if (!isEmpty) throw invalidRecordError(record, "is the first line of a second export");
        if (parsed.version !== exportVersion)
          throw invalidRecordError(record, `has the unsupported version ${parsed.version}`);
        lastLine = "expected";
        cluster = parsed.cluster;
        leadMs = parsed.leadMs ?? 0;
        reading.hasAuth = parsed.hasAuth === true;
        checksum.addFirst(parsed);
        break;
      case "last":
        lastLine = "seen";
        if (parsed.keys !== keys)
          throw invalidRecordError(record, `counts ${parsed.keys} keys, but there are ${keys}`, [
            editAdvice,
          ]);
        reading.hasChecksum = parsed.checksum !== undefined;
        if (reading.hasChecksum && !checksum.matches(parsed)) throw wrongChecksumError();
        break;
      case "key": {
        keys += 1;
        checksum.addKey(parsed);
        if (parsed.isSkipped === true) break;
        validatePut(parsed, record);
        reading.reserved.note(parsed.key);
        reading.hasQueues ||= isQueueKey(parsed.key);
        const puts = batches.add(parsed);
        if (puts !== null) yield { puts, line: record.line - 1, cluster, leadMs };
      }
    }
    isEmpty = false;
  }
  if (records.isInList) throw truncatedListError(keys);
  if (isEmpty && !records.hasList) throw emptyImportError();
  if (lastLine === "expected") throw truncatedImportError(keys);
  yield { puts: batches.take(), line: records.lines, cluster, leadMs };
}

function validatePut(
  { key, value, lease }: KeyChange & { value: Uint8Array },
  record: JsonRecord,
): void {
  const put = putOperation(key, value, lease && { expiry: expiryOf(lease) });
  const problem = validateOperation(put);
  if (problem === null) return;
  const { details } = invalidOperationError(problem, put);
  throw invalidRecordError(record, `is invalid: ${details.reason}`);
}

const invalidFileError = (details: {
  readonly code: KnownErrorCode;
  readonly message: string;
  readonly reason: string;
  readonly suggestions: readonly string[];
}): OperatorError =>
  new OperatorError({
    ...details,
    exitCode: exitCodes.usage,
    effect: "nothing was written",
  });

const recordFormats =
  "each record must be in the format produced by `export`, `etcdctl get -w json` or `consul kv export`";

function invalidRecordError(
  record: JsonRecord,
  problem: string,
  advice?: readonly string[],
): OperatorError {
  const { line, list } = record;
  const syntaxError = describeSyntaxError(record);
  return invalidFileError({
    code: "bad-import",
    message: `line ${line}${list === null ? "" : ` (item ${list.item})`} ${problem}`,
    reason:
      advice !== undefined
        ? "the import writes a record only if it knows exactly what the record means"
        : [syntaxError, recordFormats].filter((part) => part !== null).join("; "),
    suggestions: advice ?? ['write {"key":"color","value":"blue"}, and for bytes {"b64":"…"}'],
  });
}

/** Corrects the effect of an error that occurred before any key was sent to the cluster. */
const withNothingWritten = (error: unknown): unknown =>
  error instanceof OperatorError
    ? new OperatorError({ ...error.details, effect: "nothing was written" })
    : error;

const editAdvice = "if you have edited the export, remove its first and last lines";

const wrongChecksumError = (): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: "the export's checksum does not match",
    reason: "a key, a value, a lease or the first line has changed since the export",
    suggestions: ["use another copy of the file", editAdvice],
  });

const missingChecksumError = (): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: "the input has no checksum",
    reason: "only exports from release 0.2.0 or later have a checksum, in their last line",
    suggestions: ["use another copy of the file", "to import it anyway, omit --require-checksum"],
  });

const implausibleRevisionError = (revision: number): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: `revision ${revision} in the input is far ahead of the clock`,
    reason: "either the number is damaged, or this machine's clock is wrong",
    suggestions: ["check the clock", "correct the revision in the input, or remove it"],
  });

const partialResponseError = (): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "etcd has more keys than the input contains",
    reason: "the response was cut short, as with --limit or --count-only",
    suggestions: [
      "export again without these flags",
      'to import the keys that are present, remove the fields "more" and "count"',
    ],
  });

const keysOnlyError = (): OperatorError =>
  invalidFileError({
    code: "bad-import",
    message: "none of the keys from etcd has a value",
    reason: "this is what --keys-only prints, and the import would make all values empty",
    suggestions: [
      "export again without --keys-only",
      'if the values really are empty, add "value":"" to one of the records',
    ],
  });

const truncatedListError = (keys: number): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "the end of the JSON array is missing",
    reason: `the file ends after ${pluralize(keys, "key")}, without the closing ]`,
    suggestions: ["export again"],
  });

const truncatedImportError = (keys: number): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "the last line of the export is missing",
    reason: `the file ends after ${pluralize(keys, "key")}, without the final line that counts them`,
    suggestions: ["export again", "to import the keys that are present, remove the first line"],
  });

/**
 * Creates the error for empty input. Even the export of an empty store has two lines, so the
 * program that produced the input has probably failed.
 */
const emptyImportError = (): OperatorError =>
  usageError({
    code: "import-truncated",
    message: "the input is empty",
    reason: "it contains neither a key nor the first line of an export",
    suggestions: ["check the file, or the command that writes to the pipe"],
  });
