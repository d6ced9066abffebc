/**
 * A backup target: the folder or S3 bucket that holds a backup. A file appears under its final name
 * only after the whole file has been written. If the target has a key, it encrypts and decrypts the
 * files whose names end in `.age`.
 */
import { randomUUID } from "node:crypto";
import { open, rename, rm, stat } from "node:fs/promises";
import { join, resolve } from "node:path";
import { assert } from "../base/assert.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { noStore, type StoreId } from "../base/ids.ts";
import { applicationGarbage } from "../platform/application-garbage.ts";
import { systemDriveFlush } from "../platform/drive-flush.ts";
import { createFolders, inheritOwner } from "../platform/file-owner.ts";
import { readFolderNames } from "../platform/folder-names.ts";
import { loneSnapshotAdvice } from "../storage/file-names.ts";
import {
  type BackupBlock,
  decodeBackupFile,
  guardFileName,
  isEncryptedName,
  parseBackupFileName,
  plainName,
} from "./backup-file.ts";
import { type BackupFile, Catalog, parseFiles } from "./catalog.ts";
import { decrypt, encrypt } from "./encryption/cipher.ts";
import { missingKeyError } from "./encryption/errors.ts";
import type { BackupKey } from "./encryption/key-file.ts";
import { type Encryption, encryptionFor, type Recipients } from "./encryption/recipients.ts";
import { everyFile, Listing, type ListingScope, listingLimits } from "./listing.ts";
import { BucketStorage } from "./s3/bucket-storage.ts";
import type { S3Limits } from "./s3/requests.ts";
import {
  type Attempts,
  type Chunks,
  collectFiles,
  type FileCollector,
  joinChunks,
  RefusedError,
  type Storage,
  type StoredFile,
} from "./storage.ts";
import { catalogsOf, chooseCatalog, type StoreChoice } from "./stores.ts";

/** The codes with which Cloudflare R2 and Google Cloud Storage refuse to delete a young object. */
const lockCodes = ["ObjectLockedByBucketPolicy", "RetentionPolicyNotMet"];

/** The code with which S3 refuses to read an archived object. */
const archivedCode = "InvalidObjectState";

/** The advice for a path that is not a backup, but may hold data in another form. */
export const otherFileAdvice: readonly string[] = [
  "for the output of `client export`, use `client import FILE`",
  loneSnapshotAdvice,
];

function adviceFor(location: string, problem: string): string {
  if (!location.startsWith("s3://")) return "check the path, its permissions and the free space";
  if (lockCodes.some((code) => problem.includes(code)))
    return "the bucket locks this file; a backup will remove it after the lock has expired";
  if (problem.includes(archivedCode))
    return "the file is archived; retrieve the backup's files, as with `aws s3api restore-object`, and remove the lifecycle rule that archives them";
  if (problem.includes("RequestTimeTooSkewed")) return "correct this machine's clock";
  if (/SELF_SIGNED_CERT|UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)/.test(problem))
    return "to trust the server, set NODE_EXTRA_CA_CERTS to a file with its certificate or its CA's";
  if (/CERT_(HAS_EXPIRED|NOT_YET_VALID)/.test(problem))
    return "check the server's certificate and this machine's clock";
  if (problem.includes("no response within"))
    return "check S3_ENDPOINT and the network; if the service is slow, allow a timeout of several minutes, and let a versioned bucket expire its delete markers";
  return "check the bucket, S3_ENDPOINT, S3_REGION and the credentials";
}

export class TargetError extends OperatorError {
  /**
   * True if the file or folder does not exist, for example because a running backup has removed the
   * file.
   */
  readonly isMissing: boolean;
  /** True if the file is missing or archived, so that a running backup must do without it. */
  readonly isUnavailable: boolean;
  /**
   * True if the error was caused by incorrect settings or missing permissions, in which case
   * retrying will not help.
   */
  readonly isRefused: boolean;
  /** True if the target works, but does not allow the action on this file. */
  readonly isDenied: boolean;
  /** True if the bucket protects the file until it has reached a certain age. */
  readonly isLocked: boolean;

  constructor(action: string, location: string, cause: unknown) {
    const code = errorCode(cause);
    const text = errorMessage(cause);
    super({
      code: "backup-target-failed",
      message: `cannot ${action} ${location}`,
      reason: code === null || text.includes(code) ? text : `${code}: ${text}`,
      suggestions:
        code === "ENOTDIR" && action === "list"
          ? ["pass the backup's folder, not a file", ...otherFileAdvice]
          : [adviceFor(location, `${code} ${text}`)],
      exitCode: exitCodes.environment,
    });
    // A bucket has no folder that could be missing. "NoSuchKey" for a listing points to a wrong
    // endpoint, and ENOENT to something on this machine.
    this.isMissing = location.startsWith("s3://")
      ? code === "NoSuchKey" && action !== "list"
      : code === "ENOENT";
    this.isUnavailable = this.isMissing || code === archivedCode;
    this.isRefused = cause instanceof RefusedError;
    this.isDenied = this.isRefused || code === "EPERM" || code === "EACCES";
    this.isLocked = lockCodes.includes(code ?? "");
  }
}

type TargetView = {
  readonly key?: BackupKey | undefined;
  /** Restricts `list` to the files of this store. */
  readonly store?: StoreId;
  /** Selects old files of changes that `list` must include even if the target is large. */
  readonly keeps?: (file: BackupFile) => boolean;
  /** The caller's timeout, which gives a slow S3 service more time if it is long. */
  readonly timeoutMs?: number | undefined;
  /** Cancels S3 requests and their retries. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the error before each retry of an S3 request. */
  readonly onRetry?: (error: TargetError) => void;
  /** Called after a file has been written or removed. */
  readonly onChanged?: () => void;
};

const guardText = "This backup is encrypted. This file keeps older releases of rusty-boat away.\n";

export class BackupTarget {
  readonly location: string;
  readonly #storage: Storage;
  readonly #view: TargetView;
  /** Whether the guard file exists, as of the last listing. Shared by all views of the target. */
  #guard = { exists: false };

  /** `location` is a folder path or `s3://BUCKET/PREFIX`. */
  constructor(location: string, storage: Storage = storageAt(location), view: TargetView = {}) {
    this.location = location;
    this.#storage = storage;
    this.#view = view;
  }

  /** Returns a view of the same target with a different key, store filter or retry options. */
  with(view: TargetView): BackupTarget {
    const target = new BackupTarget(this.location, this.#storage, { ...this.#view, ...view });
    target.#guard = this.#guard;
    return target;
  }

  get key(): BackupKey | undefined {
    return this.#view.key;
  }

  /** How new files are encrypted. */
  get encryption(): Encryption {
    return encryptionFor(this.key?.recipients.length);
  }

  pathOf(name: string): string {
    return `${this.location.replace(/\/+$/, "")}/${name}`;
  }

  prepare(): Promise<void> {
    return this.#call("write to", this.location, () => this.#storage.prepare());
  }

  /**
   * Lists the target and returns one catalog per store, oldest store first. Throws `BackupKeyError`
   * if there are encrypted files and the target has no key. Every reader and writer lists the target
   * first, so none of them can overlook these files. The catalogs of a large target lack the changes
   * that `scope` does not ask for.
   */
  async stores(scope: ListingScope = {}): Promise<readonly Catalog[]> {
    const listing = new Listing(scope);
    const list = (attempts: Attempts) => this.#storage.list(attempts, listing);
    const files = await this.#call("list", this.location, list);
    this.#requireKeyFor(files);
    this.#guard.exists = files.some(({ name }) => name === guardFileName);
    return catalogsOf(files, (id) => listing.omittedOf(id));
  }

  #requireKeyFor(files: readonly StoredFile[]): void {
    if (
      this.key === undefined &&
      files.some(({ name }) => isEncryptedName(name) && isBackupFile(name))
    )
      throw missingKeyError(this.location);
  }

  /** See `Storage.lookUp`. The result maps names to files. */
  async lookUp(
    wanted: readonly StoredFile[],
  ): Promise<{ readonly checked: number; readonly found: ReadonlyMap<string, BackupFile> }> {
    const names = wanted.map(({ name }) => name);
    const lookUp = (attempts: Attempts) => this.#storage.lookUp(names, attempts);
    const { checked, files } = await this.#call("list", this.location, lookUp);
    this.#requireKeyFor(files);
    return { checked, found: new Map(parseFiles(files).map((file) => [file.name, file])) };
  }

  /**
   * Returns the catalog of the selected store, with at least the files that restore its latest
   * state. Throws if no store was selected and the target holds backups of several stores.
   */
  async list(): Promise<Catalog> {
    const first = await this.#listStore();
    const { owner, omitted, changes, newest } = first;
    // The listing has kept the changes only if it knew the store's ID.
    if (omitted.files > 0 && owner.id !== this.#view.store)
      return this.with({ store: owner.id }).list();
    const isLarge = omitted.files > 0 || changes.length >= listingLimits.batchFiles;
    if (!isLarge || first.spans().at(-1)?.to === newest?.to) return first;
    // Listing a large folder takes seconds, and finds only some of the files that are written in
    // that time. A second listing finds the others, but its own newest files can have gaps again.
    const second = await this.#listStore();
    const settled = second.files.filter(({ kind, from }) => kind === "full" || from <= newest!.to);
    return new Catalog([...settled, ...second.access], second.omitted);
  }

  async #listStore(): Promise<Catalog> {
    const { store } = this.#view;
    const catalogs = await this.stores(this.#view);
    if (store === undefined) return chooseCatalog(catalogs, { location: this.location });
    const own = catalogs.find(({ owner }) => owner.id === store);
    // The selected store may have had no ID at first and then received one during an upgrade. In
    // that case, its files are listed under the new ID.
    const adopted = catalogs.find(({ owner }) => store === noStore && owner.isUpgraded);
    return own ?? adopted ?? new Catalog([]);
  }

  async *read(file: StoredFile): AsyncGenerator<BackupBlock> {
    const { name } = file;
    const path = this.pathOf(name);
    try {
      const chunks = this.#storage.read(file, this.#attempts("read", path));
      yield* decodeStoredFile(chunks, { path, name: plainName(name) }, this.key);
    } catch (error) {
      throw error instanceof OperatorError ? error : new TargetError("read", path, error);
    }
  }

  /**
   * Writes a file atomically. If iterating `blocks` throws, no file is created and that error is
   * rethrown unwrapped.
   */
  async write(name: string, blocks: Iterable<Uint8Array>): Promise<StoredFile> {
    const failures: unknown[] = [];
    const sizes = { plain: 0, encrypted: 0 };
    function* observed(): Generator<Uint8Array> {
      try {
        for (const block of blocks) {
          sizes.plain += block.length;
          yield block;
        }
      } catch (error) {
        failures.push(error);
        throw error;
      }
    }
    async function* encrypted(key: BackupKey): AsyncGenerator<Uint8Array> {
      for await (const chunk of encrypt(key, observed())) {
        sizes.encrypted += chunk.length;
        yield chunk;
      }
    }
    const { key } = this;
    assert(
      isEncryptedName(name) === (key !== undefined),
      "the name shows whether the file is encrypted",
    );
    if (key !== undefined) await this.#writeGuard(key, name);
    try {
      await this.#put(name, key === undefined ? observed() : encrypted(key));
    } catch (error) {
      if (failures.length > 0) throw failures[0];
      return await this.#findEarlierWrite(name, error);
    }
    return { name, bytes: key === undefined ? sizes.plain : sizes.encrypted };
  }

  /**
   * Returns the file if an attempt whose response was lost has already stored it, and otherwise
   * throws `error`. A bucket then refuses the retry if it locks its objects, or if the retry completes
   * an upload. A name identifies its contents, and each file includes its name and checksums. The bytes
   * cannot be compared instead, because each attempt encrypts them differently.
   */
  async #findEarlierWrite(name: string, error: unknown): Promise<StoredFile> {
    if (!(error instanceof TargetError) || !error.isRefused) throw error;
    try {
      const lookUp = (attempts: Attempts) => this.#storage.lookUp([name], attempts);
      const { files } = await this.#call("list", this.location, lookUp);
      const file = files.find((one) => one.name === name);
      if (file === undefined) throw error;
      // The guard file has no contents that matter.
      if (name !== guardFileName) for await (const _ of this.read(file));
      this.#view.onChanged?.();
      return file;
    } catch {
      throw error;
    }
  }

  /**
   * Writes the guard file if it is missing. It is also rewritten before each full copy, so that it
   * follows a change of keys, unless the target forbids overwriting.
   */
  async #writeGuard(key: BackupKey, nextName: string): Promise<void> {
    const { exists } = this.#guard;
    if (exists && parseBackupFileName(nextName)?.kind !== "full") return;
    await this.#put(guardFileName, encrypt(key, [encodeUtf8(guardText)])).catch((error) => {
      return exists ? undefined : this.#findEarlierWrite(guardFileName, error);
    });
    this.#guard.exists = true;
  }

  async #put(name: string, chunks: Chunks): Promise<void> {
    const write = (attempts: Attempts) => this.#storage.write(name, chunks, attempts);
    await this.#call("write", this.pathOf(name), write);
    this.#view.onChanged?.();
  }

  async remove(name: string): Promise<void> {
    const remove = (attempts: Attempts) => this.#storage.remove(name, attempts);
    await this.#call("remove", this.pathOf(name), remove);
    this.#view.onChanged?.();
  }

  /**
   * Removes the partially written files of `store`. Other stores' files are left alone, because
   * their backups may still be running.
   */
  removeUnfinished(store: StoreId): Promise<void> {
    const isOwn = (name: string): boolean => parseBackupFileName(name)?.owner?.id === store;
    return this.#call("write to", this.location, async () =>
      this.#storage.removeUnfinished?.(isOwn),
    );
  }

  #call<T>(action: string, path: string, work: (attempts: Attempts) => Promise<T>): Promise<T> {
    return work(this.#attempts(action, path)).catch((error) => {
      throw error instanceof TargetError ? error : new TargetError(action, path, error);
    });
  }

  #attempts(action: string, path: string): Attempts {
    const { signal, timeoutMs, onRetry } = this.#view;
    return {
      signal,
      timeoutMs,
      onRetry: (error) => onRetry?.(new TargetError(action, path, error)),
    };
  }
}

/** Like `decodeBackupFile`, but first decrypts the file if its path shows that it is encrypted. */
export async function* decodeStoredFile(
  chunks: Chunks,
  file: { readonly path: string; readonly name?: string },
  key: BackupKey | undefined,
): AsyncGenerator<BackupBlock> {
  const { path } = file;
  if (!isEncryptedName(path)) return yield* decodeBackupFile(chunks, file);
  if (key === undefined) throw missingKeyError(path);
  let recipients: Recipients | undefined;
  const onHeader = (found: Recipients): void => {
    recipients = found;
  };
  for await (const block of decodeBackupFile(decrypt(key, chunks, { path, onHeader }), file))
    yield block.kind === "header" ? { ...block, recipients } : block;
}

/**
 * Returns a view of the target that is restricted to the chosen store. Throws if the choice is
 * ambiguous.
 */
export async function chooseStore(
  target: BackupTarget,
  choice: Omit<StoreChoice, "location">,
): Promise<BackupTarget> {
  let stores = await target.stores();
  // Only a complete listing shows which of several stores can restore a revision.
  const needsSpans = choice.store === undefined && choice.moment?.kind === "revision";
  if (needsSpans && stores.length > 1 && stores.some(({ omitted }) => omitted.files > 0))
    stores = await target.stores(everyFile);
  const { owner } = chooseCatalog(stores, { ...choice, location: target.location });
  return target.with({ store: owner.id });
}

/**
 * Creates the storage backend for a location. A folder path is made absolute, so that changing the
 * working directory does not affect it.
 */
export const storageAt = (location: string, limits?: Partial<S3Limits>): Storage =>
  location.startsWith("s3://")
    ? new BucketStorage(location, process.env, limits)
    : folderStorage(resolve(location));

// Folder storage

const readBytes = 512 << 10;
/** Smaller blocks are joined, so that a file of many small pages needs few system calls. */
const writeBytesMin = 256 << 10;
const garbageBytesPerName = 2500;
const concurrentStatsMax = 64;
const siblingsMax = 32;
const nearbyFilesMax = 2000;
const temporarySuffix = /\.[0-9a-f-]{36}\.part$/;

export async function* readFileChunks(path: string): AsyncGenerator<Uint8Array> {
  await using file = await open(path, "r");
  const length = Math.min(readBytes, (await file.stat()).size || readBytes);
  for (;;) {
    const { buffer, bytesRead } = await file.read(new Uint8Array(length), 0, length, null);
    if (bytesRead === 0) return;
    yield buffer.subarray(0, bytesRead);
  }
}

const isBackupFile = (name: string): boolean => parseBackupFileName(name) !== null;

const flushDrive = (descriptor: number): Promise<void> =>
  new Promise((onDone, onFailed) => {
    if (systemDriveFlush === null) return onDone();
    systemDriveFlush.start(descriptor, (error) => (error === null ? onDone() : onFailed(error)));
  });

const isTemporary = (name: string): boolean => temporarySuffix.test(name);

const withoutSize = (name: string): StoredFile => ({ name, bytes: Number.NaN });

/** Fills in the sizes of the files, and leaves out those that do not exist. */
async function withSizes(folder: string, files: readonly StoredFile[]): Promise<StoredFile[]> {
  const sized: StoredFile[] = [];
  for (let at = 0; at < files.length; at += concurrentStatsMax) {
    const batch = files.slice(at, at + concurrentStatsMax).map(async (file) => {
      try {
        return [Object.assign(file, { bytes: (await stat(join(folder, file.name))).size })];
      } catch (error) {
        if (errorCode(error) === "ENOENT") return [];
        throw error;
      }
    });
    sized.push(...(await Promise.all(batch)).flat());
    applicationGarbage.onWork(garbageBytesPerName * batch.length);
  }
  return sized;
}

async function listFolder(folder: string, collector: FileCollector): Promise<StoredFile[]> {
  for await (const names of readFolderNames(folder)) {
    await collector.add(names.map(withoutSize));
    applicationGarbage.onWork(garbageBytesPerName * names.length);
  }
  return withSizes(folder, await collector.finish());
}

export function folderStorage(folder: string): Storage {
  /** Some recent names in a large folder, from which `inheritOwner` can find the files' owner. */
  let siblings: readonly string[] | undefined;
  /** The temporary files in the last listing, so that removing them needs no second listing. */
  let unfinished: readonly StoredFile[] | null = null;
  return {
    async prepare() {
      createFolders(folder);
    },
    async removeUnfinished(isOwn) {
      const files = unfinished ?? (await listFolder(folder, collectFiles(isTemporary)));
      unfinished = null;
      for (const { name } of files)
        if (isOwn(name.replace(temporarySuffix, ""))) await rm(join(folder, name), { force: true });
    },
    async list(_, collector = collectFiles(isBackupFile)) {
      const temporary = collectFiles(isTemporary);
      const files = await listFolder(folder, {
        add: (page) => temporary.add(page).then(() => collector.add(page)),
        finish: () => collector.finish(),
      });
      unfinished = await temporary.finish();
      if (files.length > siblingsMax) siblings = files.slice(-siblingsMax).map(({ name }) => name);
      return files;
    },
    async lookUp(names) {
      const checked = names.length;
      const files = await withSizes(folder, names.map(withoutSize));
      if (files.length === 0 || files.length === checked) return { checked, files };
      // Another backup may have merged the missing files, so look for their replacement.
      let count = 0;
      const nearby = collectFiles(
        (name) => name > names[0]! && isBackupFile(name) && count++ < nearbyFilesMax,
      );
      return { checked, files: [...files, ...(await listFolder(folder, nearby))] };
    },
    read: ({ name }) => readFileChunks(join(folder, name)),
    async write(name, blocks) {
      const temporary = join(folder, `${name}.${randomUUID()}.part`);
      try {
        await using file = await open(temporary, "wx", 0o600);
        inheritOwner(temporary, { siblings });
        for await (const part of joinChunks(blocks, writeBytesMin)) await file.appendFile(part);
        await file.sync();
        await rename(temporary, join(folder, name));
        siblings &&= [...siblings.slice(1), name];
      } catch (error) {
        await rm(temporary, { force: true }).catch(() => undefined);
        throw error;
      }
      // Windows cannot fsync a directory, and does not need to.
      if (process.platform === "win32") return;
      await using names = await open(folder, "r");
      await names.sync();
      await flushDrive(names.fd);
    },
    remove: (name) => rm(join(folder, name), { force: true }),
  };
}
