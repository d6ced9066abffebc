/** Tests the s-expression pretty printer: indentation, colors and truncation. */
import { describe, expect, test } from "bun:test";
import { stripVTControlCharacters } from "node:util";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { chooseColors, noColors } from "../../../src/cli/output/output.ts";
import { fitSexp, type IndentOptions, indentSexp } from "../../../src/cli/output/sexpr-printer.ts";

const colors = chooseColors({ isTerminal: true, isForced: true, environment: {} });
const indent = (text: string, columns: number, options?: IndentOptions): string =>
  indentSexp(parseSexp(text), { columns, colors: noColors }, options).text;

describe("indentation", () => {
  test.each([
    ["(a (b 1) (c 2))", 15, "(a (b 1) (c 2))"],
    ["(a (b 1) (c 2))", 14, "(a (b 1)\n  (c 2))"],
    ["(a (b 1) (c 2) (d 3))", 14, "(a (b 1) (c 2)\n  (d 3))"],
    ["(a (b 1) (c 2) (d 3))", 13, "(a (b 1)\n  (c 2)\n  (d 3))"],
    ["(a () ())", 9, "(a () ())"],
    ["(a (1 x) (2 y) (3 z))", 20, "(a\n  (1 x)\n  (2 y)\n  (3 z))"],
    ["(a (b 1111 2222) c)", 12, "(a\n  (b 1111\n    2222)\n  c)"],
    ["(if (p 1) (do (a) (b)) (c))", 26, "(if (p 1)\n    (do (a) (b))\n    (c))"],
    ["(if (p 1) (do (a) (b)))", 16, "(if (p 1)\n    (do (a)\n        (b)))"],
    ["(and (a) (b))", 12, "(and (a)\n     (b))"],
    ['(a "世界" b)', 12, '(a "世界" b)'],
    ['(a "世界" b)', 11, '(a "世界"\n  b)'],
  ])("lays out %s in %d columns", (text, columns, expected) => {
    expect(indent(text, columns)).toBe(expected);
  });

  test("leaves space for the text before and after the value", () => {
    expect(indent("(a b c)", 10, { column: 2, trailing: 1 })).toBe("(a b c)");
    expect(indent("(a b c)", 10, { column: 2, trailing: 2 })).toBe("(a b\n    c)");
  });

  test("starts a new line at the specified fields, but only in the outermost list", () => {
    const lineStarts = new Set(["c"]);
    expect(indent("(a (b (c)) (c 1) d)", 80, { lineStarts })).toBe("(a (b (c))\n  (c 1) d)");
  });

  test("preserves the value and stays within the width, with and without colors", () => {
    const text =
      '(if (and (= (revision "k") 3) (exists "l")) (do (put "k" #x"00ff") (get "l")) (a . b))';
    for (let columns = 30; columns < 100; columns++) {
      const plain = indent(text, columns);
      expect(formatSexp(parseSexp(plain))).toBe(text);
      expect(Math.max(...plain.split("\n").map((line) => line.length))).toBeLessThanOrEqual(
        columns,
      );
      const painted = indentSexp(parseSexp(text), { columns, colors }).text;
      expect(stripVTControlCharacters(painted)).toBe(plain);
    }
  });
});

test("names, strings and parentheses each have their own color", () => {
  const { dim, cyan, green } = colors;
  expect(indentSexp(parseSexp('(put "k" 1 x)'), { columns: 80, colors }).text).toBe(
    `${dim("(")}${cyan("put")} ${green('"k"')} 1 x${dim(")")}`,
  );
});

describe("truncation", () => {
  test.each([
    ['"12345678"', '"12345678"'],
    ['"123456789"', '"1234567"…'],
    ['"\\n\\n\\n\\n\\n"', '"\\n\\n\\n"…'],
    ['"世界世界世"', '"世界世"…'],
    ['#x"001122"', '#x"001122"'],
    ['#x"00112233"', '#x"0011"…'],
    ['"a…"', '"a…"'],
    ["a-symbol-is-never-cut", "a-symbol-is-never-cut"],
    ["(a 1 2)", "(a 1 2)"],
    ["(a 1 (b 1 2 3))", "(a 1 (b 1 2 …))"],
  ])("%s becomes %s", (text, expected) => {
    const limits = { atomColumnsMax: 10, itemsMax: 2 };
    expect(indentSexp(parseSexp(text), { columns: 80, colors: noColors }, { limits })).toEqual({
      text: expected,
      isShortened: text !== expected,
    });
  });

  test("truncates strings just enough to fit the line, but never below 16 columns", () => {
    const value = parseSexp(`(put "key" "${"x".repeat(40)}")`);
    for (let columns = 20; columns < 60; columns++) {
      const { text, width, isShortened } = fitSexp(value, { columns, colors: noColors }, 8);
      expect([width, text.length]).toEqual(Array(2).fill(Math.min(54, Math.max(28, columns))));
      expect(isShortened).toBe(columns < 54);
    }
  });
});
