/** Checks when a write passes the gets before it, against a model of a cluster. */
import { expect, test } from "bun:test";
import { getOperation, putOperation } from "../../../../src/operations/command.ts";
import { play } from "../../../support/harness/window-model.ts";

const putOf = (key, bytes = 1) => putOperation(key, new Uint8Array(bytes));
const expireOf = (key) => ({ kind: "update", key, value: null, condition: { kind: "always" } });

/** The client is never idle, so it remembers what it has read. */
function start(settings = {}) {
  const world = play({ latencyMs: 100, ignores: ({ key }) => key === "unanswered", ...settings });
  world.warmUp();
  world.call(getOperation("unanswered"));
  /** Makes ten pairs of a write and a get, and returns how many writes have left at once. */
  function countSent(write) {
    const writes = Array.from({ length: 10 }, () => {
      const made = world.call(write);
      world.call(getOperation(write.key));
      return made;
    });
    return writes.filter(({ record }) => record.state === "sent").length;
  }
  return { ...world, countSent };
}

test("only four gets of an unread value are passed at once", () => {
  expect(start().countSent(expireOf("k"))).toBe(5);
});

test.each([
  ["an ordinary get", [getOperation("k")]],
  ["a get that was passed", [expireOf("k"), getOperation("k"), expireOf("k")]],
])("%s shows the value's size", (_, operations) => {
  const { call, clock, countSent } = start({ value: new Uint8Array(1_000_000) });
  for (const operation of operations) call(operation);
  clock.advance(150);
  expect(countSent(expireOf("k"))).toBe(7);
});

test("a write shows the value's size", () => {
  const { call, clock, countSent } = start();
  call(putOf("k", 1_000_000));
  clock.advance(150);
  expect(countSent(expireOf("k"))).toBe(7);
});

test.each([
  [4, "sent"],
  [5, "following"],
])("a write behind gets of %i unread values is %s", (count, state) => {
  const { call } = start();
  for (let at = 0; at < count; at++) call(expireOf(`row/${at}`));
  for (let at = 0; at < count; at++) call(getOperation(`row/${at}`));
  expect(call({ kind: "delete-range", prefix: "row/", from: "", to: "" }).record.state).toBe(state);
});

test("a write waits for a get that has left since it followed a write", () => {
  const { call, clock } = start();
  call(putOf("k"));
  const get = call(getOperation("k"));
  clock.advance(150);
  const write = call(putOf("k"));
  clock.advance(200);
  expect([get.ms, write.ms]).toEqual([200, 150]);
});

test("a marker travels in the lane of its reads, and a write in its own", () => {
  const { call, sent } = start();
  const before = sent.length;
  for (const operation of [putOf("k"), getOperation("k"), putOf("k", 20_000)]) call(operation);
  expect(
    sent.slice(before).map(({ operation, writeLane }) => `${operation.kind} ${writeLane}`),
  ).toEqual(["put small", "list small", "delete-range small", "put large"]);
});
