/**
 * Protocol Buffers: messages are declared as values, from which their types, the binary encoding and the JSON mapping follow.
 *
 *     const point = message({ x: field(1, int64), label: field(2, text) });
 *     type Point = MessageOf<typeof point>;    // { x: number; label: string }
 *
 * Differences to generated code: 64-bit integers are numbers, so those beyond 2^53 are rounded, and unknown fields are dropped.
 * The writer fills its buffer from the end, so the length of a message is known before its prefix is written.
 * https://protobuf.dev/programming-guides/encoding, https://protobuf.dev/programming-guides/json
 */
import {
  decodeUtf8,
  emptyBytes,
  encodeUtf8,
  fromBinaryString,
  toBinaryString,
} from "../../base/bytes.ts";

export class DecodeError extends Error {}

/** How a value is written after its tag: as a varint, or as a length and bytes. */
type WireType = 0 | 2;

type FieldType<Value> = {
  readonly wireType: WireType;
  /** The value of a field that is not sent. */
  readonly missing: Value;
  isMissing(value: Value): boolean;
  read(reader: Reader): Value;
  write(writer: Writer, value: Value): void;
  toJson(value: Value): unknown;
  /** Throws a DecodeError. */
  fromJson(json: unknown): Value;
};

type Field<Value = unknown> = {
  readonly number: number;
  readonly type: FieldType<Value>;
  readonly isRepeated: boolean;
};

type Fields = Readonly<Record<string, Field>>;
type ValueOf<F> = F extends Field<infer Value> ? Value : never;

export type Message<Value> = FieldType<Value | null> & {
  decode(bytes: Uint8Array): Value;
  /** The message begins after `prefixBytes` bytes, which the caller must overwrite. */
  encode(value: Value, prefixBytes?: number): Uint8Array;
  /** Field names are those of the .proto file. Missing fields are left out. */
  messageToJson(value: Value): unknown;
  messageFromJson(json: unknown): Value;
  /** Returns the message with these fields. */
  create(fields: Partial<Value>): Value;
};

export type MessageOf<M> = M extends Message<infer Value> ? Value : never;

export const field = <Value>(number: number, type: FieldType<Value>): Field<Value> => ({
  number,
  type,
  isRepeated: false,
});

export const repeated = <Value>(
  number: number,
  type: FieldType<Value>,
): Field<readonly NonNullable<Value>[]> =>
  ({ number, type, isRepeated: true }) as unknown as Field<readonly NonNullable<Value>[]>;

/** A field whose type is declared later. */
export const recursiveField = <Value>(
  number: number,
  declare: () => FieldType<Value>,
): Field<Value> => ({
  number,
  isRepeated: false,
  get type() {
    return declare();
  },
});

// Binary encoding

class Reader {
  at = 0;
  constructor(
    readonly bytes: Uint8Array,
    readonly end: number,
  ) {}

  byte(): number {
    if (this.at >= this.end) throw new DecodeError("the message is truncated");
    return this.bytes[this.at++]!;
  }

  /** Reads a signed 64-bit integer. */
  varint(): number {
    let value = 0;
    let factor = 1;
    for (let count = 0; count < 7; count++) {
      const byte = this.byte();
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
      factor *= 0x80;
    }
    let high = 0n;
    for (let count = 0; count < 3; count++) {
      const byte = this.byte();
      high |= BigInt(byte & 0x7f) << BigInt(7 * count);
      if (byte < 0x80) return Number(BigInt.asIntN(64, BigInt(value) | (high << 49n)));
    }
    throw new DecodeError("an integer is too long");
  }

  /** Returns the position after a value whose length comes first. */
  skipLength(): number {
    const end = this.varint() + this.at;
    if (end < this.at || end > this.end) throw new DecodeError("the message is truncated");
    return end;
  }

  skip(wireType: number): void {
    if (wireType === 0) this.varint();
    else if (wireType === 1) this.at += 8;
    else if (wireType === 2) this.at = this.skipLength();
    else if (wireType === 5) this.at += 4;
    else throw new DecodeError("a field has an unknown type");
    if (this.at > this.end) throw new DecodeError("the message is truncated");
  }
}

const initialBytes = 1 << 14;
/** A larger buffer is not kept. */
const keptBytesMax = 1 << 20;

class Writer {
  #bytes = new Uint8Array(initialBytes);
  /** Position of the first byte that was written. */
  #at = this.#bytes.length;

  get length(): number {
    return this.#bytes.length - this.#at;
  }

  /** Writes before what was written last. */
  bytes(bytes: Uint8Array): void {
    this.#reserve(bytes.length);
    this.#at -= bytes.length;
    this.#bytes.set(bytes, this.#at);
  }

  binaryString(text: string): void {
    this.#reserve(text.length);
    this.#at -= text.length;
    for (let index = 0; index < text.length; index++) {
      this.#bytes[this.#at + index] = text.charCodeAt(index);
    }
  }

  varint(value: number): void {
    this.#reserve(10);
    if (value >= 0 && value < 0x80) {
      this.#bytes[--this.#at] = value;
      return;
    }
    if (value >= 0 && value <= Number.MAX_SAFE_INTEGER) {
      const last = --this.#at;
      for (let limit = 0x80; value >= limit; limit *= 0x80) this.#at -= 1;
      let rest = value;
      for (let at = this.#at; at < last; at++) {
        this.#bytes[at] = rest | 0x80;
        rest = Math.floor(rest / 0x80);
      }
      this.#bytes[last] = rest;
      return;
    }
    const encoded: number[] = [];
    const unsigned = BigInt.asUintN(64, BigInt(value));
    for (let rest = unsigned; rest > 0n; rest >>= 7n) encoded.push(Number(rest & 0x7fn));
    for (let index = encoded.length - 1; index >= 0; index--) {
      const isLast = index === encoded.length - 1;
      this.#bytes[--this.#at] = encoded[index]! | (isLast ? 0 : 0x80);
    }
  }

  /** Returns what `write` writes, after `prefixBytes` bytes with any content. */
  record(write: () => void, prefixBytes: number): Uint8Array {
    if (this.#bytes.length > keptBytesMax) this.#bytes = new Uint8Array(initialBytes);
    this.#at = this.#bytes.length;
    write();
    this.#reserve(prefixBytes);
    return this.#bytes.slice(this.#at - prefixBytes);
  }

  #reserve(length: number): void {
    if (length <= this.#at) return;
    const larger = new Uint8Array(2 * (this.#bytes.length + length));
    const at = larger.length - this.length;
    larger.set(this.#bytes.subarray(this.#at), at);
    this.#bytes = larger;
    this.#at = at;
  }
}

const writer = new Writer();

// Types of fields

export const int64: FieldType<number> = {
  wireType: 0,
  missing: 0,
  isMissing: (value) => value === 0,
  read: (reader) => reader.varint(),
  write: (target, value) => target.varint(value),
  toJson: String,
  fromJson: (json) => {
    const value = typeof json === "string" && json !== "" ? Number(json) : json;
    if (typeof value !== "number" || !Number.isInteger(value))
      throw new DecodeError(`${JSON.stringify(json)} is no integer`);
    return value;
  },
};
export const uint64 = int64;
export const uint32: FieldType<number> = { ...int64, toJson: (value) => value };

export const bool: FieldType<boolean> = {
  wireType: 0,
  missing: false,
  isMissing: (value) => !value,
  read: (reader) => reader.varint() !== 0,
  write: (target, value) => target.varint(Number(value)),
  toJson: (value) => value,
  fromJson: (json) => {
    if (typeof json !== "boolean") throw new DecodeError(`${JSON.stringify(json)} is no boolean`);
    return json;
  },
};

/** Padding is optional. `Buffer.from` would drop a single character at the end. */
const isBase64 = (json: string): boolean =>
  /^[\w+/-]*={0,2}$/.test(json) &&
  (json.endsWith("=") ? json.length % 4 === 0 : json.length % 4 !== 1);

const fromBase64 = (json: unknown): Uint8Array => {
  if (typeof json !== "string" || !isBase64(json))
    throw new DecodeError(`${JSON.stringify(json)} is not in base64`);
  return new Uint8Array(Buffer.from(json, "base64"));
};
const toBase64 = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64");

export const bytes: FieldType<Uint8Array> = {
  wireType: 2,
  missing: emptyBytes,
  isMissing: (value) => value.length === 0,
  read: (reader) => {
    const end = reader.skipLength();
    const value = reader.bytes.slice(reader.at, end);
    reader.at = end;
    return value;
  },
  write: (target, value) => {
    target.bytes(value);
    target.varint(value.length);
  },
  toJson: toBase64,
  fromJson: fromBase64,
};

/** Bytes as a binary string (base/bytes.ts). */
export const binaryString: FieldType<string> = {
  wireType: 2,
  missing: "",
  isMissing: (value) => value === "",
  read: (reader) => {
    const end = reader.skipLength();
    const value = toBinaryString(reader.bytes, reader.at, end);
    reader.at = end;
    return value;
  },
  write: (target, value) => {
    target.binaryString(value);
    target.varint(value.length);
  },
  toJson: (value) => toBase64(fromBinaryString(value)),
  fromJson: (json) => toBinaryString(fromBase64(json)),
};

export const text: FieldType<string> = {
  ...binaryString,
  read: (reader) => {
    const value = decodeUtf8(bytes.read(reader));
    if (value === null) throw new DecodeError("a text is not in UTF-8");
    return value;
  },
  write: (target, value) => bytes.write(target, encodeUtf8(value)),
  toJson: (value) => value,
  fromJson: (json) => {
    if (typeof json !== "string") throw new DecodeError(`${JSON.stringify(json)} is no text`);
    return json;
  },
};

/** The names are those of the numbers from 0. Another number is read as null. */
export const enumeration = <Name extends string>(
  ...names: readonly Name[]
): FieldType<Name | null> => ({
  wireType: 0,
  missing: names[0]!,
  isMissing: (value) => value === names[0],
  read: (reader) => names[reader.varint()] ?? null,
  write: (target, value) => target.varint(names.indexOf(value!)),
  toJson: (value) => value,
  fromJson: (json) => {
    if (typeof json === "number") return names[json] ?? null;
    // As in etcd, an unknown name is ignored.
    return names.find((one) => one === json) ?? names[0]!;
  },
});

/**
 * As a field, a message is null if it is missing. In the .proto file, the names of its fields are in snake case, or as they are
 * declared here.
 */
export function message<F extends Fields>(
  fields: F,
  names: "snake_case" | "asDeclared" = "snake_case",
): Message<{ readonly [Name in keyof F]: ValueOf<F[Name]> }> {
  type Value = Record<string, unknown>;
  const protoName = names === "snake_case" ? toSnakeCase : (name: string) => name;
  const entries = Object.entries<Field>(fields);
  const byNumber: (readonly [string, Field] | undefined)[] = [];
  for (const entry of entries) byNumber[entry[1].number] = entry;
  const jsonNames = new Map(
    entries.flatMap(([name]) => [
      [name, name],
      [protoName(name), name],
    ]),
  );
  let emptyMessage: Value | undefined;
  /** Not before the first use, because a message can contain itself. */
  const empty = (): Value => {
    emptyMessage ??= Object.fromEntries(
      entries.map(([name, { type, isRepeated }]) => [name, isRepeated ? [] : type.missing]),
    );
    return emptyMessage;
  };

  const readFields = (reader: Reader): Value => {
    const value = { ...empty() };
    while (reader.at < reader.end) {
      const tag = reader.varint();
      const entry = byNumber[Math.floor(tag / 8)];
      if (entry === undefined) {
        reader.skip(tag % 8);
        continue;
      }
      const [name, declared] = entry;
      if (!declared.isRepeated && declared.type.wireType === tag % 8)
        value[name] = declared.type.read(reader);
      else {
        if (value[name] === empty()[name]) value[name] = [];
        readRepeated(reader, declared, { wireType: tag % 8, values: value[name] as unknown[] });
      }
    }
    return value;
  };

  const writeFields = (target: Writer, value: Value): void => {
    for (let index = entries.length - 1; index >= 0; index--) {
      const { 0: name, 1: declared } = entries[index]!;
      const fieldValue = value[name];
      if (declared.isRepeated) {
        const values = fieldValue as readonly unknown[];
        for (let at = values.length - 1; at >= 0; at--) writeField(target, declared, values[at]);
      } else if (!declared.type.isMissing(fieldValue)) writeField(target, declared, fieldValue);
    }
  };

  const codec: Message<Value> = {
    wireType: 2,
    missing: null,
    isMissing: (value) => value === null,
    read: (reader) => {
      const end = reader.skipLength();
      const inner = new Reader(reader.bytes, end);
      inner.at = reader.at;
      reader.at = end;
      return readFields(inner);
    },
    write: (target, value) => {
      const before = target.length;
      writeFields(target, value!);
      target.varint(target.length - before);
    },
    toJson: (value) => codec.messageToJson(value!),
    fromJson: (json) => codec.messageFromJson(json),
    decode: (encoded) => readFields(new Reader(encoded, encoded.length)),
    encode: (value, prefixBytes = 0) =>
      writer.record(() => writeFields(writer, value), prefixBytes),
    create: (some) => ({ ...empty(), ...some }),
    messageToJson: (value) => {
      const json: Record<string, unknown> = {};
      for (const [name, { type, isRepeated }] of entries) {
        const fieldValue = value[name];
        if (isRepeated) {
          const values = fieldValue as readonly unknown[];
          if (values.length > 0) json[protoName(name)] = values.map(type.toJson);
        } else if (!type.isMissing(fieldValue)) json[protoName(name)] = type.toJson(fieldValue);
      }
      return json;
    },
    messageFromJson: (json) => {
      if (typeof json !== "object" || json === null || Array.isArray(json))
        throw new DecodeError("a message is a JSON object");
      const value = { ...empty() };
      for (const [jsonName, fieldJson] of Object.entries(json)) {
        const name = jsonNames.get(jsonName);
        if (name === undefined || fieldJson === null) continue;
        const { type, isRepeated } = fields[name]!;
        if (!isRepeated) value[name] = type.fromJson(fieldJson);
        else if (Array.isArray(fieldJson)) value[name] = fieldJson.map(type.fromJson);
        else throw new DecodeError(`${jsonName} is a list`);
      }
      return value;
    },
  };
  return codec as never;
}

function writeField(target: Writer, { number, type }: Field, value: unknown): void {
  type.write(target, value);
  target.varint(number * 8 + type.wireType);
}

/** Adds to `values`. Numbers can be packed into one value: https://protobuf.dev/programming-guides/encoding/#packed */
function readRepeated(
  reader: Reader,
  { type, isRepeated }: Field,
  { wireType, values }: { readonly wireType: number; readonly values: unknown[] },
): void {
  if (!isRepeated) throw new DecodeError("a field has another type");
  if (wireType === type.wireType) {
    values.push(type.read(reader));
    return;
  }
  if (wireType !== 2) throw new DecodeError("a field has another type");
  const end = reader.skipLength();
  while (reader.at < end) values.push(type.read(reader));
}

const toSnakeCase = (name: string): string =>
  name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
