/** Tests parsing a job's stored record. */
import { expect, test } from "bun:test";
import { parseJob } from "../../../../src/library/queue/jobs.ts";

const record = { id: "a", failures: 1, expiries: 2, data: "d" };

test("parseJob returns null for a record with an invalid field", () => {
  const parse = (fields) => parseJob({ json: () => ({ ...record, ...fields }) });
  for (const fields of [
    { id: "" },
    { id: 5 },
    { id: undefined },
    { failures: undefined },
    { keepIdMs: -1 },
    { priority: 2 ** 31 },
    { failures: -1 },
    { expiries: 0.5 },
    { keepIdMs: "1" },
    { priority: 0.5 },
    { priority: -(2 ** 31) },
    { errors: {} },
    { group: "" },
    { group: 5 },
    { group: "\ud800" },
    { group: "g".repeat(257) },
  ])
    expect([fields, parse(fields)]).toEqual([fields, null]);
  expect(parseJob({ json: () => null })).toBeNull();
  for (const fields of [
    { failures: 0, keepIdMs: 0, errors: [] },
    { priority: 2 ** 31 - 1 },
    { group: "g".repeat(256) },
  ])
    expect(parse(fields)).toEqual({ ...record, ...fields });
});
