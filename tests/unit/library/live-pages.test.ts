/** Tests `pages` with `live` while keys are added and deleted during the scan. */
import { expect, test } from "bun:test";
import { times, useBench } from "./recipe-support.ts";

const t = useBench();

test.each([false, true])("with `reverse: %p`, every lasting key appears once", async (reverse) => {
  const keys = times(1100, (at) => `${1000 + at}`);
  await Promise.all([...keys, "1050-", "2050-"].map((key) => t.boat.put(key, "")));
  const seen: string[] = [];
  for await (const page of t.boat.pages({}, { live: true, reverse })) {
    seen.push(...page.map(({ key }) => key));
    for (const key of ["1050-", "2050-"]) await t.boat.delete(key);
    for (const key of ["1010+", "1020+", "2010+", "2020+"]) await t.boat.put(key, "");
  }
  expect(seen.filter((key) => key.length === 4)).toEqual(reverse ? keys.toReversed() : keys);
  expect(seen.filter((key) => key.endsWith("-"))).toHaveLength(1);
});
