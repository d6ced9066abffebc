/**
 * Generates MessagePack message fields from their schemas (protocol/schema.ts), corrupts them, and
 * encodes them.
 */
import { concat, encodeUtf8, fromBinaryString } from "../../../src/base/bytes.ts";
import type { Random } from "../../../src/base/random.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import type { AnySchema } from "../../../src/protocol/schema.ts";
import { randomBytes } from "../../../src/simulator/distributions.ts";
import { anyOf, anySize, edgeNumber, mutateBytes, oneIn, pick, times } from "./mutate.ts";

/**
 * The strings that generated fields use. The pool is small so that the commands in a run affect
 * each other. Some of the strings are valid IDs or addresses.
 */
const texts = [
  ...["a", "a", "b", "root", "root", "", "é\u{1f600}", "__proto__", "(node 1)"],
  ...["0".repeat(32), "f".repeat(32), "127.0.0.1:7101", "[::1]:1", "http://a:1", "127.0.0.1"],
];
const byteStrings = [
  ...["a", "a", "a/", "a/1", "b", "b/", "c", "", "", "\0", "\xff", "\xff\xff"],
  ...["1", "-7", "9007199254740991", "s".repeat(32)],
];

const attemptsMax = 12;

/**
 * Generates a random field for the schema. The field is valid unless the schema's constraints are
 * too hard to satisfy in a few random attempts.
 */
export function generateField(random: Random, root: AnySchema): unknown {
  let budget = 400;
  const generate = (schema: AnySchema, depth: number): unknown => {
    for (let attempt = 1; ; attempt++) {
      const field = draw(schema, depth);
      if (field === undefined || schema.fromField(field) !== undefined) return field;
      if (attempt === attemptsMax || budget < -400) return field;
    }
  };
  const draw = ({ form }: AnySchema, depth: number): unknown => {
    budget -= 1;
    switch (form.kind) {
      case "custom":
        return anyField(random);
      case "choice":
        return pick(random, form.fields);
      case "integer": {
        const usual = oneIn(random, 4) ? pick(random, [1000, 60_000]) : anySize(random, 20) - 1;
        const edge = pick(random, [form.min, form.max, form.max - 1, edgeNumber(random), -1]);
        return Math.min(form.max, Math.max(form.min, oneIn(random, 8) ? edge : usual));
      }
      case "text":
        return oneIn(random, 100) ? "x".repeat(anySize(random, 1 << 17)) : pick(random, texts);
      case "bytes": {
        if (!oneIn(random, 100)) return fromBinaryString(pick(random, byteStrings));
        const length = oneIn(random, 20) ? 2 << 20 : anySize(random, 1 << 17);
        return new Uint8Array(Math.min(length, form.bytesMax)).fill(pick(random, [0, 0x61, 0xff]));
      }
      case "nullable":
        return oneIn(random, 3) ? null : generate(form.inner(), depth);
      case "optional":
        return oneIn(random, 3) ? generate(form.inner(), depth) : undefined;
      case "recursive":
        return generate(form.inner(), depth + 1);
      case "array": {
        const length = budget < 0 || depth > 3 ? 0 : Math.min(form.lengthMax, random.below(4));
        return times(length, () => generate(form.element, depth));
      }
      case "variants": {
        const { code, members } = pick(random, form.variants);
        const fields = members.map(([, member]) => generate(member, depth));
        // Missing fields at the end are dropped. Any other missing field is encoded as nil.
        const given = fields.slice(0, fields.findLastIndex((field) => field !== undefined) + 1);
        return [...(code === undefined ? [] : [code]), ...given.map((field) => field ?? null)];
      }
    }
  };
  return generate(root, 0);
}

export const anyField = (random: Random): unknown =>
  anyOf<unknown>(
    random,
    () => random.below(70),
    () => random.below(256),
    () => edgeNumber(random),
    () => pick(random, [-1, -0, 0.5, -(2 ** 31), 2 ** 53, Number.NaN, Number.POSITIVE_INFINITY]),
    () => pick(random, [null, true, false, []]),
    () => pick(random, texts),
    () => fromBinaryString(pick(random, byteStrings)),
    () => times(random.below(3), () => anyField(random)),
  );

const sizeOf = (field: unknown): number =>
  Array.isArray(field)
    ? field.reduce((sum: number, each) => sum + sizeOf(each), 1)
    : 1 + ((field as { length?: number } | null)?.length ?? 0);

/**
 * Returns a copy in which one field, at any depth, is replaced, removed, added, repeated or nested.
 */
export function mutateField(random: Random, field: unknown): unknown {
  if (!Array.isArray(field) || field.length === 0) return anyField(random);
  const at = random.below(field.length);
  const inner: unknown = field[at];
  if (Array.isArray(inner) && !oneIn(random, 4)) return field.with(at, mutateField(random, inner));
  const countMax = (part: unknown, max: number): number =>
    Math.max(1, Math.min(max, Math.floor(2 ** 17 / sizeOf(part))));
  return anyOf<unknown>(
    random,
    () => field.with(at, anyField(random)),
    () => field.with(at, typeof inner === "number" ? edgeNumber(random) : anyField(random)),
    () => field.toSpliced(at, 1),
    () => field.toSpliced(at, 0, anyField(random)),
    () => [...field, ...times(anySize(random, countMax(inner, 5000)), () => inner)],
    () => {
      let nested: unknown = field;
      for (let left = anySize(random, countMax(field, 400)); left > 0; left--)
        nested = field.with(at, oneIn(random, 50) ? [nested] : nested);
      return nested;
    },
  );
}

/**
 * Encodes a field in one of four ways, chosen at random: normally, with a mutated field, with
 * unusual MessagePack headers, or with corrupted bytes.
 */
export function encodeWithDamage(random: Random, field: unknown): Uint8Array {
  return anyOf(
    random,
    () => packValue(field),
    () => packValue(mutateField(random, field)),
    () => packUnusually(random, field),
    () => mutateBytes(random, packValue(field)),
  );
}

const bigEndian = (value: number, width: number): number[] =>
  times(width, (at) => (value / 256 ** (width - 1 - at)) & 0xff);

/**
 * Encodes a field as MessagePack with headers that are longer than necessary. Occasionally writes a
 * wrong length, or a type that no message uses.
 */
export function packUnusually(random: Random, field: unknown): Uint8Array {
  const header = (tokens: readonly number[], length: number): Uint8Array => {
    const at = length > 0xffff ? 1 : random.below(2);
    const stated = oneIn(random, 200) ? edgeNumber(random) : length;
    return Uint8Array.of(tokens[at]!, ...bigEndian(stated, 2 << at));
  };
  if (oneIn(random, 200))
    return concat([Uint8Array.of(0xc0 + random.below(32)), randomBytes(random.below(10), random)]);
  if (Array.isArray(field)) {
    const elements = field.map((each) => packUnusually(random, each));
    return concat([header([0xdc, 0xdd], field.length), ...elements]);
  }
  if (field instanceof Uint8Array) return concat([header([0xc5, 0xc6], field.length), field]);
  if (typeof field === "string") {
    const bytes = oneIn(random, 10) ? randomBytes(random.below(6), random) : encodeUtf8(field);
    return concat([header([0xda, 0xdb], bytes.length), bytes]);
  }
  if (typeof field !== "number" || oneIn(random, 2)) return packValue(field);
  if ((field | 0) === field && oneIn(random, 2))
    return Uint8Array.of(field < 0 || oneIn(random, 4) ? 0xd2 : 0xce, ...bigEndian(field >>> 0, 4));
  return Uint8Array.of(0xcb, ...new Uint8Array(Float64Array.of(field).buffer).reverse());
}
