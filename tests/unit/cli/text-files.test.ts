/**
 * Tests reading files in the encodings that editors and shells produce, and printing text in any
 * writing system.
 */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { formatSexp, stringOrBytes } from "../../../src/base/sexpr.ts";
import { decodeTextFile, TextFileDecoder } from "../../../src/base/text-file.ts";
import {
  describeOperation,
  escapeControl,
  formatForTerminal,
  formatKey,
  formatValue,
} from "../../../src/cli/output/format-values.ts";
import {
  type ClusterFile,
  clusterFilePath,
  readClusterFile,
  writeClusterFile,
} from "../../../src/devcluster/cluster-file.ts";
import { readClusterFile as readInLibrary } from "../../../src/library/environment.ts";
import { readSecrets } from "../../../src/platform/secret-file.ts";
import { formatSecret } from "../../../src/platform/secret-text.ts";
import { savedForms } from "../../support/harness/encodings.ts";
import { client, FakeCluster } from "./client-support.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-text-"));
afterAll(() => rmSync(folder, { recursive: true }));

function fileOf(name: string, bytes: Uint8Array): string {
  writeFileSync(join(folder, name), bytes, { mode: 0o600 });
  return join(folder, name);
}

/** In UTF-16, each of the last two characters contains the line feed byte (0x0a). */
const value = "Köln🚤上ਅ";
const secrets = [`peer:${"ab".repeat(32)}`, `peer:${"cd".repeat(32)}`];
const cluster: ClusterFile = {
  clusterId: 7,
  basePort: 7100,
  nodes: [{ id: nodeId(1), address: { host: "127.0.0.1", port: 7101 }, pid: null, joinedAs: null }],
  initialNodeCount: 1,
  highestNodeId: 1,
  secretFile: "keys/zoë/secret",
  supervisor: null,
};

describe.each([...savedForms])("a file saved as %s", (_, save) => {
  const listAfter = async (argv: readonly string[], stdin: Uint8Array) => {
    const cluster = new FakeCluster();
    expect(await client(argv, { cluster, stdin })).toMatchObject({ exit: 0, stderr: "" });
    return (await client(["ls", "--values"], { cluster })).stdout;
  };

  test("can be run as a script", async () => {
    const stdin = save(`(put "a" "${value}")\n\nput b \\\n  2\n`);
    expect(await listAfter([], stdin)).toBe(`a = ${value}\nb = 2\n`);
  });

  test("can be imported by path or from standard input", async () => {
    const bytes = save(`{"key":"a","value":"${value}"}\n{"key":"b","value":"2"}\n`);
    for (const file of ["-", fileOf("import", bytes)])
      expect(await listAfter(["import", file], bytes)).toBe(`a = ${value}\nb = 2\n`);
  });

  test("has the correct line numbers in errors", async () => {
    const stdin = save('{"key":"a","value":"1"}\n\nnonsense\n');
    expect((await client(["import", "-"], { stdin })).stderr).toContain("line 3 is not");
    expect((await client([], { stdin: save("put a \\\n1\nput b '\n") })).stderr).toContain(
      "invalid line 3",
    );
  });

  test("can be read as a secret file", () => {
    const path = fileOf("secret", save(`${secrets.join("\n\n")}\n`));
    expect(readSecrets(path).map(formatSecret)).toEqual(secrets);
  });

  test("can be read as cluster.json", () => {
    writeClusterFile(folder, cluster);
    fileOf("cluster.json", save(readFileSync(clusterFilePath(folder), "utf8")));
    expect(readClusterFile(folder)).toEqual(cluster);
    expect(readInLibrary(folder)).toMatchObject({ clusterId: 7, secretFile: cluster.secretFile });
  });

  test("decodes to the same text if it arrives one byte at a time", () => {
    const decoder = new TextFileDecoder();
    const pieces = [...save(`a${value}\ufeff`)].flatMap((byte) => [
      ...decoder.push(Uint8Array.of(byte)),
    ]);
    expect([...pieces, ...decoder.end()].join("")).toBe(`a${value}\ufeff`);
  });
});

describe("a file that cannot be decoded", () => {
  const latin1 = (text: string) => Buffer.from(text, "latin1");
  const problem =
    "line 2 is not valid UTF-8 text; it is probably in a code page such as Windows-1252";
  const reason = expect.objectContaining({
    details: expect.objectContaining({ reason: expect.stringContaining(problem) }),
  });

  test("is reported with its encoding and line number, for every kind of file", async () => {
    const cluster = new FakeCluster();
    const file = fileOf("import", latin1('{"key":"a","value":"1"}\n{"key":"b","value":"é"}\n'));
    expect(await client(["import", file], { cluster })).toMatchObject({
      exit: 2,
      stderr: expect.stringContaining(problem),
    });
    expect(cluster.requests).toHaveLength(0);
    expect((await client([], { cluster, stdin: latin1("put a 1\nput b é\n") })).stderr).toContain(
      problem,
    );
    expect(cluster.requests).toHaveLength(1);
    expect(() => readSecrets(fileOf("secret", latin1(`${secrets[0]}\né\n`)))).toThrow(reason);
    fileOf("cluster.json", latin1('{\n"é"}'));
    expect(() => readClusterFile(folder)).toThrow(reason);
  });

  test.each([
    [Buffer.from("\ufeffa\nö").subarray(0, -1), "line 2 is not valid UTF-8"],
    [Buffer.from("\ufeffa\nb", "utf16le").subarray(0, -1), "line 2 is not valid UTF-16LE"],
    [Buffer.from("\ufeffa\n\n\udc00b\n", "utf16le"), "line 3 is not valid UTF-16LE"],
    [Buffer.from("\ufeffa\n\ud800", "utf16le").swap16(), "line 2 is not valid UTF-16BE"],
    [Buffer.from("a\n", "utf16le"), "UTF-16 without a byte order mark"],
    [Buffer.from("a\n", "utf16le").swap16(), "UTF-16 without a byte order mark"],
    [Buffer.from([0xff, 0xfe, 0, 0, 97, 0, 0, 0]), "probably in UTF-32"],
  ])(
    "is rejected instead of silently altered if it is corrupt or in another encoding (case %#)",
    (bytes, message) => {
      expect(() => decodeTextFile(bytes)).toThrow(message);
    },
  );
});

test("a short line from a pipe is decoded without waiting for more input", () => {
  expect([...new TextFileDecoder().push(encodeUtf8("?\n"))]).toEqual(["?\n"]);
});

describe("printing text", () => {
  test.each([
    ["Persian", "می\u200cخواهم"],
    ["Hindi", "क्\u200dष"],
    ["Malayalam", "അവന്\u200d"],
    ["Thai", "ภาษา\u200bไทย"],
    ["Mongolian", "ᠬᠠᠷ\u180eᠠ"],
    ["Hebrew", "שפת C++\u200e"],
    ["Arabic", "\u0600١٢ \u061cعام"],
    ["Japanese", "山田\u3000葛\u{e0100}城"],
    ["French", "Prix\u00a0: 1\u202f000\u2009€"],
    ["German", "Donau\u00addampfer"],
    [
      "emoji",
      "👩\u200d💻 🏳\ufe0f\u200d🌈 🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    ],
  ])("ordinary %s text is printed unescaped", (_, text) => {
    const bytes = encodeUtf8(text);
    for (const printed of [
      formatKey(toBinaryString(bytes)),
      formatValue(bytes),
      formatForTerminal(bytes),
    ])
      expect(printed).toBe(text);
    expect(formatSexp(stringOrBytes(bytes))).toBe(`"${text}"`);
  });

  test.each([
    ["ad\u200dmin", "ad\\u{200d}min"],
    ["é\u200b", "é\\u{200b}"],
    ["admin\u200f", "admin\\u{200f}"],
    ["admin\u00ad", "admin\\xad"],
    ["שלום\u202e", "שלום\\u{202e}"],
    ["漢\u{e0041}", "漢\\u{e0041}"],
    ["漢\u001b[2J\u009b", "漢\\x1b[2J\\x9b"],
  ])("hidden characters and control characters are escaped (case %#)", (text, escaped) => {
    expect(escapeControl(text)).toBe(escaped);
    expect(stringOrBytes(encodeUtf8(text)).kind).toBe("bytes");
  });

  test("a long string is truncated at a character boundary", () => {
    const describeGet = (key: string) =>
      describeOperation({ kind: "delete", key: toBinaryString(encodeUtf8(key)) });
    expect(describeGet(`a${"漢".repeat(30)}`)).toBe(`del "a${"漢".repeat(30)}"`);
    expect(describeGet(`a${"漢".repeat(70)}`)).toBe(`del "a${"漢".repeat(59)}"…`);
    expect(formatValue(encodeUtf8("🚤".repeat(40)))).toBe("🚤".repeat(40));
    expect(formatValue(encodeUtf8(`${"a".repeat(58)}👩\u200d💻`))).toBe(
      `${"a".repeat(58)}… (69 bytes)`,
    );
  });
});
