/**
 * Tests which job completions are batched into one transaction, and what happens if a batch fails.
 */
import { expect, test } from "bun:test";
import { Completions } from "../../../../src/library/queue/worker/completions.ts";
import { committed, failure, keys, observe, refused, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

/** Sends an empty completion, so that later completions have to wait behind it. */
async function sendFirst(completions: Completions): Promise<void> {
  void completions.send({ do: [] });
}

/**
 * Queues the `waiting` completions behind one that is in flight. Returns the number of steps in
 * each resulting transaction.
 */
async function batchesOf(...waiting: object[][]): Promise<number[]> {
  const sizes: number[] = [];
  const txn = async (change) => {
    sizes.push(change.do.length);
    return { succeeded: true, results: change.do };
  };
  const completions = new Completions({ within: () => ({ txn }) }, keys, { keepsOrder: true });
  await sendFirst(completions);
  const sent = await Promise.all(waiting.map((steps) => completions.send({ do: steps })));
  expect(sent.map(({ results }) => results)).toEqual(waiting);
  return sizes.slice(1);
}

const deletes = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, at) => ({ delete: prefix + at }));
const put = (key: string, bytes = 0) => ({ put: key, value: new Uint8Array(bytes) });

test.each([
  ["2,000 steps", [deletes("a", 1999), deletes("b", 1), deletes("c", 2)], [2000, 2]],
  ["256 KiB", [[put("a", 255 << 10)], [put("b", 1 << 10)], [put("c", 1)]], [2, 1]],
  [
    "steps other than writes of string values do not force a split",
    [[{ get: "a" }], [{ schedule: "a", value: {} }], [{ get: "a" }]],
    [3],
  ],
  [
    "one of two counters was written by an earlier completion",
    [[put("a")], [{ increment: "b" }, { increment: "a" }]],
    [1, 2],
  ],
  ["a completion exceeds the batch size", [[put("a", 257 << 10)], [put("b")]], [1, 1]],
  ["a key is written twice", [[put("a")], [put("b")], [{ delete: "a" }]], [2, 1]],
  [
    "a counter is incremented and then written",
    [[{ increment: "a" }], [{ increment: "a" }], [put("a")]],
    [2, 1],
  ],
  [
    "a key is written and then incremented",
    [[put("a")], [{ increment: "b" }], [{ increment: "a" }]],
    [2, 1],
  ],
])("completions are split into batches only where necessary: %s", async (_, waiting, sizes) => {
  expect(await batchesOf(...waiting)).toEqual(sizes);
});

test.each([refused(), failure("store-full")])(
  "if a small batch fails and order matters, its completions are resent in order (case %#)",
  async (reply) => {
    const completions = new Completions(s.root, keys, { keepsOrder: true });
    const changes = [
      { do: [] },
      { if: [{ key: "b" }], do: [{ delete: "b" }] },
      { do: [{ delete: "c" }] },
    ];
    const results = [observe(completions.send(changes[0]))];
    await Promise.resolve();
    for (const change of changes.slice(1)) results.push(observe(completions.send(change)));
    const ended = observe(completions.ended);
    expect(completions.waitingCount).toBe(2);
    await s.answer("txn", refused());
    expect((await s.answer("txn", reply))[0]).toEqual({
      if: [{ key: "b" }],
      do: [{ delete: "b" }, { delete: "c" }],
    });
    for (const [at, one] of [failure("forbidden"), committed()].entries()) {
      expect([s.open(), ended]).toStrictEqual([["txn"], {}]);
      expect((await s.answer("txn", one))[0]).toEqual(changes[at + 1]);
    }
    expect([...results, ended]).toStrictEqual([
      { value: refused() },
      { error: failure("forbidden") },
      { value: committed() },
      { value: undefined },
    ]);
  },
);

test("if order does not matter, all waiting batches are sent concurrently", async () => {
  const completions = new Completions(s.root, keys, { keepsOrder: false });
  // Completions that write the same key cannot share a batch.
  await sendFirst(completions);
  for (let count = 0; count < 4; count++) void completions.send({ do: [{ put: "a", value: "" }] });
  await s.answer("txn", committed());
  expect(s.open()).toHaveLength(4);
});

test.each([
  [true, "one", 30],
  [true, "all", 600],
  [false, "one", 4],
  [false, "all", 4],
])(
  "with keepsOrder %p, a batch of 500 in which %s failed a condition takes at most %d round trips",
  async (keepsOrder, which, roundsMax) => {
    const isGone = (key: string) => which === "all" || key === "123";
    const applied = [];
    let [rounds, round] = [0, null];
    const txn = async (change) => {
      round ??= new Promise(setImmediate).then(() => {
        rounds += 1;
        round = null;
      });
      await round;
      if (change.if.some(({ key }) => isGone(key))) return refused();
      applied.push(...change.if.map(({ key }) => key));
      return committed();
    };
    const completions = new Completions({ within: () => ({ txn }) }, keys, { keepsOrder });
    const all = Array.from({ length: 500 }, (_, at) => `${at}`);
    const results = await Promise.all(
      all.map((key) => completions.send({ if: [{ key }], do: [] })),
    );
    expect(results.map(({ succeeded }) => !succeeded)).toEqual(all.map(isGone));
    if (keepsOrder) expect(applied).toEqual(all.filter((key) => !isGone(key)));
    expect(rounds).toBeLessThanOrEqual(roundsMax);
  },
);
