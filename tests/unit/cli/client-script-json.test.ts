/** Tests unquoted JSON arguments in scripts and at the prompt. */
import { expect, test } from "bun:test";
import { parseLine } from "../../../src/cli/repl/parse-line.ts";
import { fc } from "../../support/harness/properties.ts";
import { client, FakeCluster } from "./client-support.ts";

const wordsOf = (text: string): readonly string[] | string => {
  const line = parseLine(text);
  return line.kind === "words" ? line.words : line.kind;
};

test("any JSON object or array is parsed as a single word, exactly as typed", async () => {
  const value = fc.oneof(fc.array(fc.jsonValue()), fc.dictionary(fc.string(), fc.jsonValue()));
  await fc.assert(
    fc.property(value, fc.constantFrom(0, 2), (data, indent) => {
      const json = JSON.stringify(data, null, indent);
      expect(wordsOf(`cas k ${json} ${json} --json`)).toEqual(["cas", "k", json, json, "--json"]);
    }),
  );
});

test.each([
  [
    `{"name": "O'Brien", "path": "C:\\\\a\\u00e9"}`,
    `{"name": "O'Brien", "path": "C:\\\\a\\u00e9"}`,
  ],
  ['data={"a":1}', 'data={"a":1}'],
  [`'{"a":1}'`, '{"a":1}'],
  ['"{\\"a\\":1}"', '{"a":1}'],
  [`{'"a"':1}`, '{"a":1}'],
  [`'{"a":"it'"'"'s"}'`, `{"a":"it's"}`],
  [`"{'a':1}"`, "{'a':1}"],
  ["{a:1}", "{a:1}"],
  ['[x]"a b"', "[x]a b"],
  ['user/"Ann Lee"', "user/Ann Lee"],
  ["[::1]:80", "[::1]:80"],
  ["[1", "[1"],
  ["{", "{"],
])("the word %s is parsed as %s", (typed, word) => {
  expect(wordsOf(`put k ${typed}`)).toEqual(["put", "k", word]);
});

test.each([
  "{'port':80}",
  '{host:"a"}',
  '{"a":1,}',
  '{ "a": 1, }',
  '[ "a", ]',
  "['a']",
  '"{"a":1}"',
  '{"a":True}',
  "x={'a':1}",
])("%s is rejected because its quotes would be stripped", (typed) => {
  expect(wordsOf(`mput k ${typed}`)).toBe("malformed");
});

test("a lone bracket can be a key or a program name", () => {
  expect(wordsOf("put { }")).toEqual(["put", "{", "}"]);
  expect(wordsOf('lock n [ "a" ]')).toEqual(["lock", "n", "[", "a", "]"]);
});

test("a quoted value can contain a million escape sequences [slow]", () => {
  expect(wordsOf(`put k "${"\\n".repeat(1 << 20)}"`)[2]).toHaveLength(1 << 20);
});

test("a script can store single-line JSON, multi-line JSON and a lone bracket", async () => {
  const cluster = new FakeCluster();
  const pretty = JSON.stringify({ list: [{ port: 80 }, []] }, null, 2);
  const stdin = `put a {"port":80}\nput b ${pretty}\nput c {\nput d {"x": 1,\n "y": 2}\nput e [`;
  expect(await client([], { cluster, stdin })).toMatchObject({ exit: 0, stderr: "" });
  const values = [...cluster.store.keys].map(([, { value }]) => Buffer.from(value).toString());
  expect(values).toEqual(['{"port":80}', pretty, "{", '{"x": 1,\n "y": 2}', "["]);
});

test.each(['put b {"x":1\nput c 3\n', 'put b {"x":1\n', 'put b {\n  "x": 1,\n}\n'])(
  "incomplete JSON is not written, and the error includes its line number: %j",
  async (rest) => {
    const cluster = new FakeCluster();
    const { exit, stderr } = await client([], { cluster, stdin: `put a 1\n${rest}` });
    expect({ exit, requests: cluster.requests.length }).toEqual({ exit: 2, requests: 1 });
    expect(stderr).toContain("invalid line 2");
  },
);

test.each([
  ["[1 ", ""],
  ["[1, ", "1 1 ]"],
  ["[\f", ""],
])("the search for JSON stops at a limit if %j is repeated many times", (opening, closing) => {
  const text = (count: number) => opening.repeat(count) + closing.repeat(count);
  expect(parseLine(`put k ${text(100)}`).kind).toBe("words");
  expect(parseLine(`put k ${text(2000)}`)).toMatchObject({
    reason: expect.stringContaining("too many nested brackets"),
  });
  expect(wordsOf(`put k '${text(2000)}'`)).toEqual(["put", "k", text(2000)]);
});

test("valid JSON and brackets that are not nested never reach the search limit [slow]", () => {
  expect(wordsOf('a[1] [x] {"a":[1]} '.repeat(20_000))).toHaveLength(60_000);
});
