/** Tests how the names of all queues are discovered. */
import { expect, test } from "bun:test";
import { queueNames } from "../../../../src/library/queue/queue-summary.ts";
import { useScriptedHost } from "./scripted-host.ts";

test("`queues` stops paging when the next page cannot start past the last key", async () => {
  const page = ["queue/b/:clock", "queue/a/:clock", "queue/x"].map((key) => ({ key }));
  const starts = [];
  const list = async ({ from }) => {
    starts.push(from);
    return Object.assign(page, { hasMore: true });
  };
  expect([await queueNames({ list }, "", {}), starts]).toEqual([
    ["a", "b"],
    ["", "queue/x\0"],
  ]);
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
