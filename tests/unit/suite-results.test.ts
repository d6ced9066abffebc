/** Tests how the results of the public suite are judged when it runs against another build. */
import { expect, test } from "bun:test";
import {
  findBrokenPromises,
  findRegressions,
  findWrongMarks,
} from "../support/differential/suite.ts";

const passed = (name, ...marks) => ({ name, setup: "embedded", error: null, marks });
const failed = (name, ...marks) => ({ ...passed(name, ...marks), error: "no" });
const mark = (kind, release) => ({ kind, releases: [release], reason: "" });
const namesOf = (results) => results.map(({ name }) => name);

test("a test must be marked for a release if and only if it fails with it in some setup", () => {
  const known = mark("new feature", "r1");
  const results = [
    passed("same"),
    failed("new", known),
    { ...passed("new", known), setup: "udp" },
    failed("changed"),
    failed("marked for another release", mark("wrong result", "r2")),
    passed("stale", known),
  ];
  expect(findWrongMarks(results, "r1")).toEqual([
    expect.stringMatching(/^not marked .* "changed"/),
    expect.stringMatching(/^not marked .* "marked for another release"/),
    'stale mark: "stale" passes with r1',
  ]);
});

test("a test that passes with one release and fails with a later one is a break, even if it is marked", () => {
  const before = [
    passed("broken"),
    failed("never worked"),
    failed("fixed"),
    { ...passed("never worked"), setup: "udp" },
  ];
  const after = [
    failed("broken", mark("wrong result", "r2")),
    failed("never worked"),
    passed("fixed"),
  ];
  expect(namesOf(findRegressions(before, after))).toEqual(["broken"]);
});

test("a released test may fail only if the current suite says that its result was wrong", () => {
  const released = [
    passed("same"),
    ...["corrected", "extended", "other", "deleted"].map((name) => failed(name)),
  ];
  const current = [
    failed("corrected", mark("wrong result", "r1")),
    failed("extended", mark("new feature", "r1")),
    passed("other", mark("wrong result", "r0")),
  ];
  const broken = findBrokenPromises(released, { current, release: "r1" });
  expect(namesOf(broken)).toEqual(["extended", "other", "deleted"]);
});
