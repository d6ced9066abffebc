/** The errors for an input that cannot be imported. */
import { exitCodes, OperatorError } from "../../base/error.ts";
import type { KnownErrorCode } from "../../base/error-codes.ts";
import { pluralize } from "../../base/plural.ts";
import { describeSyntaxError, type JsonRecord } from "./json-records.ts";

export const invalidFileError = (details: {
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

export function invalidRecordError(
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
export const withNothingWritten = (error: unknown): unknown =>
  error instanceof OperatorError
    ? new OperatorError({ ...error.details, effect: "nothing was written" })
    : error;

export const editAdvice = "if you have edited the export, remove its first and last lines";

export const wrongChecksumError = (): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: "the export's checksum does not match",
    reason: "a key, a value, a lease or the first line has changed since the export",
    suggestions: ["use another copy of the file", editAdvice],
  });

export const missingChecksumError = (): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: "the input has no checksum",
    reason: "only exports from release 0.2.0 or later have a checksum, in their last line",
    suggestions: ["use another copy of the file", "to import it anyway, omit --require-checksum"],
  });

export const implausibleRevisionError = (revision: number): OperatorError =>
  invalidFileError({
    code: "import-damaged",
    message: `revision ${revision} in the input is far ahead of the clock`,
    reason: "either the number is damaged, or this machine's clock is wrong",
    suggestions: ["check the clock", "correct the revision in the input, or remove it"],
  });

export const partialResponseError = (): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "etcd has more keys than the input contains",
    reason: "the response was cut short, as with --limit or --count-only",
    suggestions: [
      "export again without these flags",
      'to import the keys that are present, remove the fields "more" and "count"',
    ],
  });

export const keysOnlyError = (): OperatorError =>
  invalidFileError({
    code: "bad-import",
    message: "none of the keys from etcd has a value",
    reason: "this is what --keys-only prints, and the import would make all values empty",
    suggestions: [
      "export again without --keys-only",
      'if the values really are empty, add "value":"" to one of the records',
    ],
  });

export const truncatedListError = (keys: number): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "the end of the JSON array is missing",
    reason: `the file ends after ${pluralize(keys, "key")}, without the closing ]`,
    suggestions: ["export again"],
  });

export const truncatedImportError = (keys: number): OperatorError =>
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
export const emptyImportError = (): OperatorError =>
  invalidFileError({
    code: "import-truncated",
    message: "the input is empty",
    reason: "it contains neither a key nor the first line of an export",
    suggestions: ["check the file, or the command that writes to the pipe"],
  });
