/** Tests how the lines of an export are written and parsed, and what the checksums cover. */
import { expect, test } from "bun:test";
import { crc32 } from "node:zlib";
import { ExportChecksum, ExportLines, parseExportLine } from "../../../src/backup/export-format.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";

const parse = (line) => parseExportLine(JSON.stringify(line));
const head = { prefix: "p", revision: 4, store: 0, cluster: null };

test("the first line omits optional fields that have their default value", () => {
  const plain = { export: "rusty-boat", version: 1, prefix: "p", revision: 4 };
  const read = { kind: "first", version: 1, revision: 4, cluster: null };
  expect(new ExportLines().first({ ...head, hasAuth: false, leadMs: 0 })).toStrictEqual(plain);
  const full = new ExportLines().first({ ...head, cluster: 255, hasAuth: true, leadMs: -5 });
  expect(full).toEqual({
    ...plain,
    cluster: expect.stringMatching(/^0*ff$/),
    etcdAuth: true,
    leadMs: -5,
  });
  expect(parse(full)).toEqual({ ...read, cluster: 255, hasAuth: true, leadMs: -5 });
  expect(parse({ ...plain, revision: -1, leadMs: 0.5, etcdAuth: 1 })).toEqual({
    ...read,
    revision: 0,
  });
});

test.each([
  [{}, undefined],
  [{ lease: 5, ttlMs: null, expiresAt: null }, undefined],
  [{ ttlMs: 0 }, undefined],
  [
    { lease: 5, ttlMs: 0 },
    { id: 5, ttlMs: 0 },
  ],
  [
    { lease: -5, ttlMs: "200" },
    { id: 0, ttlMs: 200 },
  ],
  [
    { lease: 5, ttlMs: "30s" },
    { id: 5, ttlMs: 30_000 },
  ],
  [{ expiresAt: 1e11 }, { id: 0, ttlMs: 0, expiresAt: 1e11 }],
  [{ expiresAt: "2030-01-01T00:00:00Z" }, { id: 0, ttlMs: 0, expiresAt: Date.UTC(2030, 0) }],
])("a key line with %j is parsed with the lease %j", (fields, lease) => {
  const value = encodeUtf8("v");
  expect(parse({ key: "k", value: "v", ...fields })).toEqual({
    kind: "key",
    key: "k",
    value,
    lease,
  });
});

const noKey = 'has no "key" that is a string or {"b64":"…"}';
const noValue =
  'has no "value" that is a string, a number, a boolean, an array, an object or {"b64":"…"}';

test.each(
  [
    [[1], "is not a JSON object"],
    [{ export: "rusty-boat" }, "has no version"],
    [{ end: "rusty-boat" }, "has no key count"],
    [{ key: "\ud800", value: "" }, noKey],
    [{ key: { b64: "a" }, value: "" }, noKey],
    [{ key: "k", value: null }, noValue],
    [{ key: "k", value: { b64: 1 } }, noValue],
    [
      { key: "k", value: "", ttlMs: true },
      'has an invalid "ttlMs": use a number of milliseconds or a duration like "30s"',
    ],
    [
      { key: "k", value: "", expiresAt: true },
      'has an invalid "expiresAt": use a Unix timestamp in milliseconds or a time like "2030-01-31T17:00:00Z"',
    ],
  ].map(([line, reason]) => ({ line, reason })),
)("a line that $reason is malformed", ({ line, reason }) => {
  expect(parse(line)).toEqual({ kind: "malformed", reason });
});

test("the checksums cover a key's lease, TTL and expiry time", () => {
  const lines = new ExportLines();
  const item = { key: "k", value: null, revision: 2, lease: 5, expiresAt: 1000 };
  const line = lines.key(item, () => 60);
  expect(line).toEqual({
    key: "k",
    value: "",
    revision: 2,
    lease: 5,
    ttlMs: 60,
    expiresAt: "1970-01-01T00:00:01.000Z",
  });
  const matches = (lease) => {
    const checksum = new ExportChecksum();
    checksum.addKey({ key: "k", value: new Uint8Array(), lease });
    return checksum.matches(parse(lines.last()));
  };
  const lease = { id: 5, ttlMs: 60, expiresAt: 1000 };
  const changes = [{}, { id: 6 }, { ttlMs: 61 }, { expiresAt: 1001 }, { expiresAt: undefined }];
  expect(changes.map((change) => matches({ ...lease, ...change }))).toEqual([
    true,
    false,
    false,
    false,
    false,
  ]);
  expect(parse({ end: "rusty-boat", keys: 1, checksum: 5 })).toEqual({
    kind: "last",
    keys: 1,
    checksum: "",
  });
});

test("each checksum is the sum of the CRC-32 values of its parts", () => {
  const lines = new ExportLines();
  lines.first({ ...head, cluster: 7 });
  const item = { key: "k", value: encodeUtf8("v"), revision: 2, lease: 5 };
  const all = [{ lease: 0 }, {}, { expiresAt: 8 }, { expiresAt: 9 }];
  const counts = all.map(
    (fields) => Object.keys(lines.key({ ...item, ...fields }, () => 60)).length,
  );
  expect([counts, lines.keys]).toEqual([[3, 5, 6, 6], 4]);
  const sum = (...parts) =>
    (parts.reduce((total, part) => total + crc32(part), 0) >>> 0).toString(16).padStart(8, "0");
  expect(lines.last()).toEqual({
    end: "rusty-boat",
    checksum: sum("first 4 7", "0 0 1 kv", ...Array(3).fill("5 60 1 kv")),
    expiryChecksum: sum("8 k", "9 k"),
    keys: 4,
  });
});
