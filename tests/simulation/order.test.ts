/** Runs the scenario for the order of a client's calls (I34, L11), and shows that it finds faults. */
import { expect, spyOn, test } from "bun:test";
import { StoreMachine } from "../../src/store/machine.ts";
import { drawOrderPlan, OrderScenario } from "../support/simulator/order/scenario.ts";

const outcomesOf = (plan) =>
  new OrderScenario({ ...drawOrderPlan(1), servers: 3, keyCount: 3, pauseMsMax: 2, ...plan })
    .run()
    .map(({ result }) => result?.reason?.kind ?? result?.reason);

test.each([
  [["loss", "busy", "slow-disk", "timeouts"], "none", "deadline"],
  [["failover", "loss"], "denied-writes", "denied"],
  [["ended-sessions", "timeouts"], "none", "session-expired"],
  [["slow-disk"], "replaced-store", "store-replaced"],
])("calls keep their order with %j and %s", (faults, trouble, expected) => {
  expect(outcomesOf({ faults, trouble })).toContain(expected);
});

test("the check fails if the leader proposes writes whose predecessors are missing", () => {
  using _ = spyOn(StoreMachine.prototype, "isSettled").mockReturnValue(true);
  expect(() => outcomesOf({ faults: ["busy"], trouble: "none" })).toThrow(
    expect.objectContaining({ invariant: "I34" }),
  );
});
