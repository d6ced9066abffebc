/**
 * Implements `inspect` for files written by `cluster backup`. It prints each file's header,
 * followed by the key versions in each page.
 */
import { statSync } from "node:fs";
import { basename, dirname } from "node:path";
import { type BackupBlock, formatTime, guardFileName } from "../../../backup/backup-file.ts";
import { notEncryptedError } from "../../../backup/encryption/errors.ts";
import type { BackupKey } from "../../../backup/encryption/key-file.ts";
import { encryptionFor, formatEncryption } from "../../../backup/encryption/recipients.ts";
import { catalogsOf, chooseCatalog } from "../../../backup/stores.ts";
import {
  decodeStoredFile,
  folderStorage,
  readFileChunks,
  TargetError,
} from "../../../backup/target.ts";
import { bytesJson, keyJson } from "../../../base/bytes.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { formatClusterId, type StoreId } from "../../../base/ids.ts";
import { type KeyVersion, noLease } from "../../../operations/command.ts";
import type { ByteSource } from "../../../storage/record-reader.ts";
import { usageError } from "../../args/usage-errors.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { formatKey, formatValue, pluralize, shellQuote } from "../../output/format-values.ts";
import { PinnedFiles } from "./pinned-files.ts";
import type { InspectPlan } from "./plan.ts";

export const isBackupPath = (path: string): boolean =>
  /\.(full|changes|access)(\.age)?$/.test(path);

/**
 * Selects the backup files that belong to a single store. Mixing the files of several stores would
 * give a wrong key history. Files with unrecognized names stay in the result.
 */
export async function pathsOfStore(
  paths: readonly string[],
  store: StoreId | undefined,
): Promise<readonly string[]> {
  const folders = [...new Set(paths.map((path) => dirname(path)))];
  // If a backup file has no store ID, we have to infer its store from the other files in the
  // folder. That is why we list the whole folder, not just `paths`.
  const listings = folders.map((folder) =>
    folderStorage(folder)
      .list({})
      .catch(() => []),
  );
  // Earlier releases wrote files such as `5f0c2a9e41d7.alone`, which hold no data.
  const names = new Set(
    paths.map((path) => basename(path)).filter((name) => !/\.alone(\.age)?$/.test(name)),
  );
  const catalogs = catalogsOf((await Promise.all(listings)).flat()).filter(({ files }) =>
    files.some(({ name }) => names.has(name)),
  );
  const chosen = chooseCatalog(catalogs, { location: folders.join(", "), store });
  for (const other of catalogs.filter((one) => one !== chosen))
    for (const { name } of other.files) names.delete(name);
  if (names.size > 1) names.delete(guardFileName);
  return paths.filter((path) => names.has(basename(path)));
}

export async function inspectBackups(
  plan: InspectPlan,
  paths: readonly string[],
  { output }: CommandContext,
  backupKey?: BackupKey,
): Promise<CommandExit> {
  const { key = null, ...others } = plan.kind === "list" ? plan.options : {};
  const hasOtherFilter = Object.values(others).some((value) => value !== null);
  if (!["list", "summary", "verify"].includes(plan.kind) || hasOtherFilter) throw flagError();
  const guard = paths.find((path) => basename(path) === guardFileName);
  if (guard !== undefined && isRegularFile(guard)) throw guardFileError(guard);
  // A running backup removes files when it merges them, and when they exceed its retention period.
  using pinned = new PinnedFiles();
  pinned.pin(paths.filter(isRegularFile));
  for (const path of paths) {
    let versions = 0;
    let encryption = encryptionFor();
    for await (const block of readBlocks(path, pinned, backupKey)) {
      if (block.kind === "header") {
        encryption = encryptionFor(block.recipients?.count);
        if (plan.kind === "verify" || key !== null) continue;
        const { name, previous } = block;
        const cluster = formatClusterId(block.cluster);
        await output.print({
          text: () =>
            `${name}: cluster ${cluster}${previous > 0 ? `, after revision ${previous}` : ""}`,
          json: () => ({ kind: "backup", name, cluster, previous, ...encryption }),
        });
        continue;
      }
      if (block.kind === "part") continue;
      versions += block.items.length;
      if (plan.kind !== "list") continue;
      const time = formatTime(block.notAfterMs);
      const ttls = new Map(block.leases.map(({ lease, ttlMs }) => [lease, ttlMs]));
      for (const item of block.items.filter((one) => one.key === (key ?? one.key))) {
        await output.print({
          text: () => `${time}  ${item.revision}  ${formatVersion(item)}`,
          json: () => ({
            kind: item.value === null ? "delete" : "put",
            time,
            ...item,
            key: keyJson(item.key),
            value: item.value && bytesJson(item.value),
            expiresAt: item.expiresAt && formatTime(item.expiresAt),
            ttlMs: ttls.get(item.lease) ?? null,
          }),
        });
      }
    }
    if (plan.kind === "list") continue;
    if (plan.kind === "verify" && backupKey !== undefined && !encryption.encrypted)
      throw notEncryptedError(path);
    await output.print({
      text: () =>
        `${output.colors.green("ok")}  ${basename(path)}: ${pluralize(versions, "version")}, ${formatEncryption(encryption)}`,
      json: () => ({ ok: true, file: path, versions, ...encryption }),
    });
  }
  return exitCodes.ok;
}

async function* readBlocks(
  path: string,
  pinned: PinnedFiles,
  key: BackupKey | undefined,
): AsyncGenerator<BackupBlock> {
  try {
    const chunks = pinned.has(path) ? chunksOf(pinned.source(path)) : readFileChunks(path);
    yield* decodeStoredFile(chunks, { path }, key);
  } catch (error) {
    throw error instanceof OperatorError ? error : new TargetError("read", path, error);
  }
}

/** Any other path, such as a pipe, is read as a stream, which also reports the errors. */
function isRegularFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

const chunkBytes = 2 << 20;

async function* chunksOf({ size, read }: ByteSource): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < size; at += chunkBytes) yield read(at, Math.min(chunkBytes, size - at));
}

function formatVersion({ key, value, lease, expiresAt }: KeyVersion): string {
  if (value === null) return `delete ${formatKey(key)}`;
  const expiry = expiresAt === undefined ? "" : `, expires at ${formatTime(expiresAt)}`;
  const suffix = lease === noLease ? "" : `  (lease ${lease}${expiry})`;
  return `put ${formatKey(key)} ${formatValue(value)}${suffix}`;
}

/**
 * Creates the error for a guard file that was passed without any backup file. It is an error because
 * `inspect TARGET/*.full --verify` must not succeed without having verified anything.
 */
const guardFileError = (path: string): OperatorError =>
  new OperatorError({
    code: "not-a-journal",
    message: `${path} is the guard file of an encrypted backup`,
    reason: "it contains no keys; it only keeps older releases from using the folder",
    suggestions: [`rusty-boat inspect ${shellQuote(dirname(path))}/*.age --backup-key-file FILE`],
    exitCode: exitCodes.dataDamaged,
    effect: "nothing was inspected",
  });

const flagError = (): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: "this flag cannot be used with a backup file",
    reason: "a backup file contains keys and values, not log entries",
    suggestions: ["use --key, --summary or --verify, or no flag"],
  });
