/**
 * Converts ranks and stamps between their hexadecimal form in keys and a packed form with two
 * digits in each byte. The job index holds several of them for each job, and the packed form takes
 * less than half the memory. Both forms sort in the same order.
 */
import { toBinaryString } from "../../base/bytes.ts";

const dash = 0x2d;
const hexDigits = "0123456789abcdef";
const bytes = new Uint8Array(32);

/** Returns the value of a lowercase hexadecimal digit. */
const digitOf = (code: number): number => (code > 0x39 ? code - 0x57 : code - 0x30);

class PackedHex {
  readonly textLength: number;
  readonly length: number;
  readonly #pattern: string;

  /** In `pattern`, "f" stands for a digit. Each run of digits must have an even length. */
  constructor(pattern: string) {
    this.#pattern = pattern;
    this.textLength = pattern.length;
    this.length = pattern.replaceAll("-", "").length / 2;
  }

  /** Packs a text that has this format. */
  pack(text: string): string {
    for (let from = 0, to = 0; to < this.length; from += 2, to++) {
      if (text.charCodeAt(from) === dash) from += 1;
      bytes[to] = 16 * digitOf(text.charCodeAt(from)) + digitOf(text.charCodeAt(from + 1));
    }
    return toBinaryString(bytes, 0, this.length);
  }

  /** Unpacks the value that starts at the position `start` of `packed`. */
  unpack(packed: string, start = 0): string {
    for (let from = start, to = 0; to < this.textLength; from++) {
      if (this.#pattern.charCodeAt(to) === dash) bytes[to++] = dash;
      const byte = packed.charCodeAt(from);
      bytes[to++] = hexDigits.charCodeAt(byte >> 4);
      bytes[to++] = hexDigits.charCodeAt(byte & 15);
    }
    return toBinaryString(bytes, 0, this.textLength);
  }

  /**
   * Converts a lower bound, which can be any text. A packed value, with or without a suffix, is at
   * least the result if and only if its text is at least `bound`.
   */
  packBound(bound: string): string {
    const pattern = this.#pattern;
    const isValidAt = (at: number): boolean =>
      pattern[at] === "-" ? bound[at] === "-" : hexDigits.includes(bound[at] ?? "none");
    let at = 0;
    while (at < pattern.length && isValidAt(at)) at += 1;
    if (at === pattern.length) return this.pack(bound) + (bound.length > at ? afterBytes : "");
    const valid = bound.slice(0, at);
    const allowed = pattern[at] === "-" ? ["-"] : [...hexDigits];
    const below = allowed.findLast((character) => character < (bound[at] ?? ""));
    return below === undefined
      ? this.pack(valid + pattern.slice(at).replaceAll("f", "0"))
      : this.pack(valid + below + pattern.slice(at + 1)) + afterBytes;
  }
}

/** A character that sorts after every byte. */
export const afterBytes = "\u0100";

export const ranks = new PackedHex("ffffffff");
/** A stamp has the form `TIME-REVISION-POSITION`. */
export const stamps = new PackedHex("ffffffffffff-ffffffffffff-ffff");

/** Returns the time of the packed stamp that starts at the position `start`. */
export function timeOfPackedStamp(packed: string | Uint8Array, start: number): number {
  let time = 0;
  for (let at = start; at < start + 6; at++)
    time = 256 * time + (typeof packed === "string" ? packed.charCodeAt(at) : packed[at]!);
  return time;
}
