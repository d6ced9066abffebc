/**
 * Protocol Buffers: messages are declared as values, from which their types and the JSON mapping follow. `protobufjs` compiles the
 * binary encoding of a message at its first use.
 *
 *     const point = message({ x: field(1, int64), label: field(2, text) });
 *     type Point = MessageOf<typeof point>;    // { x: number; label: string }
 *
 * Differences to generated code: 64-bit integers are numbers, so those beyond 2^53 are rounded (except for lease-ids.ts), and unknown fields are dropped.
 * https://protobuf.dev/programming-guides/encoding, https://protobuf.dev/programming-guides/json
 */
import protobuf from "protobufjs/light.js";
import { emptyBytes, fromBinaryString, toBinaryString } from "../../../base/bytes.ts";

export class DecodeError extends Error {}

/** Messages in messages. A transaction of 128 nested ones is valid, and each takes two levels. */
export const depthMax = 300;

export class NestingError extends DecodeError {
  constructor() {
    super(`messages are nested more than ${depthMax} deep`);
  }
}

/** "Wire" is the form in which `protobufjs` takes and returns a value. */
export type FieldType<Value> = {
  /** The type in a .proto file. */
  readonly protoType: string;
  /** The value of a field that is not sent. */
  readonly missing: Value;
  isMissing(value: Value): boolean;
  fromWire(wire: unknown): Value;
  /** Null if `protobufjs` takes the value as it is. */
  toWire: ((value: never) => unknown) | null;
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

protobuf.Reader.recursionLimit = protobuf.util.recursionLimit = depthMax;

/** All messages. `protobufjs` finds the type of a field by its name in here. */
const schema = new protobuf.Root();
/** One for each message. They are added to `schema` at the first use, because a message can contain itself. */
const declarations: (() => protobuf.Type)[] = [];

/** Returns copies of bytes: a value may live longer than the buffer of the connection, and a view of a small array is slow to create. */
class Reader extends protobuf.Reader {
  override discardUnknown = false;

  override raw(start: number, end: number): Uint8Array {
    return this.buf.slice(start, end);
  }
}

/** A larger buffer is not kept. */
const keptBytesMax = 1 << 20;

class Writer extends protobuf.Writer {
  /** Also after an error in the middle of a message. */
  clear(): void {
    if (this.buf.length > keptBytesMax) this.buf = new Uint8Array(Writer.initialBufferSize);
    while (this.pos > 0) this.reset();
  }

  /** Also takes a binary string, so that the keys of a large response need not be converted first. */
  override bytes(value: Uint8Array | string): protobuf.Writer {
    if (typeof value !== "string") return super.bytes(value);
    return /[\x80-\xff]/.test(value) ? super.bytes(fromBinaryString(value)) : super.string(value);
  }
}

const writer = new Writer();

// Types of fields

export const int64: FieldType<number> = {
  protoType: "int64",
  missing: 0,
  isMissing: (value) => value === 0,
  fromWire: (wire) => protobuf.util.LongBits.from(wire as protobuf.Long).toNumber(),
  toWire: null,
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
  protoType: "bool",
  missing: false,
  isMissing: (value) => !value,
  fromWire: (wire) => wire as boolean,
  toWire: null,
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
  protoType: "bytes",
  missing: emptyBytes,
  isMissing: (value) => value.length === 0,
  fromWire: (wire) => wire as Uint8Array,
  toWire: null,
  toJson: toBase64,
  fromJson: fromBase64,
};

/** Bytes as a binary string (base/bytes.ts). */
export const binaryString: FieldType<string> = {
  protoType: "bytes",
  missing: "",
  isMissing: (value) => value === "",
  fromWire: (wire) => toBinaryString(wire as Uint8Array),
  toWire: null,
  toJson: (value) => toBase64(fromBinaryString(value)),
  fromJson: (json) => toBinaryString(fromBase64(json)),
};

export const text: FieldType<string> = {
  ...binaryString,
  protoType: "string",
  fromWire: (wire) => wire as string,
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
  protoType: "int32",
  missing: names[0]!,
  isMissing: (value) => value === names[0],
  fromWire: (wire) => names[wire as number] ?? null,
  toWire: (value: Name) => names.indexOf(value),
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
  const jsonNames = new Map(
    entries.flatMap(([name]) => [
      [name, name],
      [protoName(name), name],
      [name.replace(/_(.)/g, (_, first: string) => first.toUpperCase()), name],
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

  const protoType = `Message${declarations.length}`;
  let compiled: Compiled | undefined;
  const compile = (): Compiled => {
    compiled ??= compileMessage(protoType, entries, empty());
    return compiled;
  };
  declarations.push(() => declareMessage(protoType, entries));

  const codec: Message<Value> = {
    protoType,
    missing: null,
    isMissing: (value) => value === null,
    fromWire: (wire) => compile().fromWire(wire as Value),
    toWire: (value: Value) => compile().toWire(value),
    toJson: (value) => codec.messageToJson(value!),
    fromJson: (json) => codec.messageFromJson(json),
    decode: (encoded) => {
      const { type, fromWire } = compile();
      try {
        return fromWire(type.decode(new Reader(encoded)) as unknown as Value);
      } catch (error) {
        const { message: reason } = error as Error;
        throw reason === "max depth exceeded" ? new NestingError() : new DecodeError(reason);
      }
    },
    encode: (value, prefixBytes = 0) => {
      const { type, toWire } = compile();
      writer.clear();
      for (let at = 0; at < prefixBytes; at++) writer.uint32(0);
      type.encode(toWire(value), writer);
      return writer.buf.slice(0, writer.pos);
    },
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

type Entries = readonly (readonly [string, Field])[];
type Values = Record<string, unknown>;

function declareMessage(name: string, entries: Entries): protobuf.Type {
  const fields = entries.map(([fieldName, { number, type, isRepeated }]) => [
    fieldName,
    { id: number, type: type.protoType, rule: isRepeated ? "repeated" : undefined },
  ]);
  return protobuf.Type.fromJSON(name, { edition: "proto3", fields: Object.fromEntries(fields) });
}

type Compiled = {
  readonly type: protobuf.Type;
  fromWire(wire: Values): Values;
  toWire(value: Values): Values;
};

function compileMessage(name: string, entries: Entries, empty: Values): Compiled {
  for (const declare of declarations.slice(schema.nestedArray.length)) schema.add(declare());
  const type = schema.lookupType(name);
  const fields = Object.fromEntries(entries);
  const converted = entries.filter(([, declared]) => declared.type.toWire !== null);
  return {
    type,
    fromWire(wire) {
      // `protobufjs` takes a field that was sent with another type for an unknown one.
      for (const unknown of (wire["$unknowns"] ?? []) as Uint8Array[]) {
        if (new protobuf.Reader(unknown).uint32() >>> 3 in type.fieldsById)
          throw new DecodeError("a field has another type");
      }
      const value = { ...empty };
      for (const fieldName of Object.keys(wire)) {
        const declared = fields[fieldName]!;
        value[fieldName] = convert(declared, wire[fieldName], declared.type.fromWire);
      }
      return value;
    },
    toWire(value) {
      let wire = value;
      for (const [fieldName, declared] of converted) {
        const own = value[fieldName];
        const other = own === null ? null : convert(declared, own, declared.type.toWire!);
        if (other === own) continue;
        if (wire === value) wire = { ...value };
        wire[fieldName] = other;
      }
      return wire;
    },
  };
}

const convert = ({ isRepeated }: Field, value: unknown, one: (value: never) => unknown): unknown =>
  isRepeated ? (value as never[]).map(one) : one(value as never);

const toSnakeCase = (name: string): string =>
  name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
