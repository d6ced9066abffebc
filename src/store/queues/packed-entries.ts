/**
 * The parts of a packed group (group-table.ts) or queue (queue-set.ts). A packed entry is a binary
 * string in a sorted set, so the garbage collector never has to visit it.
 *
 * ```
 * NAME 0 0   a name, in which a zero byte is written as 0 1
 * COUNT      an integer that is not negative, with 7 bits in each byte
 * ```
 */
import { emptyBytes, fromBinaryString, toBinaryString } from "../../base/bytes.ts";

/**
 * The maximum number of groups that are objects, and likewise of queues. That many objects take
 * about 0.5 MiB.
 */
export const unpackedMax = 1250;

/** Ends a name. It sorts before any continuation of the name, so the entries are in name order. */
const nameEnd = "\0\0";
const escapedZero = "\0\x01";

export const packName = (name: string): string =>
  (name.includes("\0") ? name.replaceAll("\0", escapedZero) : name) + nameEnd;

export function packCounts(counts: readonly number[]): string {
  const bytes: number[] = [];
  for (let rest of counts) {
    for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push(128 + (rest % 128));
    bytes.push(rest);
  }
  return String.fromCharCode(...bytes);
}

/**
 * Reads the parts of an entry in order. A scan moves one cursor over all entries, because the
 * garbage of a large scan would otherwise trigger several collections in a single turn.
 */
export class EntryCursor {
  #bytes = emptyBytes;
  at = 0;

  moveTo(bytes: Uint8Array, at: number): this {
    this.#bytes = bytes;
    this.at = at;
    return this;
  }

  skipName(): void {
    const bytes = this.#bytes;
    let at = this.at;
    while (bytes[at]! > 0 || bytes[at + 1]! > 0) at += 1;
    this.at = at + nameEnd.length;
  }

  name(): string {
    const from = this.at;
    this.skipName();
    const name = toBinaryString(this.#bytes, from, this.at - nameEnd.length);
    return name.includes("\0") ? name.replaceAll(escapedZero, "\0") : name;
  }

  count(): number {
    let count = 0;
    for (let unit = 1; ; unit *= 128) {
      const byte = this.#bytes[this.at++]!;
      count += unit * (byte & 127);
      if ((byte & 128) === 0) return count;
    }
  }
}

/** A cursor for unpacking one entry, which can also read its text fields. */
export class EntryReader extends EntryCursor {
  readonly #entry: string;

  constructor(entry: string, at: number) {
    super();
    this.#entry = entry;
    this.moveTo(fromBinaryString(entry), at);
  }

  text(length: number): string {
    this.at += length;
    return this.#entry.slice(this.at - length, this.at);
  }
}
