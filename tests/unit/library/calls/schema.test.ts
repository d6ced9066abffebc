/** The values of a mirror's entries, with and without a schema. */
import { expect, test } from "bun:test";
import { entryOf } from "../../../../src/library/entry.ts";
import { toTypedEntry } from "../../../../src/library/recipes/schema.ts";
import { errorOf } from "../recipe-support.ts";

const typed = (text: string, validate?) =>
  toTypedEntry(
    entryOf({ key: "k", revision: 1, value: new TextEncoder().encode(text) }),
    validate && { "~standard": { validate } },
  );

test("a schema sees the value as JSON first, and then as text", async () => {
  const onlyText = (value) => (typeof value === "string" ? { value } : { issues: [] });
  expect((await typed("42")).value).toBe(42);
  expect((await typed("{")).value).toBe("{");
  expect([(await typed("42", onlyText)).value, (await typed("42", onlyText)).issues]).toEqual([
    "42",
    null,
  ]);
});

test("an invalid value throws the issues of its first reading, with their paths", async () => {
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

test("a schema that throws has rejected the value", async () => {
  const { issues } = await typed("42", (value) => Promise.reject(new Error(typeof value)));
  expect(issues).toEqual([{ message: "number" }]);
});
