/** Tests which of the simulator's requests the linearizability check covers. */
import { expect, test } from "bun:test";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { toHistory } from "../../support/simulator/checkers/client-history.ts";

const requestOf = (operation, reply = null) => ({
  ...{ client: 1, operation, reply, startedAt: 0, completedAt: 1 },
  outcome: reply === null ? "unknown" : "committed",
});

test("only the keys that are incremented are left to the oracle, even in a transaction", () => {
  const value = new TextEncoder().encode("1");
  const history = toHistory([
    requestOf({ kind: "txn", success: [{ kind: "incr", key: "counter" }], failure: [] }),
    requestOf(getOperation("counter"), { kind: "found", value }),
    requestOf(putOperation("plain", value), { kind: "written" }),
  ]);
  expect(history.map(({ operation }) => operation.key)).toEqual(["plain"]);
});
