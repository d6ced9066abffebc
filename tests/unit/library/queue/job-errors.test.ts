/** Tests what a job stores about the errors that its handler throws. */
import { expect, test } from "bun:test";
import {
  describeThrown,
  formatStack,
  isPermanent,
  PermanentError,
  withError,
} from "../../../../src/library/queue/job-errors.ts";
import { times } from "../recipe-support.ts";

const kept = (thrown) => describeThrown(thrown, 2, 7);
const plain = { attempt: 2, at: 7, name: "Error" };

test("any thrown value is converted to a message", () => {
  const hostile = new Proxy({}, { get: () => expect.unreachable() });
  for (const [thrown, message] of [
    ["text", "text"],
    ["", '""'],
    [null, "null"],
    [undefined, "undefined"],
    [{ a: 1 }, '{"a":1}'],
    [[1, 2], "[1,2]"],
    [new Uint8Array([1, 2]), '"(binary data (Uint8Array))"'],
    [{ message: "", name: "", code: 5 }, '{"message":"","name":"","code":5}'],
    [hostile, "an object"],
  ])
    expect(kept(thrown)).toStrictEqual({ ...plain, message });
});

test("each field of a stored error is truncated to its limit", () => {
  const long = (letter: string, length = 9000) => letter.repeat(length);
  const cause = { message: "c", stack: long("c") };
  expect(
    kept({ name: long("n"), code: long("o"), message: long("m"), stack: long("s"), cause }),
  ).toEqual({
    ...plain,
    name: long("n", 100),
    code: long("o", 100),
    message: long("m", 1000),
    stack: long("s", 4000),
    cause: long("c", 4000),
  });
  expect(kept({ message: long("m", 100_000), stack: "s" }).stack).toBe("s");
  expect(kept({ message: long("m", 100_001), stack: "s" }).stack).toBeUndefined();
  const causesOf = (count: number) =>
    kept({ errors: times(count, (at) => long(`${at}`)) })
      .cause!.split("\ncaused by: ")
      .map(({ length }) => length);
  expect(causesOf(2)).toEqual([2000, 1988]);
  expect(causesOf(5)).toEqual([1000, 1000, 1000, 964]);
});

test("at most eight causes are stored, without duplicates and nearest first", () => {
  const inner = { message: "inner", stack: "at f", cause: "root" };
  const outer = {
    message: "outer",
    cause: inner,
    errors: [{ message: "b", stack: "E: b" }, inner],
  };
  outer.errors.push(outer);
  expect(kept(outer).cause).toBe("inner\nat f\ncaused by: E: b\ncaused by: root");
  expect(kept({ errors: times(20, String) }).cause).toBe(times(8, String).join("\ncaused by: "));
  expect(kept({ errors: [...times(999, () => "a"), "b", "c"] }).cause).toBe("a\ncaused by: b");
  expect(kept({ errors: "ab" }).cause).toBeUndefined();
  expect([{}, { stack: "s" }, { stack: "s", cause: "c" }].map(formatStack)).toEqual([
    "",
    "s",
    "s\ncaused by: c",
  ]);
});

test("when the errors exceed 100,000 characters, the first and the most recent are kept", () => {
  const remaining = (lengths: number[]) =>
    lengths
      .map((length, at) => `${at}`.repeat(length))
      .reduce(withError, undefined)
      .map((text) => text[0])
      .join("");
  // Encoding three strings as a JSON array adds ten characters.
  expect(remaining([99_988, 1, 1])).toBe("012");
  expect(remaining([99_989, 1, 1])).toBe("02");
  expect(remaining([1, 1, 1, 200_000])).toBe("03");
});

test("a PermanentError from another copy of the library is recognized", () => {
  const copy = { [Symbol.for("rusty-boat.PermanentError")]: true };
  expect([new PermanentError(), copy, new Error(), null].map(isPermanent)).toEqual([
    true,
    true,
    false,
    false,
  ]);
  expect(new PermanentError().name).toBe("PermanentError");
});
