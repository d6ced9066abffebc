import { expect, test } from "bun:test";
import { describeValue } from "../../../src/base/describe-value.ts";

test.each([
  ["5s", '"5s"'],
  ["x".repeat(40), `"${"x".repeat(40)}"`],
  ["x".repeat(41), `"${"x".repeat(40)}…" (41 characters)`],
  [Number.NaN, "NaN"],
  [null, "null"],
  [undefined, "undefined"],
  [() => 1, "a function"],
  [1n, "a bigint"],
  [Symbol.iterator, "a symbol"],
  [[], "an empty array"],
  [[1], "an array"],
  [new Date(0), "a Date"],
  [new ArrayBuffer(1), "an ArrayBuffer"],
  [{}, "an object"],
  [{ password: "hunter2" }, 'an object with the field "password"'],
  [{ a: 1, b: 1, c: 1, d: 1, e: 1 }, 'an object with the fields "a", "b", "c", "d", …'],
])("describeValue returns a short description of a value (case %#)", (value, expected) => {
  expect(describeValue(value)).toBe(expected);
});

const digits = "0123456789abcdef".repeat(4);

test.each([
  [`client:${digits}`, '"client:<hidden>"'],
  [digits, '"<hidden>"'],
  [`peer:${digits.slice(0, 40)}`, '"peer:<hidden>"'],
  ["https://ann:hunter2@host/a", '"https://ann:<hidden>@host/a"'],
  [`${"x".repeat(30)} ${digits}`, `"${"x".repeat(30)} <hidden>"`],
])("describeValue hides a secret inside a string (case %#)", (text, expected) => {
  expect(describeValue(text)).toBe(expected);
});
