/** Tests `discard` of failed jobs below feature level 5 when some of its commits fail. */
import { expect, test } from "bun:test";
import { TimeoutError } from "../../../../src/index.ts";
import { changeJobs } from "../../../../src/library/queue/bulk-changes.ts";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { errorOf } from "../recipe-support.ts";

const keys = keysOfQueue("q");
const whole = ({ message, code, applied }) => [message, code, applied];
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

/**
 * Discards failed jobs from scripted pages. Each character in a page is a job ID, and `outcomes`
 * maps an ID to the result of its commit.
 */
function discard(pages: string[], outcomes: object) {
  const [progress, starts] = [[], []];
  const boat = {
    sweepQueue: () => Promise.reject({ code: "level-too-low" }),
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
  const result = changeJobs(boat, keys, { call: "discard", selector: { all: true } }, options);
  return { result, progress, starts };
}

test("`discard` counts each job once, and its error reports how many jobs were already discarded", async () => {
  const { result, progress, starts } = discard(["abc", "cd"], { b: false });
  expect([await result, progress, starts]).toEqual([3, [2, 3], ["", "c"]]);
  const [refused, unknown] = ["no", "unknown"].map(
    (applied) => new TimeoutError("late", { code: "no-answer", applied }),
  );
  const other = new Error("other");
  expect(await errorOf(discard(["ab"], { a: false, b: refused }).result)).toBe(refused);
  expect(await errorOf(discard(["ab"], { b: other }).result)).toBe(other);
  for (const [outcomes, count, cause] of [
    [{ a: refused }, 1, refused],
    [{ a: refused, b: unknown }, 0, unknown],
  ]) {
    const error = await errorOf(discard(["ab"], outcomes).result);
    expect([...whole(error), error.cause, error.constructor]).toEqual([
      `discard: at least ${count} jobs were processed; call again to process the rest: late`,
      "no-answer",
      "unknown",
      cause,
      TimeoutError,
    ]);
  }
});
