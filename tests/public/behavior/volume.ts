/** Repeats cheap operations far more often than most applications do, to notice any new limit. */
import { expect } from "bun:test";
import { test } from "../suite.ts";

const many = 150_000;

test.simulated.long(
  "a transaction can read, write and increment its keys any number of times",
  async (t) => {
    await t.boat.transact(async (tx) => {
      tx.put("k", 0);
      for (let count = 0; count < many; count++) {
        tx.put("k", (await tx.get("k"))!.json<number>() + 1);
        tx.increment("n");
      }
    });
    expect((await t.boat.list()).map((entry) => entry.json())).toEqual([many, many]);
  },
);

test.simulated.long("a transaction without a timeout is retried until it commits", async (t) => {
  t.warnings.expect("transact-conflicts");
  let runs = 0;
  await t.boat.transact(async (tx) => {
    await tx.get("k");
    if (++runs < 150) await Promise.all([t.boat.put("k", `${runs}`), t.sleep(200)]);
    tx.put("copy", runs);
  });
  expect((await t.boat.get("copy"))?.json()).toBe(150);
});

test.simulated.long(
  "a value or a job can have any number of items that fit its size limit",
  async (t) => {
    await t.boat.put("k", Array(many).fill({ a: 1, b: undefined }));
    expect((await t.boat.get("k"))?.json()).toHaveLength(many);
    const queue = t.boat.queue("q");
    expect((await queue.get((await queue.add(Array(many).fill(1))).id))?.data).toHaveLength(many);
  },
);
