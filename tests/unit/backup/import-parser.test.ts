/** Tests how an import detects the format of each record, and what it warns about. */
import { expect, test } from "bun:test";
import { ImportParser } from "../../../src/backup/import-parser.ts";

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
])("parsing the records %j results in the counters %j", (records, expected) => {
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
  "detects whether an etcd record with the key %j and the value %j is plain text instead of base64: %p",
  (key, value, isText) => {
    const parser = new ImportParser();
    parse(parser, { ...etcd, key, value });
    expect(parser.remarks.readAsText).toBe(Number(isText));
  },
);

test.each([
  [undefined, own, 'is an etcd record, but its "key" is not base64'],
  ["etcd", { ...etcd, value: "!Yg==" }, 'is an etcd record, but its "value" is not base64'],
  ["consul", { key: 1 }, 'is a Consul record, but its "key" is missing or not a string'],
  ["consul", { ...own, value: "Yg==!" }, 'is a Consul record, but its "value" is not base64'],
])(
  "with the format %p, the record %j in etcd's `kvs` list is malformed",
  (format, fields, reason) => {
    expect(parse(new ImportParser(format), fields, { kind: "kvs" })).toEqual({
      kind: "malformed",
      reason,
      ...(reason.endsWith("base64") && { isNotBase64: true }),
    });
  },
);

test("dropped leases and sessions are counted across all records", () => {
  const parser = new ImportParser();
  for (const _ of [1, 2]) {
    parse(parser, { ...etcd, lease: 7 });
    parse(parser, { ...http, Session: "s" });
  }
  expect(parser.remarks).toMatchObject({ leases: 2, sessions: 2 });
});
