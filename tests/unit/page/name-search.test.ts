/** Tests the web UI's key name search. */
import { expect, test } from "bun:test";
import { newSearch, searchNames } from "../../../src/page/model/name-search.ts";
import { numbered, storeWith } from "./fake-reader.ts";

test("a search reads a limited number of names per step, and the next step continues after them", async () => {
  const { read, cost } = storeWith(
    numbered(2500, (n) => `f/${n}${Number(n) % 30 === 0 ? "-Acme" : ""}`),
  );
  const query = { folder: "f/", text: "acme", listed: "f/acme" };
  const step = async (from = newSearch, namesMax = 1000) =>
    (await Array.fromAsync(searchNames(read, query, { from, namesMax }))).at(-1)!;
  const first = await step();
  expect([first.names, first.matches.length, cost.names, cost.valueBytes]).toEqual([
    1000, 34, 1000, 0,
  ]);
  const full = await step(newSearch, 5000);
  expect([full.matches.length, full.after]).toEqual([50, "f/1470-Acme"]);
  const rest = await step(full, 5000);
  expect([rest.names, rest.matches.length, rest.after]).toEqual([2500, 84, null]);
});

test("with long names, a step stops when it reaches its byte limit", async () => {
  const { read } = storeWith(numbered(3000, (n) => n.padEnd(400, "x")));
  const query = { folder: "", text: "acme", listed: "acme" };
  const steps = await Array.fromAsync(
    searchNames(read, query, { from: newSearch, namesMax: 3000 }),
  );
  expect(steps.at(-1).names).toBeLessThan(3000);
  expect(steps.at(-1).after).not.toBeNull();
});
