/** Checks that requests are held back and batched only under load. */
import { expect, test } from "bun:test";
import { RequestBatches } from "../../../src/gateway/etcd/request-batches.ts";

/**
 * Starts `count` requests. `sent` gets one function for each request that has been sent, and
 * calling it completes that request.
 */
function startRequests(count: number, batches = new RequestBatches()) {
  const sent: (() => void)[] = [];
  const results = Array.from({ length: count }, (_, at) =>
    batches.send(() => new Promise<number>((resolve) => sent.push(() => resolve(at)))),
  );
  return { sent, results };
}

test("the first eight requests are sent immediately", () => {
  expect(startRequests(8).sent).toHaveLength(8);
});

test("further requests are sent as one batch after the next response, and each gets its own result", async () => {
  const { sent, results } = startRequests(50);
  expect(sent).toHaveLength(8);
  sent[0]!();
  expect(await results[0]).toBe(0);
  expect(sent).toHaveLength(50);
  for (const end of sent) end();
  expect(await Promise.all(results)).toEqual(Array.from({ length: 50 }, (_, at) => at));
});

test("after a large batch, a response does not flush waiting requests, and after a small batch, requests are sent immediately again", async () => {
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

test("if no response arrives, waiting requests are sent after a short delay", async () => {
  const { sent, results } = startRequests(9);
  const last = results[8]!;
  while (sent.length < 9) await new Promise(setImmediate);
  sent[8]!();
  expect(await last).toBe(8);
});
