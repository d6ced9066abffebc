/**
 * A `backoffMs` function returns -1 to stop retrying. These tests check that a function that only
 * returns -1 because its target time has just passed does not stop the retries.
 */
import { expect, test } from "bun:test";
import { useBench } from "../recipe-support.ts";

const t = useBench();

/**
 * Returns a backoff function that computes the time left until a deadline. The deadline is 1 ms
 * before the function's first call.
 */
function untilPassedMoment(now: () => number): () => number {
  let retryAt: number | undefined;
  return () => {
    const time = now();
    retryAt ??= time - 1;
    return retryAt - time;
  };
}

const answers =
  (...delays: unknown[]) =>
  () =>
    delays.shift();

test.each([
  ["a constant", "failed", () => () => -1],
  ["the end of a list", "failed", () => answers(-1)],
  [
    "a function that then throws",
    "failed",
    () => {
      const next = answers([-1]);
      return () => next()[0];
    },
  ],
  [
    "a deadline that has passed on the system clock",
    "completed",
    () => untilPassedMoment(Date.now),
  ],
  [
    "a deadline that has passed on the simulated clock",
    "completed",
    () => untilPassedMoment(() => Math.floor(t.cluster.now)),
  ],
  ["a delay with jitter", "completed", () => answers(-1, 60_000)],
])("if backoffMs returns -1 because of %s, the job ends up %s", async (_, state, createBackoff) => {
  const queue = t.boat.queue("q");
  await queue.add(null, { id: "a" });
  const handler = ({ attempt }) => {
    if (attempt === 1) throw new Error("try later");
  };
  await queue.work(handler, { backoffMs: createBackoff(), onError() {} });
  await t.cluster.advance(200);
  expect(await queue.get("a")).toMatchObject({ state, attempts: 1 });
});
