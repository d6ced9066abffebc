/** Requests wait for each other only under load. */
import { expect, test } from "bun:test";
import { RequestBatches } from "../../../src/gateway/etcd/request-batches.ts";

/** Requests that end when the test says so. */
function startRequests(count: number, batches = new RequestBatches()) {
  const sent: (() => void)[] = [];
  const results = Array.from({ length: count }, (_, at) =>
    batches.send(() => new Promise<number>((resolve) => sent.push(() => resolve(at)))),
  );
  return { sent, results };
}

test("a few requests are sent at once", () => {
  expect(startRequests(8).sent).toHaveLength(8);
});

test("further requests are sent together after the next response, and all get their own result", async () => {
  const { sent, results } = startRequests(50);
  expect(sent).toHaveLength(8);
  sent[0]!();
  expect(await results[0]).toBe(0);
  expect(sent).toHaveLength(50);
  for (const end of sent) end();
  expect(await Promise.all(results)).toEqual(Array.from({ length: 50 }, (_, at) => at));
});

test("after a large batch, a response does not end the wait; after a small one, requests are sent at once again", async () => {
  const batches = new RequestBatches();
  const large = startRequests(8 + 64, batches);
  large.sent[0]!();
  await large.results[0];
  const next = startRequests(1, batches);
  for (const end of large.sent) end();
  await Promise.all(large.results);
  expect(next.sent).toHaveLength(0);
  while (next.sent.length === 0) await new Promise(setImmediate);
  expect(startRequests(1, batches).sent).toHaveLength(1);
});

test("without a response, they are sent after a short time", async () => {
  const { sent, results } = startRequests(9);
  const last = results[8]!;
  while (sent.length < 9) await new Promise(setImmediate);
  sent[8]!();
  expect(await last).toBe(8);
});
