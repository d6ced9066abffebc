/** Tests `client import` with handwritten JSON and with exports from other stores. */
import { describe, expect, test } from "bun:test";
import { parseExportLine } from "../../../src/backup/export-format.ts";
import { JsonRecords, recordCharactersMax } from "../../../src/backup/import/json-records.ts";
import { toBinaryString } from "../../../src/base/bytes.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { client, FakeCluster } from "./client-support.ts";

async function importText(stdin: string, flags: readonly string[] = []) {
  const cluster = new FakeCluster();
  const { exit, stderr } = await client(["import", "-", ...flags], { cluster, stdin });
  const entries = [...cluster.store.keys].map(([key, { value }]) => [key, toBinaryString(value)]);
  return { exit, stderr, keys: Object.fromEntries(entries) };
}

const rejected = (text: string) => ({ exit: 2, stderr: expect.stringContaining(text), keys: {} });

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

  test("records are decoded inside a response, and otherwise only with --format", async () => {
    const imported = { exit: 0, keys: { color: "blue", empty: "" } };
    for (const text of [
      JSON.stringify({ header, kvs, count: 3 }),
      JSON.stringify({ count: 3, header, kvs }, null, 2),
      JSON.stringify([{ header, kvs }]),
    ])
      expect(await importText(text, ["--skip-leased"])).toMatchObject(imported);
    for (const text of layoutsOf(kvs)) {
      expect(await importText(text, ["--skip-leased"])).toEqual(rejected("--format etcd"));
      expect(await importText(text, ["--skip-leased", "--format", "etcd"])).toMatchObject(imported);
    }
  });

  test("an incomplete response is rejected, unless a later page completes it", async () => {
    const page = { header, kvs: kvs.slice(0, 1), more: true, count: 9 };
    for (const response of [page, { header, count: 9 }])
      expect(await importText(JSON.stringify(response))).toEqual(rejected("etcd has more keys"));
    expect((await importText(byLines([page, { ...page, more: false }]))).exit).toBe(0);
  });

  test("a response without any values is rejected", async () => {
    const responseOf = (fields: object) => JSON.stringify({ kvs: [{ ...kvs[1], ...fields }] });
    expect(await importText(responseOf({}))).toEqual(rejected("--keys-only"));
    expect((await importText(responseOf({ value: "" }))).keys).toEqual({ empty: "" });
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
  test("values are decoded only with --format", async () => {
    const records = [
      { key: "app/", flags: 0, value: "" },
      { key: "app/name", flags: 0, value: "Ymx1ZQ==" },
      { key: "word", flags: "0", value: "Zm9v" },
    ];
    for (const text of layoutsOf(records)) {
      expect(await importText(text)).toEqual(rejected("--format consul"));
      expect(await importText(text, ["--format", "consul"])).toEqual({
        exit: 0,
        stderr: "",
        keys: { "app/": "", "app/name": "blue", word: "foo" },
      });
    }
  });

  test.each([
    [{ key: "a", value: "Zm9v" }, "flags"],
    [{ Key: "a", Value: "Zm9v" }, "Flags"],
  ])("%j is rejected if it has %s, which would be lost", async (record, field) => {
    const importAll = (...records: object[]) =>
      importText(byLines(records), ["--format", "consul"]);
    expect(await importAll(record, { ...record, [field]: 42 })).toEqual(
      rejected("line 2 has Consul flags"),
    );
    expect((await importAll(record)).keys).toEqual({ a: "foo" });
  });

  test("a response from the HTTP API is decoded", async () => {
    const text = '[{"Key":"a","Flags":0,"Value":null},{"Key":"b","Flags":0,"Value":"Zm9v"}]';
    expect(await importText(text)).toEqual(rejected("--format consul"));
    expect((await importText(text, ["--format", "consul"])).keys).toEqual({ a: "", b: "foo" });
  });

  test.each(["namespace", "partition", "Namespace", "Partition"])(
    "keys that differ in their %s are rejected",
    async (field) => {
      const importIn = (...names: unknown[]) =>
        importText(byLines(names.map((name) => ({ key: "a", [field]: name }))), [
          "--format",
          "consul",
        ]);
      expect(await importIn("x", "x", "y")).toEqual(rejected("line 3 belongs to a second"));
      expect((await importIn("default", "", undefined)).exit).toBe(0);
    },
  );

  test("an export without keys is valid", async () => {
    expect(await importText("[]\n")).toEqual({ exit: 0, stderr: "", keys: {} });
  });
});

test.each([
  [{ key: "k", value: "Ymx1ZQ==", version: 1, revision: 2 }, "Ymx1ZQ=="],
  [{ key: "k", value: "Ymx1ZQ==", flags: 0, owner: "me" }, "Ymx1ZQ=="],
  [{ key: { b64: "aw==" }, value: { b64: "Ymx1ZQ==" }, create_revision: 2 }, "blue"],
  [{ key: "k", value: "Ymx1ZQ==" }, "Ymx1ZQ=="],
])("%j is recognized as the native format", async (record, k) => {
  expect((await importText(byLines([record]))).keys).toEqual({ k });
});

test.each([{ mod_revision: 2 }, { flags: 0 }])(
  "decoded records with %j are imported as text only with --format",
  async (fields) => {
    for (const text of layoutsOf([{ key: "port", ...fields, value: "8080" }])) {
      expect(await importText(text)).toEqual(rejected("--format rusty-boat"));
      expect((await importText(text, ["--format", "rusty-boat"])).keys).toEqual({ port: "8080" });
    }
  },
);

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
    `{"kvs":[{"key":"YQ==","value":"MQ==","mod_revision":${field}}]}`,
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
  ['{"kvs":[{"key":"Zm9v","value":"!"}]}', 'its "value" is not base64'],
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
    ...[0, -1, "-1", false, "", "Never", "none"].map((ttlMs) => [{ ttlMs }, undefined]),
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
    [{ ttlMs: -2 }, 'an invalid "ttlMs": it is negative'],
    [{ ttlMs: 2 ** 53 }, 'an invalid "ttlMs": it exceeds'],
    [
      { expiresAt: expiresAt / 1000 },
      'an invalid "expiresAt": use a Unix timestamp in milliseconds',
    ],
    [{ lease: 7 }, "pass --skip-leased"],
    ...["ttl", "TTL", "pttl", "expires_at", "exp", "timeToLive", "maxAge"].map((name) => [
      { [name]: 60 },
      `has the field "${name}", but its key would never expire`,
    ]),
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
    { ttl: null, lease: 0, bottle: 1, expected: 1 },
    { ttl: -1, ttlMs: "never" },
    { ttl: 60, ttlMs: 60_000 },
  ])("%j is imported, because no expiry is lost", async (fields) => {
    expect(await importText(record(fields))).toEqual({ exit: 0, stderr: "", keys: { k: "v" } });
  });
});

test.each([
  ["etcd", { key: "bG9jaw==", value: "", lease: "7" }, { key: "a2VwdA==", value: "MQ==" }],
  ["consul", { Key: "lock", Value: null, Session: "s" }, { Key: "kept", Value: "MQ==" }],
  ["rusty-boat", { key: "lock", value: "", lease: 7 }, { key: "kept", value: "1", lease: 0 }],
])("a leased key in the format %s needs --skip-leased", async (format, leased, kept) => {
  const text = byLines([kept, leased]);
  expect(await importText(text, ["--format", format])).toEqual(rejected("--skip-leased"));
  const { keys, stderr } = await importText(text, ["--format", format, "--skip-leased"]);
  expect(keys).toEqual({ kept: "1" });
  expect(stderr).toStartWith("skipped 1 key with a lease");
});

test("an etcd snapshot is recognized", async () => {
  const stdin = Buffer.from("00000000000000000400000000000000edda0ced0200000000100000", "hex");
  const { exit, stderr } = await client(["import", "-"], { stdin });
  expect([exit, stderr]).toEqual([2, expect.stringContaining("is an etcd snapshot")]);
});

test.each([
  ["db", 0, 1],
  ["db", undefined, 1],
  ["database", "2", "3"],
  ["namespace", "a", "b"],
])(
  "records whose %s is %p and %p are rejected before any is written",
  async (field, first, second) => {
    const importIn = (...names: unknown[]) =>
      importText(byLines(names.map((name, at) => ({ [field]: name, key: `k${at}`, value: "v" }))));
    expect(await importIn(first, first, second)).toEqual(
      rejected("line 3 belongs to a second database"),
    );
    expect((await importIn(second, second)).keys).toEqual({ k0: "v", k1: "v" });
  },
);

test("the partitions of one keyspace, and a key named like a snapshot's magic bytes, are imported", async () => {
  const records = [0, 1].map((partition) => ({
    key: `RUSTSNAP${partition}`,
    value: "",
    partition,
  }));
  expect((await importText(byLines(records))).keys).toEqual({ RUSTSNAP0: "", RUSTSNAP1: "" });
});
