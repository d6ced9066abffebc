/** Tests how the names of all queues are discovered. */
import { expect, test } from "bun:test";
import { encodeKey } from "../../../../src/library/entry.ts";
import { keyCallsOf } from "../../../../src/library/key-calls.ts";
import { pageOfQueues } from "../../../../src/library/queue/queue-names.ts";
import { queueNames } from "../../../../src/library/queue/queue-summary.ts";
import { useScriptedHost } from "./scripted-host.ts";

test.each([
  ["are in no queue", (at) => `queue/b\x80${at}`, []],
  ["sort after U+FFFD", (at) => `queue/b\xff${at}`, []],
  ["form one queue", (at) => `queue/b\xff/:id/${at}`, ["b\ufffd"]],
])("the queues behind many keys that are not UTF-8 and %s are found", async (_, keyOf, others) => {
  const keys = Array.from({ length: 1200 }, (_, at) => keyOf(at));
  keys.push(...["a", encodeKey("bé"), "c"].map((name) => `queue/${name}/:clock`));
  const store = storeOf(keys);
  const expected = ["a", "bé", ...others, "c"];
  expect(await queueNames(store, "", {})).toEqual(expected);
  expect(await pageOfQueues(store, { prefix: "", from: "", limit: 5 }, {})).toEqual({
    names: expected,
    next: null,
  });
});

/** Answers lists of these binary keys, which the library itself cannot write. */
const storeOf = (keys: string[]) =>
  keyCallsOf({
    send: async ({ prefix, from, after, limit }) => {
      const rest = keys
        .filter((key) => key.startsWith(prefix) && key >= from && key > after)
        .sort();
      const items = rest.slice(0, limit).map((key) => ({ key, revision: 1, value: null }));
      const continueAfter = rest.length > limit ? items.at(-1).key : null;
      return { reply: { kind: "listed", items, revision: 1, continueAfter } };
    },
    get read() {
      return this.send;
    },
  });

const s = useScriptedHost();

test("`queues` skips the remaining keys of a large queue, and sorts by name", async () => {
  const long = Array.from({ length: 450 }, (_, at) => `a/:id/${at}`);
  s.store(
    ...["a-b/:clock", ...long, "a/b/:clock", "b/:clock"].map((rest) => ({ key: `queue/${rest}` })),
  );
  expect(await queueNames(s.root, "a", {})).toEqual(["a", "a-b", "a/b"]);
  expect(s.sent("list")).toHaveLength(2);
  for (const [, { keysOnly, limit }] of s.sent("list")) expect(keysOnly && limit < 450).toBe(true);
  expect(await queueNames(s.root, "a/", {})).toEqual(["a/b"]);
});
