/** Which values the library stores, and that it refuses those that JSON would lose. */
import { expect, test } from "bun:test";
import { Readable } from "node:stream";
import { runInNewContext } from "node:vm";
import { encodeValue, type Value } from "../../../src/library/entry.ts";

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
  ["boxed values", [Object(1), Object("a"), Object(true)], '[1,"a",true]'],
  ["one object twice", [shared, { shared }], '[{"a":1},{"shared":{"a":1}}]'],
  ["a nested Buffer", [Buffer.of(1)], '[{"type":"Buffer","data":[1]}]'],
  [
    "objects of another realm",
    runInNewContext("({ a: [{}], b: new Date(0) })"),
    '{"a":[{}],"b":"1970-01-01T00:00:00.000Z"}',
  ],
  ["an ArrayBuffer of another realm", runInNewContext("Uint8Array.of(104, 105).buffer"), "hi"],
])("%s is stored", (_, value, text) => expect(stored(value)).toBe(text));

const lossy: readonly (readonly [string, unknown])[] = [
  ["a Map", new Map([[1, 2]])],
  ["a Map", new Registry()],
  ["a Map", runInNewContext("new Map()")],
  ["a Set", new Set([1])],
  ["a WeakMap", new WeakMap()],
  ["a Promise", Promise.resolve(1)],
  ["a Blob", new Blob(["x"])],
  ["an Error", Object.assign(new TypeError("x"), { code: 1 })],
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

test.each(lossy)("%s is refused, also inside a value, and the error says where", (what, value) => {
  expect(() => stored(value)).toThrow(`put: \`value\` is ${what}`);
  expect(() => stored({ a: { b: null }, list: [1, { "x y": value }] })).toThrow(
    `put: \`value.list[1]["x y"]\` is ${what}`,
  );
});

test("nested bytes, circles, failing getters and broken text are refused", () => {
  expect(() => stored({ photo: Uint8Array.of(1) })).toThrow("`value.photo` is binary data");
  expect(() => stored(circle)).toThrow("`value.next.back` is a circular reference");
  expect(() => stored(undefined)).toThrow(expect.objectContaining({ code: "value-not-json" }));
  expect(() => stored({ toJSON: () => expect.unreachable("no") })).toThrow("cannot be converted");
  expect(() => stored("😀".slice(1))).toThrow("lone surrogates");
});
