/** Tests the errors that `result` rejects with. */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { errorOf, useBench } from "../recipe-support.ts";

const t = useBench();
const keys = keysOfQueue("q");
const whole = ({ message, code, applied }) => [message, code, applied];
const name = 'job "a" in queue "q"';
const record = { id: "a", failures: 1, expiries: 0, data: 1 };

test("`result` rejects on an unknown job, a timeout, an abort, a closed client or a cancelled job", async () => {
  const q = t.boat.queue("q");
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `result: there is no ${name}; it was never added, was cancelled, or has completed and is no longer retained (to retain it, pass a longer \`keepIdMs\` to \`add\`, and no \`keepCompletedCount\` to \`work\`)`,
    "job-unknown",
    "no",
  ]);
  await q.add(1, { id: "a" });
  const abort = new AbortController();
  const [late, aborted, closed, gone] = [
    q.result("a", { timeoutMs: 100 }),
    q.result("a", { signal: abort.signal }),
    t.other.queue("q").result("a"),
    q.result("a"),
  ].map(errorOf);
  await t.cluster.advance(200);
  expect(whole(await late)).toEqual([
    `result: ${name} did not finish within 100 ms. It remains in the queue`,
    "job-pending",
    "no",
  ]);
  abort.abort();
  expect((await aborted).code).toBe("aborted");
  t.other.close();
  expect((await closed).code).toBe("closed");
  await q.cancel("a");
  expect(whole(await gone)).toEqual([
    `result: ${name} is gone: it was cancelled or deleted, or it completed and was not retained`,
    "job-cancelled",
    "no",
  ]);
});

test("`result` explains when a job's result or error was not retained", async () => {
  const q = t.boat.queue("q");
  await t.boat.put(`${keys.id}a`, "");
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `result: ${name} completed, but its result was not retained: its worker has an earlier release, or the store was full`,
    "result-not-kept",
    "no",
  ]);
  await t.boat.put(`${keys.failed}a`, record);
  expect(whole(await errorOf(q.result("a")))).toEqual([
    `${name} has failed: the error is not kept`,
    "job-failed",
    "no",
  ]);
  expect(await q.failed()).toEqual([{ id: "a", data: 1, attempts: 1, error: "" }]);
  await t.boat.put(`${keys.failed}a`, { ...record, error: "old" });
  const { cause } = await errorOf(q.result("a"));
  expect([cause.message, cause.name, cause.attempt]).toEqual(["old", "Error", 1]);
});
