/** How the text of an import is split into records, which format each has, and what is remarked about it. */
import { expect, test } from "bun:test";
import { ImportParser } from "../../../src/backup/import-parser.ts";
import { JsonRecords, recordCharactersMax } from "../../../src/backup/json-records.ts";

const parse = (parser, fields, list = null) => parser.parse({ text: JSON.stringify(fields), list });
const etcd = { key: "YQ==", value: "Yg==", create_revision: 2 };
const consul = { key: "a", value: "Yg==", flags: 0 };
const http = { Key: "a", Value: "Yg==", Flags: 0 };
const own = { key: "a", value: "b" };
const first = { export: "rusty-boat", version: 1, revision: 9 };

test.each([
  [[etcd, etcd], { etcd: 2 }],
  ...["mod_revision", "modRevision"].map((name) => [
    [{ key: "YQ==", [name]: "7" }],
    { etcd: 1, withoutValue: 1, knownRevision: 7 },
  ]),
  [[{ key: "YQ==", value: "", createRevision: 2, lease: "5" }], { etcd: 1, leases: 1 }],
  [[null, 0, "0", "", "default"].map((namespace) => ({ ...consul, namespace })), { consul: 5 }],
  [
    [
      { ...consul, flags: 12 },
      { ...http, Flags: 1 },
      { ...consul, flags: null },
    ],
    { consul: 3, flags: 2 },
  ],
  [
    ["namespace", "partition"].map((name) => ({ ...consul, [name]: "n" })),
    { consul: 2, namespaces: 2 },
  ],
  [
    ["Namespace", "Partition", "Session"].map((name) => ({ ...http, [name]: "n" })),
    { consul: 3, namespaces: 2, sessions: 1 },
  ],
  [["1x", "x1", [1]].map((flags) => ({ ...consul, flags })), {}],
  [
    [
      { ...http, ...own },
      { ...http, Key: 1 },
      { Key: "a" },
      { ...etcd, key: 1 },
      { ...etcd, value: 1 },
    ],
    {},
  ],
  [[first, own, etcd], { knownRevision: 9 }],
  [[own, etcd], { etcd: 1 }],
  [[{ ...consul, value: "a b" }, etcd], { readAsText: 1 }],
  [[consul, { ...consul, value: "a b" }], { consul: 2 }],
  [
    ["lease", "TTL", "pttl", "expiry", "bottle"].map((name) => ({ ...own, [name]: 5 })),
    { leases: 1, unknownExpiries: 3 },
  ],
  [[{ ...own, lease: 5, ttlMs: 5 }, { ...own, ttl: 0 }, { lease: 5 }], {}],
  [[8, 3, "x"].map((revision) => ({ header: { revision }, count: "0" })), { knownRevision: 8 }],
  [
    [
      { kvs: [], more: true },
      { header: {}, count: 1 },
      { kvs: [], count: 1, more: false },
    ],
    { partialResponses: 2 },
  ],
  [
    [{ kvs: [1] }, { kvs: 1, header: {} }, {}, { kvs: [], other: 1 }].map((one) => ({
      ...one,
      more: true,
    })),
    {},
  ],
])("the remarks on %j are %j", (records, expected) => {
  const parser = new ImportParser();
  for (const record of records) parse(parser, record);
  const all = Object.entries({ ...parser.remarks, knownRevision: parser.knownRevision });
  expect(Object.fromEntries(all.filter(([, count]) => count !== 0))).toEqual(expected);
});

test.each([
  ...["a b", "port", "/app", "8080", "Port", "a/b/", "ab=", "a bcd=", "abc=d"].map((key) => [
    key,
    "",
    true,
  ]),
  ...["", "Zm9v", "/wD+", "poRt", "+abc"].map((key) => [key, "", false]),
  ["a b", "/wD+", true],
  ...["Zm9v", "/w==", "a-b_c=", undefined].map((value) => ["a b", value, false]),
])(
  "a line of etcd with the key %j and the value %j is decoded already: %p",
  (key, value, isText) => {
    const parser = new ImportParser();
    parse(parser, { ...etcd, key, value });
    expect(parser.remarks.readAsText).toBe(Number(isText));
  },
);

test.each([
  [undefined, own, 'is a record of etcd, but its "key" is not base64'],
  ["etcd", { ...etcd, value: "!Yg==" }, 'is a record of etcd, but its "value" is not base64'],
  ["consul", { key: 1 }, 'is a record of Consul, but has no "key" that is a string'],
  ["consul", { ...own, value: "Yg==!" }, 'is a record of Consul, but its "value" is not base64'],
])("with the format %p, %j in the list of etcd is malformed", (format, fields, reason) => {
  expect(parse(new ImportParser(format), fields, { kind: "kvs" })).toEqual({
    kind: "malformed",
    reason,
  });
});

test("a record ends at its limit", () => {
  const records = new JsonRecords();
  const text = '{x"'.padEnd(recordCharactersMax, "a");
  expect([...records.push(text)]).toHaveLength(0);
  const reasons = [{ text }, ...records.push("a")].map(
    (one) => new ImportParser().parse(one).reason,
  );
  expect(reasons).toEqual([
    "is not a JSON object",
    "does not end within the limit of 20971520 characters",
  ]);
});

const spaced = '{ "count" : "12" , "more":true,"header" : {"a":1} , "kvs" : ';
const padded = (length) => '{"kvs":'.padEnd(length);

// A record is written as its line, its place in a list, and its text.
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
])("text %# has the same records in any pieces", (text, lines, expected) => {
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
});
