/** Tests what the library's calls cannot show about coalescing steps. */
import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { groupOfSchedule } from "../../../src/operations/queues/queue-keys.ts";
import { keysOfTimedStep } from "../../../src/operations/queues/timed-steps.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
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

test("a successor starts last, and each job as soon as it may, whatever their ranks and delays", () => {
  const random = seededRandom(1);
  for (let round = 0; round < 100; round++) {
    const queue = new Queue(7 + random.below(2));
    const ids = [["new"], ["new", "old"], ["old", "new"], ["old", "new", "retried"]][round % 4];
    const jobs = ids.map((id) => ({ id, delayMs: 10 * random.below(4), rank: random.below(2) }));
    const stepOf = ({ id, ...fields }) =>
      step(id === "new" ? successor : { ...earlier, id }, { ...fields, time: "cluster" });
    queue.run(...jobs.map(stepOf));
    queue.take(0);
    queue.setLevel(8);
    for (let now = 2, left = jobs; left.length > 0; now++) {
      const others = left.length === 1 ? left : left.filter(({ id }) => id !== "new");
      const delayed = others.filter(({ delayMs }) => delayMs > 0);
      const due = (delayed.length > 0 ? delayed : others).filter(({ delayMs }) => delayMs <= now);
      const [next] = due.sort((a, b) => a.rank - b.rank || a.delayMs - b.delayMs);
      expect(take(queue)[0]?.id, JSON.stringify({ jobs, now })).toBe(next?.id);
      if (next === undefined) continue;
      left = left.filter((job) => job !== next);
      queue.run(...queue.keysBelow(keys.anyRunning).map((key) => ({ kind: "delete", key })));
      now += 1;
    }
  }
});

test.each([
  [successor, { ...successor, data: "longer" }],
  [successor, earlier],
  [earlier, successor],
])("overwriting %j with %j leaves the same index as adding the latter", (before, after) => {
  const [overwritten, added] = [new Queue(), new Queue()];
  const [{ items }] = overwritten.run(step(before));
  overwritten.run(putOperation(items[0].key, step(after).value));
  added.run(step(after));
  const { group } = step(after);
  const factsOf = ({ store: { queues } }) => [
    queues.itemsBytes,
    queues.byName.get("q").open,
    queues.groupBytes("q", group),
    queues.indexOf("q").successorOf(group),
  ];
  expect(factsOf(overwritten)).toEqual(factsOf(added));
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

test("a malformed key in a schedule's group wakes the workers, as it does in the releases", () => {
  const queue = new Queue(7);
  const malformed = `${keys.grouped}ready/${groupOfSchedule("s")}~80000000-x`;
  queue.run(
    step(earlier, { delayMs: 1, time: "cluster" }),
    putOperation(malformed, encodeUtf8("")),
  );
  const [delayed] = queue.store.keys.keysFrom(`${keys.grouped}later/`);
  expect(queue.store.keys.has(keys.wake)).toBe(false);
  queue.run({ kind: "delete", key: delayed });
  expect(queue.store.keys.has(keys.wake)).toBe(true);
});
