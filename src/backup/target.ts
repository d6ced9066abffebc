/** Where a backup is stored: in a folder, or in a bucket of S3. A file appears under its name only when it is complete. */
import { randomUUID } from "node:crypto";
import { mkdir, open, readdir, rename, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { S3Client } from "bun";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { joinItems } from "../machine/blocks.ts";
import { type BackupBlock, decodeBackupFile, parseBackupFileName } from "./backup-file.ts";
import { Catalog, type StoredFile } from "./catalog.ts";

export type Storage = {
  /** Called once before the first write. */
  prepare(): Promise<void>;
  list(): Promise<readonly StoredFile[]>;
  read(file: StoredFile): AsyncIterable<Uint8Array>;
  write(name: string, blocks: Iterable<Uint8Array>): Promise<void>;
  remove(name: string): Promise<void>;
};

export class TargetError extends OperatorError {
  /** The file does not exist. A running backup may have removed it. */
  readonly isMissing: boolean;

  constructor(action: string, location: string, cause: unknown) {
    const code = errorCode(cause);
    const text = errorMessage(cause);
    super({
      code: "backup-target-failed",
      message: `cannot ${action} ${location}`,
      // For a failed connection, the text of Bun's client says nothing.
      reason:
        code === null || text.includes(code)
          ? text
          : `${code}: ${text}`.replace(": an unexpected error has occurred", ""),
      suggestions: [
        location.startsWith("s3://")
          ? "check the bucket, and S3_ENDPOINT, S3_REGION, S3_ACCESS_KEY_ID and S3_SECRET_ACCESS_KEY"
          : "check the path, its permissions and the free space",
      ],
      exitCode: exitCodes.environment,
    });
    this.isMissing = code === "ENOENT" || code === "NoSuchKey";
  }
}

export class BackupTarget {
  readonly location: string;
  readonly #storage: Storage;

  /** `location` is a path, or `s3://BUCKET/PREFIX`. */
  constructor(location: string, storage: Storage = storageAt(location)) {
    this.location = location;
    this.#storage = storage;
  }

  pathOf(name: string): string {
    return `${this.location.replace(/\/+$/, "")}/${name}`;
  }

  prepare(): Promise<void> {
    return withErrors("write to", this.location, this.#storage.prepare());
  }

  async list(): Promise<Catalog> {
    return new Catalog(await withErrors("list", this.location, this.#storage.list()));
  }

  async *read(file: StoredFile): AsyncGenerator<BackupBlock> {
    const { name } = file;
    const path = this.pathOf(name);
    try {
      yield* decodeBackupFile(this.#storage.read(file), { path, name });
    } catch (error) {
      throw error instanceof OperatorError ? error : new TargetError("read", path, error);
    }
  }

  /** If `blocks` throws, no file appears, and its error is passed on. */
  async write(name: string, blocks: Iterable<Uint8Array>): Promise<void> {
    const failures: unknown[] = [];
    function* observed(): Generator<Uint8Array> {
      try {
        for (const block of blocks) yield block;
      } catch (error) {
        failures.push(error);
        throw error;
      }
    }
    await this.#storage.write(name, observed()).catch((error) => {
      throw failures[0] ?? new TargetError("write", this.pathOf(name), error);
    });
  }

  remove(name: string): Promise<void> {
    return withErrors("remove", this.pathOf(name), this.#storage.remove(name));
  }
}

const withErrors = <T>(action: string, location: string, work: Promise<T>): Promise<T> =>
  work.catch((error) => Promise.reject(new TargetError(action, location, error)));

const storageAt = (location: string): Storage =>
  location.startsWith("s3://") ? bucketStorage(location) : folderStorage(location);

// Folders

const readBytes = 2 << 20;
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

export const folderStorage = (folder: string): Storage => ({
  async prepare() {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    for (const name of await readdir(folder)) {
      if (temporarySuffix.test(name) && isBackupFile(name.replace(temporarySuffix, "")))
        await rm(join(folder, name), { force: true });
    }
  },
  async list() {
    const files = (await readdir(folder)).filter(isBackupFile).map(async (name) => {
      try {
        return [{ name, bytes: (await stat(join(folder, name))).size }];
      } catch (error) {
        if (errorCode(error) === "ENOENT") return [];
        throw error;
      }
    });
    return (await Promise.all(files)).flat();
  },
  read: ({ name }) => readFileChunks(join(folder, name)),
  async write(name, blocks) {
    const temporary = join(folder, `${name}.${randomUUID()}.part`);
    try {
      await using file = await open(temporary, "wx", 0o600);
      for (const part of joinItems(blocks, readBytes)) await file.appendFile(part);
      await file.sync();
      await rename(temporary, join(folder, name));
    } catch (error) {
      await rm(temporary, { force: true }).catch(() => undefined);
      throw error;
    }
    await using names = await open(folder, "r");
    await names.sync();
  },
  remove: (name) => rm(join(folder, name), { force: true }),
});

// S3

const s3Limits = {
  partBytes: 8 << 20,
  /** For one request. Bun's client has no such option. */
  requestMs: 120_000,
} as const;

function withinLimit<T>(request: T | Promise<T>): Promise<T> {
  const { promise, reject } = Promise.withResolvers<T>();
  const error = () => reject(new Error(`no response within ${s3Limits.requestMs / 1000} s`));
  const timer = setTimeout(error, s3Limits.requestMs);
  return Promise.race([request, promise]).finally(() => clearTimeout(timer));
}

/** Bun's client takes the endpoint and the credentials from the variables `S3_…` or `AWS_…`. */
function bucketStorage(url: string): Storage {
  const [bucket = "", ...path] = url.slice("s3://".length).split("/").filter(Boolean);
  const prefix = path.map((part) => `${part}/`).join("");
  const client = new S3Client({ bucket });
  return {
    prepare: async () => undefined,
    async list() {
      const files: StoredFile[] = [];
      for (let next: { continuationToken?: string } | null = {}; next !== null; ) {
        const page: Bun.S3ListObjectsResponse = await withinLimit(
          client.list({ prefix, delimiter: "/", ...next }),
        );
        for (const { key, size = 0 } of page.contents ?? [])
          files.push({ name: key.slice(prefix.length), bytes: size });
        const { isTruncated, nextContinuationToken: continuationToken } = page;
        next = isTruncated === true && continuationToken ? { continuationToken } : null;
      }
      return files;
    },
    async *read({ name, bytes }) {
      for (let at = 0; at < bytes; at += s3Limits.partBytes) {
        const end = Math.min(bytes, at + s3Limits.partBytes);
        yield await withinLimit(
          client
            .file(prefix + name)
            .slice(at, end)
            .bytes(),
        );
      }
    },
    async write(name, blocks) {
      const { partBytes: partSize } = s3Limits;
      const writer = client.file(prefix + name).writer({ partSize, queueSize: 2 });
      try {
        for (const part of joinItems(blocks, partSize)) {
          await withinLimit(writer.write(part));
          if (part.length >= partSize) await withinLimit(writer.flush());
        }
      } catch (error) {
        // Aborts the upload.
        await withinLimit(writer.end(new Error("aborted"))).catch(() => undefined);
        throw error;
      }
      await withinLimit(writer.end());
    },
    remove: (name) => withinLimit(client.delete(prefix + name)),
  };
}
