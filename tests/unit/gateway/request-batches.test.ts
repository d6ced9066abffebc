/** Checks that requests are held back and batched only under load, and how reads are shared. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { RequestBatches, SharedReads } from "../../../src/gateway/etcd/request-batches.ts";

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

test.each([1, 2, 3])(
  "each caller gets the result or the error of the first shared read that begins after its call (seed %d)",
  async (seed) => {
    const random = seededRandom(seed);
    const shared = new SharedReads();
    // For each ID, the model lists the callers of the read in flight and of the next read.
    const models = ["a", "b", "c"].map((id) => ({ id, current: [], next: [], inFlight: [] }));
    const [outcomes, expected] = [[], []];
    for (let step = 0; step < 200; step++) {
      const model = models[random.below(models.length)];
      if (model.current.length > 0 && random.below(2) === 0) {
        const end = random.below(3) === 0 ? "reject" : "resolve";
        model.inFlight.pop()[end](step);
        for (const caller of model.current) expected[caller] = `${end} ${step}`;
        model.current = model.next.splice(0);
      } else {
        const read = () =>
          new Promise((resolve, reject) => model.inFlight.push({ resolve, reject }));
        shared.read(model.id, read).then(
          (result) => (outcomes[step] = `resolve ${result}`),
          (error) => (outcomes[step] = `reject ${error}`),
        );
        (model.current.length === 0 ? model.current : model.next).push(step);
      }
      await new Promise(setImmediate);
      expect(outcomes).toEqual(expected);
      expect(model.inFlight).toHaveLength(Math.min(1, model.current.length));
    }
  },
);
