/** Tests the cursors that are used to resume a watch. */

import { expect, test } from "bun:test";
import { parseCursor, toRevisions } from "../../../src/client/watches/watch-cursor.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

test("a cursor's revision and position can both have multiple digits", () => {
  expect(parseCursor("120")).toEqual({ from: 121, seen: null });
  expect(parseCursor("120.34.z9")).toEqual({ from: 120, seen: "120.34.z9" });
});

test("a watch can resume after any cursor, even in the middle of a batch's second revision", () => {
  const events = [5, 6].flatMap((revision) =>
    [..."abc"].map((key) => keyVersion(key, revision, "")),
  );
  const all = toRevisions(events, { from: 5, seen: null }).flat();
  for (const [at, { cursor }] of all.entries()) {
    const start = parseCursor(cursor);
    const resent = events.filter(({ revision }) => revision >= start.from);
    expect(toRevisions(resent, start).flat()).toEqual(all.slice(at + 1));
  }
});
