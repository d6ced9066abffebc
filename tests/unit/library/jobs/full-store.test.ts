/** Tests a handler whose own writes are rejected because the store is full. */
import { expect, test } from "bun:test";
import { BoatError } from "../../../../src/index.ts";
import { useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const name = 'job "a" in queue "q"';

test("a handler that hits a full store runs again after ten seconds without using up an attempt", async () => {
  const [q, attempts] = [t.boat.queue("q"), []];
  await q.add(1, { id: "a" });
  await q.work(({ attempt }) => {
    if (attempts.push(attempt) === 1)
      throw new BoatError("full", { code: "store-full", applied: "no" });
  });
  await t.cluster.advance(9900);
  expect([attempts, warnings.map(({ code, text }) => [code, text])]).toEqual([
    [1],
    [["store-full", `${name} was delayed without using up an attempt: full`]],
  ]);
  await t.cluster.advance(300);
  expect(attempts).toEqual([1, 1]);
});
