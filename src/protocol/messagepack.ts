/**
 * Encodes and decodes message bodies as MessagePack. Most messages are declared with the schemas of
 * schema.ts. Frequent messages (puts, gets, lists, appends, heartbeats) have specialized encoders
 * that use `packer` and `unpacker` directly, which makes puts 1.5 times as fast.
 *
 * Only these types are accepted: nil, booleans, integers of up to 32 bits, float 64 (also used for
 * larger integers), strings, binary values and arrays. Strings and signed integers are rare, so
 * they are left to the `msgpackr` library, but only after their length has been checked. As a
 * result, decoding never throws, and its allocations are proportional to the message size.
 */
import { Packr, RESET_BUFFER_MODE } from "msgpackr/pack";
import { assert } from "../base/assert.ts";
import { asUint8Array, emptyBytes, toBinaryString } from "../base/bytes.ts";
import { isUint48, type LogIndex, type Revision, type Term } from "../base/ids.ts";

/**
 * Maximum nesting depth. It accommodates the deepest valid message, a transaction with maximally
 * nested transactions and comparisons.
 */
const depthMax = 300;

/** Maximum header size of each type, in bytes. For a number, this includes the value. */
export const headerBytesMax = { array: 5, number: 9, binary: 5 } as const;

const library = new Packr({ useRecords: false, moreTypes: false, copyBuffers: true });

/** Encodes numbers, booleans, strings, bytes, null, and arrays of these. */
export function packValue(value: unknown): Uint8Array {
  // The buffer may already hold part of another message body, so start writing after the existing
  // contents.
  const from = end;
  writeValue(value);
  const bytes = buffer.slice(from, end);
  end = from;
  return bytes;
}

/**
 * Decodes one value, or returns `undefined` if the bytes are malformed. Never throws. The result
 * does not share memory with `bytes`.
 */
export function unpackValue(bytes: Uint8Array): unknown {
  source = asUint8Array(bytes);
  offset = 0;
  const value = readValue(1);
  return offset === source.length ? value : undefined;
}

/** Scratch buffer for the body that is being written. */
let buffer = new Uint8Array(1 << 16);
let bufferView = new DataView(buffer.buffer);
let end = 0;

/** Header size of a binary value shorter than 256 bytes. */
const shortBinaryHeaderBytes = 2;

/** Writes a message body one value at a time. Call `begin` first and `toBytes` last. */
export const packer = {
  begin(): void {
    end = 0;
  },
  /**
   * Begins an array of `count` elements and writes `numbers` as its first elements. The caller
   * writes the rest.
   */
  array(count: number, numbers: readonly number[]): void {
    writeArrayHeader(count);
    // An indexed loop is faster than an iterator.
    for (let at = 0; at < numbers.length; at++) writeNumber(numbers[at]!);
  },
  number: writeNumber,
  nil: (): void => writeValue(null),
  binary: writeBinary,
  byteString(text: string): void {
    const { length } = text;
    writeBinaryHeader(length);
    let combined = 0;
    for (let at = 0; at < length; at++) {
      const byte = text.charCodeAt(at);
      combined |= byte;
      buffer[end++] = byte;
    }
    assert(combined <= 0xff, "a byte string has one character per byte");
  },
  /**
   * Begins a binary value that consists of everything written until `endBinary`. Returns the offset
   * to pass to `endBinary`.
   */
  beginBinary(): number {
    ensureCapacity(headerBytesMax.binary);
    const from = end;
    end += shortBinaryHeaderBytes;
    return from;
  },
  /**
   * Finishes a binary value by writing its header, now that the length is known. The value is moved
   * if the header needs more space than was reserved.
   */
  endBinary(from: number): void {
    const valueAt = from + shortBinaryHeaderBytes;
    const length = end - valueAt;
    ensureCapacity(headerBytesMax.binary);
    if (length >= 0x100) buffer.copyWithin(from + (length < 0x10000 ? 3 : 5), valueAt, end);
    end = from;
    writeBinaryHeader(length);
    end += length;
  },
  value: writeValue,
  offset: (): number => end,
  /** Starts writing a message body that consists of an array whose length is not known yet. */
  beginBatch(): void {
    end = headerBytesMax.array;
  },
  /**
   * Finishes a batch and returns it as an encoded MessagePack array. `elements` is the number of
   * elements to include, and `to` is the offset at which those elements end. `last` is an optional,
   * already encoded element to append. Anything written after `to` becomes the start of the next
   * batch.
   */
  endBatch(elements: number, to: number, last: Uint8Array | null = null): Uint8Array {
    const restEnd = end;
    const lastBytes = last?.length ?? 0;
    ensureCapacity(lastBytes);
    const count = last === null ? elements : elements + 1;
    const headerBytes = count < 16 ? 1 : count < 0x10000 ? 3 : 5;
    end = headerBytesMax.array - headerBytes;
    writeArrayHeader(count);
    const batch = buffer.slice(end - headerBytes, to + lastBytes);
    if (last !== null) batch.set(last, batch.length - lastBytes);
    if (to < restEnd) buffer.copyWithin(end, to, restEnd);
    end += restEnd - to;
    return batch;
  },
  toBytes: (): Uint8Array => buffer.slice(0, end),
  /**
   * Like `toBytes`, for a body that ends with a binary value of `length` bytes. The caller writes
   * that value directly into the result.
   */
  toBytesWithBinary(length: number): Uint8Array {
    writeBinaryHeader(length);
    const bytes = new Uint8Array(end + length);
    for (let at = 0; at < end; at++) bytes[at] = buffer[at]!;
    return bytes;
  },
} as const;

function writeValue(value: unknown): void {
  if (typeof value === "number" && value >= 0) return writeNumber(value);
  if (value instanceof Uint8Array) return writeBinary(value);
  if (Array.isArray(value)) {
    writeArrayHeader(value.length);
    for (let at = 0; at < value.length; at++) writeValue(value[at]);
  } else if (value === null || typeof value === "boolean") {
    ensureCapacity(1);
    buffer[end++] = value === null ? nilToken : value ? 0xc3 : 0xc2;
  } else writeBytes(library.pack(value, RESET_BUFFER_MODE));
}

function writeBinary(bytes: Uint8Array): void {
  writeBinaryHeader(bytes.length);
  buffer.set(bytes, end);
  end += bytes.length;
}

function writeBytes(bytes: Uint8Array): void {
  ensureCapacity(bytes.length);
  buffer.set(bytes, end);
  end += bytes.length;
}

function ensureCapacity(bytes: number): void {
  if (end + bytes > buffer.length) grow(bytes);
}

function grow(bytes: number): void {
  const larger = new Uint8Array(2 * (end + bytes));
  larger.set(buffer.subarray(0, end));
  buffer = larger;
  bufferView = new DataView(larger.buffer);
}

function writeArrayHeader(count: number): void {
  ensureCapacity(headerBytesMax.array);
  if (count < 16) buffer[end++] = 0x90 | count;
  else writeUint16Or32(0xdc, count);
}

function writeNumber(value: number): void {
  // Most fields of most messages are numbers, so this saves the call of `ensureCapacity`.
  if (end + headerBytesMax.number > buffer.length) grow(headerBytesMax.number);
  if (value >>> 0 !== value) writeFloat(value);
  else if (value < 0x80) buffer[end++] = value;
  else if (value < 0x100) writeUint8(0xcc, value);
  else writeUint16Or32(0xcd, value);
}

/** Writes the header of a binary value, and ensures that there is capacity for the value too. */
function writeBinaryHeader(length: number): void {
  ensureCapacity(headerBytesMax.binary + length);
  if (length < 0x100) writeUint8(0xc4, length);
  else writeUint16Or32(0xc5, length);
}

function writeUint8(token: number, value: number): void {
  buffer[end] = token;
  buffer[end + 1] = value;
  end += 2;
}

/**
 * Writes `token` followed by the value as a big-endian u16. If the value does not fit in 16 bits,
 * writes `token + 1` followed by a big-endian u32 instead.
 */
function writeUint16Or32(token: number, value: number): void {
  if (value < 0x10000) {
    buffer[end] = token;
    buffer[end + 1] = value >>> 8;
    buffer[end + 2] = value;
    end += 3;
    return;
  }
  buffer[end] = token + 1;
  buffer[end + 1] = value >>> 24;
  buffer[end + 2] = value >>> 16;
  buffer[end + 3] = value >>> 8;
  buffer[end + 4] = value;
  end += 5;
}

function writeFloat(value: number): void {
  buffer[end] = 0xcb;
  bufferView.setFloat64(end + 1, value);
  end += 9;
}

/** The body that is being read. `offset` is the current position in it. */
let source = emptyBytes;
let offset = 0;
const float = new DataView(new ArrayBuffer(8));

/**
 * Reads a message body one value at a time. Each typed method returns null if the next value has a
 * different type.
 */
export const unpacker = {
  /** Starts reading a body, which must be an array. Returns the number of elements. */
  begin(bytes: Uint8Array, from = 0): number | null {
    source = asUint8Array(bytes);
    offset = from;
    return readArrayLength();
  },
  arrayLength: readArrayLength,
  uint48: readInteger,
  /** Like `uint48`, but typed as a term or log index. */
  termOrIndex: readInteger as () => (Term & LogIndex) | null,
  revision: readInteger as () => Revision | null,
  boolean(): boolean | null {
    const token = source[offset++];
    return token === 0xc2 || token === 0xc3 ? token === 0xc3 : null;
  },
  /** Reads a binary value and returns a copy of its bytes. */
  binary(): Uint8Array | null {
    const from = skipBinary();
    return from === null ? null : source.slice(from, offset);
  },
  byteString(): string | null {
    const from = skipBinary();
    return from === null ? null : toBinaryString(source, from, offset);
  },
  /**
   * Skips a binary value and returns the position of its first byte. The value ends at `offset()`.
   */
  skipBinary,
  /** Reads any value. Returns `undefined` if it is malformed. */
  value: (): unknown => readValue(1),
  /** Returns the position of the next value. */
  offset: (): number => offset,
  /** Moves to a position that `offset` returned earlier. */
  seek(to: number): void {
    offset = to;
  },
  /** Returns the whole body as a plain Uint8Array. */
  bytes: (): Uint8Array => source,
  isAtEnd: (): boolean => offset === source.length,
} as const;

function readArrayLength(): number | null {
  const token = source[offset++];
  if (token === undefined) return null;
  if (token >= 0x90 && token < 0xa0) return token & 0x0f;
  if (token === 0xdc) return readUint(2);
  return token === 0xdd ? readUint(4) : null;
}

const nilToken = 0xc0;

function readInteger(): number | null {
  const token = source[offset++] ?? nilToken;
  if (token < 0x80) return token;
  if (token >= 0xcc && token <= 0xce) return readUint(token === 0xcc ? 1 : token === 0xcd ? 2 : 4);
  return token === 0xcb ? readLargeInteger() : null;
}

/**
 * Reads an integer that is encoded as float 64, the format for all integers of 2^32 or more. Such
 * integers are common, because every put contains a session ID of that size. A fast path therefore
 * decodes the bits directly, instead of reading a float and checking that it is an integer.
 */
function readLargeInteger(): number | null {
  const high = readWord(offset);
  const low = readWord(offset + 4);
  offset += 8;
  const exponent = (high >>> 20) - 1023;
  if (exponent >= 32 && exponent < 48) {
    const fractionBits = 52 - exponent;
    if (low << (32 - fractionBits) !== 0) return null;
    return ((high & 0xfffff) | 0x100000) * (1 << (32 - fractionBits)) + (low >>> fractionBits);
  }
  float.setInt32(0, high);
  float.setInt32(4, low);
  const value = float.getFloat64(0);
  return isUint48(value) && !Object.is(value, -0) ? value : null;
}

/** Reads a big-endian signed 32-bit integer. Bytes past the end count as 0. */
function readWord(at: number): number {
  const bytes = source;
  return (bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!;
}

function skipBinary(): number | null {
  const token = source[offset++];
  if (token === undefined || token < 0xc4 || token > 0xc6) return null;
  const length = readUint(token === 0xc4 ? 1 : token === 0xc5 ? 2 : 4);
  const from = offset;
  offset += length;
  return offset <= source.length ? from : null;
}

/**
 * Reads a big-endian unsigned integer. Bytes past the end count as 0, so the caller must check
 * `offset` afterwards.
 */
function readUint(width: 1 | 2 | 4): number {
  let value = 0;
  for (let byte = 0; byte < width; byte++) value = value * 256 + (source[offset++] ?? 0);
  return value;
}

/**
 * Reads any value. Returns `undefined` if it is truncated, nested too deeply or of an unsupported
 * type.
 */
function readValue(depth: number): unknown {
  const from = offset;
  const token = source[offset++];
  if (token === undefined || token < 0x80) return token;
  if (token < 0x90) return undefined;
  if (token < 0xa0) return readElements(token & 0x0f, depth);
  if (token < 0xc0) return readWithLibrary(from, token & 0x1f);
  switch (token) {
    case nilToken:
      return null;
    case 0xc2:
    case 0xc3:
      return token === 0xc3;
    case 0xc4:
    case 0xc5:
    case 0xc6:
      offset = from;
      return unpacker.binary() ?? undefined;
    case 0xcc:
    case 0xcd:
    case 0xce: {
      offset = from;
      const value = readInteger();
      return offset <= source.length ? value : undefined;
    }
    case 0xcb: // float 64
      float.setInt32(0, readWord(offset));
      float.setInt32(4, readWord(offset + 4));
      offset += 8;
      return offset <= source.length ? float.getFloat64(0) : undefined;
    case 0xd0: // signed integers
    case 0xd1:
    case 0xd2:
      return readWithLibrary(from, 1 << (token - 0xd0));
    case 0xd9: // strings
    case 0xda:
    case 0xdb:
      return readWithLibrary(from, readUint((1 << (token - 0xd9)) as 1 | 2 | 4));
    case 0xdc:
    case 0xdd:
      return readElements(readUint(token === 0xdc ? 2 : 4), depth);
    default:
      return token >= 0xe0 ? token - 0x100 : undefined;
  }
}

/**
 * Reads `count` array elements. A bogus `count` is harmless, because reading fails at the end of
 * the input.
 */
function readElements(count: number, depth: number): unknown[] | undefined {
  // `offset` is past the end of the input if the bytes that encode `count` were cut off.
  if (depth > depthMax || offset > source.length) return undefined;
  const elements: unknown[] = [];
  while (elements.length < count) {
    const element = readValue(depth + 1);
    if (element === undefined) return undefined;
    elements.push(element);
  }
  return elements;
}

/**
 * Uses `msgpackr` to decode the value that begins at `from` and has `length` bytes after its
 * header.
 */
function readWithLibrary(from: number, length: number): unknown {
  offset += length;
  return offset <= source.length ? library.unpack(source.subarray(from, offset)) : undefined;
}
