/**
 * Protocol Buffers support. Messages are declared as values, and their TypeScript types and JSON
 * mapping are derived from the declarations. `protobufjs` compiles each message's binary codec on
 * first use. A specialized encoder would improve performance by at most 3%.
 *
 * ```
 *     const point = message({ x: field(1, int64), label: field(2, text) });
 *     type Point = MessageOf<typeof point>;    // { x: number; label: string }
 * ```
 *
 * Unlike in generated code, unknown fields are dropped, and 64-bit integers are plain numbers, so
 * values beyond 2^53 are rounded. lease-ids.ts has an exact type for IDs.
 *
 * See https://protobuf.dev/programming-guides/encoding and
 * https://protobuf.dev/programming-guides/json.
 */
import protobuf from "protobufjs/light.js";
import { emptyBytes, fromBinaryString, toBinaryString } from "../../../base/bytes.ts";

export class DecodeError extends Error {}

/**
 * Maximum nesting depth of messages. A valid request can nest 128 transactions, and each
 * transaction adds two levels of messages.
 */
export const depthMax = 300;

export class NestingError extends DecodeError {
  constructor() {
    super(`messages are nested more than ${depthMax} deep`);
  }
}

/**
 * Describes how to convert values of one field type. "Wire" refers to the representation that
 * `protobufjs` accepts and returns.
 */
export type FieldType<Value> = {
  /** The type's name in a .proto file. */
  readonly protoType: string;
  /** The default value, used when the field is absent. */
  readonly missing: Value;
  isMissing(value: Value): boolean;
  fromWire(wire: unknown): Value;
  /** Converts a value for `protobufjs`. Null if no conversion is needed. */
  toWire: ((value: never) => unknown) | null;
  toJson(value: Value): unknown;
  /** Converts a JSON value. Throws a DecodeError if it is invalid. */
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
  /** Encodes a message, reserving `prefixBytes` bytes in front of it for the caller to fill in. */
  encode(value: Value, prefixBytes?: number): Uint8Array;
  /**
   * Converts a message to JSON, using the field names of the .proto file. Fields with their default
   * value are omitted.
   */
  messageToJson(value: Value): unknown;
  messageFromJson(json: unknown): Value;
  /** Creates a message with the given fields, and default values for all others. */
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

/** Declares a field whose type is resolved lazily, so that messages can be recursive. */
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

/** The registry of all messages, in which `protobufjs` looks up field types by name. */
const schema = new protobuf.Root();
/**
 * The functions that build the `protobufjs` types, one function per message. Messages can be
 * recursive, so a type is not built when its message is declared. The types are added to `schema`
 * on first use instead.
 */
const declarations: (() => protobuf.Type)[] = [];

/**
 * A reader that copies `bytes` fields instead of returning views. It does so for two reasons: a
 * value may outlive the connection's buffer, and creating a view of a small array is slow.
 */
class Reader extends protobuf.Reader {
  override discardUnknown = false;

  override raw(start: number, end: number): Uint8Array {
    return this.buf.slice(start, end);
  }
}

/** The shared writer releases its buffer if it has grown beyond this size. */
const keptBytesMax = 1 << 20;

class Writer extends protobuf.Writer {
  /** Resets the writer, even if an error left it in the middle of a message. */
  clear(): void {
    if (this.buf.length > keptBytesMax) this.buf = new Uint8Array(Writer.initialBufferSize);
    while (this.pos > 0) this.reset();
  }

  /**
   * Writes a `bytes` field. It also accepts a binary string, so that the keys of a large response
   * do not have to be converted first.
   */
  override bytes(value: Uint8Array | string): protobuf.Writer {
    if (typeof value !== "string") return super.bytes(value);
    return /[\x80-\xff]/.test(value) ? super.bytes(fromBinaryString(value)) : super.string(value);
  }
}

const writer = new Writer();

// Field types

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

/**
 * Validates base64, with optional padding. The length is checked because `Buffer.from` would
 * silently drop a lone trailing character.
 */
const isBase64 = (json: string): boolean =>
  /^[\w+/-]*={0,2}$/.test(json) &&
  (json.endsWith("=") ? json.length % 4 === 0 : json.length % 4 !== 1);

const fromBase64 = (json: unknown): Uint8Array => {
  if (typeof json !== "string" || !isBase64(json))
    throw new DecodeError(`${JSON.stringify(json)} is not in base64`);
  return new Uint8Array(Buffer.from(json, "base64"));
};
const toBase64 = (bytes: Uint8Array): string => bytes.toBase64();

export const bytes: FieldType<Uint8Array> = {
  protoType: "bytes",
  missing: emptyBytes,
  isMissing: (value) => value.length === 0,
  fromWire: (wire) => wire as Uint8Array,
  toWire: null,
  toJson: toBase64,
  fromJson: fromBase64,
};

/** A `bytes` field that is represented as a binary string (base/bytes.ts). */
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

/** Declares an enum whose names are numbered from 0. An unknown number decodes to null. */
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
    // As in etcd, an unknown name is treated as the default value.
    return names.find((one) => one === json) ?? names[0]!;
  },
});

/**
 * Declares a message type. An absent field of this type is represented as null. `names` specifies
 * whether the .proto file spells the field names in snake case or exactly as in `fields`.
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
  /**
   * Returns the message with all default values. It is built lazily, because messages can be
   * recursive.
   */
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
      // Reject a known field that has the wrong wire type. `protobufjs` would silently treat it as
      // an unknown field.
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
