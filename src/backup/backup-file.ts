/**
 * The names and the binary format of backup files. Each file is written once and never modified.
 *
 * ```
 *    000000000000042.20260301T120000.000Z.OWNER.full
 *        all keys at revision 42
 *    000000000000043-000000000000057.20260301T120001.000Z.OWNER.changes
 *        all changes in revisions 43 to 57
 *    000000000000042.20260301T120000.000Z.OWNER.access
 *        the users and named keys at that time
 * ```
 *
 * The timestamp is a UTC time by which the store had reached the file's last revision. OWNER is the
 * store ID, optionally followed by `-from-PARENT` or `-upgraded` (see `FileOwner`). OWNER is
 * omitted if the store has no ID.
 *
 * An encrypted file has the additional suffix `.age` (encryption/cipher.ts). Decrypting it and
 * removing the suffix gives exactly the file that an unencrypted backup would have written.
 *
 * BACKUP FILE, version 1. A sequence of blocks that uses the same framing and chained checksums as
 * a snapshot (storage/snapshot.ts).
 *
 * ```
 * HEADER (kind 1), the first block
 *    0  8 bytes  "RUSTBACK"
 *    8  u16  format version. The layout up to here is the same in all versions.
 *   10  u48  cluster ID
 *   16  u48  last revision of the previous changes file, or 0. Used to detect a missing file.
 *   22       file name in ASCII, followed by a space and the store's clock offset
 *            (`BackupSource.leadMs`) if that offset is not 0
 *
 * PAGE (kind 3)
 *    0  u48  earliest time at which a change in the page can have happened, in Unix milliseconds
 *    6  u48  time by which all changes in the page had happened
 *   12       a page of versions (store/watches/change-pages.ts), sorted by key in a full copy
 *
 * PART (kind 4), used instead of pages in an access file
 *    0       the next bytes of an encoded `savedAccessSchema` (saved-access.ts)
 *
 * END (kind 2), the last block, with no payload
 * ```
 *
 * The versions in a page are a MessagePack value:
 *
 *    [last revision, [[lease, TTL], …], [[key, revision, created, version, lease, value], …]]
 *
 * The value of a deletion is nil. A lease tag, `expiresAt` and `changedAt` may follow the value.
 */
import { concat, emptyBytes, fromBinaryString, toBinaryString } from "../base/bytes.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatStoreId, isUint48, noStore, type Revision, type StoreId } from "../base/ids.ts";
import { readU16, readU48, writeU16, writeU48 } from "../base/little-endian.ts";
import { type ChangePage, changePageSchema } from "../operations/watch-messages.ts";
import { applicationGarbage } from "../platform/application-garbage.ts";
import {
  computeChecksum,
  frameBytes,
  payloadBytesAt,
  readChecksum,
  recordBytes,
  writeChecksums,
  writeFrame,
} from "../storage/record.ts";
import type { Recipients } from "./encryption/recipients.ts";

export type FileOwner = {
  readonly id: StoreId;
  /**
   * The ID of the parent store, meaning the store that this store was restored or recovered from.
   * The value is `noStore` if the parent had no ID, and null if there is no parent.
   */
  readonly parent: StoreId | null;
  /**
   * True if this store originally had no ID and received its ID in an upgrade. Backup files from
   * before the upgrade have no store ID, but they still belong to this store. File names carry this
   * flag up to and including the first full copy after the upgrade.
   */
  readonly isUpgraded: boolean;
};

export const unnamedOwner: FileOwner = { id: noStore, parent: null, isUpgraded: false };

/** The fields encoded in a backup file's name. For a full copy, `from` equals `to`. */
export type BackupFileId = {
  readonly kind: "full" | "changes" | "access";
  readonly from: Revision;
  readonly to: Revision;
  readonly timeMs: number;
  /** The store that the file belongs to. Defaults to `unnamedOwner`. */
  readonly owner?: FileOwner;
  readonly isEncrypted?: boolean;
};

const encryptedSuffix = ".age";

export const isEncryptedName = (name: string): boolean => name.endsWith(encryptedSuffix);

/** Returns the name that a file has after decryption, which is the name in its header. */
export const plainName = (name: string): string =>
  isEncryptedName(name) ? name.slice(0, -encryptedSuffix.length) : name;

/**
 * The name of the guard file, which an encrypted backup adds to its target. Releases without
 * encryption ignore encrypted files, so they would mistake the target for an empty one, and start a new store or an
 * unencrypted backup. To them, the guard file looks like the unreadable backup of another store, so
 * they stop with an error. This release ignores the file.
 */
export const guardFileName = "000000000000002.19700101T000000.000Z.ffffffffffff.full";

export const formatTime = (timeMs: number): string => new Date(timeMs).toISOString();

export function backupFileName(id: BackupFileId): string {
  const { kind, from, to, timeMs, owner, isEncrypted } = id;
  const suffix = isEncrypted ? encryptedSuffix : "";
  const revisions = (kind === "changes" ? [from, to] : [to]).map((one) =>
    `${one}`.padStart(15, "0"),
  );
  return `${revisions.join("-")}.${formatTime(timeMs).replaceAll(/[-:]/g, "")}${formatOwner(owner)}.${kind}${suffix}`;
}

function formatOwner({ id, parent, isUpgraded }: FileOwner = unnamedOwner): string {
  if (id === noStore) return "";
  const origin = parent === null ? "" : `-from-${formatStoreId(parent)}`;
  return `.${formatStoreId(id)}${isUpgraded ? "-upgraded" : origin}`;
}

function parseOwner(text: string | undefined): FileOwner {
  if (text === undefined) return unnamedOwner;
  const [id = "", origin, parent] = text.split("-");
  return {
    id: Number.parseInt(id, 16),
    parent: parent === undefined ? null : Number.parseInt(parent, 16),
    isUpgraded: origin === "upgraded",
  };
}

const fileKinds = ["changes", "full", "access"] as const;

const namePattern =
  /^(\d{15})(?:-(\d{15}))?\.(\d{4})(\d\d)(\d\d)(T\d\d)([0-5]\d)([0-5]\d\.\d{3}Z)(?:\.((?!0{12})[\da-f]{12}(?:-upgraded|-from-[\da-f]{12})?))?\.(full|changes|access)$/;

/** Parses a backup file name. Returns null if the name is not valid. */
export function parseBackupFileName(name: string): BackupFileId | null {
  const match = namePattern.exec(plainName(name));
  if (match === null) return null;
  const [, first, last, year, month, day, hour, minute, second, ownerText] = match;
  const kind = fileKinds.find((one) => one === match.at(-1))!;
  const from = Number(first);
  const to = Number(last ?? first);
  if (!isUint48(from) || !isUint48(to) || from > to) return null;
  if ((kind === "changes") !== (last !== undefined)) return null;
  const time = new Date(`${year}-${month}-${day}${hour}:${minute}:${second}`);
  // This also rejects February 30 and the hour 24, which runtimes move to a later day.
  if (time.getUTCDate() !== Number(day)) return null;
  const id = { kind, from, to, timeMs: time.getTime(), owner: parseOwner(ownerText) };
  return isEncryptedName(name) ? Object.assign(id, { isEncrypted: true }) : id;
}

export type BackupHeader = {
  readonly name: string;
  readonly cluster: number;
  readonly previous: Revision;
  readonly leadMs?: number;
};

export type PageTimes = { readonly notBeforeMs: number; readonly notAfterMs: number };
export type EncodedPage = PageTimes & { readonly bytes: Uint8Array };

export type BackupBlock =
  /** Only an encrypted file has `recipients`. */
  | ({ readonly kind: "header"; readonly recipients?: Recipients | undefined } & BackupHeader)
  | ({ readonly kind: "page" } & PageTimes & ChangePage)
  | { readonly kind: "part"; readonly bytes: Uint8Array };

const blockKinds = { header: 1, end: 2, page: 3, part: 4 } as const;
const magic = "RUSTBACK";
const formatVersion = 1;
const nameAt = 22;
const timesBytes = 12;
const partBytesMax = 1 << 20;

export function* encodeBackupFile(
  { name, cluster, previous, leadMs = 0 }: BackupHeader,
  pages: Iterable<EncodedPage>,
  access: Uint8Array = emptyBytes,
): Generator<Uint8Array> {
  let checksum = 0;
  const encodeBlock = (kind: number, fields: Uint8Array, rest: Uint8Array): Uint8Array => {
    const payloadBytes = fields.length + rest.length;
    const block = new Uint8Array(recordBytes(payloadBytes));
    writeFrame(block, 0, { kind, payloadBytes });
    block.set(fields, frameBytes);
    block.set(rest, frameBytes + fields.length);
    checksum = writeChecksums(block, checksum);
    return block;
  };
  const header = new Uint8Array(nameAt);
  header.set(fromBinaryString(magic));
  writeU16(header, 8, formatVersion);
  writeU48(header, 10, cluster);
  writeU48(header, 16, previous);
  yield encodeBlock(
    blockKinds.header,
    header,
    fromBinaryString(leadMs === 0 ? name : `${name} ${leadMs}`),
  );
  const times = new Uint8Array(timesBytes);
  for (const { notBeforeMs, notAfterMs, bytes } of pages) {
    writeU48(times, 0, notBeforeMs);
    writeU48(times, 6, notAfterMs);
    yield encodeBlock(blockKinds.page, times, bytes);
    applicationGarbage.onWork(bytes.length);
  }
  for (let at = 0; at < access.length; at += partBytesMax)
    yield encodeBlock(blockKinds.part, emptyBytes, access.subarray(at, at + partBytesMax));
  yield encodeBlock(blockKinds.end, emptyBytes, emptyBytes);
}

export class DamagedBackupError extends OperatorError {
  constructor(message: string, reason: string, suggestions?: readonly string[]) {
    super({
      code: "backup-damaged",
      message,
      reason,
      suggestions: suggestions ?? [
        {
          commandLine:
            "restore another revision with --at; `cluster restore TARGET --verify` lists them",
          embedded:
            "to restore another revision, choose one from `cluster restore TARGET --verify`, open the folder without `backup` and `restoreIfEmpty`, and run `rusty-boat cluster restore TARGET --at REVISION` while it is open",
        },
        "if a full copy is damaged, move it out of the target; the restore then starts from the previous one",
      ],
      exitCode: exitCodes.dataDamaged,
    });
  }
}

/**
 * Decodes a backup file and yields its header and content blocks. Throws `DamagedBackupError` at
 * the first sign of corruption, or if `file.name` is given and differs from the name in the header.
 */
export async function* decodeBackupFile(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  file: { readonly path: string; readonly name?: string },
): AsyncGenerator<BackupBlock> {
  let data = emptyBytes;
  let offset = 0;
  let checksum = 0;
  let isEnded = false;
  const damaged = (problem: string): DamagedBackupError =>
    new DamagedBackupError(`${file.path} is damaged`, `at byte ${offset}, ${problem}`);
  for await (const chunk of chunks) {
    data = data.length === 0 ? chunk : concat([data, chunk]);
    while (!isEnded && data.length >= frameBytes) {
      const payloadBytes = payloadBytesAt(data, 0);
      const length = recordBytes(payloadBytes);
      if (length > data.length) break;
      checksum = computeChecksum(data, 0, length, checksum);
      if (checksum !== readChecksum(data, 0)) throw damaged("the checksum does not match");
      const payload = data.subarray(frameBytes, frameBytes + payloadBytes);
      isEnded = offset > 0 && data[7] === blockKinds.end;
      if (!isEnded) {
        const block =
          offset === 0 ? decodeHeader(payload, file.path) : decodeContent(data[7], payload);
        if (block === null || data[7] !== blockKinds[block.kind])
          throw damaged("the block does not belong to a backup");
        if (block.kind === "header" && block.name !== (file.name ?? block.name))
          throw damaged(`the header belongs to ${block.name}`);
        yield block;
        applicationGarbage.onWork(length, block.kind === "page" ? block.items.length : 0);
      }
      offset += length;
      data = data.subarray(length);
    }
    if (isEnded && data.length > 0) throw damaged("there is extra data after the last block");
  }
  if (!isEnded) throw damaged("the file ends before its last block");
}

function decodeHeader(payload: Uint8Array, path: string): BackupBlock | null {
  if (payload.length < 10 || toBinaryString(payload, 0, magic.length) !== magic) return null;
  const version = readU16(payload, 8);
  if (version !== formatVersion) throw laterVersionError(path, version);
  if (payload.length < nameAt) return null;
  const cluster = readU48(payload, 10);
  const previous = readU48(payload, 16) as Revision;
  const [, name = "", lead] = /^(.*?)(?: (-?\d{1,15}))?$/s.exec(toBinaryString(payload, nameAt))!;
  const header = { kind: "header", name, cluster, previous } as const;
  return lead === undefined ? header : { ...header, leadMs: Number(lead) };
}

function decodeContent(kind: number | undefined, payload: Uint8Array): BackupBlock | null {
  if (kind === blockKinds.part) return { kind: "part", bytes: payload };
  const page = changePageSchema.decode(payload.subarray(timesBytes));
  if (page === null) return null;
  const notBeforeMs = readU48(payload, 0);
  const notAfterMs = readU48(payload, 6);
  return { kind: "page", notBeforeMs, notAfterMs, ...page };
}

const laterVersionError = (path: string, version: number): OperatorError =>
  new OperatorError({
    code: "backup-too-new",
    message: `cannot read ${path}`,
    reason: `it has format version ${version}, and this release reads version ${formatVersion}`,
    suggestions: ["use the release that wrote the backup"],
    exitCode: exitCodes.environment,
  });
