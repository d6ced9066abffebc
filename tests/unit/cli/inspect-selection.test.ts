/** Tests which entries `inspect --key` shows, and how the brief view explains routine entries. */
import { expect, test } from "bun:test";
import { tagged } from "../../../src/base/sexpr.ts";
import { Explainer } from "../../../src/cli/commands/inspect/brief-entry.ts";
import { involvesKey } from "../../../src/cli/commands/inspect/selection.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";

test("a transaction matches the keys in both branches, including keys covered by a range", () => {
  const operation = {
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [{ kind: "delete", key: "a" }],
    failure: [{ kind: "delete-range", prefix: "b/", from: "", to: "" }],
  };
  const request = { kind: "request", session: 1, sequence: 1, acknowledged: 0, operation };
  const entry = { kind: "command", body: encodeCommand(request) };
  expect(["a", "b/1", "c"].map((key) => involvesKey(entry, key))).toEqual([true, true, false]);
});

test("each kind of internal entry has its own explanation, which is shown only once", () => {
  const explainer = new Explainer();
  const explain = (name) => explainer.explain({ command: tagged(name), purpose: null });
  const names = [
    "noop",
    "level",
    "quota",
    "time",
    "store-id",
    "register",
    "expire",
    "lease-revoke",
  ];
  const meanings = names.map(explain);
  for (const meaning of meanings) expect(meaning).toMatch(/^\w+ .*\w$/);
  expect(new Set(meanings).size).toBe(names.length);
  expect([...names, "put"].map(explain)).toEqual(Array(names.length + 1).fill(null));
});
