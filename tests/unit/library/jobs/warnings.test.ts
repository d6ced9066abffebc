/** Tests the warnings for queue calls and options that are probably mistakes. */
import { expect, spyOn, test } from "bun:test";
import { useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

test("`tx.add` warns if the queue already has the job's ID", async () => {
  const q = t.boat.queue("mistakes");
  await q.add("send", { id: "a" });
  await t.boat.transact((tx) => tx.add(q, 1, { id: "a" }));
  expect(warnings.map(({ code, text }) => `${code}: ${text}`)).toEqual([
    'job-not-added: tx.add did not add a job, because queue "mistakes" already has one with this id. If that is intended, pass `onDuplicate`',
  ]);
});

test("an invalid return value from `backoffMs` causes a warning, and the default backoff applies", async () => {
  const q = t.boat.queue("q");
  await q.add(1, { id: "a" });
  const handler = spyOn({ run: () => Promise.reject(new Error("no")) }, "run");
  await q.work(handler, { backoffMs: () => "1" });
  await t.cluster.advance(950);
  expect(handler).toHaveBeenCalledTimes(1);
  expect(warnings.map(({ code, text }) => [code, text])).toEqual([
    [
      "worker-error",
      'a worker for queue "q" is continuing after an error: work: `backoffMs()` must be a duration in milliseconds of at most 100 years, not "1"',
    ],
  ]);
  await t.cluster.advance(200);
  expect(handler).toHaveBeenCalledTimes(2);
});
