/** Tests what the library's calls cannot show about coalescing steps. */
import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { groupOfSchedule } from "../../../src/store/operations/queues/queue-keys.ts";
import { keysOfTimedStep } from "../../../src/store/operations/queues/timed-steps.ts";
import { validateOperation } from "../../../src/store/operations/validation.ts";
import { keys, plainRank, Queue } from "./queue-store.ts";

const step = (record, fields = {}) => ({
  kind: "schedule",
  prefix: keys.grouped,
  clock: keys.clock,
  unique: "",
  delayMs: 0,
  rank: plainRank,
  group: groupOfSchedule("s"),
  value: encodeUtf8(typeof record === "string" ? record : JSON.stringify(record)),
  ...fields,
});
const successor = { id: "new", overlap: "successor" };
const earlier = { id: "old", overlap: "wait" };
const take = (queue) => queue.take(1).items.map(({ value }) => JSON.parse(toBinaryString(value)));

test.each([
  [7, successor],
  [8, earlier],
])("a successor that was imported at level 7 follows the rules of level %d", (level, first) => {
  const queue = new Queue(7);
  queue.run(step(successor), step(earlier));
  queue.take(0);
  queue.setLevel(level);
  expect(take(queue)).toEqual([first]);
});

test("an ordinary group has no successors", () => {
  const queue = new Queue();
  queue.run(step(successor, { group: "g" }), step(earlier, { group: "g" }));
  expect(take(queue)).toEqual([successor]);
});

test("a delayed successor does not hold back a job that was requeued", () => {
  const queue = new Queue();
  queue.run(step(successor, { delayMs: 1e6 }), step(earlier));
  expect(take(queue)).toEqual([earlier]);
});

test.each(["", "{", "[1]", '{"id":7}'])("the malformed job %p is coalesced too", (text) => {
  const queue = new Queue();
  queue.run(
    ...["keep-delay", "restart-delay", "keep-delay"].map((coalesce) => step(text, { coalesce })),
  );
  expect(queue.keysBelow(keys.grouped)).toHaveLength(1);
});

test.each([
  { prefix: "other/" },
  { prefix: keys.ranked },
  { group: "g" },
  { group: undefined },
  { arrival: "-1" },
])("a coalescing step with %j is invalid", (fields) => {
  const invalid = step(successor, { coalesce: "keep-delay", ...fields });
  expect(validateOperation(invalid)).toBe("invalid-queue-step");
});

test("only a coalescing step needs access to the whole queue", () => {
  const prefixesOf = (coalesce) => keysOfTimedStep(step(successor, { coalesce })).prefixes;
  expect([undefined, "restart-delay"].flatMap(prefixesOf)).toEqual([keys.grouped, keys.all]);
});
