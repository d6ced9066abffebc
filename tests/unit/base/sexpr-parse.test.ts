import { expect, test } from "bun:test";
import {
  formatSexp,
  getField,
  getIntegerField,
  getTextField,
  headSymbol,
  parseSexp,
  SexpError,
  type SexpErrorDetails,
  sexpLimits,
} from "../../../src/base/sexpr.ts";
import { fc } from "../../support/harness/properties.ts";

const accepted: readonly (readonly [claim: string, text: string, canonical: string])[] = [
  ["the original's Set", '(Set "k" "v")', '(Set "k" "v")'],
  ["the original's Get is a pair", '(Get . "k")', '(Get . "k")'],
  ["the original's Noop", "(Noop)", "(Noop)"],
  ["whitespace, newlines and comments", " ; one\n( a\t; two\r\n b )\n;", "(a b)"],
  ["an integer may have a plus sign", "+1", "1"],
  ["leading zeros", "-007", "-7"],
  ["a lone sign is a symbol", "(+ - 1)", "(+ - 1)"],
  ["digits with letters are a symbol", "(1a 5ms 127.0.0.1:7101)", "(1a 5ms 127.0.0.1:7101)"],
  ["dots inside a token", "(... .5 a.b)", "(... .5 a.b)"],
  [
    "the largest integers",
    "(9007199254740991 -9007199254740991)",
    "(9007199254740991 -9007199254740991)",
  ],
  ["a dotted list", "(a . (b c))", "(a b c)"],
  ["a dotted pair inside a dotted list", "(a . (b . c))", "(a b . c)"],
  ["a dot next to parentheses", "((a).(b))", "((a) b)"],
  ["hex escapes", '"\\x41\\u{42}\\u{1F6F6}"', '"AB🛶"'],
  ["a newline inside a string", '"a\nb"', '"a\\nb"'],
  ["upper-case hex bytes", '#x"00FF"', '#x"00ff"'],
  ["no whitespace is needed around parentheses and strings", '(a"b"(c)"d")', '(a "b" (c) "d")'],
];

for (const [claim, text, canonical] of accepted) {
  test(`parsing: ${claim}`, () => expect(formatSexp(parseSexp(text))).toBe(canonical));
}

function errorOf(text: string): SexpErrorDetails {
  try {
    parseSexp(text);
  } catch (error) {
    if (error instanceof SexpError) return error.details;
    throw error;
  }
  throw new Error(`${text} was accepted`);
}

const refused: readonly (readonly [
  text: string,
  kind: string,
  position: string,
  expected: string,
])[] = [
  ["", "incomplete", "1:1", "a value"],
  ["  ; only a comment", "incomplete", "1:19", "a value"],
  ["(a\n (b c)", "incomplete", "2:7", '")" for the "(" at 1:1'],
  ["(a . b", "incomplete", "1:7", '")" for the "(" at 1:1'],
  ["(a .", "incomplete", "1:5", "a value"],
  ['("a', "incomplete", "1:4", "a closing quote"],
  ['"a\\', "incomplete", "1:4", "an escape and a closing quote"],
  ['#x"00', "incomplete", "1:6", "a closing quote"],
  ["(a) b", "malformed", "1:5", "the end after one value"],
  ["a)", "malformed", "1:2", "the end after one value"],
  [")", "malformed", "1:1", "a value"],
  ["(. a)", "malformed", "1:2", "a value before the dot"],
  ["(a . b c)", "malformed", "1:8", 'one value after the dot, then ")" for the "(" at 1:1'],
  ["(a . )", "malformed", "1:6", "a value"],
  [".", "malformed", "1:1", "a value (a dot is allowed only in a list)"],
  ['(é "🛶" "\\q")', "malformed", "1:9", 'one of the escapes \\" \\\\ \\n \\t \\r \\xNN \\u{NNNN}'],
  ['"\\u{110000}"', "malformed", "1:2", 'one of the escapes \\" \\\\ \\n \\t \\r \\xNN \\u{NNNN}'],
  ['#x"0g"', "malformed", "1:4", "an even number of hex digits"],
  ['#x"000"', "malformed", "1:4", "an even number of hex digits"],
  ["#true", "malformed", "1:1", 'bytes as #x"00ff"'],
  ["9007199254740992", "malformed", "1:1", "an integer between -(2^53 - 1) and 2^53 - 1"],
  ["(put 'k' 1)", "malformed", "1:6", 'a value (strings need double quotes: "text")'],
  ["(a [b])", "malformed", "1:4", 'a value ("[" is allowed only in a string)'],
  ["(a\u200b)", "malformed", "1:2", "a value (it contains an invisible character)"],
];

for (const [text, kind, position, expected] of refused) {
  test(`the parser rejects ${JSON.stringify(text)} at ${position}`, () => {
    const parts = errorOf(text);
    expect(`${parts.kind} ${parts.line}:${parts.column} ${parts.expected}`).toBe(
      `${kind} ${position} ${expected}`,
    );
  });
}

test("an error message reports the position, what was expected and what was found", () => {
  expect(() => parseSexp("(a\n  #oops)")).toThrow('2:3: expected bytes as #x"00ff", found "#oops"');
});

test("the nesting depth of lists is limited", () => {
  const nested = (depth: number): string => "(".repeat(depth) + ")".repeat(depth);
  expect(formatSexp(parseSexp(nested(sexpLimits.nestingMax)))).toBe(nested(sexpLimits.nestingMax));
  expect(errorOf(nested(sexpLimits.nestingMax + 1)).column).toBe(sexpLimits.nestingMax + 1);
  expect(errorOf("(".repeat(1_000_000)).kind).toBe("malformed");
});

test("any input is either parsed or rejected with a valid position", async () => {
  const letter = fc.constantFrom(
    "(",
    ")",
    ".",
    '"',
    "\\",
    "#",
    "x",
    ";",
    "\n",
    " ",
    "a",
    "1",
    "-",
    "'",
  );
  await fc.assert(
    fc.property(fc.string({ unit: letter, maxLength: 30 }), (text) => {
      try {
        const value = parseSexp(text);
        expect(parseSexp(formatSexp(value))).toEqual(value);
      } catch (error) {
        if (!(error instanceof SexpError)) throw error;
        expect(error.details.line).toBeLessThanOrEqual(text.split("\n").length);
      }
    }),
    { numRuns: 2000 },
  );
});

test("a field is found by name, but only if it has the requested type", () => {
  const node = parseSexp(
    '(node 1 (role leader) (term 3) (address "h:1") (log (first 1) (last 45)))',
  );
  expect(headSymbol(node)).toBe("node");
  expect(getTextField(node, "role")).toBe("leader");
  expect(getTextField(node, "address")).toBe("h:1");
  expect(getIntegerField(node, "term")).toBe(3);
  expect(getIntegerField(node, "role")).toBeNull();
  expect(getIntegerField(node, "commit")).toBeNull();
  expect(getField(node, "log")?.map(formatSexp)).toEqual(["(first 1)", "(last 45)"]);
});
