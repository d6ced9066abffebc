/** Tests which JSON values `parseControlAction` accepts as operator actions. */
import { expect, test } from "bun:test";
import { parseControlAction } from "../../../src/gateway/control-action.ts";

const partition = (groups: unknown, isOneWay = false) => ({
  kind: "partition",
  partition: { groups, isOneWay },
});

test.each([
  { kind: "heal" },
  { kind: "kill", node: 2 },
  { kind: "transfer", node: 3 },
  partition([[1], [2, 3]]),
  partition([[1], [2]], true),
])("%j is a valid action", (json) => {
  expect(parseControlAction(json)).toEqual(json as never);
});

test.each([
  { kind: "kill" },
  { kind: "kill", node: "2" },
  { kind: "transfer", node: 0 },
  { ...partition([[1]]), kind: "split" },
  partition([[1], []]),
  partition([[1, 0]]),
  partition([1]),
])("%j is not a valid action", (json) => {
  expect(parseControlAction(json)).toBeNull();
});
