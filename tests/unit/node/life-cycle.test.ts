/** Tests what a node reports in the phases before it serves. */
import { expect, test } from "bun:test";
import { NodeLifeCycle } from "../../../src/node/life-cycle.ts";
import { addressOf, LoneReplica } from "../../support/harness/lone-replica.ts";

test("a node reports its repair, and knows its peers once the journal is open", () => {
  const lifeCycle = new NodeLifeCycle();
  lifeCycle.enter({ kind: "repairing", describe: () => "(repairing)" });
  expect(lifeCycle.describe()).toBe("(repairing)");
  expect(lifeCycle.isAddressOf(2, addressOf(2))).toBe(false);

  lifeCycle.enter({ kind: "open", replica: new LoneReplica().replica });
  expect(lifeCycle.describe()).toStartWith("(node 1");
  expect(lifeCycle.isAddressOf(2, addressOf(2))).toBe(true);
  expect(lifeCycle.isAddressOf(2, addressOf(3))).toBe(false);
  expect(() => lifeCycle.enter({ kind: "starting" })).toThrow("from open to starting");
});
