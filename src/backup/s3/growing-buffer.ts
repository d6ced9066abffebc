/** Collects the body of a request or a response in one buffer, without keeping its chunks. */
import { freeBytes } from "../../base/bytes.ts";

const smallBytes = 64 << 10;

export class GrowingBuffer {
  #buffer = Buffer.alloc(0);
  readonly #largeBytes: number;
  length = 0;

  /**
   * Most bodies are small. For the others, the buffer grows straight to `largeBytes`, because pages
   * that are never written cost no memory.
   */
  constructor(largeBytes: number) {
    this.#largeBytes = largeBytes;
  }

  /** A view of the contents, which is valid until the next `append`. */
  get bytes(): Buffer {
    return this.#buffer.subarray(0, this.length);
  }

  append(chunk: Uint8Array): void {
    const end = this.length + chunk.length;
    if (end > this.#buffer.length) {
      const size = [smallBytes, this.#largeBytes].find((bytes) => bytes >= end) ?? 2 * end;
      const larger = Buffer.allocUnsafeSlow(size);
      larger.set(this.bytes);
      freeWholeBuffer(this.#buffer);
      this.#buffer = larger;
    }
    this.#buffer.set(chunk, this.length);
    this.length = end;
  }
}

/** Frees the memory behind `GrowingBuffer.bytes`, or behind a part of them, if it is large. */
export function freeWholeBuffer({ buffer }: Uint8Array): void {
  if (buffer.byteLength > smallBytes) freeBytes(new Uint8Array(buffer));
}
