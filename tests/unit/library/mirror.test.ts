/** Tests mirrors on a simulated cluster. */
import { expect, test } from "bun:test";
import type { MirrorUpdate, StandardSchema } from "../../../src/index.ts";
import { errorOf, gate, useBench } from "./recipe-support.ts";

const t = useBench();
const keysOf = (items: readonly { key: string }[]) => items.map(({ key }) => key);

test("a mirror applies each revision atomically, even with a slow asynchronous schema", async () => {
  const slow: StandardSchema<unknown> = {
    "~standard": { validate: (value) => t.cluster.advance(Number(value)).then(() => ({ value })) },
  };
  const mirror = await t.boat.mirror({ prefix: "c/", schema: slow });
  const { revision } = await t.other.txn({
    do: [
      { put: "c/a", value: "1" },
      { put: "c/b", value: "100" },
      { put: "d", value: "" },
    ],
  });
  await t.cluster.advance(50);
  expect([mirror.size, mirror.isCurrent]).toEqual([0, true]);
  await t.cluster.advance(100);
  expect([mirror.revision, mirror.list().map(({ value }) => value)]).toEqual([revision, [1, 100]]);
  mirror.close();
  await t.other.delete("c/a");
  await t.cluster.advance(50);
  expect([mirror.size, mirror.isCurrent]).toEqual([2, false]);
});

test("a mirror reports when it is stale, and reloads after a failover and a compaction", async () => {
  await t.restart({ nodes: 3 });
  for (const key of ["c/same", "c/changed", "c/gone"]) await t.other.put(key, "old");
  const mirror = await t.boat.mirror({ prefix: "c/" });
  const updates: MirrorUpdate[] = [];
  mirror.onChange((update) => updates.push(update));
  t.cluster.partition([t.boat], [1, 2, 3]);
  await t.cluster.killLeader();
  await t.other.put("c/changed", "new");
  await t.other.delete("c/gone");
  const { revision } = await t.other.put("other", "");
  await t.other.compact(revision);
  t.cluster.restart();
  // Nodes retain compacted changes for watches they still serve, so wait until this watch is
  // dropped.
  await t.cluster.advance("30s");
  expect([mirror.isCurrent, mirror.size]).toEqual([false, 3]);
  t.cluster.heal();
  await t.cluster.advance("8s");
  expect(updates).toMatchObject([
    {
      revision,
      changes: [
        { type: "put", key: "c/changed" },
        { type: "delete", key: "c/gone" },
      ],
    },
  ]);
  expect([mirror.isCurrent, mirror.error, keysOf(mirror.list())]).toEqual([
    true,
    null,
    ["c/changed", "c/same"],
  ]);
});

test.each(["aborted", "closed"])(
  "`mirror` rejects if it is %s while validating its initial values",
  async (code) => {
    await t.boat.put("a", "");
    const aborter = new AbortController();
    const validate = () => {
      if (code === "aborted") aborter.abort();
      else t.boat.close();
      return gate().opened.then(() => ({ value: 0 }));
    };
    const call = t.boat.mirror({ schema: { "~standard": { validate } }, signal: aborter.signal });
    expect((await errorOf(call)).code).toBe(code);
  },
);
