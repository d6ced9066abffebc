/** Tests the parts of `bun run verify mutants --sample` that determine the mutation score. */
import { describe, expect, test } from "bun:test";
import { examine } from "../../support/mutants/sample/examine.ts";
import {
  applyChange,
  draw,
  generateChanges,
  parseChangedLines,
} from "../../support/mutants/sample/generate.ts";
import { probesFor } from "../../support/mutants/sample/plan.ts";
import { addProbes } from "../../support/mutants/sample/probes.ts";
import { formatDiff } from "../../support/mutants/sample/report.ts";

const source = `function f(a, b) {
  const seen = [];
  if (a < b && b) seen.push("less");
  else if (a === 2 || (b ?? a) >= 2) return a ? "ä" : null;
  switch (a) {
    case 1:
      seen.push([a].map((x) => x - b));
      break;
    default:
      for (let i = 0; i <= 1 && i < 9; i += 1) seen.push(b > i);
  }
  return seen;
}
`;
const changes = await generateChanges(source);

test("the generator creates mutants that remove a single operand or statement", () => {
  const texts = changes.map((change) => applyChange(source, change));
  for (const part of ["(true && b)", "(a < b && true)", "(a === 2 || false)", "&& b) {}"]) {
    expect(texts.filter((text) => text.includes(part)).length, part).toBe(1);
  }
  expect(texts).toContain(source.replace("break;", ""));
});

test("probes do not change results, and a mutant behaves differently only in calls that set its probe", () => {
  const { probes, text } = addProbes(source);
  const compile = (code, set) =>
    new Function("globalThis", `${code}; return f;`)({ __probes: set });
  const values = [0, 1, 2, 3, undefined];
  const ending = changes.filter(
    ({ start, replacement }) =>
      !(source.startsWith("i ", start) && /true|-=|\|\|/.test(replacement)),
  );
  let excluded = 0;
  for (const [a, b] of values.flatMap((one) => values.map((other) => [one, other]))) {
    const set = [];
    const expected = compile(source)(a, b);
    expect(compile(text, set)(a, b)).toEqual(expected);
    for (const change of ending) {
      if (set[probes.indexOf(probesFor(change, source, probes)[0])] === 1) continue;
      excluded++;
      expect(compile(applyChange(source, change))(a, b), JSON.stringify(change)).toEqual(expected);
    }
  }
  expect(excluded).toBeGreaterThan(500);
});

test("the sample depends on the seed, not on the order of the mutants", () => {
  const all = changes.map((change) => ({ ...change, path: "src/a.ts" }));
  const sample = draw(all, { seed: 1, count: 10 });
  expect(draw(all.toReversed(), { seed: 1, count: 20 }).slice(0, 10)).toEqual(sample);
  expect(draw(all, { seed: 2, count: 10 })).not.toEqual(sample);
});

test("a surviving mutant is formatted as a unified diff", () => {
  const mutant = { path: "src/a.ts", start: 2, end: 5, replacement: "x" };
  expect(formatDiff(mutant, "a\nb\nc\nd\n")).toBe(
    "--- a/src/a.ts\n+++ b/src/a.ts\n@@ -1,4 +1,3 @@\n a\n-b\n-c\n+x\n d",
  );
});

test("--since selects added and changed lines, and ignores deleted lines", () => {
  const diff = "+++ b/src/a.ts\n@@ -1 +1 @@\n-a\n+b\n@@ -4,2 +3,0 @@\n@@ -9,0 +8,2 @@ f\n";
  expect(parseChangedLines(diff)).toEqual(new Map([["src/a.ts", new Set([1, 8, 9])]]));
});

describe("a test failure", () => {
  const cases = [
    ["counts if the test fails only with the mutant", ["failed", "passed", "failed"], "detected"],
    ["counts if the test hangs only with the mutant", ["hung", "passed", "hung"], "detected"],
    ["does not count if the test is broken", ["failed", "failed"], "survived"],
    ["does not count if the test is flaky", ["failed", "passed", "passed"], "survived"],
    ["does not count if the test is slow", ["hung", "hung"], "survived"],
  ];
  test.each(cases)("%s", async (_, ends, kind) => {
    let text = "old";
    const ran = [];
    const tree = {
      read: () => text,
      write: (_path, next) => (text = next),
      restore: () => (text = "old"),
      run: async () => ({ end: ends[ran.push(text) - 1], cpuMs: 1, output: "" }),
    };
    const batch = { file: { setup: { cpuMs: 1 } }, tests: [{ name: "t", ms: 1, cpuMs: 1 }] };
    const mutant = { path: "src/a.ts", start: 0, end: 3, replacement: "new" };
    expect((await examine(tree, mutant, { batches: [batch], budgetMs: 9 })).kind).toBe(kind);
    expect(ran).toEqual(["new", "old", "new"].slice(0, ends.length));
  });
});
