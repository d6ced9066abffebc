/**
 * LeaseRenewer, the lock queue and LockClient: what they request and when, and how long a holder may
 * rely on its lock.
 */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  logIndex,
  type Millis,
  millis,
  noDeadline,
  term,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import { LeaseRenewer } from "../../../src/client/lease-renewer.ts";
import { LockClient, type LockRequest, lockTiming } from "../../../src/client/lock-client.ts";
import {
  inQueueOrder,
  isWaiterKey,
  queuePrefix,
  waiterKey,
  waitersBefore,
} from "../../../src/client/lock-queue.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import { getOperation, type KeyVersion, type Reply } from "../../../src/store/command.ts";
import { foundReply, keyVersion, listedReply } from "../../harness/key-versions.ts";

const committed = (reply: Reply): RequestResult => ({
  ...{ kind: "committed", reply, index: logIndex(9), term: term(1) },
  requestId: { session: 2, sequence: 1 },
});
const unknown: RequestResult = {
  ...{ kind: "unknown", reason: "deadline", nodes: [] },
  requestId: { session: 2, sequence: 1 },
};
const rejected: RequestResult = {
  ...{ kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] },
};
const renewed = committed({ kind: "lease-renewed", lease: 7, ttlMs: 1200 });
const expired = committed({ kind: "lease-unknown", lease: 7 });

describe("a lease with a TTL of 1200 ms, requested at 100", () => {
  const createRenewer = () => new LeaseRenewer({ lease: 7, ttlMs: 1200, requestedAt: millis(100) });

  test("is renewed after a third of its TTL, valid for two thirds, and unused after five sixths", () => {
    const renewer = createRenewer();
    expect(renewer.nextAction(millis(499))).toEqual({ kind: "wait", until: millis(500) });
    expect(renewer.nextAction(millis(500))).toEqual({ kind: "renew", deadline: millis(900) });
    expect([Number(renewer.validUntil), Number(renewer.stopBy)]).toEqual([900, 1100]);
  });

  test("starts again when the renewal request is sent, not when its response arrives", () => {
    const renewer = createRenewer();
    renewer.onRequestSent(millis(500));
    renewer.onResult(renewed, millis(880));
    expect(Number(renewer.validUntil)).toBe(1300);
  });

  test("is not extended by a failed renewal, which is retried soon", () => {
    for (const result of [unknown, rejected]) {
      const renewer = createRenewer();
      renewer.onRequestSent(millis(500));
      expect(renewer.nextAction(millis(700))).toEqual({ kind: "wait", until: millis(900) });
      renewer.onResult(result, millis(700));
      expect(Number(renewer.validUntil)).toBe(900);
      expect(renewer.nextAction(millis(749)).kind).toBe("wait");
      expect(renewer.nextAction(millis(750)).kind).toBe("renew");
    }
  });

  test("wakes its holder once at the end of its validity, also during the pause before a retry", () => {
    const renewer = createRenewer();
    renewer.onRequestSent(millis(500));
    renewer.onResult(unknown, millis(880));
    expect(renewer.nextAction(millis(899))).toEqual({ kind: "wait", until: millis(900) });
    expect(renewer.nextAction(millis(900))).toEqual({ kind: "wait", until: millis(930) });
  });

  test("is lost as soon as the cluster does not know it", () => {
    const renewer = createRenewer();
    renewer.onRequestSent(millis(500));
    renewer.onResult(expired, millis(510));
    expect(renewer.nextAction(millis(511))).toEqual({ kind: "lost" });
  });
});

describe("the queue of a lock", () => {
  const prefix = queuePrefix({ kind: "lock", name: "a" });
  const item = (nonce: number, revision: number): KeyVersion =>
    keyVersion(waiterKey(prefix, nonce), revision, "x");

  test("is ordered by revision, not by key", () => {
    const waiters = [item(1, 30), item(2, 10), item(3, 20)];
    expect(inQueueOrder(waiters)[0]?.revision).toBe(toRevision(10));
    expect(waitersBefore(30, waiters)).toEqual([item(2, 10), item(3, 20)]);
    expect(waitersBefore(10, waiters)).toEqual([]);
  });

  test("does not contain the waiters of other locks", () => {
    expect(isWaiterKey(prefix, waiterKey("lock/b/", 1))).toBe(false);
    const other = waiterKey(queuePrefix({ kind: "lock", name: "a/b" }), 1);
    expect([isWaiterKey(prefix, other), isWaiterKey(prefix, item(1, 5).key)]).toEqual([
      false,
      true,
    ]);
  });
});

/** A lock client with a TTL of 1200 ms. The test plays the cluster. */
class Harness {
  now = millis(100);
  readonly prefix = queuePrefix({ kind: "lock", name: "a" });
  readonly client: LockClient;

  constructor(shouldWait = true, limit = 1) {
    const { prefix, now } = this;
    const value = encodeUtf8("me");
    const options = { prefix, nonce: 5, value, ttlMs: 1200, shouldWait, limit, now };
    this.client = new LockClient(options);
  }

  get stateKind(): string {
    return this.client.state.kind;
  }

  at(ms: number): this {
    this.now = millis(ms) as Millis;
    return this;
  }

  /** The only request that is due. */
  nextRequest(): LockRequest {
    const requests = this.client.drainRequests(this.now);
    expect(requests).toHaveLength(1);
    return requests[0]!;
  }

  respond(request: LockRequest, result: RequestResult): void {
    this.client.onResult(request, result, this.now);
  }

  waiters(...waiters: readonly (readonly [nonce: number, revision: number])[]): RequestResult {
    return committed(
      listedReply(
        waiters.map(([nonce, revision]) =>
          keyVersion(waiterKey(this.prefix, nonce), revision, "x"),
        ),
      ),
    );
  }

  /** Enters the queue with revision 7. */
  enqueue(): this {
    this.respond(
      this.nextRequest(),
      committed({ kind: "written", revision: toRevision(7), lease: 7 }),
    );
    return this;
  }

  acquire(): this {
    this.enqueue();
    this.respond(this.nextRequest(), this.waiters([5, 7]));
    expect(this.stateKind).toBe("held");
    return this;
  }
}

describe("a lock client", () => {
  test("enters the queue, lists it, and holds the lock if it is first; its revision is the fencing token", () => {
    const harness = new Harness();
    const enqueue = harness.nextRequest();
    expect(enqueue.operation).toMatchObject({
      ...{ kind: "put", key: waiterKey(harness.prefix, 5), condition: { kind: "absent" } },
      expiry: { kind: "ttl", ttlMs: 1200 },
    });
    harness.respond(enqueue, committed({ kind: "written", revision: toRevision(7), lease: 7 }));
    const list = harness.nextRequest();
    expect(list.operation).toMatchObject({ kind: "list", prefix: harness.prefix });
    harness.respond(list, harness.waiters([5, 7], [1, 8]));
    expect(harness.client.state).toEqual({ kind: "held", token: 7 });
  });

  test("polls only its predecessor, and lists the queue again when that key is gone", () => {
    const harness = new Harness().enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([1, 3], [2, 5], [5, 7]));
    expect(harness.client.drainRequests(harness.now)).toEqual([]);
    const poll = harness.at(100 + lockTiming.pollMs).nextRequest();
    expect(poll.operation).toEqual(getOperation(waiterKey(harness.prefix, 2)));
    harness.respond(poll, committed(foundReply(5, "x")));
    expect(harness.client.drainRequests(harness.now)).toEqual([]);
    const retry = harness.at(100 + 2 * lockTiming.pollMs).client.drainRequests(harness.now);
    const second = retry.find(({ kind }) => kind === "queue")!;
    harness.respond(second, committed({ kind: "absent" }));
    const list = harness.nextRequest();
    expect(list.operation.kind).toBe("list");
    harness.respond(list, harness.waiters([1, 3], [5, 7]));
    expect(harness.client.state).toMatchObject({ kind: "waiting", predecessor: { revision: 3 } });
  });

  test("that is released while it polls leaves the queue at once", () => {
    const harness = new Harness().enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([2, 5], [5, 7]));
    const poll = harness.at(100 + lockTiming.pollMs).nextRequest();
    harness.client.release(harness.now);
    const nodes = { requestId: null, nodes: [] };
    harness.respond(poll, { kind: "rejected", reason: { kind: "no-leader" }, ...nodes });
    expect(harness.nextRequest().operation.kind).toBe("lease-revoke");
  });

  test("of a semaphore lists the queue again, the less often the farther back it is", () => {
    const harness = new Harness(true, 2).enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([1, 2], [2, 3], [3, 4], [4, 5], [5, 7]));
    expect(Number(harness.client.wakeAt(harness.now))).toBe(100 + 2 * lockTiming.pollMs);
    const list = harness.at(100 + 2 * lockTiming.pollMs).client.drainRequests(harness.now)[0]!;
    harness.respond(list, harness.waiters([2, 3], [4, 5], [5, 7]));
    expect(Number(harness.client.wakeAt(harness.now))).toBe(100 + 3 * lockTiming.pollMs);
    const next = harness.at(100 + 3 * lockTiming.pollMs).client.drainRequests(harness.now)[0]!;
    harness.respond(next, harness.waiters([4, 5], [5, 7]));
    expect(harness.client.state).toEqual({ kind: "held", token: 7 });
  });

  test("lists a queue of several pages from its beginning each time", () => {
    const harness = new Harness().enqueue();
    const listedAfter = (request: LockRequest) =>
      request.operation.kind === "list" ? request.operation.after : request.operation.kind;
    const listed = (nonce: number, revision: number, hasMore: boolean) =>
      committed(
        listedReply([keyVersion(waiterKey(harness.prefix, nonce), revision, "x")], hasMore),
      );
    /** Reads both pages: one waiter with revision `predecessor`, and this client. */
    const listAll = (predecessor: number) => {
      const first = harness.nextRequest();
      expect(listedAfter(first)).toBe("");
      harness.respond(first, listed(3, predecessor, true));
      const second = harness.nextRequest();
      expect(listedAfter(second)).toBe(waiterKey(harness.prefix, 3));
      harness.respond(second, listed(5, 7, false));
      expect(harness.client.state).toMatchObject({ predecessor: { revision: predecessor } });
    };
    listAll(6);
    harness.at(100 + lockTiming.pollMs);
    harness.respond(harness.nextRequest(), committed({ kind: "absent" }));
    listAll(2);
  });

  test("continues after a page that ends with a waiter of another lock, and does not wait for it", () => {
    const harness = new Harness().enqueue();
    const other = waiterKey(queuePrefix({ kind: "lock", name: "a/0" }), 1);
    harness.respond(
      harness.nextRequest(),
      committed(listedReply([keyVersion(other, 2, "x")], true)),
    );
    const second = harness.nextRequest();
    expect(second.operation).toMatchObject({ kind: "list", after: other });
    harness.respond(second, harness.waiters([5, 7]));
    expect(harness.client.state.kind).toBe("held");
  });

  test("that should not wait leaves the queue and reports that the lock is busy", () => {
    const harness = new Harness(false).enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([1, 3], [5, 7]));
    const dequeue = harness.nextRequest();
    expect(dequeue.operation).toEqual({ kind: "lease-revoke", lease: 7 });
    harness.respond(
      dequeue,
      committed({ kind: "lease-revoked", revision: toRevision(9), lease: 7, keys: 1 }),
    );
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "busy" });
  });

  test("retries the enqueue request with the same id, and counts the lease from the first attempt", () => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), unknown);
    const retry = harness.at(400).nextRequest();
    expect(retry.retryOf).toEqual({ session: 2, sequence: 1 });
    harness.respond(retry, committed({ kind: "written", revision: toRevision(7), lease: 7 }));
    expect(Number(harness.client.validUntil)).toBe(900);
  });

  test("ends if the session of its enqueue request has expired, because a retry cannot succeed", () => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), { ...unknown, reason: "session-expired" });
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "lost" });
  });

  test("renews a lease that may have expired before it acquires the lock", () => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), unknown);
    harness.at(1000);
    harness.respond(
      harness.nextRequest(),
      committed({ kind: "written", revision: toRevision(7), lease: 7 }),
    );
    const [list, renewal] = harness.client.drainRequests(harness.now) as [LockRequest, LockRequest];
    harness.respond(list, harness.waiters([5, 7]));
    expect(harness.stateKind).toBe("waiting");
    expect(renewal.operation).toEqual({ kind: "lease-keep-alive", lease: 7 });
    harness.respond(renewal, renewed);
    harness.at(1000 + lockTiming.pollMs).respond(harness.nextRequest(), harness.waiters([5, 7]));
    expect(harness.stateKind).toBe("held");
  });

  test("loses the lock if its lease could not be renewed in time, even if a late response says otherwise", () => {
    const harness = new Harness().acquire();
    const renewal = harness.at(500).nextRequest();
    harness.at(899).client.drainRequests(harness.now);
    expect(harness.stateKind).toBe("held");
    harness.at(900).client.drainRequests(harness.now);
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "lost" });
    harness.respond(renewal, renewed);
    expect(harness.stateKind).toBe("ended");
  });

  test("keeps its queue position through an outage while the cluster knows its lease", () => {
    const harness = new Harness().enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([1, 3], [5, 7]));
    const renewalAt = (ms: number) =>
      harness
        .at(ms)
        .client.drainRequests(harness.now)
        .find(({ kind }) => kind === "lease")!;
    harness.respond(renewalAt(500), rejected);
    harness.respond(renewalAt(2000), renewed);
    expect(harness.stateKind).toBe("waiting");
    harness.respond(renewalAt(2400), expired);
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "lost" });
  });

  test("has lost its position if the queue does not contain it", () => {
    const harness = new Harness().enqueue();
    harness.respond(harness.nextRequest(), harness.waiters([1, 3]));
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "lost" });
  });

  test("that is released before the enqueue request returns deletes its queue entry afterwards", () => {
    const harness = new Harness();
    const enqueue = harness.nextRequest();
    harness.client.release(harness.now);
    harness.respond(enqueue, committed({ kind: "written", revision: toRevision(7), lease: 7 }));
    const dequeue = harness.nextRequest();
    expect(dequeue.operation).toEqual({ kind: "lease-revoke", lease: 7 });
    harness.respond(dequeue, unknown);
    const retry = harness.at(100 + lockTiming.pollMs).nextRequest();
    harness.respond(retry, expired);
    expect(harness.client.state).toMatchObject({ kind: "ended", reason: "released" });
  });

  test("wakes up to renew a held lock, and when its lease is no longer valid", () => {
    const harness = new Harness().acquire();
    expect(Number(harness.client.wakeAt(harness.now))).toBe(500);
    harness.at(500).nextRequest();
    expect(Number(harness.client.wakeAt(harness.now))).toBe(900);
  });
});

describe("a queue request", () => {
  /** For each operation, a client whose next request it is. */
  const clients = {
    put: () => new Harness(),
    list: () => new Harness().enqueue(),
    get: () => {
      const harness = new Harness().enqueue();
      harness.respond(harness.nextRequest(), harness.waiters([2, 5], [5, 7]));
      return harness.at(100 + lockTiming.pollMs);
    },
    "lease-revoke": () => {
      const harness = new Harness().acquire();
      harness.client.release(harness.now);
      return harness;
    },
  };
  const kinds = ["put", "list", "get", "lease-revoke"] as const;

  test.each([...kinds])(
    "%s is a new linearizable request, and is not repeated while it is in flight",
    (kind) => {
      const harness = clients[kind]();
      const { client, now } = harness;
      expect(harness.nextRequest()).toMatchObject({
        operation: { kind },
        consistency: "linearizable",
        retryOf: null,
        deadline: now + lockTiming.requestTimeoutMs,
      });
      expect(client.drainRequests(now)).toEqual([]);
      expect(client.wakeAt(now)).toBeGreaterThan(now);
    },
  );

  test.each([...kinds])("%s that fails is repeated after a pause", (kind) => {
    for (const failure of [unknown, rejected]) {
      const harness = clients[kind]();
      const { client, now } = harness;
      const request = harness.nextRequest();
      harness.respond(request, failure);
      expect(client.drainRequests(millis(now + lockTiming.pollMs - 1))).toEqual([]);
      expect(client.drainRequests(millis(now + lockTiming.pollMs))[0]?.operation).toEqual(
        request.operation,
      );
    }
  });

  test("list includes the values, which name the holder", () => {
    expect(clients.list().nextRequest().operation).toMatchObject({ includeValues: true });
  });

  test("get is followed by a list if the key of the predecessor has another revision", () => {
    const harness = clients.get();
    harness.respond(harness.nextRequest(), committed(foundReply(9, "x")));
    expect(harness.nextRequest().operation.kind).toBe("list");
  });

  test.each<[string, RequestResult]>([
    ["there are too many leases", committed({ kind: "lease-limit", of: "leases" })],
    ["it is invalid", { ...rejected, reason: { kind: "invalid", problem: "key-too-long" } }],
    ["a node refuses it", { ...rejected, reason: { kind: "refused", refusal: "malformed" } }],
  ])("put is not repeated if %s", (_, result) => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), result);
    expect(harness.client.state).toEqual({ kind: "ended", reason: "refused", result });
    expect(harness.client.wakeAt(harness.now)).toBe(noDeadline);
  });

  test("put that had no effect is followed by a new request, from which the lease counts", () => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), unknown);
    harness.respond(harness.at(300).nextRequest(), { ...rejected, requestId: unknown.requestId });
    const request = harness.at(500).nextRequest();
    expect(request.retryOf).toBeNull();
    harness.respond(request, committed({ kind: "written", revision: toRevision(7), lease: 7 }));
    expect([harness.client.validUntil, harness.client.stopBy]).toEqual([1300, 1500].map(millis));
  });
});

describe("a lock client that is released", () => {
  const released = { kind: "ended", reason: "released", result: null } as const;

  test("before its first request ends at once", () => {
    const { client, now } = new Harness();
    client.release(now);
    expect(client.state).toEqual(released);
  });

  test("repeats an enqueue request with an unknown result, and ends if that had no effect", () => {
    const harness = new Harness();
    harness.respond(harness.nextRequest(), unknown);
    harness.client.release(harness.now);
    const retry = harness.nextRequest();
    expect(retry).toMatchObject({ operation: { kind: "put" }, retryOf: unknown.requestId });
    harness.respond(retry, rejected);
    expect(harness.client.state).toEqual(released);
  });

  test("while it lists the queue does not acquire the lock", () => {
    const harness = new Harness().enqueue();
    const list = harness.nextRequest();
    harness.client.release(harness.now);
    harness.respond(list, harness.waiters([5, 7]));
    expect(harness.nextRequest().operation.kind).toBe("lease-revoke");
  });

  test("does not renew its lease any more", () => {
    const harness = new Harness().acquire();
    harness.client.release(harness.now);
    harness.nextRequest();
    expect(harness.client.wakeAt(harness.now)).toBe(noDeadline);
    expect(harness.client.drainRequests(millis(500))).toEqual([]);
  });

  test("does not report a loss if a late renewal finds the lease revoked", () => {
    const harness = new Harness().acquire();
    const renewal = harness.at(500).nextRequest();
    harness.client.release(harness.now);
    harness.respond(harness.nextRequest(), expired);
    harness.respond(renewal, expired);
    expect(harness.client.state).toEqual(released);
  });

  test("again keeps the pause before a retry", () => {
    const harness = new Harness().acquire();
    harness.client.release(harness.now);
    harness.respond(harness.nextRequest(), rejected);
    harness.client.release(harness.now);
    expect(harness.client.drainRequests(harness.now)).toEqual([]);
  });

  test("after the loss of its queue entry still reports the loss", () => {
    const harness = new Harness().enqueue();
    harness.respond(harness.nextRequest(), harness.waiters());
    harness.client.release(harness.now);
    expect(harness.client.state).toEqual({ ...released, reason: "lost" });
  });
});

test.each([
  [899, "held"],
  [900, "waiting"],
])(
  "with a lease that is valid until 900, the state of the first waiter at %d is %s",
  (at, kind) => {
    const harness = new Harness().enqueue();
    const list = harness.nextRequest();
    harness.at(at).respond(list, harness.waiters([5, 7]));
    expect(harness.stateKind).toBe(kind);
  },
);
