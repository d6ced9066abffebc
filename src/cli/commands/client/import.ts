/**
 * `client import` writes the keys of an export to a cluster. It also reads the output of etcd and
 * Consul (see backup/import-parser.ts).
 */

import { statSync } from "node:fs";
import { BatchWriter } from "../../../backup/batch-writer.ts";
import { Batches } from "../../../backup/batches.ts";
import { SkippedEntries } from "../../../backup/cache-entries.ts";
import { Destination } from "../../../backup/destination.ts";
import { ExportChecksum, exportVersion } from "../../../backup/export-format.ts";
import { ImportParser, importFormats } from "../../../backup/import-parser.ts";
import { describeSyntaxError, type JsonRecord, JsonRecords } from "../../../backup/json-records.ts";
import { type KeyChange, LiveKeys } from "../../../backup/live-keys.ts";
import { expiryOf } from "../../../backup/saved-expiry.ts";
import { Spool } from "../../../backup/spool.ts";
import { concat, emptyBytes } from "../../../base/bytes.ts";
import { appliedState, errorMessage, exitCodes, OperatorError } from "../../../base/error.ts";
import { putOperation } from "../../../operations/command.ts";
import { isPlausibleRevision } from "../../../operations/revision-jump.ts";
import { validateOperation } from "../../../operations/validation.ts";
import { streamInputFile } from "../../../platform/input-file.ts";
import { argument, filePath, flag, option } from "../../args/flag-values.ts";
import { usageError } from "../../args/usage-errors.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import { withClusterFlags } from "../../output/format-error.ts";
import { formatKey, pluralize, roundMs } from "../../output/format-values.ts";
import { createProgress } from "../../output/progress.ts";
import { Interrupted } from "../../signals.ts";
import { readText } from "../../text-input.ts";
import { destinationOf, sourceOf } from "./backup-source.ts";
import {
  clientArgs,
  type OperationScope,
  stdinOf,
  untilInterrupted,
  withConnection,
} from "./context.ts";
import { invalidOperationError } from "./request-errors.ts";

export const importArgs = {
  file: argument(
    "Output of `export`, `etcdctl get -w json` or `consul kv export`; - for standard input",
    filePath(),
  ),
  format: option(`Record format: ${importFormats.join(", ")} (default: detected from the fields)`, {
    valueHint: "name",
    parse: (word) => importFormats.find((name) => name === word) ?? null,
    expected: `one of ${importFormats.join(", ")}`,
    example: "etcd",
    words: importFormats,
  }),
  "require-checksum": flag(
    "Write nothing unless the export's checksum matches (default: warn on a mismatch)",
  ),
  "skip-leased": flag("Skip keys that have a lease or a Consul session, such as lock keys"),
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
    "consul kv export | rusty-boat client import -": "copy keys from Consul",
  },
  run: (call) => runImport(call, 0),
});

type ImportCall = CommandInput<typeof importArgs>;

/** The state collected during one pass over the import's input. */
class ImportPass {
  readonly parser: ImportParser;
  /**
   * The result of verifying the checksum. It stays "missing" until the export's last line has been
   * read.
   */
  checksum: "missing" | "matches" | "differs" = "missing";
  /**
   * Whether the export's first line says that the source cluster had authentication enabled for the
   * etcd API.
   */
  hasAuth = false;

  constructor(args: ImportCall["args"]) {
    this.parser = new ImportParser(args.format, { skipsLeased: args["skip-leased"] === true });
  }

  /**
   * The revision of the exported store, according to the input. An implausibly high revision may be
   * the result of corruption. This getter returns 0 for such a revision unless the export's
   * checksum has been verified.
   */
  get knownRevision(): number {
    const { knownRevision } = this.parser;
    const isPlausible = isPlausibleRevision({ unixMs: Date.now(), knownRevision });
    return isPlausible || this.checksum === "matches" ? knownRevision : 0;
  }

  get warnings(): readonly string[] {
    const { knownRevision } = this.parser;
    return [
      ...(this.checksum === "differs"
        ? [
            "the checksum does not match, so the export was edited or is damaged; use --require-checksum to reject such input",
          ]
        : []),
      ...(this.knownRevision < knownRevision
        ? [
            `ignoring revision ${knownRevision} in the input because it is far ahead of the clock; if it is correct, fencing tokens may be lower than before: fix the clock and run this command again`,
          ]
        : []),
    ];
  }
}

/** Runs an import, skipping the keys in the first `skippedLines` lines of the input. */
export async function runImport(call: ImportCall, skippedLines: number): Promise<void> {
  const { args, context } = call;
  const { file } = args;
  const isFile = isRegularFile(file);
  using spool = !isFile && args["require-checksum"] === true ? new Spool() : null;
  if (spool !== null) for await (const chunk of readInput(context, file)) spool.append(chunk);
  async function* open(): AsyncGenerator<Uint8Array> {
    yield* spool?.chunks() ?? readInput(context, file);
  }
  // If the input can be read twice, it is validated in full before anything is written.
  const checked = isFile || spool !== null ? await checkInput(call, open(), skippedLines) : null;
  const reading = new ImportPass(args);
  reading.parser.knownRevision = checked?.reading.parser.knownRevision ?? 0;
  reading.checksum = checked?.reading.checksum ?? "missing";
  const batches = readBatches(open(), reading, skippedLines);
  const warnings = await withConnection(call, async (scope) => {
    const written = await importAll(scope, batches, args);
    const isOpened = reading.hasAuth && !(await sourceOf(scope).hasEtcdAuth());
    return isOpened ? [...written, lostAuthWarning] : written;
  });
  await context.output.flush();
  const { skippedKeys } = reading.parser;
  if (skippedKeys > 0)
    await context.messages.printLine(`skipped ${pluralize(skippedKeys, "key")} with a lease`);
  await warn(context, [...formatRemarks(reading.parser), ...reading.warnings, ...warnings]);
}

const lostAuthWarning =
  "the exported cluster used etcd authentication, but an export contains no users; until you add them and run `etcdctl auth enable`, every client of the etcd API can read the keys";

async function warn(
  { messages, line }: CommandContext,
  warnings: readonly string[],
): Promise<void> {
  for (const warning of warnings)
    await messages.printLine(`warning: ${withClusterFlags(warning, line.parsed)}`);
}

function formatRemarks({ remarks, permanentKeys, likelyFormat }: ImportParser): readonly string[] {
  const leaseAdvice = `delete such keys (${permanentKeys.map((key) => formatKey(key)).join(", ")}${remarks.leases + remarks.sessions > permanentKeys.length ? ", …" : ""}), or import into a new store with --skip-leased`;
  const keys = (count: number) => pluralize(count, "key");
  const { etcd, leases, withoutValue, partialResponses, flags, sessions, namespaces } = remarks;
  const texts: readonly (readonly [count: number, text: string])[] = [
    [etcd, "etcd revisions and versions are not imported; the keys get new ones"],
    [
      leases,
      `leases are not imported: ${keys(leases)} with a lease will not expire, and locks among them stay held; ${leaseAdvice}`,
    ],
    [
      remarks.unknownExpiries,
      `only the fields "ttlMs" and "expiresAt" set an expiry: ${keys(remarks.unknownExpiries)} with a different expiry field will not expire`,
    ],
    [
      withoutValue,
      `${keys(withoutValue)} from etcd had no value (as with --keys-only); the value is now empty`,
    ],
    [
      partialResponses,
      "etcd has more keys than the input contains (as with --limit or --count-only); those keys are not imported",
    ],
    [flags, `Consul flags are not imported: ${keys(flags)} had flags`],
    [sessions, `Consul sessions are not imported: ${keys(sessions)} had a lock; ${leaseAdvice}`],
    [namespaces, `Consul namespaces and partitions are not imported: ${keys(namespaces)} had one`],
    [
      remarks.readAsText,
      "the lines have etcd or Consul fields, but the first line is not base64; importing all lines as text; to choose the format yourself, pass --format rusty-boat, etcd or consul",
    ],
    [
      Number(likelyFormat !== null),
      `the values look like base64, but were imported as text; to decode them, import again with --format ${likelyFormat}; if they are text, pass --format rusty-boat`,
    ],
  ];
  return texts.filter(([count]) => count > 0).map(([, text]) => text);
}

/**
 * Validates the whole input without writing anything. Returns the number of lines, and the number
 * of keys that an import would write.
 */
export async function checkImport(call: ImportCall, skippedLines: number) {
  const input = readInput(call.context, call.args.file);
  const { keys, lines, reading } = await checkInput(call, input, skippedLines);
  await warn(call.context, reading.warnings);
  return { keys, lines };
}

async function checkInput(
  { args }: ImportCall,
  input: AsyncIterable<Uint8Array>,
  skippedLines: number,
) {
  let keys = 0;
  let lines = 0;
  const reading = new ImportPass(args);
  try {
    for await (const { puts, line } of readBatches(input, reading, skippedLines)) {
      keys += puts.length;
      lines = line;
    }
  } catch (error) {
    throw withNothingWritten(error);
  }
  if (args["require-checksum"] === true && reading.checksum !== "matches")
    throw checksumError(reading.checksum);
  return { keys, lines, reading };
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

/**
 * Writes all batches to the cluster and prints a summary. Returns any warnings to show to the user.
 */
async function importAll(
  scope: OperationScope,
  batches: AsyncIterable<ImportBatch>,
  { file, format, "skip-leased": skipsLeased }: ImportCall["args"],
): Promise<readonly string[]> {
  const { connection } = scope;
  const { messages, output } = scope.context;
  const startedAt = connection.cluster.client.now;
  const destination = new Destination("the import", destinationOf(scope, "the import"));
  const live = new LiveKeys(destination);
  const writer = new BatchWriter(destination, { live });
  const entriesOfCaches = new SkippedEntries(destination.source.hasCaches);
  const { done } = writer;
  const progress = () => `${pluralize(done.keys, "key")} written, up to line ${done.line}`;
  const showProgress = createProgress(messages, () => connection.cluster.client.now);
  let hasSentKeys = false;
  try {
    for await (const { puts, knownRevision, ...batch } of untilInterrupted(connection, batches)) {
      await writer.jumpOver(knownRevision);
      hasSentKeys ||= puts.length > 0;
      await writer.write(await entriesOfCaches.filter(puts), batch);
      showProgress(progress);
    }
    await writer.end();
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
          options: { ...(format && { format }), ...(skipsLeased && { "skip-leased": true }) },
        },
        ...details.suggestions,
      ],
      applied: done.keys > 0 ? "yes" : appliedState(details),
      effect: "the keys written so far remain; writing a key again changes only its revision",
    });
  }
  const ms = roundMs(connection.cluster.client.now - startedAt);
  const { keys, entries, line, revision } = done;
  const leftOut = live.leftOutKeys + entriesOfCaches.count;
  await output.print({
    text: () => {
      const total = `${pluralize(keys, "key")} written in ${pluralize(entries, "entry", "entries")}`;
      const written = keys === 0 ? "" : `up to line ${line}, revision ${revision}, `;
      return `${output.colors.green("ok")}  ${total}  (${written}${ms.toFixed(1)} ms)`;
    },
    json: () => ({ ok: true, ...done, ...(leftOut > 0 ? { leftOut } : {}), ms }),
  });
  return [...writer.warnings, ...entriesOfCaches.warnings];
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
  /** The exported store's revision, as far as it is known from the input read so far. */
  readonly knownRevision: number;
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
  skippedLines: number,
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
        throw invalidRecordError(record, parsed.reason, parsed.isNotBase64);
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
          throw invalidRecordError(record, `counts ${parsed.keys} keys, but there are ${keys}`);
        if (parsed.checksum !== undefined)
          reading.checksum = checksum.matches(parsed) ? "matches" : "differs";
        break;
      case "key": {
        keys += 1;
        checksum.addKey(parsed);
        if (record.line <= skippedLines || parsed.isSkipped === true) break;
        validatePut(parsed, record);
        const puts = batches.add(parsed);
        if (puts !== null)
          yield {
            puts,
            line: record.line - 1,
            knownRevision: reading.knownRevision,
            cluster,
            leadMs,
          };
      }
    }
    isEmpty = false;
  }
  if (records.isInList) throw truncatedListError(keys);
  if (isEmpty && !records.hasList) throw emptyImportError();
  yield {
    puts: batches.take(),
    line: records.lines,
    knownRevision: reading.knownRevision,
    cluster,
    leadMs,
  };
  if (lastLine === "expected") throw truncatedImportError(keys);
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
  readonly code: string;
  readonly message: string;
  readonly reason: string;
  readonly suggestions: readonly string[];
}): OperatorError =>
  new OperatorError({
    ...details,
    exitCode: exitCodes.usage,
    effect: "nothing after this line was written",
  });

const recordFormats =
  "each record must be in the format produced by `export`, `etcdctl get -w json` or `consul kv export`";

function invalidRecordError(
  record: JsonRecord,
  problem: string,
  isNotBase64 = false,
): OperatorError {
  const { line, list } = record;
  const syntaxError = describeSyntaxError(record);
  return invalidFileError({
    code: "bad-import",
    message: `line ${line}${list === null ? "" : ` (item ${list.item})`} ${problem}`,
    reason: syntaxError === null ? recordFormats : `${syntaxError}; ${recordFormats}`,
    suggestions: [
      'write {"key":"color","value":"blue"}, and for bytes {"b64":"…"}',
      ...(isNotBase64 ? ["if keys and values are plain text: --format rusty-boat"] : []),
    ],
  });
}

/** Corrects the effect of an error that occurred before any key was sent to the cluster. */
const withNothingWritten = (error: unknown): unknown =>
  error instanceof OperatorError
    ? new OperatorError({ ...error.details, effect: "nothing was written" })
    : error;

const checksumError = (checksum: "missing" | "differs"): OperatorError =>
  new OperatorError({
    code: "import-damaged",
    ...(checksum === "missing"
      ? {
          message: "the input has no checksum",
          reason: "only exports from release 0.2.0 or later have a checksum, in their last line",
        }
      : {
          message: "the export's checksum does not match",
          reason: "a key, a value, a lease or the first line has changed since the export",
        }),
    suggestions: ["use another copy of the file", "to import it anyway, omit --require-checksum"],
    exitCode: exitCodes.usage,
    effect: "nothing was written",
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
