/** The time for which a client could not work. */
import { expect, test } from "bun:test";
import { Stalls } from "../../../src/client/stalls.ts";

test("several stalls during one request add up", () => {
  const stalls = new Stalls();
  for (const dueAt of [0, 400, 800]) {
    stalls.expectTurnAt(dueAt);
    stalls.onTurn(dueAt + 300);
  }
  expect(stalls.blockedMsSince(0, 1200)).toBe(900);
  expect(stalls.blockedMsSince(500, 1200)).toBe(500);
});
