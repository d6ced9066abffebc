/** Tests validating stored values with a schema. */
import { expect, test } from "bun:test";
import type { StandardSchema } from "../../../src/index.ts";
import { useBench } from "./recipe-support.ts";

const t = useBench();

test("a schema receives JSON or text, and an invalid value causes an error only for its own key", async () => {
  const text: StandardSchema<string> = {
    "~standard": {
      validate: (value) =>
        typeof value === "string" && value.length < 5
          ? { value }
          : { issues: [{ message: "too long", path: [{ key: "a" }, 0] }] },
    },
  };
  for (const [key, value] of Object.entries({ a: "blue", b: "42", c: '"red"', d: "purple" }))
    await t.boat.put(key, value);
  const mirror = await t.boat.mirror({ schema: text });
  expect(["a", "b", "c"].map((key) => mirror.get(key)?.value)).toEqual(["blue", "42", "red"]);
  expect(mirror.get("d")?.issues).toHaveLength(1);
  expect(() => mirror.get("d")?.value).toThrow('the value of "d" is invalid: a.0: too long');
});
