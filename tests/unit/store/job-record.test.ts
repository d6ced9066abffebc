/** Compares the store's parser for job records with JSON.parse. */
import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import {
  parseStrings,
  RecordFields,
  startsLikeNewJob,
} from "../../../src/operations/queues/job-record.ts";

const tricky = ['a"b', "\\", '\\"', ',"id":"x"}', "ü\n\u{1f600}", "[{", ""];
const binary = (text: string) => toBinaryString(encodeUtf8(text));
const fieldsOf = (text: string) => new RecordFields(encodeUtf8(text));

test.each(tricky)(
  "fields are read and replaced correctly in a record that contains the string %j",
  (text) => {
    const record = { data: { id: text, list: [text, { expiries: 9 }] }, id: text, expiries: 2 };
    const fields = fieldsOf(JSON.stringify(record));
    expect([fields.text("id"), fields.number("expiries"), fields.json("list")]).toEqual([
      binary(text),
      2,
      undefined,
    ]);
    const changed = fields.with({ data: undefined, expiries: "0", added: "true" });
    expect(JSON.parse(Buffer.from(changed).toString())).toEqual({
      id: text,
      expiries: 0,
      added: true,
    });
  },
);

test("a list of IDs is parsed into the binary strings that keys use", () => {
  expect(parseStrings(encodeUtf8(JSON.stringify(tricky)))).toEqual(tricky.map(binary));
});

test("data is skipped however deeply it is nested, and a truncated field is treated as missing", () => {
  const json = `{"data":${"[".repeat(200_000)}${"]".repeat(200_000)},"id":"a"}`;
  expect(fieldsOf(json).text("id")).toBe("a");
  const short = '{"failures":1,"id":"a\\"b"}';
  for (let length = 0; length < short.length; length++)
    expect(fieldsOf(short.slice(0, length)).text("id")).toBeUndefined();
});

test.each([
  ['{"id":"a","failures":0,"expiries":0,"data":1}', true],
  ['{"id":"a","failures":0,"expiries":2,"data":1}', false],
  ['{"id":"a","failures":0,"expiries":0,"interruptions":2}', false],
  ['{"id":"a\\","failures":0,"expiries":0,"data":1}', false],
  ['{"expiries":2}', false],
])("whether %s starts like a new job is %p", (text, expected) => {
  const bytes = encodeUtf8(`key${text}`);
  expect(startsLikeNewJob({ bytes, from: 3, to: bytes.length })).toBe(expected);
  expect(startsLikeNewJob({ bytes, from: 3, to: 20 })).toBe(false);
});
