/**
 * The interface of a storage backend for backup files. A backend must make a file visible under its
 * name only once the file is complete.
 */
import { concat } from "../base/bytes.ts";

export type Chunks = Iterable<Uint8Array> | AsyncIterable<Uint8Array>;

export type StoredFile = {
  readonly name: string;
  readonly bytes: number;
  /** Set if the file is in a storage class from which it must be retrieved before it can be read. */
  readonly isArchived?: true;
};

/** Retry options, for backends that retry their requests. */
export type Attempts = {
  /** Cancels the call, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the error before each retry. */
  readonly onRetry?: ((error: unknown) => void) | undefined;
  /** The caller's timeout. A long one gives a slow or overloaded service more time. */
  readonly timeoutMs?: number | undefined;
};

/** Receives a listing page by page, and decides which files to keep. */
export type FileCollector = {
  /** The sizes can be NaN, because a folder looks up only the sizes of the files that are kept. */
  add(page: readonly StoredFile[]): Promise<void>;
  finish(): Promise<readonly StoredFile[]>;
};

export function collectFiles(isWanted: (name: string) => boolean): FileCollector {
  const files: StoredFile[] = [];
  return {
    add: async (page) => void files.push(...page.filter(({ name }) => isWanted(name))),
    finish: async () => files,
  };
}

export type LookUp = {
  /** How many of the names were looked up, counted from the first. It is at least 1. */
  readonly checked: number;
  /** The files with those names that exist, and possibly other files with nearby names. */
  readonly files: readonly StoredFile[];
};

export type Storage = {
  /**
   * Prepares the location for writing. Called before the first write, and again if the location has
   * disappeared.
   */
  prepare(): Promise<void>;
  /** Returns the files that `collector` keeps, or all files by default. */
  list(attempts: Attempts, collector?: FileCollector): Promise<readonly StoredFile[]>;
  /** Looks up as many of the sorted `names` as one request allows. */
  lookUp(names: readonly string[], attempts: Attempts): Promise<LookUp>;
  read(file: StoredFile, attempts: Attempts): AsyncIterable<Uint8Array>;
  write(name: string, blocks: Chunks, attempts: Attempts): Promise<void>;
  remove(name: string, attempts: Attempts): Promise<void>;
  /**
   * Removes partial files left behind by killed writers. Only files whose final name satisfies
   * `isOwn` are removed.
   */
  removeUnfinished?(isOwn: (name: string) => boolean): Promise<void>;
};

/** Joins small chunks, so that each result except the last has at least `bytesMin` bytes. */
export async function* joinChunks(chunks: Chunks, bytesMin: number): AsyncGenerator<Uint8Array> {
  let parts: Uint8Array[] = [];
  let length = 0;
  for await (const chunk of chunks) {
    parts.push(chunk);
    length += chunk.length;
    if (length < bytesMin) continue;
    yield parts.length === 1 ? chunk : concat(parts);
    parts = [];
    length = 0;
  }
  if (length > 0) yield concat(parts);
}

/** An error caused by wrong settings or missing permissions, so retrying will not help. */
export class RefusedError extends Error {
  readonly code: string | null;

  constructor(message: string, code: string | null = null) {
    super(message);
    this.code = code;
  }
}
