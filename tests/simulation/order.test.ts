/** Runs the scenario for the order of a client's calls (I34, L11), and shows that it finds faults. */
import { expect, spyOn, test } from "bun:test";
import { ReplyBudget } from "../../src/client/window/reply-budget.ts";
import { StoreMachine } from "../../src/store/machine.ts";
import { drawHotKeyPlan, HotKeyScenario } from "../support/simulator/order/hot-key.ts";
import { drawOrderPlan, OrderScenario } from "../support/simulator/order/scenario.ts";

const outcomesOf = (plan) =>
  new OrderScenario({ ...drawOrderPlan(1), servers: 3, keyCount: 3, pauseMsMax: 2, ...plan })
    .run()
    .map(({ result }) => result?.reason?.kind ?? result?.reason);

test.each([
  [["loss", "busy", "slow-disk", "timeouts"], "none", "deadline", 2],
  [["failover", "loss"], "denied-writes", "denied", 1],
  [["ended-sessions", "timeouts"], "none", "session-expired", 1],
  [["slow-disk"], "replaced-store", "store-replaced", 6],
])("calls keep their order with %j and %s", (faults, trouble, expected, seed) => {
  expect(outcomesOf({ faults, trouble, seed })).toContain(expected);
});

test("a get needs no history unless its marker read is lost, refused or retried", () => {
  const plan = { trouble: "none", historyChangesMax: 0 };
  expect(outcomesOf({ ...plan, faults: ["slow-disk"] })).not.toContain("overwritten");
  expect(outcomesOf({ ...plan, faults: ["busy", "loss"] })).toContain("overwritten");
});

test("a marker read that has come too early stays ahead of its marker", () => {
  const plan = drawOrderPlan(135001455);
  expect(plan).toMatchObject({ faults: [], trouble: "denied-writes", historyChangesMax: 0 });
  expect(outcomesOf(plan)).not.toContain("overwritten");
});

test("the calm phase starts only after other clients have stopped evicting sessions", () => {
  const plan = drawOrderPlan(146284073);
  expect(plan.faults).toContain("ended-sessions");
  expect(outcomesOf(plan).slice(-30)).not.toContain("session-expired");
});

test("the check fails if the leader proposes writes whose predecessors are missing", () => {
  using _ = spyOn(StoreMachine.prototype, "isSettled").mockReturnValue(true);
  expect(() => outcomesOf({ faults: ["busy"], trouble: "none" })).toThrow(
    expect.objectContaining({ invariant: "I34" }),
  );
});

const serveHotKey = (plan) => () =>
  new HotKeyScenario({ ...drawHotKeyPlan(1), servers: 1, delayMs: 10, ...plan }).run();

test.each([
  ["get", "expire", 300_000],
  ["shared keys", "txn", 10_000],
  ["own key", "put", 10],
  ["list", "put", 10],
])(
  "requests with the read %j and the write %j share a hot key of %i bytes",
  (read, write, valueBytes) => {
    expect(serveHotKey({ read, write, valueBytes })).not.toThrow();
  },
);

test("the check of a hot key fails if no write passes a read", () => {
  using _ = spyOn(ReplyBudget.prototype, "tryToReserve").mockReturnValue(false);
  expect(serveHotKey({ read: "get", write: "put", valueBytes: 10 })).toThrow(
    expect.objectContaining({ invariant: "L12" }),
  );
});
