/** Tests the states of the leader that tests/simulation/claims.test.ts cannot hold still. */
import { expect, test } from "bun:test";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { ClaimGate } from "../../../src/replica/claim-gate.ts";

function createGate({ applied = 5, isSettled = true, isTimeKnown = true } = {}) {
  const previews = [];
  const claims = {
    sessionOf: () => ({ acknowledged: 1, needsRenewal: false }),
    hasSession: (session) => session !== 1,
    preview(_, time, items) {
      previews.push({ time, items });
      return { reply: "empty", leavesItems: false };
    },
  };
  const role = { kind: "leader", firstIndexOfTerm: 5, clusterTime: 1000 };
  const gate = new ClaimGate({
    state: { role, term: 2, now: 100, settings: { timing: defaultRaftTiming } },
    applier: { applied, isSettled, machine: { claims } },
    expiryTime: () => (isTimeKnown ? 1000 : null),
    onReleased() {},
  });
  gate.followLeadership();
  const claim = { term: 2, source: "q", items: 1 };
  const decide = (session = 1) => gate.decide({ now: 130, session, sequence: 1, claim }).kind;
  return { gate, claim, previews, decide };
}

test.each([
  ["skips an empty claim", {}, "skip"],
  ["decides nothing before it has applied the earlier terms", { applied: 4 }, "busy"],
  ["proposes a claim while an entry is partly applied", { isSettled: false }, "propose"],
  [
    "proposes a claim while the store's clock is about to be set",
    { isTimeKnown: false },
    "propose",
  ],
])("a leader %s", (_, options, decision) => {
  expect(createGate(options).decide()).toBe(decision);
});

test("a preview uses the turn's time, and asks for as many items as the unapplied claims", () => {
  const { gate, claim, previews, decide } = createGate();
  for (const items of [1, 2, 4]) gate.onProposed({ ...claim, items }, 10 + items);
  gate.onApplied(11);
  expect([decide(), previews]).toEqual(["hold", [{ time: 1030, items: 6 }]]);
});

test("the skipped claims of a session are forgotten some time after it has ended", () => {
  const { gate, decide } = createGate();
  const areKnown = () => [1, 2].map((session) => gate.mayBePassed({ session, sequence: 1 }));
  for (const session of [1, 2]) decide(session);
  expect(areKnown()).toEqual([true, true]);
  for (let session = 3; session < 2000; session++) decide(session);
  expect(areKnown()).toEqual([false, true]);
});
