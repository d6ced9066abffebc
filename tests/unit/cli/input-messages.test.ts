/** Tests that messages about unusual input say what is wrong with it, and what has been done. */
import { expect, test } from "bun:test";
import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { guardFileName } from "../../../src/backup/backup-file.ts";
import {
  describeSyntaxError,
  recordCharactersMax,
} from "../../../src/backup/import/json-records.ts";
import { findJsonError, parseJson } from "../../../src/base/json-text.ts";
import { readSecrets } from "../../../src/platform/secret-file.ts";
import { client } from "./client-support.ts";

function fileWith(content: string | Uint8Array, { name = "input", mode = 0o600 } = {}): string {
  const path = join(temporaryFolder(), name);
  writeFileSync(path, content, { mode });
  return path;
}

const record = '{"key":"a","value":"1"}';

test.each([
  [`${record}\n{"key":"b" "value":"2"}`, '"\\"" at line 2, column 12'],
  [`[${record}, {"key":b}]`, '"b" at line 1, column 34'],
  ['[\r\n {\r\n  "key": "a",\r\n }\r\n]', '"}" at line 4, column 2'],
  [`{"key":"a","value":"1"\n${record}\n`, '"{" at line 2, column 1'],
  ['{"key":"C:\\dir"}', '"\\\\" at line 1, column 11'],
  ['{\r"key":x}', '"x" at line 2, column 7'],
  [`${record}\n  7`, '"7" at line 2, column 3'],
  ['{"key":"a"\n\n', "end of the input at line 1, column 11"],
  ['{"kvs":[\n{"key":"Zm9v"}\n ],"count":x}', '"x" at line 3, column 12'],
])("an import of %j reports an unexpected %s", async (stdin, position) => {
  for (const source of ["-", fileWith(stdin)]) {
    const { stderr } = await client(["import", source], { stdin });
    expect(stderr).toContain(`unexpected ${position};`);
    expect(stderr).toEndWith("exit 2: nothing was written\n");
  }
});

test.each([
  ["a record without a value", `${record}\n{"key":"b"}`],
  ["a truncated array", `[${record},`],
  ["invalid UTF-8", Buffer.from(`${record}\n{"key":"\xff"}\n`, "latin1")],
])("an import that stops at %s says that it wrote nothing", async (_, stdin) => {
  for (const source of ["-", fileWith(stdin)]) {
    const { stderr } = await client(["import", source], { stdin });
    expect(stderr).toEndWith("exit 2: nothing was written\n");
    expect(stderr).not.toContain("unexpected");
  }
});

test("a syntax error is found in exactly the texts that JSON.parse rejects", () => {
  const valid = ' {"a":[1,-0.5e+3,true,null,{},[]],"b \\n\\u00e9":{"c":false}} ';
  const texts = [...valid].flatMap((_, at) => [
    valid.slice(0, at),
    ...["", ...'{}[]",:\\0e. \n'].map((other) => valid.slice(0, at) + other + valid.slice(at + 1)),
  ]);
  expect(texts.filter((text) => findJsonError(text) === null)).toEqual(
    texts.filter((text) => parseJson(text) !== undefined),
  );
});

test.each([
  ["mput a 1 # note", "#"],
  ["mput a 1 #my note", "#my"],
  ["put # note", "#"],
  ["ls #all", "#all"],
  ["del --prefix #", "#"],
  ["put color #fff", null],
  ["mput color #fff a#b 1", null],
  ["mput '#' 1 \"#a\" 2", null],
  ['put #x"00ff" 1', null],
])("the script line `%s` is refused because of this key: %p", async (line, key) => {
  const { exit, stderr } = await client([], { stdin: `# a comment\n${line}\n` });
  expect([exit, /"(.*)" would be used as a key/.exec(stderr)?.[1] ?? null]).toEqual([
    key === null ? 0 : 2,
    key,
  ]);
});

test("a secret file is called empty if it is, whatever its permissions", () => {
  for (const path of [fileWith(""), fileWith(" \n"), fileWith("", { mode: 0o644 })])
    expect(() => readSecrets(path)).toThrow("the file is empty");
  expect(() => readSecrets(fileWith("x".repeat(5000)))).toThrow("must contain one line");
});

test("a record that is cut off at the size limit has no syntax error", () => {
  const text = '{"key":'.padEnd(recordCharactersMax + 1);
  expect(describeSyntaxError({ text, anchors: [{ offset: 0, line: 1, column: 1 }] })).toBeNull();
});

test("an empty secret file that every user can read is still reported as exposed", () => {
  const path = fileWith("");
  chmodSync(path, 0o644);
  const details = expect.objectContaining({ code: "secret-exposed" });
  expect(() => readSecrets(path)).toThrow(expect.objectContaining({ details }));
});

test("`inspect` explains a lone guard file, and calls it neither damaged nor verified", async () => {
  const path = fileWith("age-encryption.org/v1\n", { name: guardFileName });
  const { exit, stderr } = await client([path, "--verify"], { parent: "inspect" });
  expect(stderr).toContain("is the guard file of an encrypted backup");
  expect([exit, stderr.includes("damaged")]).toEqual([6, false]);
});
