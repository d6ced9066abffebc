/**
 * Bounds the memory that large ranges take. A response of gRPC begins with its length, and must show one revision however slow the
 * client is. So it is collected completely before it is sent: in memory that all ranges share, and beyond that in a temporary file.
 */
import { Spool, TemporaryFileError } from "../../../backup/spool.ts";
import { EtcdError } from "../errors.ts";

export const rangeLimits = {
  /** For all ranges together. */
  memoryBytesMax: 64 << 20,
  fileBytesMax: 8 * 2 ** 30,
  /** Ranges of more than one page that are read at a time. */
  readersMax: 8,
  /** Pages in flight. A node answers about one large page in a turn, and the others would be refused until they time out. */
  pagesMax: 64,
  /** What one range sorts in memory. */
  sortBytesMax: 16 << 20,
} as const;

export type RangeLimits = { readonly [Name in keyof typeof rangeLimits]: number };

const writeBufferBytes = 64 << 10;

/** Limits how many tasks run at a time. Waiting tasks begin in the order of their calls. */
export class Semaphore {
  readonly #waiting: (() => void)[] = [];
  #free: number;

  constructor(count: number) {
    this.#free = count;
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /** Returns false at the limit. Otherwise call `end` afterwards. */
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

/** What the ranges of a server share. */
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

/** Returns the bytes of one `add`. */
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

/** A separate function, so that the closure does not keep the bytes in memory. */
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
