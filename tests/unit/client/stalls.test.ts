/** Tests how a client measures the time during which it was blocked and could not run. */
import { expect, test } from "bun:test";
import { Stalls } from "../../../src/client/stalls.ts";

test("multiple stalls during one request add up", () => {
  const stalls = new Stalls();
  for (const dueAt of [0, 400, 800]) {
    stalls.expectTurnAt(dueAt);
    stalls.onTurn(dueAt + 300);
  }
  expect(stalls.blockedMsSince(0, 1200)).toBe(900);
  expect(stalls.blockedMsSince(500, 1200)).toBe(500);
});
