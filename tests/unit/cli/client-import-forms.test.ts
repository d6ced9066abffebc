/** Tests `client import` with handwritten JSON and with exports from other stores. */
import { describe, expect, test } from "bun:test";
import { parseExportLine } from "../../../src/backup/export-format.ts";
import { JsonRecords, recordCharactersMax } from "../../../src/backup/json-records.ts";
import { toBinaryString } from "../../../src/base/bytes.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { client, FakeCluster } from "./client-support.ts";

async function importText(stdin: string, flags: readonly string[] = []) {
  const cluster = new FakeCluster();
  const { exit, stderr } = await client(["import", "-", ...flags], { cluster, stdin });
  const entries = [...cluster.store.keys].map(([key, { value }]) => [key, toBinaryString(value)]);
  return { exit, stderr, keys: Object.fromEntries(entries) };
}

const byLines = (records: readonly object[]): string =>
  records.map((record) => `${JSON.stringify(record)}\n`).join("");

const layoutsOf = (records: readonly object[]): readonly string[] => [
  byLines(records),
  JSON.stringify(records),
  JSON.stringify(records, null, "\t"),
  records.map((record) => JSON.stringify(record, null, 2)).join("\n"),
  ` \n${records.map((record) => JSON.stringify(record)).join(",\n \t\n\ufeff")}\n\n`,
];

test("records can be one per line, span several lines, or be items of an array", async () => {
  const records = [
    { key: "a", value: '}]\\"[{' },
    { key: "b", value: "2", kvs: [{ key: "c" }] },
  ];
  for (const text of layoutsOf(records))
    expect(await importText(text)).toEqual({ exit: 0, stderr: "", keys: { a: '}]\\"[{', b: "2" } });
});

test.each([
  ["8080", "8080"],
  ["12345678901234567890", "12345678901234567890"],
  ["1.10", "1.10"],
  ["false", "false"],
  ["[ ]", "[]"],
  [
    '{ "port": 80,\n "2": [1e400, null, "a, \\u0062\\""], "value": 1 }',
    '{"port":80,"2":[1e400,null,"a, b\\""],"value":1}',
  ],
  ['{"b64":"/wA="}', "\xff\0"],
  ['{"b64":"/wA=","file":"a"}', '{"b64":"/wA=","file":"a"}'],
])("the value %j is stored as %j", async (json, k) => {
  expect((await importText(`{"x":{"value":0}, "value" : ${json} ,"key":"k"}`)).keys).toEqual({ k });
});

describe("importing from etcd", () => {
  const revisions = { create_revision: 2, mod_revision: 2, version: 1 };
  const header = { cluster_id: 1, member_id: 2, revision: 5, raft_term: 2 };
  const kvs = [
    { key: "Y29sb3I=", ...revisions, value: "Ymx1ZQ==" },
    { key: "ZW1wdHk=", ...revisions },
    { key: "/wD+", ...revisions, value: "/wD+", lease: 7 },
  ];

  test("records are decoded from a whole response or line by line, with a warning about leases", async () => {
    const whole = [
      JSON.stringify({ header, kvs, count: 3 }),
      JSON.stringify({ count: 3, header, kvs }, null, 2),
      JSON.stringify([{ header, kvs }]),
    ];
    for (const text of [...whole, ...layoutsOf(kvs)]) {
      const { exit, keys, stderr } = await importText(text);
      expect({ exit, keys }).toEqual({
        exit: 0,
        keys: { color: "blue", empty: "", "\xff\0\xfe": "\xff\0\xfe" },
      });
      expect(stderr).toContain("leases are not imported: 1 key with a lease will not expire");
      expect(stderr).toContain("1 key from etcd had no value");
      expect(stderr).not.toContain("more keys");
    }
  });

  test("an incomplete response causes a warning", async () => {
    for (const response of [
      { header, kvs, more: true, count: 9 },
      { header, count: 9 },
    ])
      expect((await importText(JSON.stringify(response))).stderr).toContain("etcd has more keys");
  });

  test("a response without keys is valid", async () => {
    expect(await importText(JSON.stringify({ header }))).toEqual({ exit: 0, stderr: "", keys: {} });
  });

  test("a line may exceed the size limit for a single record", () => {
    const records = new JsonRecords();
    const piece = `{"key":"${"a".repeat(recordCharactersMax / 4)}"},`;
    const pieces = ['{"header":{},"kvs":[', ...Array<string>(5).fill(piece), "{}]}"];
    const items = pieces.flatMap((text) => [...records.push(text)].map(({ list }) => list?.item));
    expect(items).toEqual([1, 2, 3, 4, 5, 6, undefined]);
  });
});

describe("importing from Consul", () => {
  test("values are decoded from an array or line by line, with a warning about flags", async () => {
    const records = [
      { key: "app/", flags: 0, value: "" },
      { key: "app/name", flags: 42, value: "Ymx1ZQ==" },
      { key: "word", flags: "0", value: "Zm9v" },
    ];
    for (const text of layoutsOf(records)) {
      expect(await importText(text)).toEqual({
        exit: 0,
        stderr: "warning: Consul flags are not imported: 1 key had flags\n",
        keys: { "app/": "", "app/name": "blue", word: "foo" },
      });
    }
  });

  test("a response from the HTTP API is decoded, with a warning about sessions", async () => {
    const text =
      '[{"Key":"a","Flags":0,"Value":null},{"Key":"b","Flags":0,"Value":"Zm9v","Session":"adf4"}]';
    const { keys, stderr } = await importText(text);
    expect(keys).toEqual({ a: "", b: "foo" });
    expect(stderr).toContain("Consul sessions are not imported: 1 key");
  });

  test("an export without keys is valid", async () => {
    expect(await importText("[]\n")).toEqual({ exit: 0, stderr: "", keys: {} });
  });
});

test.each([
  [{ key: "k", value: "Ymx1ZQ==", version: 1, revision: 2 }, "Ymx1ZQ=="],
  [{ key: "k", value: "Ymx1ZQ==", flags: 0, owner: "me" }, "Ymx1ZQ=="],
  [{ key: { b64: "aw==" }, value: { b64: "Ymx1ZQ==" }, create_revision: 2 }, "blue"],
  [{ key: "k", value: "two words", flags: 0 }, "two words"],
  [{ key: "k", value: "blue", flags: 0 }, "blue"],
])("%j is recognized as the native format", async (record, k) => {
  expect((await importText(byLines([record]))).keys).toEqual({ k });
});

test("etcd records that are already decoded are imported as text, with a warning", async () => {
  const { keys, stderr } = await importText(
    byLines([
      { key: "port", mod_revision: 2, value: "8080" },
      { key: "Zm9v", mod_revision: 3, value: "Zm9v" },
    ]),
  );
  expect(keys).toEqual({ port: "8080", Zm9v: "Zm9v" });
  expect(stderr).toContain("all lines as text");
});

test.each(
  sampled(
    [
      ["an object with a toString field", '{"toString":0}'],
      ["a deeply nested array", `${"[".repeat(100_000)}${"]".repeat(100_000)}`],
    ],
    2,
  ),
)("%s in a revision or flags field is ignored", async (_, field) => {
  const records = [
    `{"header":{"revision":${field}}}`,
    `{"key":"YQ==","value":"MQ==","mod_revision":${field}}`,
    `{"key":"b","value":"2","flags":${field}}`,
  ];
  expect(await importText(records.join("\n"))).toMatchObject({ exit: 0, keys: { a: "1", b: "2" } });
});

test("--format overrides format detection", async () => {
  const keysOf = async (text: string, format: string) =>
    (await importText(text, ["--format", format])).keys;
  expect(await keysOf('{"key":"Zm9v","value":"YmFy"}', "etcd")).toEqual({ foo: "bar" });
  expect(await keysOf('{"key":"Zm9v","value":"YmFy"}', "consul")).toEqual({ Zm9v: "bar" });
  expect(await keysOf('{"key":"k","flags":0,"value":"YmFy"}', "rusty-boat")).toEqual({ k: "YmFy" });
});

test.each([
  ['{"key":"a","value":null}', 'line 1 has no "value"'],
  ['{"key":"a","value":1 2}', "line 1 is not a JSON object"],
  ['{"key":"a","value":"1\n{"key":"b","value":"2"}', "line 1 is not a JSON object"],
  ['\n{"key":"a","value":"1"', "line 2 is not a JSON object"],
  ['[{"key":"a","value":"1"},7]', "line 1 (item 2) is not a JSON object"],
  ['[{"key":"a","value":"1"},', "the end of the JSON array is missing"],
  ['{"header":{},"kvs":[{"key":"Zm9v"}', "the end of the JSON array is missing"],
  ['{"header":{},"kvs":[{"key":"Zm9v"}],"cou', "line 1 is not a JSON object"],
  ['{"header":{},"deleted":1}', 'line 1 has no "key"'],
  ['{"key":"Zm9v","mod_revision":2,"value":"!"}', 'its "value" is not base64'],
  ['[{"key":"k","flags":0,"value":"two words"}]', 'its "value" is not base64'],
  ['{"key":"a","flags":0,"value":"Zm9v"}\n{"key":"b","flags":0,"value":"!"}', "line 2 is a Consul"],
  [" \n\t\n", "the input is empty"],
])("%j is rejected", async (text, message) => {
  expect(await importText(text)).toEqual({
    exit: 2,
    stderr: expect.stringContaining(message),
    keys: {},
  });
});

describe("a record's expiry", () => {
  const record = (fields: object): string => JSON.stringify({ key: "k", value: "v", ...fields });
  const expiresAt = Date.parse("2040-01-31T17:00:00Z");

  test.each([
    [{ ttlMs: 60_000 }, { id: 0, ttlMs: 60_000 }],
    [{ ttlMs: "60000" }, { id: 0, ttlMs: 60_000 }],
    [
      { ttlMs: "1m", lease: 7 },
      { id: 7, ttlMs: 60_000 },
    ],
    ...[0, -1, "-1", false, "", "Never", "none", 2 ** 53].map((ttlMs) => [{ ttlMs }, undefined]),
    [{ ttlMs: 7 }, { id: 0, ttlMs: 100 }],
    [{ ttlMs: 1500.5 }, { id: 0, ttlMs: 1501 }],
    [{ ttlMs: null, expiresAt: null }, undefined],
    [
      { expiresAt, lease: 7 },
      { id: 0, ttlMs: 0, expiresAt },
    ],
    [{ expiresAt: "2040-01-31 17:00:00+00:00" }, { id: 0, ttlMs: 0, expiresAt }],
    [{ expiresAt: "2040-01-31T18:00:00+0100" }, { id: 0, ttlMs: 0, expiresAt }],
  ])("%j is parsed as the lease %j", (fields, lease) => {
    expect(parseExportLine(record(fields)).lease).toEqual(lease);
  });

  test.each([
    [{ ttlMs: "1M" }, 'an invalid "ttlMs": M could mean minutes or months; use'],
    [{ ttlMs: true }, 'an invalid "ttlMs": use a number of milliseconds'],
    [{ ttlMs: -1, lease: 7 }, "line 1 is invalid"],
    [{ expiresAt: "2040-02-30T17:00:00Z" }, 'an invalid "expiresAt": there is no such day'],
    [{ expiresAt: "2040-01-31 17:00" }, 'an invalid "expiresAt": it has no time zone'],
    [{ expiresAt: "soon" }, 'an invalid "expiresAt": use a Unix timestamp in milliseconds'],
    [{ expiresAt: {} }, 'an invalid "expiresAt": use a Unix timestamp in milliseconds'],
  ])("%j is rejected", async (fields, cause) => {
    const stderr = expect.stringContaining(cause);
    expect(await importText(record(fields))).toEqual({ exit: 2, stderr, keys: {} });
  });

  test("a key with only a TTL gets a lease", async () => {
    const cluster = new FakeCluster();
    await client(["import", "-"], { cluster, stdin: record({ ttlMs: 60_000 }) });
    const { items } = JSON.parse((await client(["lease", "ls", "--json"], { cluster })).stdout);
    expect(items).toMatchObject([{ ttlMs: 60_000, keys: 1 }]);
  });

  test.each([
    [{ lease: 7 }, "warning: leases are not imported: 1 key with a lease will not expire"],
    [{ ttl: 60 }, "1 key with a different expiry field will not expire"],
    [{ expires_at: expiresAt }, "1 key with a different expiry field will not expire"],
  ])("%j causes a warning", async (fields, warning) => {
    expect((await importText(record(fields))).stderr).toContain(warning);
    expect((await importText(record({ ttl: null, lease: 0, bottle: 1 }))).stderr).toBe("");
  });
});

test.each([
  { key: "bG9jaw==", value: "", mod_revision: 2, lease: "7" },
  { Key: "lock", Value: null, Flags: 0, Session: "s" },
  { key: "lock", value: "", lease: 7 },
])("--skip-leased leaves out %j, and the warning names the key and the flag", async (record) => {
  const text = byLines([record, { key: "kept", value: "1", lease: 0 }]);
  expect((await importText(text)).stderr).toMatch(/\(lock\).*--skip-leased/);
  const { keys, stderr } = await importText(text, ["--skip-leased"]);
  expect(keys).toEqual({ kept: "1" });
  expect(stderr).toStartWith("skipped 1 key with a lease");
  expect(stderr).not.toContain("--skip-leased");
});

test.each([
  ["consul", "color"],
  ["etcd", "Y29sb3I="],
])("if all values look like base64, the warning names --format %s", async (format, key) => {
  const text = byLines([{ key, value: "Ymx1ZQ==" }]);
  expect((await importText(text)).stderr).toContain(`again with --format ${format}`);
  expect((await importText(text, ["--format", format])).keys).toEqual({ color: "blue" });
  expect((await importText(text, ["--format", "rusty-boat"])).stderr).toBe("");
  expect((await importText(`${text}{"key":"a","value":"some text"}`)).stderr).toBe("");
});

test("an etcd snapshot is recognized", async () => {
  const stdin = Buffer.from("00000000000000000400000000000000edda0ced0200000000100000", "hex");
  const { exit, stderr } = await client(["import", "-"], { stdin });
  expect([exit, stderr]).toEqual([2, expect.stringContaining("is an etcd snapshot")]);
});

test("the warning about leases names at most three keys", async () => {
  const text = byLines([..."abcd"].map((key) => ({ key, value: "", lease: 7 })));
  expect((await importText(text)).stderr).toContain("(a, b, c, …)");
});
