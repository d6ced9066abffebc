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
import { fc } from "../../support/harness/properties.ts";
import { anySexp } from "./arbitrary.ts";

const cases: readonly (readonly [claim: string, value: Sexp, text: string])[] = [
  [
    "plain numbers and strings are printed as they are",
    tagged("put", "color", 3),
    '(put "color" 3)',
  ],
  ["an empty list", list(), "()"],
  ["a pair", dottedList([symbol("Get")], "k"), '(Get . "k")'],
  [
    "a dotted tail that is a list is merged into the list",
    dottedList([symbol("a")], list(symbol("b"), 1)),
    "(a b 1)",
  ],
  [
    "a dotted tail that is a pair is merged into the list",
    dottedList([1], dottedList([2], 3)),
    "(1 2 . 3)",
  ],
  ["an empty dotted tail gives a plain list", dottedList([1], list()), "(1)"],
  ["quotes and backslashes are escaped", list('a"b\\c'), '("a\\"b\\\\c")'],
  ["newlines and tabs have short escapes", list("a\nb\tc\rd"), '("a\\nb\\tc\\rd")'],
  ["letters in any script are not escaped", list("grün 日本 🛶"), '("grün 日本 🛶")'],
  ["control characters are escaped", list("\0\x1b[31m\x7f"), '("\\u{0}\\u{1b}[31m\\u{7f}")'],
  [
    "bidirectional control characters are escaped",
    list("a\u202eb\u200b"),
    '("a\\u{202e}b\\u{200b}")',
  ],
  ["a lone surrogate is escaped", list("\ud83d!"), '("\\u{d83d}!")'],
  ["printable bytes become a string", stringOrBytes(encodeUtf8("blue\n")), '"blue\\n"'],
  ["empty bytes become an empty string", stringOrBytes(new Uint8Array(0)), '""'],
  [
    "bytes that are not UTF-8 are printed as hex",
    stringOrBytes(new Uint8Array([0, 255])),
    '#x"00ff"',
  ],
  [
    "invisible UTF-8 characters are printed as hex",
    stringOrBytes(encodeUtf8("\ufeffa")),
    '#x"efbbbf61"',
  ],
  [
    "a string that is a valid symbol is printed as a symbol",
    list(symbolOrString("follower"), symbolOrString("a b")),
    '(follower "a b")',
  ],
  ["a string of digits is quoted", symbolOrString("12"), '"12"'],
  ["negative zero is printed as zero", list(-0), "(0)"],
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

test("any value survives a round trip through formatting and parsing", async () => {
  await fc.assert(
    fc.property(anySexp, (value) => {
      const text = formatSexp(value);
      expect(text).not.toInclude("\n");
      expect(parseSexp(text)).toEqual(value);
      expect(formatSexp(parseSexp(text))).toBe(text);
    }),
    { numRuns: 500 },
  );
});
