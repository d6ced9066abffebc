/**
 * HPACK, the header compression of HTTP/2 (RFC 7541). The encoder writes plain literals and does
 * not compress.
 */
import { toBinaryString } from "../../../base/bytes.ts";

export class HpackError extends Error {}

export type Header = readonly [name: string, value: string];

/** The static table from RFC 7541, appendix A. */
const staticTable: readonly Header[] = (
  ":authority|:method=GET|:method=POST|:path=/|:path=/index.html|:scheme=http|:scheme=https|:status=200|:status=204|" +
  ":status=206|:status=304|:status=400|:status=404|:status=500|accept-charset|accept-encoding=gzip, deflate|" +
  "accept-language|accept-ranges|accept|access-control-allow-origin|age|allow|authorization|cache-control|" +
  "content-disposition|content-encoding|content-language|content-length|content-location|content-range|content-type|" +
  "cookie|date|etag|expect|expires|from|host|if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|" +
  "last-modified|link|location|max-forwards|proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|" +
  "server|set-cookie|strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate"
)
  .split("|")
  .map((entry) => {
    const [name = "", value = ""] = entry.split("=");
    return [name, value];
  });

/**
 * Maximum size of the dynamic table. This is HTTP/2's default value for SETTINGS_HEADER_TABLE_SIZE.
 */
const tableBytesMax = 4096;
/** The overhead counted for each table entry, in addition to its name and value. */
const entryBytes = 32;

/**
 * Decodes the header blocks of one connection. The blocks must be decoded in the order in which
 * they arrive.
 */
export class HeaderDecoder {
  /** The dynamic table, newest entry first. */
  readonly #table: Header[] = [];
  #tableBytes = 0;
  #tableBytesMax = tableBytesMax;
  #block: Uint8Array = new Uint8Array(0);
  #at = 0;

  /** Decodes one header block. Throws an HpackError if it is malformed. */
  decode(block: Uint8Array): readonly Header[] {
    this.#block = block;
    this.#at = 0;
    const headers: Header[] = [];
    while (this.#at < block.length) {
      const first = block[this.#at]!;
      if (first >= 0x80) headers.push(this.#entryAt(this.#readInteger(7)));
      else if (first >= 0x40) headers.push(this.#add(this.#readLiteral(6)));
      else if (first < 0x20) headers.push(this.#readLiteral(4));
      else if (headers.length === 0) this.#resize(this.#readInteger(5));
      else throw new HpackError("the size of the header table changes after a header");
    }
    return headers;
  }

  #entryAt(index: number): Header {
    const entry = staticTable[index - 1] ?? this.#table[index - 1 - staticTable.length];
    if (entry === undefined) throw new HpackError(`the header table has no entry ${index}`);
    return entry;
  }

  /**
   * Reads a literal header field. The name is given either as a table index, or as 0 followed by a
   * string.
   */
  #readLiteral(prefixBits: number): Header {
    const index = this.#readInteger(prefixBits);
    const name = index === 0 ? this.#readText() : this.#entryAt(index)[0];
    return [name, this.#readText()];
  }

  #add(entry: Header): Header {
    this.#table.unshift(entry);
    this.#tableBytes += sizeOf(entry);
    this.#evict();
    return entry;
  }

  #resize(bytesMax: number): void {
    if (bytesMax > tableBytesMax) throw new HpackError("the header table is too large");
    this.#tableBytesMax = bytesMax;
    this.#evict();
  }

  #evict(): void {
    while (this.#tableBytes > this.#tableBytesMax) this.#tableBytes -= sizeOf(this.#table.pop()!);
  }

  /** Reads a prefixed integer (RFC 7541, section 5.1). */
  #readInteger(prefixBits: number): number {
    const prefixMax = (1 << prefixBits) - 1;
    let value = this.#readByte() & prefixMax;
    if (value < prefixMax) return value;
    for (let factor = 1; factor <= 2 ** 21; factor *= 0x80) {
      const byte = this.#readByte();
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
    throw new HpackError("an integer is too long");
  }

  #readText(): string {
    const isCompressed = this.#block[this.#at]! >= 0x80;
    const length = this.#readInteger(7);
    const from = this.#at;
    this.#at += length;
    if (this.#at > this.#block.length) throw new HpackError("the headers are truncated");
    return isCompressed
      ? decodeHuffman(this.#block.subarray(from, this.#at))
      : toBinaryString(this.#block, from, this.#at);
  }

  #readByte(): number {
    const byte = this.#block[this.#at];
    if (byte === undefined) throw new HpackError("the headers are truncated");
    this.#at += 1;
    return byte;
  }
}

/**
 * Returns the size of a decoded header, as counted toward the table size and the request's header
 * limit.
 */
export const sizeOf = (header: Header): number => header[0].length + header[1].length + entryBytes;

/**
 * The length of each byte's Huffman code (RFC 7541, appendix B), written as a letter: `a` is 5
 * bits, `b` is 6, and so on. Codes of the same length are assigned consecutively in byte order, so
 * the lengths are enough to rebuild the codes.
 */
const codeLengths =
  "isxxxxxxxtzxxzxxxxxxxxzxxxxxxxxxbffhibdgffdgdbbbaaabbbbbbbcdkbhf" +
  "ibccccccccccccccccccccccdcdioijbkabababbbaccbbbabcbaabccccckgjix" +
  "prpprrrsrssssststtrstssssqrsrsstrqprrssqsrrtqrssqqrqsrssprrrsrrs" +
  "vvporsruvvvwwvtuoqvwwvwtqqvvxwwwptpqrqqsrruuttvsvwvvwwwwwxwwwwwv";

/** Maps each Huffman code to its character. The key is `2 ** length + code`. */
const huffmanCodes: ReadonlyMap<number, string> = (() => {
  const codes = new Map<number, string>();
  let code = 0;
  for (let length = 5; length <= 30; length++) {
    code *= 2;
    for (let byte = 0; byte < codeLengths.length; byte++) {
      if (codeLengths.charCodeAt(byte) - 97 + 5 !== length) continue;
      codes.set(2 ** length + code, String.fromCharCode(byte));
      code += 1;
    }
  }
  return codes;
})();

function decodeHuffman(bytes: Uint8Array): string {
  let text = "";
  /**
   * The bits read so far for the current Huffman code. An extra leading 1 bit distinguishes codes
   * of different lengths.
   */
  let prefixed = 1;
  for (const byte of bytes) {
    for (let bit = 7; bit >= 0; bit--) {
      prefixed = prefixed * 2 + ((byte >> bit) & 1);
      const decoded = huffmanCodes.get(prefixed);
      if (decoded === undefined) continue;
      text += decoded;
      prefixed = 1;
    }
    if (prefixed >= 2 ** 31) throw new HpackError("a text has an invalid code");
  }
  // Any leftover bits are padding, which must be all ones and shorter than a byte.
  if (prefixed >= 0x100 || (prefixed & (prefixed + 1)) !== 0)
    throw new HpackError("a text has invalid padding");
  return text;
}

/** Encodes headers without compression, in Latin-1. */
export function encodeHeaders(headers: Readonly<Record<string, string>>): Uint8Array {
  const bytes: number[] = [];
  const write = (text: string): void => {
    if (text.length >= 0x7f) {
      bytes.push(0x7f);
      let rest = text.length - 0x7f;
      for (; rest >= 0x80; rest = rest >> 7) bytes.push((rest & 0x7f) | 0x80);
      bytes.push(rest);
    } else bytes.push(text.length);
    for (let at = 0; at < text.length; at++) bytes.push(text.charCodeAt(at));
  };
  for (const [name, value] of Object.entries(headers)) {
    bytes.push(0);
    write(name);
    write(value);
  }
  return Uint8Array.from(bytes);
}
