/**
 * Tests the store's reference model. tests/unit/store/store.test.ts compares the model with the
 * real store.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { revision } from "../../../src/base/ids.ts";
import type { Reply } from "../../../src/operations/command.ts";
import { repliesEqual } from "../../support/simulator/checkers/store-model.ts";

test("repliesEqual detects every difference", () => {
  const metadata = { revision: revision(1), created: revision(1), version: 1, lease: 0 };
  const item = { key: "k", ...metadata, value: encodeUtf8("1") };
  const list = { kind: "listed", revision: revision(3), continueAfter: null } as const;
  const replies: readonly Reply[] = [
    { kind: "absent" },
    { kind: "found", ...metadata, value: encodeUtf8("1") },
    { kind: "found", ...metadata, revision: revision(2), value: encodeUtf8("1") },
    { kind: "found", ...metadata, value: encodeUtf8("2") },
    { kind: "written", revision: revision(1), lease: 0 },
    { kind: "written", revision: revision(2), lease: 0 },
    { ...list, items: [] },
    { ...list, items: [item] },
    { ...list, items: [item], continueAfter: item.key },
    { ...list, items: [{ ...item, value: null }] },
  ];
  for (const [a, one] of replies.entries()) {
    for (const [b, other] of replies.entries()) expect(repliesEqual(one, other)).toBe(a === b);
  }
});
