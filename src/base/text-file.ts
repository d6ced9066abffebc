/**
 * Decodes text from user-supplied files and pipes. Supports UTF-8, UTF-16 and UTF-32, with or
 * without a byte order mark.
 *
 * Legacy code pages such as Windows-1252 are rejected, because the bytes do not identify the code
 * page and a wrong guess would corrupt the text.
 */
import { concat, emptyBytes } from "./bytes.ts";

type Encoding = "UTF-8" | "UTF-16LE" | "UTF-16BE" | "UTF-32LE" | "UTF-32BE";

export class EncodingError extends Error {
  override readonly name = "EncodingError";
  readonly suggestion: string;

  constructor(encoding: Encoding, line: number) {
    const isUtf8 = encoding === "UTF-8";
    const cause = isUtf8
      ? "in a code page such as Windows-1252, or binary"
      : "damaged or truncated";
    super(`line ${line} is not valid ${encoding}; it is probably ${cause}`);
    this.suggestion = isUtf8
      ? "save the file as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8 FILE"
      : "save the file again as UTF-8";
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
  #encoding: Encoding | null = null;
  #decode: Decode = () => "";
  /**
   * Bytes that have not been decoded yet. Until the encoding is detected, this field holds the
   * start of the file. Once the encoding is known, the field holds at most one incomplete code
   * unit.
   */
  #pending = emptyBytes;
  #line = 1;
  #isAtStart = true;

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
    if (this.#encoding === null) {
      this.#encoding = detectEncoding(bytes, isLast);
      if (this.#encoding === null) {
        this.#pending = Uint8Array.from(bytes);
        return;
      }
      this.#decode = createDecode(this.#encoding);
    }
    const encoding = this.#encoding;
    const unit = Number.parseInt(encoding.slice("UTF-".length), 10) / 8;
    const end = bytes.length - (bytes.length % unit);
    this.#pending = Uint8Array.from(bytes.subarray(end));
    for (let from = 0; from < end; ) {
      const found = bytes.indexOf(lineFeed, from);
      const to = found < 0 ? end : Math.min(end, found - (found % unit) + unit);
      yield this.#decodePiece(encoding, bytes.subarray(from, to), false);
      from = to;
    }
    if (!isLast) return;
    if (this.#pending.length > 0) throw new EncodingError(encoding, this.#line);
    this.#decodePiece(encoding, emptyBytes, true);
  }

  #decodePiece(encoding: Encoding, bytes: Uint8Array, isLast: boolean): string {
    let text: string;
    try {
      text = this.#decode(bytes, isLast);
    } catch {
      throw new EncodingError(encoding, this.#line);
    }
    if (text.endsWith("\n")) this.#line += 1;
    if (!this.#isAtStart || text === "") return text;
    this.#isAtStart = false;
    return text.replace(/^\ufeff/, "");
  }
}

/**
 * Detects the encoding from the first bytes, or returns null if more bytes are needed.
 *
 * All our file formats start with an ASCII character. The number and position of the zero bytes in
 * that character identify the encoding, even without a byte order mark.
 *
 * The function detects UTF-8 from just two bytes. It must not wait for more, because a process that
 * writes to a pipe may send one short line and then wait for a response.
 */
function detectEncoding(bytes: Uint8Array, isLast: boolean): Encoding | null {
  const [a, b, c, d] = bytes;
  if (b === undefined) return isLast ? "UTF-8" : null;
  if (a === 0xfe && b === 0xff) return "UTF-16BE";
  if (a === 0) return b === 0 ? "UTF-32BE" : "UTF-16BE";
  if (b !== 0 && !(a === 0xff && b === 0xfe)) return "UTF-8";
  if (d === undefined && !isLast) return null;
  return c === 0 && d === 0 ? "UTF-32LE" : "UTF-16LE";
}

/** Decodes bytes that consist of whole code units. Throws if they are invalid. */
type Decode = (bytes: Uint8Array, isLast: boolean) => string;

function createDecode(encoding: Encoding): Decode {
  if (encoding === "UTF-32LE" || encoding === "UTF-32BE")
    return (bytes) => decodeUtf32(bytes, encoding === "UTF-32LE");
  const decoder = new TextDecoder(encoding as "utf-8", { fatal: true, ignoreBOM: true });
  return (bytes, isLast) => decoder.decode(bytes, { stream: !isLast });
}

/** Decodes UTF-32, which `TextDecoder` does not support. */
function decodeUtf32(bytes: Uint8Array, isLittleEndian: boolean): string {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  let text = "";
  for (let at = 0; at < bytes.length; at += 4) {
    const code = view.getUint32(at, isLittleEndian);
    if (code >= 0xd800 && code <= 0xdfff) throw new RangeError("a surrogate is no character");
    text += String.fromCodePoint(code);
  }
  return text;
}
