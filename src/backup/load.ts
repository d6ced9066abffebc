/**
 * Reads a backup: resolves a restore point to a revision, collects the keys at that revision, and
 * verifies the backup's files.
 */
import { exitCodes, OperatorError } from "../base/error.ts";
import type { Revision, StoreId } from "../base/ids.ts";
import { pluralize } from "../base/plural.ts";
import { type KeyVersion, storeLimits } from "../operations/command.ts";
import {
  type BackupBlock,
  type BackupHeader,
  DamagedBackupError,
  formatTime,
} from "./backup-file.ts";
import { type BackupFile, Catalog, formatSpan, type Span } from "./catalog.ts";
import { BackupKeyError, notEncryptedError, untrustedFileError } from "./encryption/errors.ts";
import {
  type Encryption,
  encryptionFor,
  mixedKeyTypesWarning,
  mixesKeyTypes,
  type Recipients,
} from "./encryption/recipients.ts";
import type { KeyCopy } from "./key-copy.ts";
import { everyFile } from "./listing.ts";
import { type OpenFile, readAhead } from "./read-ahead.ts";
import type { RestorePoint } from "./restore-point.ts";
import { missingAccessWarning, readAccessFile, type SavedAccess } from "./saved-access.ts";
import { collect } from "./source.ts";
import { type BackupTarget, otherFileAdvice, TargetError } from "./target.ts";

type ReadOptions = {
  /** Called after each page. Throw from it to cancel the read. */
  readonly onProgress?: (bytes: number, totalBytes: number) => void;
};

/** The keys to restore: all keys with the prefix or, with `isOneKey`, only the key that equals it. */
export type Selection = { readonly prefix: string; readonly isOneKey?: boolean };

export const isSelected = ({ prefix, isOneKey }: Selection, key: string): boolean =>
  isOneKey === true ? key === prefix : key.startsWith(prefix);

export type Loaded = {
  /** The keys at the restored revision. The caller must dispose of this copy. */
  readonly copy: KeyCopy;
  readonly cluster: number;
  readonly store: StoreId;
  /** The saved store's clock offset (see `BackupSource.leadMs`). */
  readonly leadMs: number;
  /** A wall-clock time at or before which the store reached the restored revision. */
  readonly timeMs: number;
  /** The highest revision in the backup. */
  readonly lastRevision: Revision;
  /** The encryption of the files that the keys come from. */
  readonly encryption: Encryption;
  /**
   * A warning that the keys may be older than the requested time, or about the files that were read
   * (`FileNotes`). Null if there is nothing to warn about.
   */
  readonly warning: string | null;
  /** See `findPlainFile`. */
  readonly plainFile: string | null;
  /** True if the latest state was asked for, but the backup has later changes beyond a gap. */
  readonly endsAtGap: boolean;
};

/**
 * The tolerance for a restore to a point in time. Timestamps in a backup are approximate, so a
 * restore may omit changes made shortly before the requested time. The restore warns if an omitted
 * change could precede the requested time by more than this tolerance.
 */
const precisionMs = 2000;
/**
 * Maximum number of attempts to read a backup. A running backup deletes merged and obsolete files,
 * so a file can vanish during a restore. The restore then lists the files again and retries.
 */
const attemptsMax = 5;
/**
 * If more than this many consecutive revisions have no changes, we assume that a revision jump
 * skipped them. Shorter runs are normal, because a backup leaves out the writes to caches. A page
 * comes from a node's history, which cannot hold more revisions than this.
 */
const unchangedRevisionsMax = storeLimits.historyChangesMax;

const isVanished = (error: unknown): boolean => error instanceof TargetError && error.isMissing;

export const isUnreadable = (error: unknown): error is OperatorError =>
  error instanceof DamagedBackupError || error instanceof BackupKeyError;

/**
 * What a restore or a verification has learned about the files that it has read. Both derive their
 * warnings from these notes, so that a verification reports what a restore would.
 */
class FileNotes {
  /** The errors of the files that are damaged or encrypted for other keys, by file name. */
  readonly unreadable = new Map<string, OperatorError>();
  readonly recipients = new Map<string, Recipients | null | undefined>();

  readable({ files, access, omitted }: Catalog): Catalog {
    const readable = [...files, ...access].filter(({ name }) => !this.unreadable.has(name));
    return new Catalog(readable, omitted);
  }

  /** Returns the encryption of the file with the fewest recipients. */
  encryptionOf(files: readonly BackupFile[]): Encryption {
    const counts = files.map((file) =>
      file.isEncrypted ? this.recipients.get(file.name)?.count : 0,
    );
    const fewest = counts.reduce((a: number, b) => Math.min(a, b ?? a), Number.POSITIVE_INFINITY);
    return Number.isFinite(fewest) ? encryptionFor(fewest) : { encrypted: true, recipientCount: 0 };
  }

  /** Returns the warnings about a restore that reads these files. */
  warningsFor(files: readonly BackupFile[]): string[] {
    const warnings: string[] = [];
    const [skipped] = this.unreadable.values();
    if (skipped !== undefined)
      warnings.push(`${skipped.message}; the restore does not need that file`);
    if (files.flatMap(({ name }) => this.recipients.get(name) ?? []).some(mixesKeyTypes))
      warnings.push(mixedKeyTypesWarning);
    return warnings;
  }
}

/** If the target has a key, returns the path of an unencrypted file among these and the access file. */
function findPlainFile(
  target: BackupTarget,
  { access }: Catalog,
  files: readonly BackupFile[],
): string | null {
  const plain = [...files, ...access.slice(-1)].find((file) => !file.isEncrypted);
  return target.key === undefined || plain === undefined ? null : target.pathOf(plain.name);
}

/** Returns the full copy and the changes that restore a revision, or null if they are incomplete. */
function filesFor(catalog: Catalog, revision: Revision): readonly BackupFile[] | null {
  const full = catalog.fulls.findLast(({ to }) => to <= revision);
  if (full === undefined) return null;
  const files = [full, ...(full.to < revision ? changesBetween(catalog, full.to, revision) : [])];
  return files.at(-1)!.to >= revision ? files : null;
}

/** Reads and verifies everything that is needed to restore to `options.moment`. */
export async function loadBackup(
  location: BackupTarget,
  options: ReadOptions & Selection & { readonly moment: RestorePoint },
): Promise<Loaded> {
  let target = location;
  let found: Found | null = null;
  /** The number of full copies, counted from the newest, whose later changes are listed. */
  let listedCopies = 1;
  for (let attempt = 1; ;) {
    const catalog = await listBackup(target);
    const isPartial = catalog.omitted.files > 0;
    const moment: RestorePoint =
      found === null ? options.moment : { kind: "revision", revision: found.revision };
    if (isPartial && !followsNewestCopy(moment, catalog)) {
      target = target.with(everyFile);
      continue;
    }
    const notes = new FileNotes();
    try {
      // A running backup merges and deletes its newest files, which can make this read fail. If
      // each retry switched to the newest revision, the read could keep failing for the same
      // reason. Retries therefore reuse the revision that the first attempt chose.
      found ??= await findRevision(target, catalog, options.moment);
      const wanted = { ...options, revision: found.revision, notes };
      const { files, ...loaded } = await loadFromNewestCopy(target, catalog, wanted);
      const warnings = [found.warning, ...notes.warningsFor(files)];
      return {
        ...loaded,
        encryption: notes.encryptionOf(files),
        store: catalog.owner.id,
        lastRevision: catalog.newest!.to,
        plainFile: findPlainFile(target, catalog, files),
        endsAtGap: options.moment.kind === "latest" && found.warning !== null,
        warning: warnings.filter((warning) => warning !== null).join("; ") || null,
      };
    } catch (error) {
      if (isVanished(error) && attempt++ < attemptsMax) continue;
      // The omitted files may offer a way around an unreadable file.
      const { fulls } = catalog;
      const mayHelp =
        listedCopies === 1 || notes.unreadable.has(fulls.at(-listedCopies)?.name ?? "");
      if (!isPartial || notes.unreadable.size === 0 || !mayHelp) throw error;
      listedCopies *= 4;
      const oldest = fulls.at(-listedCopies) ?? fulls[0]!;
      target = target.with({ keeps: ({ to }) => to > oldest.to });
    }
  }
}

/** Returns whether the newest full copy and the changes after it are enough to restore `moment`. */
function followsNewestCopy(moment: RestorePoint, catalog: Catalog): boolean {
  const full = catalog.fulls.at(-1)!;
  if (moment.kind === "latest") return true;
  if (moment.kind === "time") return moment.timeMs >= full.timeMs;
  return full.to <= moment.revision && moment.revision <= catalog.spans().at(-1)!.to;
}

/**
 * Returns the most recently saved users and named keys, or null if the backup has no access file.
 * If the target has a key, throws for an unencrypted file unless `acceptsUnencrypted` is set.
 */
export async function loadAccess(
  target: BackupTarget,
  { acceptsUnencrypted = false }: { readonly acceptsUnencrypted?: boolean | undefined } = {},
): Promise<SavedAccess | null> {
  for (let attempt = 1; ; attempt++) {
    const catalog = await target.list();
    const plain = findPlainFile(target, catalog, []);
    if (plain !== null && !acceptsUnencrypted) throw untrustedFileError(plain);
    const file = catalog.access.at(-1);
    try {
      return file === undefined ? null : await readAccessFile(target, file);
    } catch (error) {
      if (!isVanished(error) || attempt === attemptsMax) throw error;
    }
  }
}

async function listBackup(target: BackupTarget): Promise<Catalog> {
  const catalog = await target.list();
  if (catalog.fulls.length > 0) return catalog;
  throw new OperatorError({
    code: "no-backup",
    message: `there is no backup in ${target.location}`,
    reason: catalog.files.length === 0 ? "it contains no backup files" : "it contains no full copy",
    suggestions: ["check the path", ...otherFileAdvice],
    exitCode: catalog.files.length === 0 ? exitCodes.negative : exitCodes.dataDamaged,
  });
}

type Found = { readonly revision: Revision; readonly warning: string | null };

async function findRevision(
  target: BackupTarget,
  catalog: Catalog,
  at: RestorePoint,
): Promise<Found> {
  if (at.kind === "revision") return { revision: at.revision, warning: null };
  const timeMs = at.kind === "time" ? at.timeMs : Number.POSITIVE_INFINITY;
  const endMs = catalog.files.reduce((latest, file) => Math.max(latest, file.timeMs), 0);
  if (at.kind === "time" && timeMs > endMs) throw afterEndError(timeMs, endMs, catalog);
  const reached = await lastRevisionBy(target, catalog, timeMs);
  const span = catalog.spans().findLast(({ from }) => from <= reached.revision);
  if (span === undefined) throw notInBackupError(formatTime(timeMs), catalog);
  const revision = Math.min(span.to, reached.revision) as Revision;
  const next = revision === span.to ? catalog.changes.find(({ to }) => to > revision) : undefined;
  if (next !== undefined) await checkPrevious(target, catalog, next);
  const isLast = revision === catalog.newest?.to;
  if (isLast || (revision < span.to && reached.isPrecise)) return { revision, warning: null };
  const warning =
    revision === span.to
      ? `the backup is missing the changes after revision ${revision}`
      : `the backup was not running at that time, so changes after revision ${revision} may have happened before it; choose a revision with --at REVISION`;
  return { revision, warning };
}

/** Returns the highest revision that the store is known to have reached by `timeMs`. */
async function lastRevisionBy(
  target: BackupTarget,
  catalog: Catalog,
  timeMs: number,
): Promise<{ readonly revision: number; readonly isPrecise: boolean }> {
  let revision = 0;
  for (const file of catalog.files)
    if (file.timeMs <= timeMs) revision = Math.max(revision, file.to);
  const next = catalog.changes.find(({ to }) => to > revision);
  for await (const block of next === undefined ? [] : target.read(next)) {
    if (block.kind !== "page") continue;
    if (block.notAfterMs > timeMs)
      return { revision, isPrecise: timeMs - block.notBeforeMs <= precisionMs };
    revision = Math.max(revision, block.to);
  }
  return { revision, isPrecise: false };
}

/**
 * Throws if the changes file that precedes `file` is missing. The predecessor is looked up from the
 * header of `file`. A gap in the revisions would not prove that a file is missing, because those
 * revisions may never have been backed up.
 */
async function checkPrevious(
  target: BackupTarget,
  catalog: Catalog,
  file: BackupFile,
): Promise<void> {
  for await (const block of target.read(file)) {
    const error = block.kind === "header" ? missingFileError(target, catalog, block) : null;
    if (error !== null) throw error;
    return;
  }
}

function missingFileError(
  target: BackupTarget,
  catalog: Catalog,
  { name, previous }: BackupHeader,
): OperatorError | null {
  // A condensed listing shows only which files exist after the newest full copy.
  const first = catalog.fulls.at(catalog.omitted.files > 0 ? -1 : 0);
  if (previous <= (first?.to ?? 0) || catalog.changesAt(previous)) return null;
  return new DamagedBackupError(
    `a file is missing from ${target.location}`,
    `${name} continues from revision ${previous}, which is not in any file`,
  );
}

type Wanted = ReadOptions &
  Selection & {
    readonly revision: Revision;
    readonly notes: FileNotes;
  };

type LoadedRevision = Pick<Loaded, "copy" | "cluster" | "timeMs" | "leadMs"> & {
  readonly files: readonly BackupFile[];
};

/**
 * Loads a revision from the newest full copy that can be read. An older copy is used only if the
 * changes lead from it to the same revision.
 */
async function loadFromNewestCopy(
  target: BackupTarget,
  listed: Catalog,
  wanted: Wanted,
): Promise<LoadedRevision> {
  const { revision, notes } = wanted;
  for (let catalog = listed; ; catalog = notes.readable(listed)) {
    const [full] = filesFor(catalog, revision) ?? [];
    if (full === undefined) {
      const [error] = notes.unreadable.values();
      throw error ?? notInBackupError(`revision ${revision}`, listed, unixTimeHint(revision));
    }
    try {
      return await loadRevision(target, { catalog, full }, wanted);
    } catch (error) {
      if (!notes.unreadable.has(full.name)) throw error;
    }
  }
}

async function loadRevision(
  target: BackupTarget,
  { catalog, full }: { readonly catalog: Catalog; readonly full: BackupFile },
  { revision, onProgress, notes, ...selection }: Wanted,
): Promise<LoadedRevision> {
  const used: BackupFile[] = [];
  const isNeeded = ({ from, to }: BackupFile): boolean => to > full.to && from <= revision;
  const changes = catalog.changes.filter(isNeeded);
  const totalBytes = [full, ...changes].reduce((sum, { bytes }) => sum + bytes, 0);
  const found = { cluster: 0, timeMs: 0, leadMs: 0 };
  let bytes = 0;
  /**
   * The closest known revisions on either side of the requested one: `before <= revision <= after`.
   */
  const near = { before: 0, after: Number.POSITIVE_INFINITY };
  const noteRevision = (known: number): void => {
    if (known <= revision) near.before = Math.max(near.before, known);
    if (known >= revision) near.after = Math.min(near.after, known);
  };
  const copy = await collect(async (copy) => {
    copy.revision = revision;
    /** The highest revision whose changes have all been added to the copy. */
    let reached = 0;
    const add = async (file: BackupFile, blocks: AsyncIterable<BackupBlock>): Promise<void> => {
      await addBlocks(file, blocks).catch((error) => {
        if (isUnreadable(error)) notes.unreadable.set(file.name, error);
        throw error;
      });
      used.push(file);
    };
    const addBlocks = async (
      file: BackupFile,
      blocks: AsyncIterable<BackupBlock>,
    ): Promise<void> => {
      for await (const block of blocks) {
        if (block.kind === "header") {
          notes.recipients.set(file.name, block.recipients);
          if (file === full) found.cluster = block.cluster;
          if (block.cluster !== found.cluster) throw mixedClustersError(target, file);
          found.leadMs = block.leadMs ?? 0;
        }
        if (block.kind !== "page") continue;
        // A page that is newer than the requested revision may supply a missing TTL, but must never
        // overwrite a known one. By that time, a client may have reused the lease ID with a
        // different TTL.
        for (const { lease, ttlMs } of block.leases)
          if (reached < revision || !copy.ttls.has(lease)) copy.ttls.set(lease, ttlMs);
        noteRevision(block.to);
        for (const item of block.items) {
          bytes += sizeOf(item);
          // A write always increments the store's revision by exactly 1. Only a separate operation,
          // a revision jump, can skip revisions. The store must therefore have been at
          // `item.revision - 1` just before this write.
          noteRevision(item.revision - 1);
          noteRevision(item.revision);
          const isWanted = item.revision > reached && item.revision <= revision;
          if (isWanted && isSelected(selection, item.key)) copy.add(item);
        }
        onProgress?.(Math.min(bytes, totalBytes), totalBytes);
        if (file === full || reached >= revision || block.to <= reached) continue;
        reached = block.to;
        found.timeMs = block.notAfterMs;
      }
    };
    const addChanges = async (files: Iterable<OpenFile<BackupFile>>): Promise<void> => {
      for (const { file, blocks } of files) {
        const before = reached;
        await add(file, blocks);
        if (reached === before)
          throw new DamagedBackupError(
            `${target.pathOf(file.name)} is damaged`,
            "it contains no pages",
          );
      }
    };
    await add(full, target.read(full));
    reached = full.to;
    found.timeMs = full.timeMs;
    noteRevision(full.to);
    for (let relistedAt = 0; reached < revision;) {
      const files = changesBetween(catalog, reached, revision);
      if (files.length === 0) throw notInBackupError(`revision ${revision}`, catalog);
      try {
        await addChanges(readAhead(target, files));
      } catch (error) {
        if (files.some(({ name }) => notes.unreadable.has(name))) {
          // A merge or a second backup process may have saved the same changes in another file.
          catalog = notes.readable(catalog);
          if (filesFor(catalog, revision) === null) throw error;
          continue;
        }
        if (!isVanished(error) || relistedAt === reached) throw error;
        // If there is a newer full copy by now, a condensed listing would omit these changes.
        catalog = notes.readable(await target.with({ keeps: isNeeded }).list());
        relistedAt = reached;
      }
    }
    if (near.after - near.before > unchangedRevisionsMax) throw skippedError(revision, near);
  });
  return { copy, ...found, files: used };
}

/**
 * Returns the sequence of changes files that covers the revisions from `after + 1` through `to`. If
 * a revision is missing from the backup, the sequence ends before that gap.
 */
function changesBetween(catalog: Catalog, after: number, to: Revision): readonly BackupFile[] {
  const files: BackupFile[] = [];
  for (let file = catalog.changesAt(after + 1); file; file = catalog.changesAt(file.to + 1)) {
    files.push(file);
    if (file.to >= to) break;
  }
  return files;
}

const sizeOf = ({ key, value }: KeyVersion): number => key.length + (value?.length ?? 0);

export type Verified = {
  readonly files: number;
  readonly bytes: number;
  /** The revision ranges that can be restored from the readable files. */
  readonly spans: readonly Span[];
  /** False if the users and named keys cannot be read, so that a restore needs a prefix. */
  readonly isAccessReadable: boolean;
  /** Whether a restore of all keys to the latest state would succeed. */
  readonly restoresLatest: boolean;
  /** The encryption of the files that such a restore needs. */
  readonly encryption: Encryption;
  readonly problems: readonly OperatorError[];
  readonly warnings: readonly string[];
};

export async function verifyBackup(target: BackupTarget, options: ReadOptions): Promise<Verified> {
  const catalog = await listBackup(target.with(everyFile));
  const totalBytes = catalog.files.reduce((sum, { bytes }) => sum + bytes, 0);
  const notes = new FileNotes();
  const headers: BackupHeader[] = [];
  let done = 0;
  for (const { file, blocks } of readAhead(target, catalog.files)) {
    try {
      let bytes = 0;
      for await (const block of blocks) {
        if (block.kind === "page") for (const item of block.items) bytes += sizeOf(item);
        else if (block.kind === "part") continue;
        else if (block.cluster === (headers[0] ?? block).cluster) headers.push(block);
        else throw mixedClustersError(target, file);
        if (block.kind === "header") notes.recipients.set(file.name, block.recipients);
        options.onProgress?.(done + bytes, totalBytes);
      }
    } catch (error) {
      if (error instanceof BackupKeyError) notes.recipients.set(file.name, error.recipients);
      if (isUnreadable(error)) notes.unreadable.set(file.name, error);
      else if (!isVanished(error)) throw error;
    }
    done += file.bytes;
  }
  const access = await orUnreadable(loadAccess(target, { acceptsUnencrypted: true }));
  const end = { revision: catalog.spans().at(-1)!.to, warning: null };
  const latest = await orUnreadable(
    findRevision(target, catalog, { kind: "latest" }).catch((error) => {
      if (isVanished(error)) return end;
      throw error;
    }),
  );
  // List the files again, because a running backup may have changed them in the meantime.
  const current = await target.with(everyFile).list();
  const readable = notes.readable(catalog);
  const spans = readable.spans();
  const needed = isUnreadable(latest) ? null : filesFor(readable, end.revision);
  // A file for other keys is no problem if the remaining files restore the same revisions.
  const rangesOf = (all: readonly Span[]): string => all.map(({ from, to }) => [from, to]).join();
  const losesRevisions = needed === null || rangesOf(spans) !== rangesOf(catalog.spans());
  const errors = [
    ...[...notes.unreadable.values()].filter((error) => losesRevisions || !isKeyError(error)),
    ...[access].filter(isUnreadable),
    ...headers.flatMap((header) => missingFileError(target, current, header) ?? []),
  ];
  // A missing key affects many files in the same way, so it is reported once.
  const problems = errors.filter(
    (error) => !isKeyError(error) || error === errors.find(isKeyError),
  );
  const plain = findPlainFile(target, catalog, needed ?? []);
  if (plain !== null) problems.push(notEncryptedError(plain));
  const plainCount = catalog.files.filter(({ isEncrypted }) => !isEncrypted).length;
  const warnings = [
    isUnreadable(latest) ? null : latest.warning,
    ...(needed === null ? [] : notes.warningsFor(needed)),
    isUnreadable(access) ? null : missingAccessWarning(access),
    plainCount > 0 && needed?.every(({ isEncrypted }) => isEncrypted)
      ? `the target still has ${pluralize(plainCount, "unencrypted file")}, which you can delete or leave to --keep`
      : null,
  ];
  return {
    files: catalog.files.length,
    bytes: totalBytes,
    spans,
    isAccessReadable: !isUnreadable(access),
    restoresLatest: needed !== null && !isUnreadable(access),
    encryption: notes.encryptionOf(needed ?? filesFor(catalog, end.revision)!),
    problems,
    warnings: warnings.filter((warning) => warning !== null),
  };
}

const isKeyError = (error: unknown): boolean => error instanceof BackupKeyError;

/** Returns the result of `work`, or its error if a file is damaged or encrypted for other keys. */
const orUnreadable = <Result>(work: Promise<Result>): Promise<Result | OperatorError> =>
  work.catch((error: unknown) => {
    if (isUnreadable(error)) return error;
    throw error;
  });

const shownSpansMax = 3;

/**
 * Suggests `--at @NUMBER` if the number looks like a Unix time between 2020 and 2100, in seconds or
 * milliseconds.
 */
function unixTimeHint(number: number): readonly string[] {
  const isRecent = (ms: number): boolean => ms >= Date.UTC(2020, 0) && ms < Date.UTC(2100, 0);
  const timeMs = [1000 * number, number].find(isRecent);
  return timeMs === undefined ? [] : [`for the Unix time ${formatTime(timeMs)}: --at @${number}`];
}

const skippedError = (revision: Revision, near: Record<"before" | "after", number>) =>
  new OperatorError({
    code: "not-in-backup",
    message: `revision ${revision} never existed in this store`,
    reason: `a restore or an import made the revision jump from ${near.before} to ${near.after}`,
    suggestions: [...unixTimeHint(revision), `for the keys before that jump: --at ${near.before}`],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

function notInBackupError(
  moment: string,
  catalog: Catalog,
  hints: readonly string[] = [],
): OperatorError {
  const spans = catalog.spans();
  const earlier = spans.length > shownSpansMax ? ", and earlier ones" : "";
  return new OperatorError({
    code: "not-in-backup",
    message: `the backup does not cover ${moment}`,
    reason: `it covers ${spans.slice(-shownSpansMax).map(formatSpan).join(", ")}${earlier}`,
    suggestions: [...hints, "choose one of these with --at", "for the latest one, omit --at"],
    exitCode: exitCodes.negative,
  });
}

/**
 * Creates the error for a requested time that is after the end of the backup. The files do not
 * reveal why the backup ends earlier. The store may have been idle, or the backup process may have
 * stopped running.
 */
const afterEndError = (timeMs: number, endMs: number, { newest }: Catalog): OperatorError =>
  new OperatorError({
    code: "not-in-backup",
    message: `the backup does not cover ${formatTime(timeMs)}`,
    reason: `it ends at ${formatTime(endMs)}, with revision ${newest?.to}`,
    suggestions: [
      "to restore the latest state in the backup, omit --at",
      "if keys have changed since then, check that `cluster backup --follow` is running",
    ],
    exitCode: exitCodes.negative,
    effect: "nothing was written",
  });

const mixedClustersError = (target: BackupTarget, file: BackupFile): OperatorError =>
  new DamagedBackupError(
    `${target.pathOf(file.name)} does not belong to this backup`,
    "it comes from a different cluster than the full copy",
  );
