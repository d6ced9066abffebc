/**
 * Bounds the memory used by large Range requests.
 *
 * A gRPC response starts with its length. The response must also reflect a single revision, no
 * matter how slowly the client reads. For both reasons, the gateway buffers the whole response
 * before sending it. All Range requests share one memory budget. Once that budget is used up, their
 * responses spill to temporary files.
 */
import { Spool, TemporaryFileError } from "../../../backup/spool.ts";
import { EtcdError } from "../errors.ts";

export const rangeLimits = {
  /**
   * The memory limit for all Range requests combined. `fileBytesMax` is the corresponding limit for
   * temporary files.
   */
  memoryBytesMax: 64 << 20,
  fileBytesMax: 8 * 2 ** 30,
  /** Maximum number of multi-page ranges that are read concurrently. */
  readersMax: 8,
  /**
   * Maximum number of page requests in flight. A node serves only about one large page per
   * iteration of its main loop and rejects the rest. Without this limit, requests would be rejected
   * repeatedly until they timed out.
   */
  pagesMax: 64,
  /** Maximum amount of data that one range sorts in memory. */
  sortBytesMax: 16 << 20,
} as const;

export type RangeLimits = { readonly [Name in keyof typeof rangeLimits]: number };

const writeBufferBytes = 64 << 10;

/** Limits how many tasks run concurrently. Waiting tasks start in FIFO order. */
export class Semaphore {
  readonly #waiting: (() => void)[] = [];
  #free: number;

  constructor(count: number) {
    this.#free = count;
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /**
   * Acquires a slot without waiting, or returns false if no slot is free. A caller that acquires a
   * slot must call `end` to release it.
   */
  tryBegin(): boolean {
    if (this.#free === 0) return false;
    this.#free -= 1;
    return true;
  }

  async begin(): Promise<void> {
    if (!this.tryBegin()) await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  end(): void {
    const next = this.#waiting.shift();
    if (next === undefined) this.#free += 1;
    else next();
  }
}

/** The limits and resource usage shared by all Range requests on a server. */
export class RangeResources {
  readonly limits: RangeLimits;
  readonly readers: Semaphore;
  readonly pages: Semaphore;
  memoryBytes = 0;
  fileBytes = 0;

  constructor(limits: RangeLimits = rangeLimits) {
    this.limits = limits;
    this.readers = new Semaphore(limits.readersMax);
    this.pages = new Semaphore(limits.pagesMax);
  }
}

/** A handle that returns the bytes stored by one `RangeBuffer.add` call. */
export type Piece = () => Uint8Array;

export class RangeBuffer implements Disposable {
  readonly #shared: RangeResources;
  #memoryBytes = 0;
  #fileBytes = 0;
  #spool: Spool | null = null;

  constructor(shared: RangeResources) {
    this.#shared = shared;
  }

  get bytes(): number {
    return this.#memoryBytes + this.#fileBytes;
  }

  add(bytes: Uint8Array): Piece {
    const shared = this.#shared;
    const { memoryBytesMax, fileBytesMax } = shared.limits;
    const { length } = bytes;
    if (shared.memoryBytes + length > memoryBytesMax) {
      if (shared.fileBytes + length > fileBytesMax)
        throw tooLarge(`ranges in progress can have ${fileBytesMax} bytes together`);
      return this.#addToFile(bytes);
    }
    shared.memoryBytes += length;
    this.#memoryBytes += length;
    return () => bytes;
  }

  [Symbol.dispose](): void {
    this.#shared.memoryBytes -= this.#memoryBytes;
    this.#shared.fileBytes -= this.#fileBytes;
    this.#memoryBytes = 0;
    this.#fileBytes = 0;
    this.#spool?.[Symbol.dispose]();
  }

  #addToFile(bytes: Uint8Array): Piece {
    this.#spool ??= new Spool(writeBufferBytes);
    const offset = this.#fileBytes;
    this.#spool.append(bytes);
    this.#shared.fileBytes += bytes.length;
    this.#fileBytes += bytes.length;
    return spooledPiece(this.#spool, offset, bytes.length);
  }
}

/**
 * Creates a piece that reads from the spool. This is a separate function so that the closure does
 * not keep the original bytes in memory.
 */
const spooledPiece =
  (spool: Spool, offset: number, length: number): Piece =>
  () =>
    spool.reader(0)(offset, length);

export const tooLarge = (reason: string): EtcdError =>
  new EtcdError(
    "resourceExhausted",
    `the range is too large: ${reason}; read it in pages, with a limit`,
  );

export const explainFileError = (error: unknown): unknown =>
  error instanceof TemporaryFileError ? tooLarge(`the server ${error.message} (TMPDIR)`) : error;
