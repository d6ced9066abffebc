/**
 * Decodes text from user-supplied files and pipes. The text is UTF-8, unless a byte order mark says
 * that it is UTF-16. Anything else is rejected, because a wrong guess would corrupt the text.
 */
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";
import { concat, emptyBytes } from "./bytes.ts";

export class EncodingError extends Error {
  override readonly name = "EncodingError";
  readonly suggestion = "save the file as UTF-8, or convert it: iconv -f ENCODING -t UTF-8 FILE";

  constructor(encoding: string, line: number) {
    const cause =
      encoding === "utf-8"
        ? "in a code page such as Windows-1252, in UTF-16 without a byte order mark, or binary"
        : "in UTF-32, damaged or truncated";
    super(`line ${line} is not valid ${encoding.toUpperCase()} text; it is probably ${cause}`);
  }
}

/**
 * Decodes a whole file and strips its byte order mark. Throws an EncodingError if the bytes are
 * invalid.
 */
export function decodeTextFile(bytes: Uint8Array): string {
  const decoder = new TextFileDecoder();
  return [...decoder.push(bytes), ...decoder.end()].join("");
}

const lineFeed = 0x0a;

/**
 * Streaming decoder for a file that arrives in chunks. On invalid input, it yields the preceding
 * lines and then throws an EncodingError.
 */
export class TextFileDecoder {
  #decoder: TextDecoder | null = null;
  /** The file's first byte, which can begin a byte order mark, or half of a UTF-16 code unit. */
  #pending = emptyBytes;
  #line = 1;

  /**
   * Decodes the next chunk and yields it in pieces. A line feed can only appear at the end of a
   * piece.
   */
  push(bytes: Uint8Array): Generator<string> {
    return this.#read(this.#pending.length === 0 ? bytes : concat([this.#pending, bytes]), false);
  }

  end(): Generator<string> {
    return this.#read(this.#pending, true);
  }

  *#read(bytes: Uint8Array, isLast: boolean): Generator<string> {
    if (this.#decoder === null && bytes.length < 2 && !isLast) {
      this.#pending = Uint8Array.from(bytes);
      return;
    }
    this.#decoder ??= new TextDecoder((getBOMEncoding(bytes) ?? "utf-8") as "utf-8", {
      fatal: true,
    });
    const decoder = this.#decoder;
    const unit = decoder.encoding === "utf-8" ? 1 : 2;
    const end = bytes.length - (bytes.length % unit);
    this.#pending = Uint8Array.from(bytes.subarray(end));
    for (let from = 0; from < end;) {
      const found = bytes.indexOf(lineFeed, from);
      const to = found < 0 ? end : Math.min(end, found - (found % unit) + unit);
      yield this.#decodePiece(decoder, bytes.subarray(from, to), false);
      from = to;
    }
    if (isLast) this.#decodePiece(decoder, this.#pending, true);
  }

  #decodePiece(decoder: TextDecoder, bytes: Uint8Array, isLast: boolean): string {
    let text: string;
    try {
      text = decoder.decode(bytes, { stream: !isLast });
    } catch {
      throw new EncodingError(decoder.encoding, this.#line);
    }
    // Text in a wider encoding can decode without an error, but is then full of null characters.
    if (text.includes("\0")) throw new EncodingError(decoder.encoding, this.#line);
    if (text.endsWith("\n")) this.#line += 1;
    return text;
  }
}
