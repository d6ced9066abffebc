/** Tests how the input of an import is split into JSON records. */
import { expect, test } from "bun:test";
import { ImportParser } from "../../../src/backup/import/import-parser.ts";
import { JsonRecords, recordCharactersMax } from "../../../src/backup/import/json-records.ts";

test("a record that exceeds the size limit is cut off and reported as malformed", () => {
  const records = new JsonRecords();
  const text = '{x"'.padEnd(recordCharactersMax, "a");
  expect([...records.push(text)]).toHaveLength(0);
  const reasons = [{ text }, ...records.push("a")].map(
    (one) => new ImportParser().parse(one).reason,
  );
  expect(reasons).toEqual(["is not a JSON object", "exceeds the limit of 20971520 characters"]);
});

const spaced = '{ "count" : "12" , "more":true,"header" : {"a":1} , "kvs" : ';
const padded = (length) => '{"kvs":'.padEnd(length);

// Each expected record consists of its line number, its position in a list (if any), and its text.
test.each([
  ["", 0, []],
  ["{}\r\n{\r}\n\n\r\r{}\n", 7, ["1 {}", "2 {\r}", "7 {}"]],
  ['{"a":"\\"}\\\\"}x', 1, ['1 {"a":"\\"}\\\\"}', "1 x"]],
  ['{"a\n{"b\r{"c', 3, ['1 {"a\n', '2 {"b\r', '3 {"c']],
  ["[{},\n{}[]]", 2, ["1 array 1 {}", "2 array 2 {}", "2 array 3 [", "2 ]"]],
  ['[{"kvs":[{}]}]', 1, ["1 kvs 1 {}", '1 array 1 {"kvs":[]}']],
  ...[spaced, padded(1000)].map((head) => [`${head}[{}]}`, 1, ["1 kvs 1 {}", `1 ${head}[]}`]]),
  ...[`${padded(1001)}[{}]}`, '{"a":{"kvs":[{}]}}', '{"kvs":1,"a":[{}]}', '{"kvs":{}}'].map(
    (text) => [text, 1, [`1 ${text}`]],
  ),
])(
  "input %# yields the same records whether it arrives whole or one character at a time",
  (text, lines, expected) => {
    for (const pieces of [[text], [...text]]) {
      const records = new JsonRecords();
      const all = [...pieces.flatMap((piece) => [...records.push(piece)]), ...records.end()];
      expect(
        all.map(({ line, list, text }) => [line, ...Object.values(list ?? {}), text].join(" ")),
      ).toEqual(expected);
      expect([records.lines, records.hasList, records.isInList]).toEqual([
        lines,
        text[0] === "[",
        false,
      ]);
    }
  },
);
