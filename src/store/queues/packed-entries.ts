/**
 * The parts of a packed group (group-table.ts) or queue (queue-set.ts). A packed entry is a binary
 * string in a sorted set, so the garbage collector never has to visit it.
 *
 * ```
 * NAME 0 0   a name, in which a zero byte is written as 0 1
 * COUNT      an integer that is not negative, with 7 bits in each byte
 * ```
 */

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

/** Reads the parts of an entry in order, starting at the position `at` of `text`. */
export class EntryReader {
  readonly #text: string;
  at: number;

  constructor(text: string, at: number) {
    this.#text = text;
    this.at = at;
  }

  skipName(): void {
    const text = this.#text;
    let at = this.at;
    while (text.charCodeAt(at) > 0 || text.charCodeAt(at + 1) > 0) at += 1;
    this.at = at + nameEnd.length;
  }

  name(): string {
    const from = this.at;
    this.skipName();
    const name = this.#text.slice(from, this.at - nameEnd.length);
    return name.includes("\0") ? name.replaceAll(escapedZero, "\0") : name;
  }

  count(): number {
    let count = 0;
    for (let unit = 1; ; unit *= 128) {
      const byte = this.#text.charCodeAt(this.at++);
      count += unit * (byte & 127);
      if ((byte & 128) === 0) return count;
    }
  }

  text(length: number): string {
    this.at += length;
    return this.#text.slice(this.at - length, this.at);
  }
}
