/** Tests `discard` of failed jobs when one of its steps fails. */
import { expect, test } from "bun:test";
import { TimeoutError } from "../../../../src/index.ts";
import { keyCallsOf } from "../../../../src/library/key-calls.ts";
import { QueueAdmin } from "../../../../src/library/queue/queue-admin.ts";
import { errorOf } from "../recipe-support.ts";

const [refused, unknown] = ["no", "unknown"].map(
  (applied) => new TimeoutError("late", { code: "no-answer", applied }),
);

/** Each outcome is the number of jobs that one step discards, or the step's error. */
function discard(outcomes: (number | Error)[], onProgress?) {
  async function send() {
    const jobs = outcomes.shift();
    if (jobs instanceof Error) throw jobs;
    const continueAfter = outcomes.length > 0 ? "a" : null;
    const swept = { kind: "swept", jobs, keys: jobs, revision: 1, continueAfter };
    return { reply: { kind: "transacted", branch: "then", replies: [swept] } };
  }
  const change = { call: "discard", selector: { all: true } };
  return new QueueAdmin(keyCallsOf({ send }), "q").change(change, { onProgress });
}

test("`discard` reports the total after each step", async () => {
  const progress = [];
  expect([await discard([2, 1], (count) => progress.push(count)), progress]).toEqual([3, [2, 3]]);
});

test("an error stays as it is if nothing was discarded, or if it is not a BoatError", async () => {
  const other = new Error("other");
  expect(await errorOf(discard([0, refused]))).toBe(refused);
  expect(await errorOf(discard([1, other]))).toBe(other);
});

test.each([
  [1, refused],
  [0, unknown],
])("an error after %d jobs reports how many were already discarded", async (count, cause) => {
  const error = await errorOf(discard([count, cause]));
  expect([error.message, error.code, error.applied, error.cause, error.constructor]).toEqual([
    `discard: at least ${count} jobs were processed; call again to process the rest: late`,
    "no-answer",
    "unknown",
    cause,
    TimeoutError,
  ]);
});
