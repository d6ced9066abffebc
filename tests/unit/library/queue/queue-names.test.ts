/** Tests how the names of all queues are discovered. */
import { expect, test } from "bun:test";
import { encodeKey } from "../../../../src/library/entry.ts";
import { pageOfQueues } from "../../../../src/library/queue/queue-names.ts";
import { queueNames } from "../../../../src/library/queue/queue-summary.ts";
import { putOperation } from "../../../../src/operations/command.ts";
import { createMemoryStore } from "../memory-store.ts";
import { useScriptedHost } from "./scripted-host.ts";

test.each([
  ["are in no queue", (at) => `queue/b\x80${at}`, []],
  ["sort after U+FFFD", (at) => `queue/b\xff${at}`, []],
  ["form one queue", (at) => `queue/b\xff/:id/${at}`, ["b\ufffd"]],
])("the queues behind many keys that are not UTF-8 and %s are found", async (_, keyOf, others) => {
  const keys = Array.from({ length: 1200 }, (_, at) => keyOf(at));
  keys.push(...["a", encodeKey("bé"), "c"].map((name) => `queue/${name}/:clock`));
  const expected = ["a", "bé", ...others, "c"];
  for (const level of [11, 12]) {
    const { requests, calls } = createMemoryStore({ level });
    // The library itself cannot write these binary keys.
    for (const key of keys) await requests.send(putOperation(key, new Uint8Array(0)));
    expect(await queueNames(calls, "", {})).toEqual(expected);
    expect(await pageOfQueues(calls, { prefix: "", from: "", limit: 5 }, {})).toEqual({
      names: expected,
      next: null,
    });
  }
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
