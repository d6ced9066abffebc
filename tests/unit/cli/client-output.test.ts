/**
 * Tests the output of the `client` commands as text, JSON and s-expressions
 * (docs/reference/client.md).
 */

import { describe, expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import { keyType } from "../../../src/cli/args/flag-values.ts";
import { formatKey } from "../../../src/cli/output/format-values.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { foundReply } from "../../support/harness/key-versions.ts";
import { fc } from "../../support/harness/properties.ts";
import { client, clusterWith, FakeCluster } from "./client-support.ts";

describe("put", () => {
  test("prints the value, the revision and the duration", async () => {
    const { exit, stdout } = await client(["put", "color", "blue"]);
    expect(exit).toBe(0);
    expect(stdout).toBe("ok  color = blue  (revision 2, 1.9 ms)\n");
  });

  test("prints its result as JSON or as an s-expression", async () => {
    const json = await client(["put", "color", "blue", "--json"]);
    expect(json.stdout).toBe('{"ok":true,"key":"color","revision":2,"ms":1.9}\n');
    const sexpr = await client(["put", "color", "blue", "--sexpr"]);
    expect(sexpr.stdout).toBe('((ok true) (key "color") (revision 2) (ms 1.9))\n');
  });

  test("accepts values that look like flags", async () => {
    const cluster = new FakeCluster();
    await client(["put", "k", "-5"], { cluster });
    await client(["put", "--", "--help", "-"], { cluster });
    expect((await client(["get", "k"], { cluster })).stdout).toBe("-5");
    expect((await client(["get", "--", "--help"], { cluster })).stdout).toBe("-");
  });

  test("writes the exact bytes from standard input", async () => {
    const cluster = new FakeCluster();
    const bytes = new Uint8Array([0, 255, 10, 13, 10]);
    await client(["put", "k", "--stdin"], { cluster, stdin: bytes });
    expect((await client(["get", "k"], { cluster })).bytes).toEqual(bytes);
  });

  test("truncates a long value and escapes control characters", async () => {
    const long = await client(["put", "k", "x".repeat(5000)]);
    expect(long.stdout).toContain(`${"x".repeat(60)}… (5000 bytes)`);
    const control = await client(["put", "k", "a\nb\u001b[2J"]);
    expect(control.stdout).toStartWith("ok  k = ");
    expect(control.stdout.split("\n")).toHaveLength(2);
    expect(control.stdout).not.toContain("\u001b");
  });
});

describe("get", () => {
  test("prints only the value, and adds a newline only on a terminal", async () => {
    const cluster = await clusterWith({ color: "blue" });
    expect((await client(["get", "color"], { cluster })).stdout).toBe("blue");
    expect((await client(["get", "color"], { cluster, stdout: "terminal" })).stdout).toBe("blue\n");
  });

  test("prints JSON, with base64 for bytes that are not UTF-8", async () => {
    const cluster = await clusterWith({ color: "blue" });
    const json = await client(["get", "color", "--json"], { cluster });
    expect(json.stdout).toBe(
      '{"ok":true,"key":"color","value":"blue","revision":2,"created":2,"version":1}\n',
    );
    await client(["put", "b", "--stdin"], { cluster, stdin: new Uint8Array([255, 0]) });
    const bytes = await client(["get", "b", "--json"], { cluster });
    expect(JSON.parse(bytes.stdout).value).toEqual({ b64: "/wA=" });
    const sexpr = await client(["get", "b", "--sexpr"], { cluster });
    expect(sexpr.stdout).toBe(
      '((ok true) (key "b") (value #x"ff00") (revision 3) (created 3) (version 1))\n',
    );
  });

  test("prints nothing to stdout and exits with 1 if the key does not exist", async () => {
    for (const format of [[], ["--json"], ["--sexpr"]]) {
      const { exit, stdout } = await client(["get", "nope", ...format]);
      expect({ exit, stdout }).toEqual({ exit: 1, stdout: "" });
    }
  });

  test("--revision prints the revision that put --if-revision accepts", async () => {
    const cluster = await clusterWith({ color: "blue" });
    const { stdout } = await client(["get", "color", "--revision"], { cluster });
    expect(stdout).toBe("2\n");
    const put = await client(["put", "color", "red", "--if-revision", stdout.trim()], { cluster });
    expect(put.exit).toBe(0);
  });

  test("uses the consistency level that its flags select", async () => {
    const cluster = await clusterWith({ k: "v" });
    const flagSets = [
      [],
      ["--any"],
      ["--stale"],
      ["--stale", "--max-staleness", "2s"],
      ["--logged"],
    ];
    for (const flags of flagSets) await client(["get", "k", ...flags], { cluster });
    const requests = cluster.requests.slice(1);
    const consistencies = requests.map((request) => request.consistency);
    expect(consistencies).toEqual(["linearizable", "anywhere", "stale", "stale", "logged"]);
    expect(requests.map(({ ageMsMax }) => ageMsMax ?? null)).toEqual([
      null,
      null,
      null,
      2000,
      null,
    ]);
    const both = await client(["get", "k", "--any", "--logged"], { cluster });
    expect(both.exit).toBe(2);
  });

  test("--stale prints the maximum age of the data", async () => {
    const cluster = new FakeCluster();
    const committed = { index: logIndex(7), term: term(3), requestId: null } as const;
    const reply = foundReply(2, "v");
    cluster.behavior = () => ({
      ...{ kind: "committed", reply, ...committed },
      ageMs: 35,
    });
    const json = await client(["get", "k", "--stale", "--json"], { cluster });
    expect(JSON.parse(json.stdout)).toEqual({
      ...{ ok: true, key: "k", value: "v", revision: 2, maxAgeMs: 35 },
      ...{ created: 2, version: 1 },
    });
    const sexpr = await client(["get", "k", "--stale", "--sexpr"], { cluster });
    expect(sexpr.stdout).toContain("(max-age-ms 35)");
    cluster.behavior = () => ({
      ...{ kind: "committed", reply, ...committed },
      ageMs: null,
    });
    const unknown = await client(["get", "k", "--stale", "--json"], { cluster });
    expect(JSON.parse(unknown.stdout).maxAgeMs).toBeNull();
  });

  test("escapes control characters on a terminal, but not in a pipe", async () => {
    const cluster = await clusterWith({ k: "a\u001b[2J\tb\nc" });
    const terminal = await client(["get", "k"], { cluster, stdout: "terminal" });
    expect(terminal.stdout).toBe("a\\x1b[2J\tb\nc\n");
    expect((await client(["get", "k"], { cluster })).bytes).toEqual(encodeUtf8("a\u001b[2J\tb\nc"));
  });
});

test("del --prefix atomically deletes all keys in the range and prints their count", async () => {
  const keys = Object.fromEntries(["a", "u/1", "u/2", "u/3", "u/4", "v"].map((key) => [key, "x"]));
  const cluster = await clusterWith(keys);
  const part = await client(["del", "--prefix", "u/", "--from", "u/2", "--to", "u/4"], { cluster });
  expect(part.stdout).toMatch(/^ok {2}2 keys deleted {2}\(revision 8, /);
  const rest = await client(["del", "--prefix", "u/", "--json"], { cluster });
  expect(JSON.parse(rest.stdout)).toMatchObject({ ok: true, keys: 2, revision: 9 });
  const none = await client(["del", "--prefix", "u/", "--json"], { cluster });
  expect(JSON.parse(none.stdout)).toMatchObject({ ok: true, keys: 0, revision: 9 });
  expect((await client(["ls"], { cluster })).stdout).toBe("a\nv\n");
  const expression = await client([], { cluster, stdin: '(delete-range "" (from "a") (to "b"))' });
  expect(expression.stdout).toStartWith("ok  1 key deleted");
});

test.each([
  [["del", "--prefix", ""]],
  [["del", "--prefix", "", "--in-parts"]],
  [["del", "--prefix", "", "--to", "b"]],
  [["del", "--prefix", "", "--from", "a"]],
  [["txn", '(delete-range "")']],
  [["txn", '(if (exists "b") (get "b") (do (delete-range "")))']],
])("%j deletes nothing without a confirmation", async (words) => {
  const cluster = await clusterWith({ a: "1" });
  expect((await client([...words, "--json"], { cluster })).error.code).toBe("not-confirmed");
  const script = await client([], { cluster, stdin: '(delete-range "")' });
  expect([script.exit, script.stderr]).toEqual([1, expect.stringContaining("`txn`, with --yes")]);
  expect(cluster.store.keys.size).toBe(1);
  expect((await client([...words, "--yes"], { cluster })).exit).toBe(0);
  expect(cluster.store.keys.size).toBe(0);
});

test("put prints only the size of a value from stdin or a file", async () => {
  const cluster = await clusterWith({ k: "1" });
  for (const flags of [["--stdin"], ["--stdin", "--keep-lease"], ["--file", import.meta.path]]) {
    const { stdout } = await client(["put", "k", ...flags], { cluster, stdin: "hunter2" });
    expect(stdout).toMatch(/^ok {2}k = \(\d+ bytes\) {2}\(revision/);
  }
});

test("del deletes nothing if given neither or both of a key and --prefix, or if the range is too large", async () => {
  const cluster = await clusterWith({ a: "1" });
  for (const flags of [
    [],
    ["--from", "a"],
    ["--to", "b"],
    ["a", "--prefix", ""],
    ["a", "--to", "b"],
  ]) {
    expect((await client(["del", ...flags], { cluster })).exit).toBe(2);
  }
  for (let at = 0; at < storeLimits.rangeKeysMax; at++) cluster.write(`k${at}`, "v");
  const { exit, error } = await client(["del", "--prefix", "", "--yes", "--json"], { cluster });
  expect({ exit, code: error["code"] }).toEqual({ exit: 1, code: "too-many-keys" });
  expect(cluster.store.keys.size).toBe(storeLimits.rangeKeysMax + 1);
});

test("an empty range end is an error instead of selecting all keys", async () => {
  const cluster = await clusterWith({ a: "1" });
  for (const words of [["del", "--prefix", "a"], ["ls"], ["export"]])
    expect((await client([...words, "--to", ""], { cluster })).exit).toBe(2);
  expect((await client([], { cluster, stdin: '(delete-range "a" (to ""))' })).exit).toBe(2);
  expect(cluster.store.keys.size).toBe(1);
});

test("a range deletion with an unknown outcome can be retried with its request ID", async () => {
  const cluster = await clusterWith({ "it's": "1" });
  cluster.behavior = "loses-answers";
  const lost = await client(["del", "--prefix", "it's", "--to", "z", "--json"], { cluster });
  const [retry] = lost.error["suggestions"] as string[];
  expect(retry).toMatch(/^rusty-boat client del --prefix 'it'\\''s' --to z --request-id \d+-\d+$/);
  const id = lost.error["requestId"] as string;
  const again = await client(["del", "--prefix", "it's", "--request-id", id], { cluster });
  expect(again.stdout).toStartWith("ok  1 key deleted");
});

test("del and cas print their result", async () => {
  const cluster = await clusterWith({ color: "blue" });
  const cas = await client(["cas", "color", "blue", "red"], { cluster });
  expect(cas.stdout).toBe("ok  color = red, was blue  (revision 3, 1.9 ms)\n");
  const del = await client(["del", "color", "--json"], { cluster });
  expect(del.stdout).toBe('{"ok":true,"key":"color","revision":4,"ms":1.9}\n');
  expect((await client(["del", "color"], { cluster })).exit).toBe(1);
});

describe("ls", () => {
  test("prints one key per line, in order, with values if requested", async () => {
    const cluster = await clusterWith({ b: "2", a: "1", c: "3" });
    expect((await client(["ls"], { cluster })).stdout).toBe("a\nb\nc\n");
    const values = await client(["ls", "--values", "--limit", "2"], { cluster });
    expect(values.stdout).toBe("a = 1\nb = 2\n");
    const json = await client(["ls", "a", "--values", "--json"], { cluster });
    expect(JSON.parse(json.stdout)).toEqual({
      ok: true,
      prefix: "a",
      revision: 4,
      items: [{ key: "a", revision: 3, created: 3, version: 1, value: "1" }],
      more: false,
    });
    const limited = await client(["ls", "--limit", "2", "--sexpr"], { cluster });
    expect(limited.stdout).toBe(
      '((ok true) (prefix "") (revision 4) ' +
        '(items ((key "a") (revision 3) (created 3) (version 1)) ((key "b") (revision 2) (created 2) (version 1))) (more true))\n',
    );
  });

  test("prints nothing and exits with 0 if there are no keys", async () => {
    expect(await client(["ls"])).toMatchObject({ exit: 0, stdout: "" });
  });

  test("reads all pages for both text and JSON output", async () => {
    const cluster = new FakeCluster();
    for (let at = 0; at < 2345; at++) cluster.write(`key${at}`, "v");
    const text = await client(["ls"], { cluster });
    expect(text.stdout.trim().split("\n")).toHaveLength(2345);
    const json = await client(["ls", "--json"], { cluster });
    expect(JSON.parse(json.stdout).items).toHaveLength(2345);
    const limited = await client(["ls", "--limit", "1500"], { cluster });
    expect(limited.stdout.trim().split("\n")).toHaveLength(1500);
  });

  test("lists a range", async () => {
    const cluster = await clusterWith({ a: "1", b: "2", c: "3", d: "4" });
    const ls = async (...words: string[]) =>
      (await client(["ls", ...words], { cluster })).stdout.split("\n").join("");
    expect(await ls("--from", "b")).toBe("bcd");
    expect(await ls("--to", "c")).toBe("ab");
    expect(await ls("--from", "b", "--to", "d")).toBe("bc");
    expect(await ls("c", "--from", "b")).toBe("c");
    expect(await ls("--from", "c", "--to", "b")).toBe("");
  });

  test("lists a single revision even if there are writes between pages", async () => {
    const cluster = new FakeCluster();
    for (let at = 0; at < 2500; at++) cluster.write(`key${at}`, "v");
    const expected = (await client(["ls"], { cluster })).stdout;
    const { submit } = cluster;
    let pages = 0;
    cluster.submit = (request, done) =>
      submit.call(cluster, request, (result) => {
        pages += 1;
        cluster.write("key9999", `${pages}`);
        cluster.remove("key1");
        cluster.write("key1999", "new");
        done(result);
      });
    const result = await client(["ls"], { cluster });
    expect({ exit: result.exit, pages }).toEqual({ exit: 0, pages: 3 });
    expect(result.stdout).toBe(expected);
    const latest = await client(["ls", "--latest"], { cluster });
    expect(latest.stdout).toContain("key9999\n");
  });

  test("exits with 1 if its revision is compacted between two pages", async () => {
    const dropSnapshot = (cluster: FakeCluster) => {
      cluster.write("key9999", "moved on");
      cluster.store.keys.compact(cluster.store.keys.revision);
    };
    const cluster = new FakeCluster();
    for (let at = 0; at < 1500; at++) cluster.write(`key${at}`, "v");
    const { submit } = cluster;
    let pages = 0;
    cluster.submit = (request, done) =>
      submit.call(cluster, request, (result) => {
        pages += 1;
        dropSnapshot(cluster);
        done(result);
      });
    const text = await client(["ls"], { cluster });
    expect(text.exit).toBe(1);
    expect(text.stdout.split("\n")).toHaveLength(1001);
    expect(text.stderr).toContain("error[revision-unavailable]");
    pages = 0;
    // JSON is printed only once it is complete, so the command can start over. It makes three
    // attempts in total.
    const json = await client(["ls", "--json"], { cluster });
    expect({ exit: json.exit, stdout: json.stdout, pages }).toEqual({
      exit: 1,
      stdout: "",
      pages: 6,
    });
    expect((await client(["ls", "--latest"], { cluster })).exit).toBe(0);
  });

  test("prints each key on one line, in a form that every key argument accepts", async () => {
    const cluster = new FakeCluster();
    const keys = [
      "plain",
      "with blank",
      "two\nlines",
      '"quoted"',
      '#x"00"',
      "esc\u001b[2J",
      "\ufffd",
    ];
    for (const key of keys) cluster.write(toBinaryString(encodeUtf8(key)), "v");
    cluster.write("a\xff", "v");
    const { stdout } = await client(["ls"], { cluster });
    const lines = stdout.trimEnd().split("\n");
    expect(lines).toHaveLength(8);
    expect(lines).toContain('"quoted"');
    expect(lines).toContain('#x"61ff"');
    expect(stdout).not.toContain("\u001b");
    for (const line of lines) {
      expect((await client(["get", line], { cluster })).stdout).toBe("v");
      expect((await client(["ls", line], { cluster })).stdout).toBe(`${line}\n`);
      expect((await client(["ls", "--from", line], { cluster })).stdout).toStartWith(`${line}\n`);
      expect((await client(["put", line, "v"], { cluster })).stdout).toStartWith(`ok  ${line} = v`);
      expect((await client(["cas", line, "v", "1"], { cluster })).exit).toBe(0);
      expect((await client(["incr", line], { cluster })).exit).toBe(0);
      expect((await client(["mput", line, "v"], { cluster })).exit).toBe(0);
      expect((await client(["export", line], { cluster })).stdout).toContain('"keys":1}');
      expect((await client(["del", line], { cluster })).exit).toBe(0);
    }
    expect(cluster.store.keys.size).toBe(0);
    const atPrompt = await client([], { cluster, stdin: 'put #x"61ff" v\nget #x"61ff"\nls' });
    expect(atPrompt.stdout).toEndWith('\nv\n#x"61ff"\n');
    expect((await client(["get", '#x"61f"'], { cluster })).stderr).toContain("error[bad-value]");
  });

  test("every formatted key is parsed back into the same key", async () => {
    const key = fc
      .uint8Array({ minLength: 1, maxLength: 20 })
      .map((bytes) => toBinaryString(bytes));
    const text = fc
      .string({ unit: "binary", minLength: 1 })
      .map((one) => toBinaryString(encodeUtf8(one)));
    await fc.assert(
      fc.property(fc.oneof(key, text), (one) => keyType.parse(formatKey(one)) === one),
    );
  });
});

test("status prints the nodes, and its exit code reflects their state", async () => {
  const unreachable = await client(["status", "--nodes", "127.0.0.1:9"], {
    status: [{ kind: "refused" }],
  });
  expect(unreachable.exit).toBe(3);
  const single = await client(["status", "--nodes", "127.0.0.1:9", "--json"], {
    status: [
      {
        kind: "answered",
        cluster: 1,
        text:
          "(node 1 (role leader) (term 7) (leader 1) (commit 4) (log (first 1) (last 4)) " +
          "(members (voters 1)) (applied 4))",
      },
    ],
  });
  expect(single.exit).toBe(0);
  expect(JSON.parse(single.stdout)).toMatchObject({ leader: 1, term: 7, quorum: true });
});

test("ls --values prints text that starts with a byte order mark as text", async () => {
  const cluster = new FakeCluster();
  cluster.write("a", "\ufeffid,name");
  cluster.write("b", "\ufeff\x00");
  expect((await client(["ls", "--values"], { cluster })).stdout).toBe(
    'a = "\\u{feff}id,name"\nb = #x"efbbbf00"\n',
  );
});
