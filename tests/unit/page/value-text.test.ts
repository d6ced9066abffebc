/** Tests how the web UI displays values and key names as text. */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { differenceOf } from "../../../src/page/model/difference.ts";
import {
  fromEditable,
  indentJson,
  keyPieces,
  startOfKey,
  toEditable,
} from "../../../src/page/model/value-text.ts";

describe("a value", () => {
  test.each([
    ["", "text"],
    ["\ufeffa\n", "text"],
    ['{"id":12345678901234567890,"id":1.0,"s":"a, {b}: \\"c\\"","e":[]}', "compact-json"],
    ['{ "a": 1 }\n', "text"],
    ["a\r\nb\r\n", "crlf"],
    ["a\r\nb\n", "hex"],
    ["a\0b", "hex"],
  ])("%j survives a round trip through the editor in %s notation", (text, notation) => {
    const editable = toEditable(encodeUtf8(text));
    expect<string>(editable.notation).toBe(notation);
    expect(fromEditable(editable)).toEqual(encodeUtf8(text));
  });

  test("that is not valid UTF-8 is edited as hex", () => {
    expect(toEditable(Uint8Array.of(0xff, 0x41))).toEqual({ text: "ff 41", notation: "hex" });
    for (const text of ["f", "fg"]) expect(fromEditable({ text, notation: "hex" })).toBeNull();
  });

  test("is indented the same way as by JSON.stringify", () => {
    const value = { a: [1, {}, [], { b: null }], "c:": "d,\n" };
    expect(indentJson(JSON.stringify(value))).toBe(JSON.stringify(value, null, 2));
  });

  test("is diffed line by line, and even whitespace differences are shown", () => {
    const lines = (before: string, after: string) =>
      differenceOf(encodeUtf8(before), encodeUtf8(after)).map((line) =>
        line.kind === "skipped"
          ? line.lines
          : { same: " ", removed: "-", added: "+" }[line.kind] + line.text,
      );
    expect(lines("1\n2\n3\n4\n5\n6", "1\n2\n3\n5\n6\n7")).toEqual([
      1,
      " 2",
      " 3",
      "-4",
      " 5",
      " 6",
      "+7",
    ]);
    expect(lines("[1,2]", "[1,3]")).toEqual([" [", "   1,", "-  2", "+  3", " ]"]);
    expect(lines("[1,2]", "[1, 2]")).toEqual(["-[1,2]", "+[1, 2]"]);
    expect(lines("a", "a")).toEqual([]);
  });
});

test("invalid bytes and invisible characters in a key name are shown as escapes", () => {
  const pieces = keyPieces("\\xff\xff\xc3\xa4\xe2\x80\xae\n\xed\xa0");
  expect(pieces.map(({ text, isEscape }) => (isEscape ? `<${text}>` : text)).join("")).toBe(
    "\\xff<\\xff>ä<\\u{202e}><\\n><\\xed><\\xa0>",
  );
});

test("a key is truncated at a character boundary, even for four-byte characters", () => {
  const key = Buffer.from("a😀b").toString("latin1");
  expect([1, 2, 3, 4, 5].map((bytes) => startOfKey(key, bytes).length)).toEqual([1, 1, 1, 1, 5]);
});
