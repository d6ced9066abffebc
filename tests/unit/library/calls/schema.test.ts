/** Tests the values of mirror entries, with and without a schema. */
import { expect, test } from "bun:test";
import { runInNewContext } from "node:vm";
import { entryOf } from "../../../../src/library/entry.ts";
import { toTypedEntry } from "../../../../src/library/recipes/schema.ts";
import { errorOf } from "../recipe-support.ts";

const typed = (text: string, validate?) =>
  toTypedEntry(
    entryOf({ key: "k", revision: 1, value: new TextEncoder().encode(text) }),
    validate && { "~standard": { validate } },
  );

test("a value is validated as JSON first, and then as text", async () => {
  const onlyText = (value) => (typeof value === "string" ? { value } : { issues: [] });
  expect((await typed("42")).value).toBe(42);
  expect((await typed("{")).value).toBe("{");
  expect([(await typed("42", onlyText)).value, (await typed("42", onlyText)).issues]).toEqual([
    "42",
    null,
  ]);
});

test("reading an invalid value throws the issues from the first validation attempt, with their paths", async () => {
  const entry = await typed("42", (value) => ({
    issues: [{ message: typeof value, path: ["a", { key: 0 }] }, { message: "and more" }],
  }));
  expect(await errorOf(() => entry.value)).toMatchObject({
    message: 'the value of "k" is invalid: a.0: number; and more',
    code: "invalid-value",
    applied: "no",
  });
  expect({ ...entry }).not.toHaveProperty("value");
});

test("an exception from a schema counts as a validation failure", async () => {
  const { issues } = await typed("42", (value) => Promise.reject(new Error(typeof value)));
  expect(issues).toEqual([{ message: "number" }]);
});

test("only an asynchronous schema needs a promise, which can come from another realm", async () => {
  const onlyText = (value) => (typeof value === "string" ? { value } : { issues: [] });
  expect(typed("42", onlyText)).toMatchObject({ value: "42" });
  const ForeignPromise = runInNewContext("Promise");
  const pending = typed("42", (value) => ForeignPromise.resolve(onlyText(value)));
  expect(pending).toBeInstanceOf(Promise);
  expect((await pending).value).toBe("42");
});

test("an entry can be read through a proxy, and a copy has only its public fields", () => {
  const entry = new Proxy(typed("42"), {});
  expect([entry.value, entry.bytes.length]).toEqual([42, 2]);
  expect(Object.getOwnPropertySymbols({ ...entry })).toEqual([]);
});
