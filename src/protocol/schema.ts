/**
 * Schemas for message bodies. A schema declares a message's fields with their types and limits. It
 * encodes and decodes the message, and rejects bytes that do not conform.
 *
 *    struct({ a, b })                       an array of the fields, in this order
 *    union({ x: [0, { a }], y: [1, {}] })   an array of the variant's code and its fields
 *    oneOf({ x: 0, y: 1 })                  the code alone
 *    optional(a)                            a trailing field of a struct or union. If undefined,
 *                                           it is omitted, or nil if a later field is present.
 *
 * Codes are part of both the protocol and the file formats, so a code must never be changed or
 * reused.
 */
import { parseAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { fromBinaryString, toBinaryString, wideCharacter } from "../base/bytes.ts";
import {
  type FeatureLevel,
  idLimits,
  isNodeId,
  type LogIndex,
  type NodeId,
  type Revision,
  type Term,
} from "../base/ids.ts";
import { packValue, unpackValue } from "./messagepack.ts";

/**
 * Describes a schema's structure, without its `where` conditions. Tests use it to generate messages
 * for every schema.
 */
export type Form =
  | { readonly kind: "integer"; readonly min: number; readonly max: number }
  | { readonly kind: "choice"; readonly fields: readonly unknown[] }
  | { readonly kind: "text" | "custom" }
  | { readonly kind: "bytes"; readonly bytesMax: number }
  | { readonly kind: "nullable" | "optional" | "recursive"; readonly inner: () => AnySchema }
  | { readonly kind: "array"; readonly element: AnySchema; readonly lengthMax: number }
  /** A union or a struct. A struct is described as a single variant without a code. */
  | {
      readonly kind: "variants";
      readonly variants: readonly { code?: number; members: Members }[];
    };

export type AnySchema = Pick<Schema<unknown>, "form" | "fromField">;

export class Schema<Value> {
  /**
   * `toField` converts a value to its MessagePack form: a number, boolean, string, bytes, null, or
   * an array of these.
   */
  constructor(
    readonly toField: (value: Value) => unknown,
    /**
     * Converts a decoded field back to a value, or returns `undefined` if it is invalid. Never
     * throws.
     */
    readonly fromField: (field: unknown) => Value | undefined,
    readonly form: Form = { kind: "custom" },
  ) {}

  encode(value: Value): Uint8Array {
    return packValue(this.toField(value));
  }

  /**
   * Decodes a value, or returns null if the bytes are malformed. Never throws. The result does not
   * share memory with `bytes`.
   */
  decode(bytes: Uint8Array): Value | null {
    const value = this.fromField(unpackValue(bytes));
    return value === undefined ? null : value;
  }

  /** Returns a schema that also rejects decoded values for which `isValid` returns false. */
  where(isValid: (value: Value) => boolean): Schema<Value> {
    return new Schema<Value>(
      this.toField,
      (field) => {
        const value = this.fromField(field);
        return value !== undefined && isValid(value) ? value : undefined;
      },
      this.form,
    );
  }

  /**
   * Returns a schema that encodes another type in this schema's wire format. The `from` callback
   * can reject a decoded value by returning `undefined`.
   */
  convert<Other>(
    to: (other: Other) => Value,
    from: (value: Value) => Other | undefined,
  ): Schema<Other> {
    return new Schema<Other>(
      (other) => this.toField(to(other)),
      (field) => {
        const value = this.fromField(field);
        return value === undefined ? undefined : from(value);
      },
      this.form,
    );
  }
}

export type ValueOf<Declaration> = Declaration extends Schema<infer Value> ? Value : never;

type Shape<Value> = { readonly [Name in keyof Value]: Schema<Value[Name]> };
type Struct<Value> = {
  readonly [Name in keyof Value as undefined extends Value[Name] ? never : Name]: Value[Name];
} & {
  readonly [Name in keyof Value as undefined extends Value[Name] ? Name : never]?: Value[Name];
};
type Union<Cases> = {
  [Kind in keyof Cases]: { readonly kind: Kind } & Struct<Cases[Kind]>;
}[keyof Cases];

const unchanged = <Value>(value: Value): unknown => value;

export const integer = <Value extends number = number>(min: number, max: number): Schema<Value> =>
  new Schema<Value>(
    unchanged,
    (field) =>
      Number.isInteger(field) &&
      !Object.is(field, -0) &&
      min <= (field as number) &&
      (field as number) <= max
        ? (field as Value)
        : undefined,
    { kind: "integer", min, max },
  );

export const uint = integer(0, idLimits.uint48Max);
export const positive = integer(1, idLimits.uint48Max);
export const uint32 = integer(0, 2 ** 32 - 1);
export const index = integer<LogIndex>(0, idLimits.uint48Max);
export const revision = integer<Revision>(0, idLimits.uint48Max);
export const term = integer<Term>(0, idLimits.uint48Max);
export const level = integer<FeatureLevel>(1, idLimits.featureLevelMax);
export const node = new Schema<NodeId>(
  unchanged,
  (field) => (isNodeId(field) ? field : undefined),
  { kind: "integer", min: 1, max: idLimits.nodeIdMax },
);

export const boolean = new Schema<boolean>(
  unchanged,
  (field) => (typeof field === "boolean" ? field : undefined),
  { kind: "choice", fields: [false, true] },
);

export const text = new Schema<string>(
  unchanged,
  (field) => (typeof field === "string" ? field : undefined),
  { kind: "text" },
);

export const bytes = (bytesMax: number): Schema<Uint8Array> =>
  new Schema<Uint8Array>(
    unchanged,
    (field) => (field instanceof Uint8Array && field.length <= bytesMax ? field : undefined),
    { kind: "bytes", bytesMax },
  );

/**
 * A binary value that is represented in memory as a string with one character per byte (see
 * base/bytes.ts).
 */
export const byteString = (bytesMax: number): Schema<string> =>
  new Schema(
    (value) => {
      assert(!wideCharacter.test(value), "a byte string has one character per byte");
      return fromBinaryString(value);
    },
    (field) =>
      field instanceof Uint8Array && field.length <= bytesMax ? toBinaryString(field) : undefined,
    { kind: "bytes", bytesMax },
  );

export const nullable = <Value>(schema: Schema<Value>): Schema<Value | null> =>
  new Schema<Value | null>(
    (value) => (value === null ? null : schema.toField(value)),
    (field) => (field === null ? null : schema.fromField(field)),
    { kind: "nullable", inner: () => schema },
  );

/**
 * Declares a field that was added to an already released message. If the field's value is
 * undefined, the message keeps its old encoding. Earlier releases can then still decode the
 * message.
 */
export const optional = <Value>(schema: Schema<Value>): Schema<Value | undefined> =>
  new Schema<Value | undefined>(
    (value) => (value === undefined ? undefined : schema.toField(value)),
    schema.fromField,
    { kind: "optional", inner: () => schema },
  );

export function oneOf<Value extends string>(codes: Readonly<Record<Value, number>>): Schema<Value> {
  const values = byCode(
    Object.entries<number>(codes).map(([value, code]) => [code, value as Value]),
  );
  return new Schema<Value>(
    (value) => codes[value],
    (field) => (typeof field === "number" ? values[field] : undefined),
    { kind: "choice", fields: Object.values(codes) },
  );
}

function byCode<Item>(items: readonly (readonly [code: number, item: Item])[]): readonly Item[] {
  const table: Item[] = [];
  for (const [code, item] of items) {
    assert(table[code] === undefined, "every variant has a code of its own");
    table[code] = item;
  }
  return table;
}

export const array = <Element>(element: Schema<Element>, lengthMax: number) =>
  new Schema<readonly Element[]>(
    (values) => values.map(element.toField),
    (field) => {
      if (!Array.isArray(field) || field.length > lengthMax) return undefined;
      const values: Element[] = [];
      for (let at = 0; at < field.length; at++) {
        const value = element.fromField(field[at]);
        if (value === undefined) return undefined;
        values.push(value);
      }
      return values;
    },
    { kind: "array", element, lengthMax },
  );

/** Refers to a schema lazily, so that the schema can contain itself. */
export const recursive = <Value>(schema: () => Schema<Value>): Schema<Value> =>
  new Schema<Value>(
    (value) => schema().toField(value),
    (field) => schema().fromField(field),
    { kind: "recursive", inner: schema },
  );

export function struct<Value extends object>(shape: Shape<Value>): Schema<Struct<Value>> {
  const members = membersOf(shape);
  return new Schema<Struct<Value>>(
    (value) => pushFields(members, value, []),
    (field) => readFields(members, field, 0, {}) as Struct<Value> | undefined,
    { kind: "variants", variants: [{ members }] },
  );
}

export function union<Cases extends object>(
  cases: {
    readonly [Kind in keyof Cases]: readonly [code: number, fields: Shape<Cases[Kind]>];
  },
): Schema<Union<Cases>> {
  const variants = Object.entries<readonly [number, object]>(cases).map(
    ([kind, [code, shape]]) => ({
      kind,
      code,
      members: membersOf(shape),
    }),
  );
  const variantsByKind = new Map(variants.map((variant) => [variant.kind, variant]));
  const variantsByCode = byCode(variants.map((variant) => [variant.code, variant]));
  return new Schema<Union<Cases>>(
    (value) => {
      const { code, members } = variantsByKind.get(value.kind as string)!;
      return pushFields(members, value, [code]);
    },
    (field) => {
      const code = Array.isArray(field) ? field[0] : undefined;
      const variant = typeof code === "number" ? variantsByCode[code] : undefined;
      if (variant === undefined) return undefined;
      const { kind, members } = variant;
      return readFields(members, field, 1, { kind }) as Union<Cases> | undefined;
    },
    { kind: "variants", variants },
  );
}

type Members = readonly (readonly [name: string, schema: Schema<unknown>])[];

const membersOf = (shape: object): Members =>
  Object.entries<Schema<unknown>>(shape as Record<string, Schema<unknown>>);

function pushFields(members: Members, value: object, fields: unknown[]): unknown[] {
  let missing = 0;
  // This function and `readFields` use indexes instead of iterators, which are slow until the JIT
  // has optimized them.
  for (let at = 0; at < members.length; at++) {
    const { 0: name, 1: schema } = members[at]!;
    const field = schema.toField((value as Record<string, unknown>)[name]);
    if (field === undefined) missing += 1;
    else {
      for (; missing > 0; missing--) fields.push(null);
      fields.push(field);
    }
  }
  return fields;
}

function readFields(
  members: Members,
  fields: unknown,
  from: number,
  value: Record<string, unknown>,
): object | undefined {
  if (!Array.isArray(fields)) return undefined;
  const count = fields.length - from;
  const lacksOptional = members[count]?.[1].form.kind === "optional";
  if (count !== members.length && !lacksOptional) return undefined;
  for (let at = 0; at < count; at++) {
    const { 0: name, 1: schema } = members[at]!;
    if (fields[from + at] === null && schema.form.kind === "optional" && at < count - 1) continue;
    const member = schema.fromField(fields[from + at]);
    if (member === undefined) return undefined;
    value[name] = member;
  }
  return value;
}

/** A server's address as a `host:port` string. */
export const addressText = text.where(
  (address) => address.length <= 300 && parseAddress(address) !== null,
);
