/** Compares the links between calls with a search through all earlier calls. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { closeLink, createLink } from "../../../../src/client/link.ts";
import { footprintOf } from "../../../../src/client/window/footprint.ts";
import { KeyOrder } from "../../../../src/client/window/key-order.ts";
import { isInRange, listAllKeys } from "../../../../src/operations/command.ts";

const letters = ["a", "b", "c", "\xff"];
const longer = (keys) => keys.flatMap((key) => letters.map((letter) => key + letter));
const keys = [letters, longer(letters), longer(longer(letters))].flat();
/** Two ranges can overlap in a key that is longer than any of their bounds. */
const witnesses = [...keys, ...keys.map((key) => `${key}\0`)];

function drawStep(random) {
  const key = () => keys[random.below(keys.length)];
  const bounds = () => [key(), key()].sort();
  const [from, to] = random.below(2) === 0 ? bounds() : ["", ""];
  const range = { prefix: from === "" ? key() : "", from, to };
  if (random.below(12) > 0) return { kind: random.below(2) === 0 ? "get" : "delete", key: key() };
  return random.below(2) === 0 ? { ...listAllKeys, ...range } : { kind: "delete-range", ...range };
}

function keysOf(steps, isWanted) {
  const touches = (step, key) => ("key" in step ? step.key === key : isInRange(step, key));
  const wanted = steps.filter(isWanted);
  return new Set(witnesses.filter((key) => wanted.some((step) => touches(step, key))));
}

const conflict = (one, other) =>
  !one.written.isDisjointFrom(other.touched) || !other.written.isDisjointFrom(one.touched);

/** A write that reads a busy range may count as changing it. */
const widened = (call) => (call.written.size > 0 ? { ...call, written: call.mayWrite } : call);

function ancestorsOf(link) {
  const all = new Set(link.after);
  for (const one of all) for (const earlier of one.after) all.add(earlier);
  return all;
}

test.each([1, 2, 3])(
  "a call follows the open calls that it conflicts with, and no others (%i)",
  (seed) => {
    const random = seededRandom(seed);
    const order = new KeyOrder();
    const calls = new Map();
    const problems = [];
    for (let count = 0; count < 400; count++) {
      const success = Array.from({ length: 1 + random.below(2) }, () => drawStep(random));
      const written = keysOf(success, ({ kind }) => kind.startsWith("delete"));
      const mayWrite = keysOf(success, ({ kind }) => kind !== "get");
      const call = { written, mayWrite, touched: keysOf(success, () => true) };
      const link = createLink(written.size > 0 ? "write" : "read");
      const compare = { kind: "and", operands: [] };
      link.after = order.add(link, footprintOf({ kind: "txn", compare, success, failure: [] }));
      const ancestors = ancestorsOf(link);
      for (const [earlier, itsKeys] of calls) {
        const isMissing = earlier.state !== "closed" && !ancestors.has(earlier);
        if (conflict(call, itsKeys) && isMissing) problems.push(`${count} misses a call`);
        if (link.after.includes(earlier) && !conflict(widened(call), widened(itsKeys)))
          problems.push(`${count} follows an unrelated call`);
      }
      calls.set(link, call);
      const open = [...calls.keys()].filter(({ state }) => state !== "closed");
      if (open.length > 80) closeLink(open[random.below(open.length)]);
      if (random.below(100) === 0) order.sweep();
    }
    expect(problems).toEqual([]);
    for (const link of calls.keys()) closeLink(link);
    order.sweep();
    expect(order.isEmpty).toBe(true);
  },
);

test("in a burst of writes that compare a range, none lists all the earlier ones", () => {
  const order = new KeyOrder();
  const range = { ...listAllKeys, prefix: "row/" };
  const lengths = Array.from({ length: 200 }, (_, at) => {
    const success = [range, { kind: "delete", key: `row/${at}` }];
    const compare = { kind: "and", operands: [] };
    const link = createLink("write");
    link.after = order.add(link, footprintOf({ kind: "txn", compare, success, failure: [] }));
    return link.after.length;
  });
  expect(Math.max(...lengths)).toBeLessThan(40);
});

test("the failed writes behind a write without an answer do not pile up", () => {
  const order = new KeyOrder();
  const add = (kind, operation) => {
    const link = createLink(kind);
    link.after = order.add(link, footprintOf(operation));
    return link;
  };
  const write = { kind: "delete", key: "k" };
  const unanswered = add("write", write);
  for (let count = 0; count < 5000; count++) closeLink(add("write", write));
  for (let count = 0; count < 5000; count++) closeLink(add("read", { kind: "get", key: "k" }));
  const ancestors = ancestorsOf(add("write", write));
  expect(ancestors.has(unanswered)).toBe(true);
  expect(ancestors.size).toBeLessThan(2100);
});

test("failed writes form no chain between two sweeps either", () => {
  const order = new KeyOrder();
  const links = Array.from({ length: 100 }, (_, at) => {
    const link = createLink("write");
    link.after = order.add(link, footprintOf({ kind: "delete", key: "k" }));
    if (at > 0) closeLink(link);
    return link;
  });
  const ancestors = ancestorsOf(links.at(-1));
  expect(ancestors.has(links[0])).toBe(true);
  expect(ancestors.size).toBeLessThan(10);
});
