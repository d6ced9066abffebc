/** Tests how the differences from the last release are judged. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { accepted, findBreaks } from "../support/differential/accepted.ts";
import { compareOutcomes } from "../support/differential/probe.ts";
import { findWrongMarks } from "../support/differential/suite.ts";

const passed = (name, ...marks) => ({ name, setup: "embedded", error: null, marks });
const failed = (name, ...marks) => ({ ...passed(name, ...marks), error: "no" });

test("a test must be marked if and only if it fails with the release in some setup", () => {
  const mark = { kind: "new feature", reason: "" };
  const results = [
    passed("same"),
    failed("new", mark),
    { ...passed("new", mark), setup: "udp" },
    failed("changed"),
    passed("stale", mark),
  ];
  expect(findWrongMarks(results)).toEqual([
    expect.stringMatching(/^not marked .* "changed"/),
    'stale mark: "stale" passes with the release',
  ]);
});

test("a changed result or a new error is a difference, but a new field or a newly accepted call is not", () => {
  const refused = { error: "invalid-argument" };
  const before = {
    same: { a: 1 },
    extended: { a: 1 },
    allowed: refused,
    changed: [1],
    refused: {},
  };
  const after = { same: { a: 1 }, extended: { a: 1, b: 2 }, allowed: 1, changed: [2], refused };
  const outcomes = [before, after].map((one) => new Map(Object.entries(one)));
  expect(compareOutcomes(...outcomes).map(({ probe }) => probe)).toEqual(["changed", "refused"]);
});

test("each accepted difference names one upgrade step, and any other difference is a break", async () => {
  const changelog = await Bun.file(join(import.meta.dir, "../../CHANGELOG.md")).text();
  const [, section] = /^### Upgrade steps\n(.*?)^##+ (?!#)/ms.exec(
    changelog.replaceAll(/^#### .*/gm, ""),
  );
  const steps = section.split("\n");
  const unnamed = accepted.filter(
    ({ step }) => steps.filter((one) => one.includes(step)).length !== 1,
  );
  expect(unnamed).toEqual([]);
  expect(findBreaks(['suite "a put is read back" (embedded): no'])).toHaveLength(1);
});
