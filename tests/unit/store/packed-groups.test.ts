/** Tests that packing the groups of a job index, and their ranks and stamps, changes no result. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import { GroupTable } from "../../../src/store/queues/group-table.ts";
import { ranks, stamps } from "../../../src/store/queues/packed-hex.ts";
import { measureGroups } from "../../../src/store/queues/queries.ts";
import { serializeTurns } from "../../../src/store/queues/turn-blocks.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";
import { jobs, putOf } from "./job-keys.ts";
import { keys, Queue, times } from "./queue-store.ts";

const random = seededRandom(1);
const pick = (list) => list[random.below(list.length)];
const digits = (length) => times(length, () => pick("09af")).join("");
const stamp = () => `${"0".repeat(10)}${digits(2)}-${"f".repeat(11)}${digits(1)}-${digits(4)}`;

test.each([
  ["rank", ranks, () => digits(2) + pick(["000000", "ffffff"])],
  ["stamp", stamps, stamp],
])("a packed %s compares with any bound as its text does", (_, format, generate) => {
  for (let round = 0; round < 3000; round++) {
    const text = generate();
    expect(format.unpack(`x${format.pack(text)}`, 1)).toBe(text);
    const bound = pick([text, generate()]).slice(0, random.below(40)) + pick(["", ..."\0-0:Ag~"]);
    const packed = format.pack(text) + pick(["", "\xff"]);
    expect([text, bound, packed >= format.packBound(bound)]).toEqual([text, bound, text >= bound]);
  }
});

test("groups keep their fields and their staleness when they are packed, and are listed by name", () => {
  const table = new GroupTable();
  const [scope, other] = ["scope1", "scope2"];
  const odd = ["", "a", "a\0", "a\0\0", "a\0\x01", "a\x01", "a\xff"];
  const expected = new Map();
  for (const name of [...odd, ...times(3000, (at) => `g${at}`)]) {
    table.add(other, name, "id0000");
    const group = table.add(scope, name, digits(6));
    for (const count of ["ready", "later", "running", "failed", "bytes"])
      group[count] = pick([0, 127, 128, 2 ** 14, 2 ** 40 + 5]);
    for (const flag of ["isPaused", "isNextStale"]) group[flag] = pick([false, true]);
    group.state = pick(["idle", "open", "full", "paused"]);
    group.onlyRank = pick(["", ranks.pack(digits(8))]);
    group.lastStart = pick(["", stamps.pack(stamp())]);
    group.next = pick(["", `${ranks.pack(digits(8))}${stamps.pack(stamp())}l`]);
    if (pick([false, true])) table.markStale(scope, group);
    expected.set(name, { ...group });
  }
  const groups = [...expected.keys()].sort().map((name) => expected.get(name));
  expect(groups.map(({ name }) => table.get(scope, name))).toEqual(groups);
  expect([...table.inOrder(scope)]).toEqual(groups);
  const updated = [];
  for (const one of [other, scope, scope]) table.updateStale(one, ({ name }) => updated.push(name));
  expect(updated.sort()).toEqual(groups.filter(({ isStale }) => isStale).map(({ name }) => name));
});

test("a stale group that is removed and added again is updated only in its new form", () => {
  const [table, scope, updated] = [new GroupTable(), "scope1", []];
  table.add(scope, "other", "id0000");
  const removed = table.add(scope, "g", "id0001");
  table.markStale(scope, removed);
  table.remove(scope, removed);
  table.markStale(scope, table.add(scope, "g", "id0002"));
  table.updateStale(scope, ({ id }) => updated.push(id));
  expect(updated).toEqual(["id0002"]);
});

test("thousands of groups start their jobs in the same order with and without a restart [slow]", () => {
  const added = times(sweep({ sample: 2400, whole: 6000 }), (id) => ({
    id,
    group: `g${id % 2000}`,
    priority: id % 3,
    delayMs: id % 7 === 0 ? 2 : 0,
  }));
  const orders = [false, true].map((restarts) => {
    const queue = new Queue();
    queue.add(added);
    return times(sweep({ sample: 4, whole: 8 }), () => {
      if (restarts) queue.restart();
      return queue.take(900).ids;
    }).flat();
  });
  expect(orders[1]).toEqual(orders[0]);
  expect(orders[0].toSorted((a, b) => a - b)).toEqual(added.map(({ id }) => id));
});

test("a group lists its lanes while it goes from one rank to several and back", () => {
  const queue = new Queue();
  const present = new Set();
  const all = times(6, (at) => jobs[at < 3 ? "grouped" : "groupedDelayed"](at, "q", "g", at % 3));
  for (let step = 0; step < 300; step++) {
    const job = pick(all);
    if (!present.delete(job)) present.add(job);
    queue.write(present.has(job) ? putOf(job) : { kind: "delete", key: job[0] });
    for (const group of ["", "g"]) {
      const query = { kind: "queue-query", prefix: keys.all, group, after: "", limit: 9 };
      const listed = ["waiting", "delayed"].flatMap(
        (topic) => queue.machine.query({ ...query, topic }, null).items,
      );
      expect(listed.map(({ key }) => key).sort()).toEqual([...present].map(([key]) => key).sort());
    }
  }
});

test.each(
  sampled(
    [
      ["a snapshot", ({ store }) => serializeTurns(store)],
      [
        "the search for the largest group",
        ({ store }) =>
          measureGroups(store, "q", { topic: "largest-groups", group: "", limit: 1 }, 0),
      ],
    ],
    2,
  ),
)("%s lets the node collect garbage while it unpacks the groups", (_, work) => {
  const queue = new Queue();
  queue.add(times(5000, (id) => ({ id, group: `g${id}` })));
  queue.take(1);
  let reports = 0;
  new StoreMachine(queue.store, { onWork: () => (reports += 1) });
  work(queue);
  expect(reports).toBeGreaterThan(3500);
});
