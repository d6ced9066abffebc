/** Tests how the attempts of a request are tracked while it waits for a response. */

import { expect, test } from "bun:test";
import { type Millis, millis, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { createCall, noOperation } from "../../../src/client/call.ts";
import { createLink } from "../../../src/client/link.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { hasUnknownOutcome, PendingRequests } from "../../../src/client/pending-requests.ts";
import { clientLimits } from "../../../src/client/timing.ts";

const at = (ms: number): Millis => millis(ms);

test("the outcome is unknown once an attempt has been evicted, whatever the other attempts return", () => {
  const requests = new PendingRequests(seededRandom(1));
  const node = new Nodes([{ id: nodeId(1), address: { host: "10.0.0.1", port: 1 } }]).all[0]!;
  const operation = { kind: "delete", key: "k" } as const;
  const pending = requests.add(createCall(operation, at(1e6)), at(0));
  const tries = Array.from({ length: clientLimits.openAttemptsMax + 1 }, () =>
    requests.addAttempt(pending, { node, sentAt: at(0), epoch: 0 }),
  );
  expect(requests.finishAttempt(tries[0]!.id)).toBeNull();
  for (const one of tries.slice(1)) expect(requests.finishAttempt(one.id)).toBe(one);
  expect(hasUnknownOutcome(pending)).toBe(true);
});

test("a response resets the request's backoff", () => {
  const requests = new PendingRequests(seededRandom(1));
  const [node] = new Nodes([{ id: null, address: { host: "10.0.0.1", port: 1 } }]).all;
  const pending = requests.add(createCall(noOperation, at(1000)), at(0));
  const attempt = requests.addAttempt(pending, { node: node!, sentAt: at(0), epoch: 0 });
  pending.timeouts = 2;
  requests.finishAttempt(attempt.id);
  expect(pending.timeouts).toBe(0);
});

test.each([
  ["a write without a lane", { link: createLink("write") }, true],
  ["a marker read", { link: createLink("read"), writeLane: "small" }, true],
  ["another read", { link: createLink("read") }, false],
])("%s returns to its position for a retry only if it has an order", (_, fields, isSorted) => {
  const requests = new PendingRequests(seededRandom(1));
  const pending = requests.add({ ...createCall(noOperation, at(1000)), ...fields }, at(0));
  requests.scheduleRetry(pending, at(10));
  requests.enqueue(pending);
  expect(requests.isQueueUnsorted).toBe(isSorted);
});
