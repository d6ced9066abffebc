/**
 * Tests which values the library can store, and that it rejects values that JSON would not
 * preserve.
 */
import { expect, test } from "bun:test";
import { Readable } from "node:stream";
import { runInNewContext } from "node:vm";
import {
  encodeKey,
  encodeValue,
  entryOf,
  isLongerThan,
  type Value,
} from "../../../src/library/entry.ts";

const stored = (value: unknown): string =>
  new TextDecoder().decode(encodeValue(value as Value, { call: "put", name: "value" }));

class Point {
  x = 1;
  move = () => undefined;
}
class Private {
  #x = 1;
  get x() {
    return this.#x;
  }
}
class Registry extends Map {
  title = "t";
}
const shared = { a: 1 };
const circle: Record<string, unknown> = { a: 1 };
circle["next"] = { back: circle };

test.each<[string, unknown, string]>([
  ["a number", 5, "5"],
  ["null", null, "null"],
  ["empty containers", [{}, [], Object.create(null)], "[{},[],{}]"],
  ["a Date", { at: new Date(0) }, '{"at":"1970-01-01T00:00:00.000Z"}'],
  ["a URL", new URL("https://boat.example/"), '"https://boat.example/"'],
  ["a Map with toJSON", Object.assign(new Map(), { toJSON: () => [1] }), "[1]"],
  ["undefined fields", { a: undefined, b: [undefined] }, '{"b":[null]}'],
  ["an instance with fields", new Point(), '{"x":1}'],
  ["an instance with a `pipe` method", Object.assign(new Point(), { pipe() {} }), '{"x":1}'],
  ["an instance with an `on` method", Object.assign(new Point(), { on() {} }), '{"x":1}'],
  ["a function with toJSON", Object.assign(() => 1, { toJSON: () => null }), "null"],
  ["boxed values", [Object(1), Object("a"), Object(true)], '[1,"a",true]'],
  ["the same object twice", [shared, { shared }], '[{"a":1},{"shared":{"a":1}}]'],
  [
    "a Buffer with a toJSON of its own",
    [Object.assign(Buffer.of(1), { toJSON: () => "AQ==" })],
    '["AQ=="]',
  ],
  [
    "objects from another realm",
    runInNewContext("({ a: [{}], b: new Date(0) })"),
    '{"a":[{}],"b":"1970-01-01T00:00:00.000Z"}',
  ],
  ["an ArrayBuffer from another realm", runInNewContext("Uint8Array.of(104, 105).buffer"), "hi"],
])("a value can be stored: %s", (_, value, text) => expect(stored(value)).toBe(text));

const lossy: readonly (readonly [string, unknown])[] = [
  ["a Map", new Map([[1, 2]])],
  ["a Map", new Registry()],
  ["a Map", runInNewContext("new Map()")],
  ["a Set", new Set([1])],
  ["a WeakMap", new WeakMap()],
  ["a Promise", Promise.resolve(1)],
  ["a Blob", new Blob(["x"])],
  ["an Error", Object.assign(new TypeError("x"), { code: 1 })],
  ["a WeakSet", new WeakSet()],
  ["a File", { [Symbol.toStringTag]: "File" }],
  [
    "a Promise",
    Object.create(Object.create(Promise.prototype, { [Symbol.toStringTag]: { value: "Query" } })),
  ],
  ["an instance of Tagged", { [Symbol.toStringTag]: "Tagged" }],
  ["an instance of Object", new (class {})()],
  ["a RegExp", /x/],
  ["a stream", new ReadableStream()],
  ["a stream", Readable.from([])],
  ["an instance of Response", new Response("x")],
  ["an instance of Private", new Private()],
  ["an instance of Array Iterator", [1].values()],
  ["an invalid Date", new Date(Number.NaN)],
  ["NaN", Number.NaN],
  ["-Infinity", Number.NEGATIVE_INFINITY],
  ["a BigInt", 1n],
  ["a symbol", Symbol("s")],
  ["a function", () => 1],
];

/** Returns a pattern for the error message, which must end with advice. */
const refusal = (path: string, what: string) =>
  new RegExp(
    `^put: \`${path}\` is ${what}( without public fields)?, which JSON cannot represent: \\w+ `,
  );

test.each(lossy)(
  "%s is rejected, even when nested, and the error gives its path",
  (what, value) => {
    expect(() => stored(value)).toThrow(refusal("value", what));
    expect(() => stored({ a: { b: null }, list: [1, { "x y": value }] })).toThrow(
      `put: \`value.list[1]["x y"]\` is ${what}`,
    );
  },
);

test("nested binary data, circular references, a throwing toJSON and malformed strings are rejected", () => {
  expect(() => stored({ photo: Uint8Array.of(1) })).toThrow(
    refusal("value.photo", "binary data .Uint8Array."),
  );
  for (const type of [ArrayBuffer, SharedArrayBuffer])
    expect(() => stored({ photo: new type(1) })).toThrow(
      refusal("value.photo", `an? ${type.name}`),
    );
  expect(() => stored(undefined)).toThrow(refusal("value", "undefined"));
  expect(() => stored(circle)).toThrow(refusal("value.next.back", "a circular reference"));
  expect(() => stored(undefined)).toThrow(expect.objectContaining({ code: "value-not-json" }));
  expect(() => stored({ toJSON: () => expect.unreachable("no") })).toThrow("cannot be converted");
  expect(() => stored("😀".slice(1))).toThrow("lone surrogates");
});

test("paths in error messages use JavaScript syntax", () => {
  const value = { deep: [[[[[]]]]], 12: { a1: { "1a": new Set() } } };
  expect(() => stored(value)).toThrow('`value[12].a1["1a"]` is');
  expect(() => stored([value.deep, new Set()])).toThrow("`value[1]` is");
});

test("an error thrown by toJSON becomes the `cause`", () => {
  const toJSON = () => JSON.parse("{");
  expect(() => stored({ toJSON })).toThrow(
    expect.objectContaining({
      code: "value-not-json",
      applied: "no",
      cause: expect.any(SyntaxError),
    }),
  );
});

test("a value of exactly the maximum size is accepted", () => {
  for (const value of ["a".repeat(1_572_864), new SharedArrayBuffer(1_572_864)])
    expect(stored(value).length).toBe(1_572_864);
});

test("a key's length is measured in UTF-8 bytes, and a key must be a well-formed string", () => {
  expect(["abc", "€", "abcd", "€a", null].map((text) => isLongerThan(text, 3))).toEqual([
    false,
    false,
    true,
    true,
    false,
  ]);
  for (const key of [1, "\ud800"])
    expect(() => encodeKey(key)).toThrow("a key must be a string without lone surrogates");
});

test("json() preserves a byte order mark that is not at the start", () => {
  expect(entryOf({ key: "k", value: Buffer.from('"\ufeff"') }).json()).toBe("\ufeff");
});
