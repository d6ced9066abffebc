/** Tests `client export` and `client import`. */

import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ExportLines, parseExportLine } from "../../../src/backup/export-format.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { shellQuote } from "../../../src/base/data-flag.ts";
import { type KeyVersion, storeLimits } from "../../../src/operations/command.ts";
import { chooseJump } from "../../../src/operations/revision-jump.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { fc } from "../../support/harness/properties.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { client, clusterWith, FakeCluster } from "./client-support.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-export-"));
afterAll(() => rmSync(folder, { recursive: true }));

let files = 0;
function fileOf(text: string): string {
  files += 1;
  const path = join(folder, `${files}.jsonl`);
  writeFileSync(path, text);
  return path;
}

const formatKeyLine = (item: KeyVersion): string =>
  JSON.stringify(new ExportLines().key(item, () => 1000));

const contents = (cluster: FakeCluster): string =>
  [...cluster.store.keys]
    .map(([key, { value }]) => `${key}=${toBinaryString(value)}`)
    .sort()
    .join(" ");

test("an export line is parsed back into the same key and value", async () => {
  const bytes = fc.uint8Array({ maxLength: 30 }).map((one) => new Uint8Array(one));
  await fc.assert(
    fc.property(bytes, bytes, (key, value) => {
      const item = { ...keyVersion("", 1, ""), key: toBinaryString(key), value };
      expect(parseExportLine(formatKeyLine(item))).toEqual({ kind: "key", key: item.key, value });
    }),
  );
  await fc.assert(
    fc.property(fc.string({ unit: "grapheme" }), (text) => {
      const item = keyVersion("k", 1, text);
      expect(formatKeyLine(item)).not.toContain("\n");
      expect(parseExportLine(formatKeyLine(item))).toEqual({
        kind: "key",
        key: "k",
        value: encodeUtf8(text),
      });
    }),
  );
});

describe("client export", () => {
  test("prints a first line with the revision, one line per key, and a last line with the key count", async () => {
    const cluster = await clusterWith({ b: "2", a: "1" });
    await client(["put", "bytes", "--stdin"], { cluster, stdin: new Uint8Array([255, 0]) });
    const { exit, stdout } = await client(["export"], { cluster });
    expect(exit).toBe(0);
    expect(stdout).toBe(
      '{"export":"rusty-boat","version":1,"prefix":"","revision":4,"store":"000000000007"}\n' +
        '{"key":"a","value":"1","revision":3}\n' +
        '{"key":"b","value":"2","revision":2}\n' +
        '{"key":"bytes","value":{"b64":"/wA="},"revision":4}\n' +
        '{"end":"rusty-boat","checksum":"edd4d2e0","keys":3}\n',
    );
  });

  test("includes each key's lease, which an import recreates with a new ID", async () => {
    const cluster = await clusterWith({ a: "1" });
    await client(["lease", "grant", "1m"], { cluster });
    const [id] = cluster.store.leases.byId.keys();
    for (const key of ["b", "c"]) await client(["put", key, "2", "--lease", `${id}`], { cluster });
    const { stdout: stdin } = await client(["export"], { cluster });
    expect(stdin).toContain(`{"key":"b","value":"2","revision":3,"lease":${id},"ttlMs":60000}`);
    const to = new FakeCluster();
    await client(["import", "-"], { cluster: to, stdin });
    const leases = [...to.store.leases.byId.values()];
    expect(leases).toMatchObject([{ ttlMs: 60_000, keys: new Set(["b", "c"]) }]);
    expect(leases[0]!.id).toBeGreaterThan(2 ** 40);
  });

  test("reads a single revision despite concurrent writes, and --at reproduces it until it is compacted", async () => {
    const cluster = new FakeCluster();
    for (let at = 0; at < 1500; at++) cluster.write(`key${at}`, "v");
    const expected = (await client(["export"], { cluster })).stdout;
    const { submit } = cluster;
    cluster.submit = (request, done) =>
      submit.call(cluster, request, (result) => {
        if (request.operation.kind !== "list") return done(result);
        cluster.remove("key1");
        cluster.write("key9999", "new");
        done(result);
      });
    const exported = (await client(["export"], { cluster })).stdout;
    expect(exported).toBe(expected);
    const { revision } = JSON.parse(expected.split("\n")[0] ?? "");
    expect((await client(["export", "--at", `${revision}`], { cluster })).stdout).toBe(expected);
    cluster.store.keys.compact(cluster.store.keys.revision);
    const unavailable = await client(["export", "--at", `${revision}`], { cluster });
    expect(unavailable).toMatchObject({ exit: 1, stdout: "" });
    expect(unavailable.stderr).toContain("error[revision-unavailable]");
    expect((await client(["export", "--at", "0"], { cluster })).exit).toBe(2);
  });

  test("fails and omits the last line if its revision is compacted during the export", async () => {
    const cluster = new FakeCluster();
    for (let at = 0; at < 1500; at++) cluster.write(`key${at}`, "v");
    const { submit } = cluster;
    cluster.submit = (request, done) =>
      submit.call(cluster, request, (result) => {
        cluster.write("another", "v");
        cluster.store.keys.compact(cluster.store.keys.revision);
        done(result);
      });
    const { exit, stdout, stderr } = await client(["export"], { cluster });
    expect({ exit, end: stdout.includes('"end"') }).toEqual({ exit: 1, end: false });
    expect(stderr).toContain("its last line is missing");
    // Importing the incomplete export fails.
    const imported = await client(["import", fileOf(stdout)]);
    expect(imported.exit).toBe(2);
    expect(imported.stderr).toContain("error[import-truncated]");
  });
});

/** Strings that JSON encoding, a terminal or a text decoder could alter. */
const oddTexts = [
  "\ufeffmark",
  "line\nline\r\n",
  "\u2028",
  '"',
  "\\",
  '#x"61ff"',
  "\0",
  " ",
  "end",
  "\u{1f600}",
];
const oddBytes = [new Uint8Array([0xff]), new Uint8Array([0xed, 0xa0, 0x80]), new Uint8Array(0)];
const { keyBytesMax, valueBytesMax } = storeLimits;

test("import accepts everything that export writes, including the largest and most unusual keys and values [slow]", async () => {
  const from = new FakeCluster();
  const values = [
    ...oddTexts.map(encodeUtf8),
    ...oddBytes,
    ...[0, 0x22, 0x7f, 0xff].map((byte) => new Uint8Array(100_000).fill(byte)),
  ];
  const keys = [...values.filter(({ length }) => length > 0 && length <= keyBytesMax)];
  // JSON escapes this byte as six characters, so the whole sweep has the longest possible line.
  const share = sweep({ sample: 1 / 16, whole: 1 });
  from.writeBytes(
    "\x01".repeat(share * keyBytesMax),
    new Uint8Array(share * valueBytesMax).fill(1),
  );
  for (const [at, value] of values.entries()) from.writeBytes(`value${at}`, value);
  for (const key of keys) from.writeBytes(toBinaryString(key), encodeUtf8("v"));
  const exported = (await client(["export"], { cluster: from })).stdout;
  const to = new FakeCluster();
  const { exit, stderr } = await client(["import", fileOf(exported)], { cluster: to });
  expect({ exit, stderr }).toEqual({ exit: 0, stderr: "" });
  expect(to.store.keys.size).toBe(values.length + keys.length + 1);
  expect(contents(to) === contents(from)).toBe(true);
});

describe("client import", () => {
  const lines = '{"key":"a","value":"1"}\n{"key":"b","value":{"b64":"/wA="}}\n';

  test("writes the exported keys and does not change other keys", async () => {
    const from = await clusterWith({ a: "1", b: "two\nlines" });
    const exported = (await client(["export"], { cluster: from })).stdout;
    const to = await clusterWith({ a: "old", other: "stays" });
    const { exit, stdout } = await client(["import", fileOf(exported)], { cluster: to });
    expect(exit).toBe(0);
    expect(stdout).toMatch(/^ok {2}2 keys written in 1 entry {2}\(up to line 4, revision \d+, /);
    expect(contents(to)).toBe("a=1 b=two\nlines other=stays");
  });

  test("raises the revision above the export's revision, even if the clock is behind it", async () => {
    const tomorrow = chooseJump({ unixMs: Date.now() + 86_400_000, knownRevision: 0 }).revision;
    for (const revision of [500, tomorrow]) {
      const cluster = new FakeCluster();
      const stdin = `{"export":"rusty-boat","version":1,"revision":${revision}}\n${lines}{"end":"rusty-boat","keys":2}`;
      await client(["import", "-"], { cluster, stdin });
      expect(cluster.store.keys.revisionOf("a")).toBeGreaterThan(revision);
      expect(cluster.store.keys.compactRevision).toBeGreaterThan(revision);
    }
  });

  test("rejects a modified export unless its first and last lines are removed, and accepts reordered keys", async () => {
    const source = await clusterWith({ a: "one", b: "two" });
    await client(["put", "c", "3", "--ttl", "1m"], { cluster: source });
    const exported = (await client(["export"], { cluster: source })).stdout;
    const strict = ["import", "--require-checksum"];
    for (const [from, to] of [
      ['"a"', '"d"'],
      ["one", "onf"],
      ["60000", "70000"],
      [/"lease":\d+,"ttlMs"/, '"other"'],
      ['"revision":', '"revision":1'],
      ['"revision":4', '"revision":4,"cluster":"00000007"'],
    ] as const) {
      const stdin = exported.replace(from, to);
      const cluster = new FakeCluster();
      for (const words of [[fileOf(stdin)], ["-"]]) {
        const { exit, stderr } = await client(["import", ...words], { cluster, stdin });
        expect([exit, stderr]).toEqual([2, expect.stringContaining("error[import-damaged]")]);
      }
      expect(cluster.requests).toEqual([]);
    }
    const edited = exported.replace("one", "1").split("\n").slice(1, -2).join("\n");
    const other = new FakeCluster();
    await client(["import", "-"], { cluster: other, stdin: edited });
    expect(contents(other)).toBe("a=1 b=two c=3");
    expect((await client([...strict, "-"], { stdin: lines })).stderr).toContain("no checksum");
    const [first, a, b, ...rest] = exported.split("\n");
    const cluster = new FakeCluster();
    const { stderr } = await client([...strict, "-"], {
      cluster,
      stdin: [first, b, a, ...rest].join("\n"),
    });
    expect([stderr, contents(cluster)]).toEqual(["", "a=one b=two c=3"]);
  });

  test("jumps past a revision that is far ahead of the clock only if the checksum is valid", async () => {
    const revision = 2 ** 48 - 2 ** 45;
    const exported = new ExportLines();
    const sound = [
      exported.first({ prefix: "", revision, store: 0, cluster: null }),
      exported.last(),
    ]
      .map((line) => JSON.stringify(line))
      .join("\n");
    for (const stdin of [sound, sound.replace(/"checksum":"\w+",/, "")]) {
      for (const file of ["-", fileOf(stdin)]) {
        const cluster = new FakeCluster();
        const { exit } = await client(["import", file], { cluster, stdin });
        const hasJumped = cluster.store.keys.revision > revision;
        expect([hasJumped, exit]).toEqual(stdin === sound ? [true, 0] : [false, 2]);
      }
    }
  });

  test("writes nothing from a pipe whose last line is invalid", async () => {
    const many = Array.from({ length: 600 }, (_, at) => `{"key":"k${at}","value":""}\n`).join("");
    const cluster = new FakeCluster();
    const { exit } = await client(["import", "-"], { cluster, stdin: `${many}{"key":1}` });
    expect([exit, cluster.requests]).toEqual([2, []]);
  });

  test("fails before it writes if it would leave out jobs, unless the user accepts that", async () => {
    const [from, cluster] = [await clusterWith({ a: "1" }), new FakeCluster()];
    await client(["queue", "add", "mail", "1"], { cluster: from });
    const stdin = (await client(["export"], { cluster: from })).stdout;
    await client(["queue", "add", "mail", "2"], { cluster });
    const { revision } = cluster.store.keys;
    const { exit, stderr } = await client(["import", "-"], { cluster, stdin });
    expect([exit, cluster.store.keys.revision]).toEqual([1, revision]);
    expect(stderr).toMatch(/error\[queue-exists\].*"mail".*--skip-existing-queues/s);
    const skipped = await client(["import", "-", "--skip-existing-queues"], { cluster, stdin });
    expect([skipped.exit, contents(cluster)]).toEqual([0, expect.stringMatching(/^a=1 /)]);
    const clock = '{"key":"queue/mail/:clock","value":"1"}';
    expect((await client(["import", "-"], { cluster, stdin: clock })).exit).toBe(0);
  });

  test("resumes a queue that an interrupted import of the same export has begun", async () => {
    const cluster = new FakeCluster();
    cluster.write("queue/mail/:import", "9 queue/mail/:repeat/a");
    const schedules = ["a", "b"].map((name) => `{"key":"queue/mail/:repeat/${name}","value":""}`);
    const stdin = `{"export":"rusty-boat","version":1,"revision":9}${schedules}{"end":"rusty-boat","keys":2}`;
    expect((await client(["import", "-"], { cluster, stdin })).exit).toBe(0);
    expect(contents(cluster)).toBe("queue/mail/:repeat/b=");
  });

  test("fails if an application creates one of its queues after the check", async () => {
    const cluster = new FakeCluster();
    const { submit } = cluster;
    cluster.submit = (request, done) => {
      if (request.operation.kind === "jump") cluster.write("queue/mail/:repeat/b", "");
      submit.call(cluster, request, done);
    };
    const stdin = `${lines}{"key":"queue/mail/:repeat/a","value":""}`;
    const { exit, stderr } = await client(["import", "-"], { cluster, stdin });
    expect([exit, stderr]).toEqual([1, expect.stringMatching(/queue-exists.*is incomplete/)]);
  });

  test("does not expose the keys of a cluster that used etcd authentication, unless asked to", async () => {
    const stdin = `{"export":"rusty-boat","version":1,"etcdAuth":true}\n${lines}{"end":"rusty-boat","keys":2}`;
    const cluster = new FakeCluster();
    const { exit, stderr } = await client(["import", "-"], { cluster, stdin });
    expect([exit, contents(cluster)]).toEqual([1, ""]);
    expect(stderr).toMatch(/error\[access-not-restored\].*--without-auth/s);
    const accepted = await client(["import", "-", "--without-auth"], { cluster, stdin });
    expect([accepted.exit, accepted.stderr, cluster.store.keys.size]).toEqual([0, "", 2]);
  });

  test("keeps the last value of a key even if batches are reordered in flight", async () => {
    const cluster = new FakeCluster();
    const { submit } = cluster;
    let isFirst = true;
    cluster.submit = (request, done) => {
      const isLate = request.operation.kind === "txn" && isFirst;
      isFirst &&= !isLate;
      if (isLate) setImmediate(() => submit.call(cluster, request, done));
      else submit.call(cluster, request, done);
    };
    const many = Array.from({ length: 512 }, (_, at) => `{"key":"k${at}","value":"old"}\n`);
    await client(["import", "-"], { cluster, stdin: `${many.join("")}{"key":"k0","value":"new"}` });
    expect(contents(cluster)).toStartWith("k0=new ");
  });

  test("skips a key whose lease expires during the import", async () => {
    const cluster = new FakeCluster();
    const { submit } = cluster;
    cluster.submit = (request, done) => {
      if (request.operation.kind === "txn" && cluster.store.leases.byId.size > 0) {
        cluster.remove("c");
        Object.defineProperty(cluster, "now", { value: cluster.now + 100 });
      }
      submit.call(cluster, request, done);
    };
    const stdin = `${lines}${["c", "d"].map((key) => `{"key":"${key}","value":"","lease":7,"ttlMs":100}`).join("\n")}`;
    const { exit, stderr } = await client(["import", "-"], { cluster, stdin });
    expect([exit, stderr]).toEqual([0, "warning: the leases of 1 key expired during the import\n"]);
    expect(contents(cluster)).toBe("a=1 b=\xff\0");
  });

  test("does not print a revision if the export has no keys", async () => {
    const cluster = new FakeCluster();
    const { stdout: stdin } = await client(["export"], { cluster });
    const { stdout } = await client(["import", "-"], { cluster, stdin });
    expect(stdout).toMatch(/^ok {2}0 keys written in 0 entries {2}\([\d.]+ ms\)/);
  });

  test("reads standard input, and does not require the first and last lines of an export", async () => {
    const cluster = new FakeCluster();
    const { stdout } = await client(["import", "-", "--json"], { cluster, stdin: lines });
    expect(JSON.parse(stdout)).toMatchObject({ ok: true, keys: 2, entries: 1, line: 2 });
    expect(contents(cluster)).toBe("a=1 b=\xff\0");
  });

  posixTest(
    "imports from a pipe that can be read only once, such as <(zcat backup.gz)",
    async () => {
      const cluster = new FakeCluster();
      const pipe = join(folder, "pipe");
      Bun.spawnSync(["mkfifo", pipe]);
      const writer = Bun.spawn(["sh", "-c", 'cat "$0" > "$1"', fileOf(lines), pipe]);
      const { stdout } = await client(["import", pipe, "--json"], { cluster });
      expect(JSON.parse(stdout)).toMatchObject({ ok: true, keys: 2 });
      expect(contents(cluster)).toBe("a=1 b=\xff\0");
      expect(await writer.exited).toBe(0);
    },
  );

  posixTest("exits on a signal while waiting for input, and writes nothing more", async () => {
    const cluster = new FakeCluster();
    const pipe = join(folder, "slow-pipe");
    Bun.spawnSync(["mkfifo", pipe]);
    const writer = Bun.spawn(["sh", "-c", '(cat "$0"; sleep 1) > "$1"', fileOf(lines), pipe]);
    const signal = "SIGINT" as const;
    const connection = { interrupted: Promise.resolve(signal), interruptedBy: () => signal };
    const { exit, stdout, stderr } = await client(["import", pipe], {
      cluster,
      connection,
    });
    expect({ exit, stdout }).toEqual({ exit: 130, stdout: "" });
    expect(stderr).toBe("0 keys written, up to line 0\n");
    expect(contents(cluster)).toBe("");
    writer.kill();
  });

  test("rejects empty input, because the command that produced it has probably failed", async () => {
    for (const input of ["-", fileOf("")]) {
      const { exit, stdout, stderr } = await client(["import", input], { stdin: "" });
      expect({ exit, stdout }).toEqual({ exit: 2, stdout: "" });
      expect(stderr).toContain("the input is empty");
    }
  });

  test("splits the keys into several log entries to stay within the size limit", async () => {
    const cluster = new FakeCluster();
    const many = Array.from({ length: 1300 }, (_, at) => `{"key":"k${at}","value":"v"}`);
    const large = JSON.stringify({ key: "large", value: "x".repeat(storeLimits.valueBytesMax) });
    const text = [...many, large, '{"key":"last","value":"v"}'].join("\n");
    const { exit, stdout } = await client(["import", fileOf(text), "--json"], { cluster });
    expect(exit).toBe(0);
    expect(JSON.parse(stdout)).toMatchObject({ keys: 1302, entries: 5 });
    expect(cluster.store.keys.size).toBe(1302);
  });

  const invalidFiles: readonly (readonly [problem: string, text: string, message: string])[] = [
    ["a line that is not JSON", `${lines}nonsense\n`, "line 3 is not a JSON object"],
    ["a key that is a number", `${lines}{"key":7,"value":""}\n`, 'line 3 has no "key"'],
    ["an empty key", `${lines}{"key":"","value":""}\n`, "line 3 is invalid"],
    [
      "bytes that are not valid base64",
      `{"key":"k","value":{"b64":"?"}}\n`,
      'line 1 has no "value"',
    ],
    [
      "an unknown version",
      '{"export":"rusty-boat","version":2}\n',
      "line 1 has the unsupported version 2",
    ],
    ["a missing last line", `{"export":"rusty-boat","version":1}\n${lines}`, "the last line"],
    [
      "missing keys",
      `{"export":"rusty-boat","version":1}\n${lines}{"end":"rusty-boat","keys":3}\n`,
      "line 4 counts 3 keys, but there are 2",
    ],
    [
      "a line after the last line",
      `${lines}{"end":"rusty-boat","keys":2}\n${lines}`,
      "line 4 follows the last line",
    ],
    [
      "two exports in one file",
      `${lines}{"export":"rusty-boat","version":1}\n`,
      "line 3 is the first line of a second export",
    ],
  ];

  for (const [problem, text, message] of invalidFiles) {
    test(`rejects ${problem} and writes nothing`, async () => {
      const cluster = new FakeCluster();
      const { exit, stderr } = await client(["import", fileOf(text)], { cluster });
      expect({ exit, requests: cluster.requests.length }).toEqual({ exit: 2, requests: 0 });
      expect(stderr).toContain(message);
    });
  }

  test("reports the last line written if it fails, and can be rerun", async () => {
    const cluster = new FakeCluster();
    const many = Array.from({ length: 1300 }, (_, at) => `{"key":"k${at}","value":"v"}`);
    const path = fileOf(many.join("\n"));
    const { submit } = cluster;
    let entries = 0;
    cluster.submit = (request, done) => {
      entries += 1;
      const reason = { kind: "no-leader" } as const;
      // The first log entry is the revision jump, so this rejects the third batch.
      if (entries === 4) done({ kind: "rejected", reason, requestId: null, nodes: [] });
      else submit.call(cluster, request, done);
    };
    const first = await client(["import", path, "--json"], { cluster });
    expect(first.exit).toBe(4);
    expect(first.error["reason"]).toContain("1024 keys written, up to line 1024");
    expect(first.error["suggestions"]).toContain(`rusty-boat client import ${shellQuote(path)}`);
    const second = await client(["import", path, "--json"], { cluster });
    expect(JSON.parse(second.stdout)).toMatchObject({ keys: 1300, entries: 3, line: 1300 });
    expect(cluster.store.keys.size).toBe(1300);
  });

  test("exits with 7 if the file does not exist", async () => {
    expect((await client(["import", join(folder, "none")])).exit).toBe(7);
    expect((await client(["import", join(import.meta.path, "below-a-file")])).exit).toBe(7);
  });
});
