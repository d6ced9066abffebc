/** What counts as a job among the values that other programs can write; and what a handler may report as its progress. */
import { expect, test } from "bun:test";
import { parseJob } from "../../../../src/library/recipes/queue/jobs.ts";
import { errorOf, useBench } from "../recipe-support.ts";

const t = useBench();

test("a value is a job only if each of its fields is valid", () => {
  const job = { id: "a", failures: 0, expiries: 0 };
  const parse = (fields: object) => parseJob({ json: () => ({ ...job, ...fields }) });
  const full = { keepIdMs: 0, priority: -(2 ** 31) + 1, errors: [] };
  expect([parse({}), parse(full)]).toEqual([job, { ...job, ...full }]);
  const wrong = {
    id: ["", 1, undefined],
    failures: [-1, "0", undefined],
    expiries: [0.5],
    keepIdMs: [-1],
    priority: [0.5, 2 ** 31, -(2 ** 31)],
    errors: ["none"],
  };
  for (const [field, values] of Object.entries(wrong))
    for (const value of values) expect([field, parse({ [field]: value })]).toEqual([field, null]);
  expect(parseJob({ json: () => null })).toBeNull();
});

test("a progress that is too long is refused by its name", async () => {
  const queue = t.boat.queue("q");
  await queue.work(async (_, { progress }) => {
    const { code, message } = await errorOf(() => progress("x".repeat(1 << 20)));
    return `${code} ${message}`;
  });
  const { id } = await queue.add("");
  expect(await queue.result(id)).toStartWith("value-too-long progress: `value` must be at most");
});
