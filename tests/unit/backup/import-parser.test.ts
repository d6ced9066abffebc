/** Tests how an import recognizes the records of other stores, and what it learns from them. */
import { expect, test } from "bun:test";
import { ImportParser } from "../../../src/backup/import/import-parser.ts";

const parse = (parser, fields, list = null) => parser.parse({ text: JSON.stringify(fields), list });
const etcd = { key: "YQ==", value: "Yg==", create_revision: 2 };
const consul = { key: "a", value: "Yg==", flags: 0 };
const http = { Key: "a", Value: "Yg==", Flags: 0 };
const own = { key: "a", value: "b" };
const first = { export: "rusty-boat", version: 1, revision: 9 };

test.each([
  ...["create_revision", "mod_revision", "createRevision", "modRevision"].map((name) => [
    { key: "YQ==", [name]: "7" },
    "etcd",
  ]),
  ...[0, "12", null].map((flags) => [{ ...consul, flags }, "Consul"]),
  [{ ...consul, namespace: "n", partition: "p" }, "Consul"],
  [http, "Consul"],
  ...["1x", "x1", [1]].map((flags) => [{ ...consul, flags }, undefined]),
  [{ ...http, ...own }, undefined],
  [{ ...http, Key: 1 }, undefined],
  [{ Key: "a" }, undefined],
  [{ ...etcd, key: 1 }, undefined],
  [{ ...etcd, value: 1 }, undefined],
])("without a format, %j is rejected as a record of %s", (record, store) => {
  const { reason = "" } = parse(new ImportParser(), record);
  expect(/^has fields of (\w+)/.exec(reason)?.[1]).toBe(store);
});

test("the records of an export are in our own format, whatever their fields", () => {
  const parser = new ImportParser();
  parse(parser, first);
  expect([parse(parser, etcd).key, parser.knownRevision]).toEqual(["YQ==", 9]);
});

test.each([
  [[{ key: "YQ==", mod_revision: 7 }], 7],
  [[{ key: "YQ==", modRevision: "7" }], 7],
  [[8, 3, "x"].map((revision) => ({ header: { revision }, count: "0" })), 8],
])("etcd's records %j reveal the revision %d", (records, revision) => {
  const parser = new ImportParser("etcd");
  for (const record of records) parse(parser, record);
  expect(parser.knownRevision).toBe(revision);
});

test.each([
  [{ kvs: [], more: true }, true],
  [{ header: {}, count: 1 }, true],
  [{ header: {}, count: "0" }, false],
  [{ kvs: [], count: 1, more: false }, false],
  ...[{ kvs: [1] }, { kvs: 1, header: {} }, {}, { kvs: [], other: 1 }].map((fields) => [
    { ...fields, more: true },
    false,
  ]),
])("%j is a partial response of etcd: %p", (record, isPartial) => {
  const parser = new ImportParser();
  parse(parser, record);
  expect(parser.isPartial).toBe(isPartial);
});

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
      ...(reason.endsWith("base64") && {
        advice: [expect.stringContaining("--format rusty-boat")],
      }),
    });
  },
);
