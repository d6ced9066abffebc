/** Tests when a follower that is behind with applying holds back appends. */
import { expect, test } from "bun:test";
import { HeldAppends } from "../../../../src/replica/admission/held-appends.ts";

test("appends are held after 200 ms of applying, until only 200 ms remain", () => {
  const applier = { applied: 0, spentUs: 0, isLoading: false };
  const state = { log: { compactionPoint: () => 0 }, commitIndex: 110, role: { kind: "follower" } };
  const held = new HeldAppends({ state, applier, pendingBytesMax: 1 << 20 });
  const isHeldAt = (applied) => {
    Object.assign(applier, { applied, spentUs: 10_000 * applied });
    held.measure();
    return held.hold({ entries: [] });
  };
  expect([10, 30, 31, 89, 90].map(isHeldAt)).toEqual([false, false, true, true, false]);
});
