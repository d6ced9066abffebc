/** `discard` of failed jobs when some of its commits fail. */
import { expect, test } from "bun:test";
import { TimeoutError } from "../../../../src/index.ts";
import { keysOfQueue } from "../../../../src/library/recipes/queue/jobs.ts";
import { resolveFailed } from "../../../../src/library/recipes/queue/queue-admin.ts";
import { errorOf } from "../recipe-support.ts";

const keys = keysOfQueue("q");
const whole = ({ message, code, applied }) => [message, code, applied];
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

/** Discards pages of failed jobs. Each letter is a job, and `outcomes` has the reply to its commit. */
function discard(pages: string[], outcomes: object) {
  const [progress, starts] = [[], []];
  const boat = {
    async list({ from }) {
      starts.push(from.slice(keys.failed.length));
      const entries = [...pages.shift()!].map((id) => ({
        key: keys.failed + id,
        json: () => ({ ...record, id }),
      }));
      return Object.assign(entries, { hasMore: pages.length > 0 });
    },
    async txn({ if: [{ key }] }) {
      const outcome = outcomes[key.at(-1)] ?? true;
      if (outcome instanceof Error) throw outcome;
      return { succeeded: outcome };
    },
  };
  const options = { onProgress: (count) => progress.push(count) };
  const result = resolveFailed(boat, keys, { call: "discard", id: null }, options);
  return { result, progress, starts };
}

test("`discard` counts each job once, and its error says whether some are done", async () => {
  const { result, progress, starts } = discard(["abc", "cd"], { b: false });
  expect([await result, progress, starts]).toEqual([3, [2, 3], ["", "c"]]);
  const [refused, unknown] = ["no", "unknown"].map(
    (applied) => new TimeoutError("late", { code: "no-answer", applied }),
  );
  const other = new Error("other");
  expect(await errorOf(discard(["ab"], { a: false, b: refused }).result)).toBe(refused);
  expect(await errorOf(discard(["ab"], { b: other }).result)).toBe(other);
  for (const [outcomes, count] of [
    [{ a: refused }, 1],
    [{ a: refused, b: unknown }, 0],
  ]) {
    const error = await errorOf(discard(["ab"], outcomes).result);
    expect([...whole(error), error.cause, error.constructor]).toEqual([
      `discard: at least ${count} jobs are done, and a new call does the rest: late`,
      "no-answer",
      "unknown",
      refused,
      TimeoutError,
    ]);
  }
});
