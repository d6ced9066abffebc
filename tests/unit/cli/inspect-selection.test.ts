/** Which entries `inspect --key` shows, and how the brief view explains routine entries. */
import { expect, test } from "bun:test";
import { tagged } from "../../../src/base/sexpr.ts";
import { Explainer } from "../../../src/cli/commands/inspect/brief-entry.ts";
import { involvesKey } from "../../../src/cli/commands/inspect/selection.ts";
import { encodeCommand } from "../../../src/store/operations/encoding.ts";

test("a transaction involves the keys of both branches, and a range its keys", () => {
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

test.each([
  ["noop", "a new leader's first entry"],
  ["level", "the features that all nodes have"],
  ["quota", "how large the store may grow"],
  ["time", "the leader's time of day"],
  ["store-id", "the store gets its id"],
  ["register", "a client opens a session"],
  ["expire", "the time of these leases is up"],
  ["lease-revoke", "frees a lease or lock"],
])("(%s) is explained once", (name, meaning) => {
  const explainer = new Explainer();
  const entry = { command: tagged(name), purpose: null };
  expect([explainer.explain(entry), explainer.explain(entry)]).toEqual([meaning, null]);
});
