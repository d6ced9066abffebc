/**
 * Tests with pairs of values that differ in exactly one field. Independent random values differ in
 * many fields, so they would not reveal that the code ignores one of them.
 */
import { expect, test } from "bun:test";
import { compareKeys } from "../../../src/backup/difference.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { KeyVersion } from "../../../src/operations/command.ts";
import { keyVersion, operationSchema, replySchema } from "../../../src/operations/encoding.ts";
import { packValue, unpackValue } from "../../../src/protocol/messagepack.ts";
import type { AnySchema, Schema } from "../../../src/protocol/schema.ts";
import { generateField } from "../../support/fuzz/fields.ts";
import { schemasByKind } from "../../support/fuzz/targets/messages.ts";

/**
 * Generates a random field and round-trips it through MessagePack, which removes negative zeros.
 */
function generate(random: Random, schema: AnySchema): unknown {
  const field = generateField(random, schema);
  return field === undefined ? undefined : unpackValue(packValue(field));
}

/**
 * Yields copies of `field` in which one member, at any depth, has a new random value. Each copy is
 * paired with the path of that member.
 */
function* variations(
  random: Random,
  schema: AnySchema,
  field: unknown,
  path = "",
): Generator<[path: string, field: unknown]> {
  const { form } = schema;
  yield [path, generate(random, schema)];
  if (!Array.isArray(field)) return;
  if ("inner" in form) return yield* variations(random, form.inner(), field, path);
  const members: (readonly [string, AnySchema] | null)[] = [];
  if (form.kind === "array") members.push(...field.map(() => ["[]", form.element] as const));
  if (form.kind === "variants") {
    const variant = form.variants.find(({ code }) => code === undefined || code === field[0])!;
    members.push(...(variant.code === undefined ? [] : [null]), ...variant.members);
  }
  for (const [at, member] of members.entries()) {
    if (member === null || at > field.length) continue;
    for (const [where, other] of variations(random, member[1], field[at], `${path}.${member[0]}`))
      yield [where, field.toSpliced(at, 1, ...(other === undefined ? [] : [other]))];
  }
}

/** Yields pairs of values that differ in one field. Skips values that the schema rejects. */
function* pairsOf<Value>(schema: Schema<Value>, count: number) {
  const random = seededRandom(1);
  for (let left = count; left > 0; left--) {
    const field = generate(random, schema);
    const one = schema.fromField(field);
    if (one === undefined) continue;
    for (const [path, otherField] of variations(random, schema, field)) {
      const other = schema.fromField(otherField);
      if (other !== undefined && !Bun.deepEquals(field, otherField)) yield { path, one, other };
    }
  }
}

const schemas = {
  ...schemasByKind,
  key: keyVersion,
  operation: operationSchema,
  reply: replySchema,
};

test.each(Object.keys(schemas))("the %s encoding preserves every field", (name) => {
  const schema = schemas[name];
  let count = 0;
  for (const { path, one, other } of pairsOf(schema, 150)) {
    count += 1;
    expect(Bun.deepEquals(one, other), `the values are equal in spite of ${path}`).toBe(false);
    expect(Bun.deepEquals(schema.decode(schema.encode(other)), other), `${path} is lost`).toBe(
      true,
    );
  }
  expect(count).toBeGreaterThan(20);
});

test("a restore treats a key as changed if its value or lease differs, and ignores its other metadata", async () => {
  const found: Record<string, Set<string>> = {};
  for (const { path, one, other } of pairsOf<KeyVersion>(keyVersion, 300)) {
    if (path === "" || one.value === null || other.value === null) continue;
    const groups = await Array.fromAsync(compareKeys([[one]], [{ items: [other] }]));
    const kinds = groups.flat().map(({ kind }) => kind);
    found[path] = (found[path] ?? new Set()).add(kinds.sort().join(" "));
  }
  const [changed, unchanged] = [new Set(["changed"]), new Set(["unchanged"])];
  expect(found).toEqual({
    ".key": new Set(["added deleted"]),
    ".value": changed,
    ".lease": changed,
    ".revision": unchanged,
    ".created": unchanged,
    ".version": unchanged,
    ".leaseTag": unchanged,
    // Only the lease is compared, and both keys have the same lease here.
    ".expiresAt": unchanged,
    ".changedAt": unchanged,
  });
});
