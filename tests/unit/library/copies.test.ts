/** A bundler can put two copies of the library into one process. */
import { expect, test } from "bun:test";
import { BoatError, ConditionFailedError, TimeoutError } from "../../../src/library/errors.ts";

test("an error of one copy is an instance of its classes in the other one, and of no others", async () => {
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
