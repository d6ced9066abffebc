/** What a backup needs of the place that has its files. A file appears under its name only when it is complete. */

export type StoredFile = { readonly name: string; readonly bytes: number };

/** For a storage that repeats its requests. */
export type Attempts = {
  /** Ends the waiting. The call then rejects with its reason. */
  readonly signal?: AbortSignal | undefined;
  /** Called with each failure after which a request is repeated. */
  readonly onRetry?: ((error: unknown) => void) | undefined;
};

export type Storage = {
  /** Called before the first write, and again if the place has gone. */
  prepare(): Promise<void>;
  list(attempts: Attempts): Promise<readonly StoredFile[]>;
  read(file: StoredFile, attempts: Attempts): AsyncIterable<Uint8Array>;
  write(name: string, blocks: Iterable<Uint8Array>, attempts: Attempts): Promise<void>;
  remove(name: string, attempts: Attempts): Promise<void>;
  /** Removes what killed writers have left of files with these names. */
  removeUnfinished?(isOwn: (name: string) => boolean): Promise<void>;
};

/** The settings or the rights are wrong, so waiting does not help. */
export class RefusedError extends Error {
  readonly code: string | null;

  constructor(message: string, code: string | null = null) {
    super(message);
    this.code = code;
  }
}
