/**
 * Splits the body of a JSON API request into messages as it arrives, and limits their size and
 * nesting depth.
 */
import { concat, decodeUtf8 } from "../../base/bytes.ts";
import { etcdError } from "./errors.ts";
import { DecodeError, depthMax, NestingError } from "./grpc/protobuf.ts";

/** Maximum size of one JSON message, enough for the largest request with its data in base64. */
const valueBytesMax = 3 << 20;
/**
 * Maximum JSON nesting depth. It is twice the message depth, because each repeated field adds an
 * array level.
 */
const jsonDepthMax = 2 * depthMax;

const quote = 0x22;
const backslash = 0x5c;

export class JsonValueReader {
  /** The size in bytes of the most recently returned value. */
  lastBytes = 0;
  #parts: Uint8Array[] = [];
  #bytes = 0;
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  /**
   * Consumes a chunk of the body, and yields every top-level object or array that ends in this
   * chunk.
   */
  *read(chunk: Uint8Array): Generator<unknown> {
    for (let from = 0; from < chunk.length;) {
      const end = this.#findEnd(chunk, from);
      const part = chunk.subarray(from, end ?? chunk.length);
      this.#parts.push(part);
      this.#bytes += part.length;
      if (this.#bytes > valueBytesMax) throw etcdError("requestTooLarge");
      if (end === null) return;
      yield parse(this.#take());
      from = end;
    }
  }

  /**
   * Signals the end of the input. If the input ended with a scalar such as a number, returns that
   * value in an array. Throws if the last value is incomplete.
   */
  finish(): readonly unknown[] {
    const rest = this.#take();
    return rest.trim() === "" ? [] : [parse(rest)];
  }

  #findEnd(chunk: Uint8Array, from: number): number | null {
    for (let at = from; at < chunk.length; at++) {
      const byte = chunk[at];
      if (this.#isEscaped) this.#isEscaped = false;
      else if (byte === quote) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#isEscaped = byte === backslash;
      else if (byte === 0x7b || byte === 0x5b) {
        if (++this.#depth > jsonDepthMax) throw new NestingError();
      } else if ((byte === 0x7d || byte === 0x5d) && --this.#depth <= 0) return at + 1;
    }
    return null;
  }

  #take(): string {
    const text = decodeUtf8(concat(this.#parts));
    this.lastBytes = this.#bytes;
    this.#parts = [];
    this.#bytes = 0;
    if (text === null) throw new DecodeError("the request is not in UTF-8");
    return text;
  }
}

/**
 * A `JSON.parse` reviver that keeps large integers as strings. A lease ID can have more digits than
 * a JavaScript number can represent, and 64-bit fields accept strings as well as numbers.
 */
const keepDigits = (
  _name: string,
  value: unknown,
  context?: { readonly source?: string },
): unknown =>
  typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source ?? "")
    ? context!.source
    : value;

function parse(text: string): unknown {
  try {
    return /\d{16}/.test(text) ? JSON.parse(text, keepDigits) : JSON.parse(text);
  } catch (error) {
    throw new DecodeError((error as SyntaxError).message);
  }
}
