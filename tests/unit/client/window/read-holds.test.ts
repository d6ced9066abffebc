import { expect, test } from "bun:test";
import { ReadHolds } from "../../../../src/client/window/read-holds.ts";

test("a write lets a held read go even if another read of that key has ended", () => {
  const holds = new ReadHolds();
  holds.addWrite();
  const [ended, held] = [holds.addRead("k"), holds.addRead("k")];
  ended.onEnd();
  expect(held.order()).toBe("later");
  holds.lift(["k"]);
  expect(held.order()).toBe("any");
});
