import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  dottedList,
  formatSexp,
  list,
  parseSexp,
  type Sexp,
  stringOrBytes,
  symbol,
  symbolOrString,
  tagged,
} from "../../../src/base/sexpr.ts";
import { fc } from "../../harness/properties.ts";
import { anySexp } from "./arbitrary.ts";

const cases: readonly (readonly [claim: string, value: Sexp, text: string])[] = [
  ["plain numbers and texts stand for themselves", tagged("put", "color", 3), '(put "color" 3)'],
  ["an empty list", list(), "()"],
  ["a pair", dottedList([symbol("Get")], "k"), '(Get . "k")'],
  ["a dot before a list is that list", dottedList([symbol("a")], list(symbol("b"), 1)), "(a b 1)"],
  ["a dot before a pair joins it", dottedList([1], dottedList([2], 3)), "(1 2 . 3)"],
  ["a dot before nothing is a list", dottedList([1], list()), "(1)"],
  ["quotes and backslashes are escaped", list('a"b\\c'), '("a\\"b\\\\c")'],
  ["line ends and tabs have short escapes", list("a\nb\tc\rd"), '("a\\nb\\tc\\rd")'],
  ["letters of any language stay as they are", list("grün 日本 🛶"), '("grün 日本 🛶")'],
  ["controls are escaped", list("\0\x1b[31m\x7f"), '("\\u{0}\\u{1b}[31m\\u{7f}")'],
  ["marks that reorder text are escaped", list("a\u202eb\u200b"), '("a\\u{202e}b\\u{200b}")'],
  ["a single surrogate is escaped", list("\ud83d!"), '("\\u{d83d}!")'],
  ["printable bytes become a string", stringOrBytes(encodeUtf8("blue\n")), '"blue\\n"'],
  ["empty bytes become an empty string", stringOrBytes(new Uint8Array(0)), '""'],
  ["bytes that are not UTF-8 are hex", stringOrBytes(new Uint8Array([0, 255])), '#x"00ff"'],
  ["invisible UTF-8 characters are hex", stringOrBytes(encodeUtf8("\ufeffa")), '#x"efbbbf61"'],
  [
    "a text that is a valid symbol becomes a symbol",
    list(symbolOrString("follower"), symbolOrString("a b")),
    '(follower "a b")',
  ],
  ["a text of digits becomes a string", symbolOrString("12"), '"12"'],
  ["minus zero is zero", list(-0), "(0)"],
];

for (const [claim, value, text] of cases) {
  test(`formatting: ${claim}`, () => {
    expect(formatSexp(value)).toBe(text);
    expect(formatSexp(parseSexp(text))).toBe(text);
  });
}

test("symbol() rejects a name that would not parse back as a symbol", () => {
  for (const name of [
    "",
    ".",
    "12",
    "-1",
    "a b",
    "a(b",
    '"a"',
    "a;b",
    "#x",
    "'a",
    "a\u200b",
    "\n",
  ]) {
    expect(() => symbol(name)).toThrow();
  }
});

test("any value survives a round trip through formatting and parsing", () => {
  fc.assert(
    fc.property(anySexp, (value) => {
      const text = formatSexp(value);
      expect(text).not.toInclude("\n");
      expect(parseSexp(text)).toEqual(value);
      expect(formatSexp(parseSexp(text))).toBe(text);
    }),
    { numRuns: 500 },
  );
});
