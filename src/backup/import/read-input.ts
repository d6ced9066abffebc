/** Validates the input of an import, and parses it into batches of keys. */
import { concat, emptyBytes } from "../../base/bytes.ts";
import { explainInvalid } from "../../client/failure.ts";
import { putOperation } from "../../operations/command.ts";
import { isPlausibleRevision } from "../../operations/revision-jump.ts";
import { validateOperation } from "../../operations/validation.ts";
import { loneSnapshotAdvice } from "../../storage/file-names.ts";
import { isSnapshotStart } from "../../storage/snapshot.ts";
import { Batches, type KeyChange } from "../batches.ts";
import { ExportChecksum, exportVersion } from "../export-format.ts";
import { isQueueKey } from "../job-keys.ts";
import { ReservedKeys } from "../reserved-keys.ts";
import { expiryOf } from "../saved-expiry.ts";
import {
  editAdvice,
  emptyImportError,
  implausibleRevisionError,
  invalidFileError,
  invalidRecordError,
  keysOnlyError,
  missingChecksumError,
  partialResponseError,
  truncatedImportError,
  truncatedListError,
  withNothingWritten,
  wrongChecksumError,
} from "./errors.ts";
import { ImportParser, type importFormats } from "./import-parser.ts";
import { type JsonRecord, JsonRecords } from "./json-records.ts";

export type InputOptions = {
  readonly format: (typeof importFormats)[number] | undefined;
  readonly skipsLeased: boolean;
  readonly requiresChecksum: boolean;
  /** Turns the input's bytes into text. */
  readonly decode: (input: AsyncIterable<Uint8Array>) => AsyncIterable<string>;
};

/** The state collected during one pass over the import's input. */
export class ImportPass {
  readonly parser: ImportParser;
  readonly decode: InputOptions["decode"];
  readonly reserved = new ReservedKeys();
  /** Whether the export's last line has been read, and has a checksum. */
  hasChecksum = false;
  /**
   * Whether the export's first line says that the source cluster had authentication enabled for the
   * etcd API.
   */
  hasAuth = false;
  hasQueues = false;

  constructor({ format, skipsLeased, decode }: InputOptions) {
    this.parser = new ImportParser(format, { skipsLeased });
    this.decode = decode;
  }
}

/** Validates the whole input without writing anything. */
export async function checkInput(
  input: AsyncIterable<Uint8Array>,
  options: InputOptions,
): Promise<ImportPass> {
  const reading = new ImportPass(options);
  try {
    for await (const _ of readBatches(input, reading));
  } catch (error) {
    throw withNothingWritten(error);
  }
  const { knownRevision, isPartial, remarks } = reading.parser;
  if (options.requiresChecksum && !reading.hasChecksum) throw missingChecksumError();
  if (!reading.hasChecksum && !isPlausibleRevision({ unixMs: Date.now(), knownRevision }))
    throw implausibleRevisionError(knownRevision);
  if (isPartial) throw partialResponseError();
  if (remarks.etcd > 0 && remarks.withoutValue === remarks.etcd) throw keysOnlyError();
  return reading;
}

export type ImportBatch = {
  readonly puts: readonly KeyChange[];
  readonly line: number;
  readonly cluster: number | null;
  readonly leadMs: number;
};

/** An etcd snapshot is a bbolt database, which has this number after its first page header. */
const boltMagic = { offset: 16, bytes: [0xed, 0xda, 0x0c, 0xed] } as const;

async function* rejectSnapshot(input: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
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
    if (isSnapshotStart(start))
      throw invalidFileError({
        code: "bad-line",
        message: "the input is a node's snapshot",
        reason: "`import` reads the output of `export`, not a node's files",
        suggestions: [loneSnapshotAdvice],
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
export async function* readBatches(
  input: AsyncIterable<Uint8Array>,
  reading: ImportPass,
): AsyncGenerator<ImportBatch> {
  const { parser, decode } = reading;
  const records = new JsonRecords();
  const batches = new Batches();
  const checksum = new ExportChecksum();
  let keys = 0;
  let cluster: number | null = null;
  let leadMs = 0;
  let lastLine: "optional" | "expected" | "seen" = "optional";
  let isEmpty = true;
  for await (const record of readRecords(decode(rejectSnapshot(input)), records)) {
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
  throw invalidRecordError(record, `is invalid: ${explainInvalid(problem, put).reason}`);
}
