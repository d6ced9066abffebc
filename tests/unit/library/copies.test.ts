/**
 * Tests that two copies of the library work together, because a bundler can put both in one
 * process.
 */
import { expect, test } from "bun:test";
import { BoatError, ConditionFailedError, TimeoutError } from "../../../src/library/errors.ts";

test("an error from one copy of the library passes instanceof only for the matching classes of the other copy", async () => {
  const copy = await import(`${import.meta.dir}/../../../src/library/errors.ts?copy`);
  class Own extends BoatError {}
  const details = { code: "no-answer", applied: "no" } as const;
  const values = [new copy.TimeoutError("", details), new Own("", details), new Error(), null];
  const classes = [BoatError, TimeoutError, ConditionFailedError, Own];
  expect(copy.BoatError).not.toBe(BoatError);
  expect(values.map((value) => classes.filter((one) => value instanceof one))).toEqual([
    [BoatError, TimeoutError],
    [BoatError, Own],
    [],
    [],
  ]);
});
