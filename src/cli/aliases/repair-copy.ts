/**
 * Implements the legacy `inspect FILE --repair-copy FOLDER` (see table.ts), which copies a log up
 * to the first invalid record. `inspect` and `cluster recover` can read the copy, but a node cannot
 * start from the copy. Making a copy is optional, because both commands can also read the damaged
 * log directly.
 */
import { join } from "node:path";
import { exitCodes, OperatorError } from "../../base/error.ts";
import { FileDisk, listFolder } from "../../platform/disk.ts";
import { DiskError } from "../../storage/disk.ts";
import { describeReadablePart } from "../../storage/errors.ts";
import { activeSegmentName } from "../../storage/file-names.ts";
import { scanJournal } from "../../storage/scan.ts";
import { argument, option, text } from "../args/flag-values.ts";
import { usageError } from "../args/usage-errors.ts";
import { command } from "../command.ts";
import {
  createLogFile,
  type LogFile,
  type LogFiles,
  openLogs,
} from "../commands/inspect/log-files.ts";
import {
  expectedSnapshot,
  type LogScan,
  scanLog,
  snapshotSource,
} from "../commands/inspect/log-reader.ts";
import { escapeControl, pluralize } from "../output/format-values.ts";
import type { CommandResult } from "../output/output.ts";

export const repairCopyCommand = command({
  description: "Copy the readable part of a log.",
  args: {
    file: argument("A log file"),
    "repair-copy": option("Empty folder for the copy", text("folder"), { required: true }),
  },
  examples: {},
  async run({ args, context }) {
    const folder = args["repair-copy"];
    let log: LogFiles | undefined;
    try {
      [log] = openLogs([args.file], "log");
      await context.output.print(copyReadablePart(scanLog(log!), folder));
    } catch (error) {
      throw error instanceof DiskError ? copyFailedError(folder, error) : error;
    } finally {
      log?.close();
    }
  },
});

/**
 * The part of `file` to copy. `bytes` is the number of bytes to copy from the start of the file,
 * and `name` is the name of the copy.
 */
type CopiedPart = { readonly file: LogFile; readonly name: string; readonly bytes: number };

function copyReadablePart(scan: LogScan, folder: string): CommandResult {
  const { log, result, last, unreadable } = scan;
  const { problem, first, recordCount: records } = result;
  if (problem?.kind === "incompatible") throw scan.error;
  const damagedAt =
    problem === null ? -1 : log.files.findIndex(({ name }) => name === problem.file);
  const parts = log.files.map((file, at): CopiedPart => {
    const isIntact = problem === null || at < damagedAt;
    const bytes = isIntact ? file.source.size : at === damagedAt ? problem.offset : 0;
    return { file, name: file.name, bytes };
  });
  const segments = parts.filter(({ bytes }) => bytes > 0);
  const lastSegment = segments.pop();
  if (first === null || lastSegment === undefined) throw nothingReadableError(scan);
  const name = activeSegmentName(first.identity.node);
  const copied = [...snapshotParts(scan), ...segments, { ...lastSegment, name }];
  writeParts(copied, folder);

  const copy = join(folder, name);
  const leftOut = parts
    .filter(({ file, bytes }) => bytes < file.source.size)
    .map(({ file, bytes }) => ({
      file: file.path,
      offset: bytes,
      bytes: file.source.size - bytes,
    }));
  const why = unreadable?.description ?? null;
  const committed = findLostCommit(scan);
  const lines = [
    `copied  ${log.path} to ${copy}: ${pluralize(copied.length, "file")}, ${describeReadablePart(result)}`,
    ...leftOut.map(
      ({ file, offset, bytes }) =>
        `  without ${pluralize(bytes, "byte")} of ${file} from byte ${offset}`,
    ),
    ...(why === null ? [] : [`  because ${why}`]),
    ...(committed === null ? [] : [`  lost: the entries up to ${committed} were committed`]),
  ];
  const files = copied.map(({ file, name, bytes }) => ({ name, of: file.name, bytes }));
  return {
    text: () => lines.map(escapeControl).join("\n"),
    json: () => ({ ok: true, file: log.path, copy, files, records, last, leftOut, why, committed }),
  };
}

function snapshotParts(scan: LogScan): readonly CopiedPart[] {
  const expected = expectedSnapshot(scan);
  const source = expected && snapshotSource(expected);
  if (expected === null || source === null) return [];
  const file = createLogFile(expected.path, source);
  return [{ file, name: file.name, bytes: file.source.size }];
}

/**
 * Checks whether any committed entries lie beyond the damaged part of a log. The commit index is
 * read from the records that can be salvaged after the damage. Returns that index if it is past the
 * last readable entry, and null otherwise.
 */
function findLostCommit({ log, error, last }: LogScan): number | null {
  if (error === null) return null;
  const options = { from: "any-segment", keep: "entries", policy: "salvage" } as const;
  const commitIndex = scanJournal(log.files, options).log?.commitIndex ?? 0;
  return commitIndex > last.index ? commitIndex : null;
}

const chunkBytes = 1 << 20;

function writeParts(parts: readonly CopiedPart[], folder: string): void {
  if (listFolder(folder).length > 0) {
    throw usageError({
      code: "not-empty",
      message: `${folder} is not empty`,
      reason: "the copy never overwrites an existing file",
      suggestions: ["--repair-copy repaired"],
    });
  }
  const disk = new FileDisk(folder, () => undefined);
  try {
    for (const { file, name, bytes } of parts) {
      disk.create(name, new Uint8Array());
      for (let at = 0; at < bytes; at += chunkBytes)
        disk.append(name, file.source.read(at, Math.min(bytes - at, chunkBytes)));
      disk.sync(name);
    }
    disk.syncFolder();
  } finally {
    disk.close();
  }
}

const nothingReadableError = ({ log, unreadable }: LogScan): OperatorError =>
  new OperatorError({
    code: "nothing-readable",
    message: `${log.path} contains no readable records`,
    reason: unreadable?.description ?? "the file is empty",
    suggestions: ["use the log of another node"],
    exitCode: exitCodes.dataDamaged,
    effect: "nothing was changed",
  });

const copyFailedError = (folder: string, error: DiskError): OperatorError =>
  new OperatorError({
    code: error.code === "missing" || error.code === "permission" ? error.code : "disk-failed",
    message: `cannot copy the log to ${folder}`,
    reason: error.message,
    suggestions: ["check the permissions and the free space, and use an empty folder"],
    exitCode: exitCodes.environment,
    effect: "the log is unchanged; the copy may be incomplete",
  });
