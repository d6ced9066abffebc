/** Checks the sample data of levels 6 to 10, which is recorded as a fixture at each release. */
import { expect, test } from "bun:test";
import {
  expectLevel6DataToContinue,
  finishJobsBeyondQuota,
  writeLevel6Data,
} from "../../../support/harness/level-6-data.ts";
import {
  expectLevel7DataToContinue,
  moveJobsBeyondQuota,
  writeLevel7Data,
} from "../../../support/harness/level-7-data.ts";
import {
  expectLevel8DataToContinue,
  writeLevel8Data,
} from "../../../support/harness/level-8-data.ts";
import {
  dropErrorsAtQuota,
  expectLevel10QueuesToContinue,
  writeLevel10Queues,
} from "../../../support/harness/level-10-queues.ts";
import { useBench } from "../recipe-support.ts";

const t = useBench();

/** Lets simulated time pass until `work` has ended. */
async function run(work: Promise<void>) {
  let hasEnded = false;
  const ended = work.finally(() => (hasEnded = true));
  while (!hasEnded) await t.cluster.advance(20);
  await ended;
}

test("the sample application can continue with its data", async () => {
  await run(writeLevel6Data(t.boat, "first"));
  await run(writeLevel7Data(t.boat, "first"));
  await run(writeLevel8Data(t.boat, "first"));
  await run(expectLevel6DataToContinue(t.boat, "first"));
  await run(expectLevel7DataToContinue(t.boat, "first"));
  await run(expectLevel8DataToContinue(t.boat, "first"));
});

test("the sample application can continue with its queues of level 10 [slow]", async () => {
  await run(writeLevel10Queues(t.boat, "first"));
  await run(expectLevel10QueuesToContinue(t.boat, "first"));
  const limits = { queueName: "errors", quotaBytes: 8000 };
  const secret = await t.boat.createKey("e", { write: ["queue/errors/"], quotaBytes: 8000 });
  await run(dropErrorsAtQuota(await t.cluster.connect({ secret }), limits));
});

test("the sample data has every form of a finished job that a used-up quota leaves", async () => {
  const [queueName, quotaBytes] = ["tight", 65_536];
  const secret = await t.boat.createKey("tight", { write: ["queue/tight/"], quotaBytes });
  const named = await t.cluster.connect({ secret });
  await run(finishJobsBeyondQuota({ boat: t.boat, named }, { queueName, quotaBytes }));
  const values = (await t.boat.list({ prefix: "queue/tight/" })).map((entry) => entry.text());
  const forms = [
    /^\{"id":"large-0"(?!.*"data")/,
    /^\{"id":"large-9".*"data"/,
    /^\{"id":"failed".*"failedAt"/,
    /^\{"id":"bare".*"finishedAt".*"lostResult"/,
    /^~\{"group":"late"/,
  ];
  expect(forms.filter((form) => !values.some((value) => form.test(value)))).toEqual([]);
});

test("the sample data has jobs that moved without their history, because the quota was used up", async () => {
  const [queueName, quotaBytes] = ["tight", 65_536];
  const secret = await t.boat.createKey("tight", { write: ["queue/tight/"], quotaBytes });
  const named = await t.cluster.connect({ secret });
  await run(finishJobsBeyondQuota({ boat: t.boat, named }, { queueName, quotaBytes }));
  await run(moveJobsBeyondQuota({ boat: t.boat, named }, { queueName, quotaBytes }));
  const jobs = ["snoozed", "retried", "failed"].map((id) =>
    t.boat.queue(queueName).get(`named-${id}`),
  );
  expect(await Promise.all(jobs)).toMatchObject([
    { state: "delayed", attempts: 0 },
    { state: "delayed", attempts: 1, errors: [] },
    { state: "failed", attempts: 1, errors: [] },
  ]);
});
