/** Tests which requests LockClient sends and when, and how long a holder may rely on its lock. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { millis, noDeadline, revision as toRevision } from "../../../src/base/ids.ts";
import { LockClient } from "../../../src/client/locks/lock-client.ts";
import { LockHolder } from "../../../src/client/locks/lock-holder.ts";
import { lockTiming, queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import { isWaiterKey, waiterKey } from "../../../src/operations/lock-keys.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import {
  committed,
  listed,
  PlayedCluster,
  rejected,
  unknown,
} from "../../support/harness/played-cluster.ts";

const prefix = queuePrefix({ kind: "lock", name: "a" });
const written = committed({ kind: "written", revision: toRevision(7), lease: 7 });
const renewed = committed({ kind: "lease-renewed", lease: 7, ttlMs: 1200 });
const expired = committed({ kind: "lease-unknown", lease: 7 });
const ended = (reason: string) => ({ kind: "ended", reason });

test("a lock's queue does not include the waiters of other locks", () => {
  const keys = ["lock/a/", "lock/b/", "lock/a/b/"].map((other) => waiterKey(other, 1));
  expect(keys.map((key) => isWaiterKey(prefix, key))).toEqual([true, false, false]);
});

/** A lock client with a TTL of 1200 ms, started at time 100. */
class Harness extends PlayedCluster {
  readonly client: LockClient;

  constructor(shouldWait = true) {
    super();
    const { services } = this.at(100);
    const [value, onChange] = [encodeUtf8("me"), () => this.step()];
    const options = { prefix, nonce: 5, value, ttlMs: 1200, shouldWait };
    this.client = new LockClient({ ...options, services, onChange });
  }

  step(ms: number = this.clock.now()): this {
    if (ms !== this.clock.now()) this.at(ms);
    for (const request of this.client.drainRequests(this.clock.now())) {
      this.services.access.submit(request, (result) => {
        this.client.onResult(request, result, this.clock.now());
        this.step();
      });
    }
    return this;
  }

  /** Joins the queue at revision 7. */
  enqueue(): this {
    return this.step().respond("put", written);
  }

  list(...revisions: readonly number[]): this {
    const items = revisions.map((at) =>
      keyVersion(waiterKey(prefix, at === 7 ? 5 : 10 + at), at, "x"),
    );
    return this.respond("list", listed(items, 9));
  }

  acquire(): this {
    expect(this.enqueue().list(7).client.state.kind).toBe("held");
    return this;
  }

  release(): this {
    this.client.release(this.clock.now());
    return this.step();
  }
}

describe("a lock client", () => {
  test("joins the queue and holds the lock if it is first, using its revision as the fencing token", () => {
    const harness = new Harness().step().step();
    expect(harness.pending).toMatchObject([
      {
        operation: {
          ...{ kind: "put", key: waiterKey(prefix, 5), condition: { kind: "absent" } },
          expiry: { kind: "ttl", ttlMs: 1200 },
        },
        ...{ retryOf: null, deadline: 100 + lockTiming.requestTimeoutMs },
      },
    ]);
    expect(harness.client.wakeAt).toBe(noDeadline);
    expect(harness.enqueue().list(7, 8).client.state).toEqual({ kind: "held", token: 7 });
  });

  test("acquires the lock without another request if the prefetched queue contains its entry", () => {
    const harness = new Harness().step();
    harness.services.queues.readAhead(prefix, 1);
    harness.services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["put", "list"]);
    expect(harness.enqueue().list(7).client.state).toEqual({ kind: "held", token: 7 });
    expect(harness.pending).toEqual([]);
    // No state is kept for the queue after the release, so the next prefetch sends a new list
    // request.
    harness.release().services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["lease-revoke", "list"]);
  });

  test.each(["before", "after"])(
    "reads the queue again if a list that lacks its entry arrives %s the response to its enqueue request",
    (order) => {
      const harness = new Harness().step();
      harness.services.queues.readAhead(prefix, 1);
      if (order === "after") harness.enqueue();
      harness.respond("list", listed([], 6));
      if (order === "before") harness.enqueue();
      expect(harness.client.state.kind).toBe("waiting");
      expect(harness.list(3, 7).client.state).toMatchObject({ predecessor: { revision: 3 } });
    },
  );

  test("discards a prefetched queue if the enqueue request has failed", () => {
    const harness = new Harness();
    harness.services.queues.readAhead(prefix, 1);
    harness.respond("list", listed([], 6)).services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["list"]);
  });

  test("acquires the lock without sending a request when a watch reports the release", () => {
    const harness = new Harness().enqueue().list(3, 7);
    expect(harness.client.state).toMatchObject({ kind: "waiting", predecessor: { revision: 3 } });
    harness.change(keyVersion(waiterKey(prefix, 13), 10, null));
    expect([harness.client.state.kind, harness.pending]).toEqual(["held", []]);
  });

  test("leaves the queue and reports that the lock is busy if it was told not to wait", () => {
    const harness = new Harness(false).enqueue().list(3, 7);
    expect(harness.request("lease-revoke").operation).toMatchObject({ lease: 7 });
    expect(harness.respond("lease-revoke", expired).client.state).toMatchObject(ended("busy"));
    expect(harness.watches.size).toBe(0);
  });

  test("retries the enqueue request with the same ID, and measures the lease from the first attempt", () => {
    const harness = new Harness().step().respond("put", unknown);
    expect(harness.step(299).pending).toEqual([]);
    expect(harness.step(300).request("put").retryOf).toEqual(unknown.requestId);
    expect(Number(harness.enqueue().client.validUntil)).toBe(900);
  });

  test("sends a new enqueue request if the first had no effect, and measures the lease from the new request", () => {
    const harness = new Harness().step().respond("put", unknown).step(300);
    harness.respond("put", { ...rejected, requestId: unknown.requestId });
    expect(harness.step(500).request("put").retryOf).toBeNull();
    const { validUntil, stopBy } = harness.enqueue().client;
    expect([validUntil, stopBy]).toEqual([1300, 1500].map(millis));
  });

  test("gives up if the session of its enqueue request has expired, because a retry cannot succeed", () => {
    const harness = new Harness().step().respond("put", { ...unknown, reason: "session-expired" });
    expect(harness.client.state).toMatchObject(ended("lost"));
  });

  test.each<[string, RequestResult]>([
    ["there are too many leases", committed({ kind: "lease-limit", of: "leases" })],
    [
      "the request is invalid",
      { ...rejected, reason: { kind: "invalid", problem: "key-too-long" } },
    ],
    ["a node rejects it", { ...rejected, reason: { kind: "refused", refusal: "malformed" } }],
  ])("does not retry the enqueue request if %s", (_, result) => {
    const { client } = new Harness().step().respond("put", result);
    expect(client.state).toEqual({ kind: "ended", reason: "refused", result });
    expect(client.wakeAt).toBe(noDeadline);
  });

  test.each([
    [899, "held"],
    [900, "waiting"],
  ])(
    "whose lease is valid until 900 and that reaches the front of the queue at time %d is in the state %s",
    (at, kind) => {
      const harness = new Harness().enqueue().at(at).list(7);
      expect<string>(harness.client.state.kind).toBe(kind);
      expect(harness.respond("lease-keep-alive", renewed).client.state.kind).toBe("held");
    },
  );

  test("loses the lock if its lease is not renewed in time, even if the renewal succeeds later", () => {
    const harness = new Harness().acquire();
    expect(harness.step(899).client).toMatchObject({ state: { kind: "held" }, wakeAt: 900 });
    expect(harness.step(900).client.state).toMatchObject(ended("lost"));
    expect(harness.respond("lease-keep-alive", renewed).client.state.kind).toBe("ended");
  });

  test("keeps its place in the queue during an outage, as long as the cluster still has its lease", () => {
    const harness = new Harness().enqueue().list(3, 7);
    harness.step(1900).respond("lease-keep-alive", rejected);
    expect(harness.step(2000).respond("lease-keep-alive", renewed).client.state.kind).toBe(
      "waiting",
    );
    harness.step(2400).respond("lease-keep-alive", expired);
    expect([harness.client.state, harness.watches.size]).toMatchObject([ended("lost"), 0]);
  });

  test("reports the lock as lost if its entry is missing from the queue, even if it is then released", () => {
    expect(new Harness().enqueue().list(3).release().client.state).toMatchObject(ended("lost"));
  });

  test("sends nothing after it is abandoned, even if its enqueue request completes later", () => {
    const [waiting, enqueuing] = [new Harness().enqueue().list(3, 7), new Harness().step()];
    for (const { client } of [waiting, enqueuing]) client.abandon();
    enqueuing.respond("put", written);
    for (const harness of [waiting, enqueuing])
      expect([harness.step(60_000).pending, harness.watches.size]).toEqual([[], 0]);
  });
});

describe("releasing a lock client", () => {
  test("before its first request ends it immediately", () => {
    expect(new Harness().release().client.state).toMatchObject(ended("released"));
  });

  test("while its enqueue request is in flight deletes the queue entry once that request completes", () => {
    const harness = new Harness().step().release().enqueue();
    expect(harness.pendingKinds).toEqual(["lease-revoke"]);
  });

  test("retries an enqueue request whose outcome is unknown, and ends the client if that request had no effect", () => {
    const harness = new Harness().step().respond("put", unknown).release();
    expect(harness.request("put").retryOf).toEqual(unknown.requestId);
    expect(harness.respond("put", rejected).client.state).toMatchObject(ended("released"));
  });

  test("while it is listing the queue removes its entry immediately, without acquiring the lock", () => {
    const harness = new Harness().enqueue().release().list(7);
    expect([harness.client.state.kind, harness.pendingKinds]).toEqual([
      "releasing",
      ["lease-revoke"],
    ]);
  });

  test("stops its lease renewals", () => {
    expect(new Harness().acquire().release().step(800).pendingKinds).toEqual(["lease-revoke"]);
  });

  test("does not report a lost lock if a late renewal finds that the lease was revoked", () => {
    const harness = new Harness().acquire().step(500).release();
    harness.respond("lease-keep-alive", expired).respond("lease-revoke", expired);
    expect(harness.client.state).toMatchObject(ended("released"));
  });

  test.each([unknown, rejected])("retries a failed revocation after a delay", (failure) => {
    const harness = new Harness().acquire().release().respond("lease-revoke", failure);
    expect(harness.release().step(299).pending).toEqual([]);
    expect(harness.step(300).pendingKinds).toEqual(["lease-revoke"]);
  });
});

describe("a lock holder", () => {
  const { entryWatchMs, entryReadMs } = lockTiming;
  const watching = () => new Harness().acquire().step(100 + entryWatchMs);

  test("watches its own entry, starting after the revision at which it read the queue, until it releases the lock", () => {
    expect(new Harness().acquire().step(99 + entryWatchMs).watches.size).toBe(0);
    const harness = watching();
    expect([...harness.watches]).toMatchObject([
      { prefix: waiterKey(prefix, 5), isExact: true, from: 10 },
    ]);
    expect(harness.release().watches.size).toBe(0);
  });

  test.each([
    ["held", [keyVersion(waiterKey(prefix, 5), 7, "x")]],
    ["ended", [keyVersion(waiterKey(prefix, 5), 11, "x")]],
    ["ended", [keyVersion(`${waiterKey(prefix, 5)}0`, 7, "x")]],
    ["ended", []],
  ])("reads its entry again if the watch ends, and is then in the state %s", (kind, items) => {
    const harness = watching();
    for (const { onEnded } of harness.watches) onEnded();
    harness.step(100 + entryWatchMs + entryReadMs).respond("lease-keep-alive", renewed);
    harness.respond("list", rejected).step(100 + entryWatchMs + 2 * entryReadMs);
    expect<string>(harness.respond("list", listed(items, 20)).client.state.kind).toBe(kind);
    expect([...harness.watches].map(({ from }) => +from)).toEqual(kind === "held" ? [21] : []);
  });

  test("does not mistake its own earlier revocation for a lost lock", () => {
    const released = () => new Harness().acquire().release();
    expect(released().respond("lease-revoke", expired).client.wasGone).toBe(true);
    const repeated = released().respond("lease-revoke", unknown).step(300);
    expect(repeated.respond("lease-revoke", expired).client.wasGone).toBe(false);
    expect(released().at(900).respond("lease-revoke", expired).client.wasGone).toBe(false);
  });
});

test("a client that does not wait ignores an abandoned entry in an outdated copy of the queue", () => {
  const harness = new Harness(false).step().respond("put", unknown);
  const { services } = harness;
  harness.client.withdraw();
  harness.respond("noop", written);
  const options = { prefix, nonce: 18, value: encodeUtf8("me"), ttlMs: 1200, shouldWait: false };
  harness.client = new LockClient({ ...options, services, onChange: () => harness.step() });
  harness.step().respond("put", committed({ kind: "written", revision: 8, lease: 8 }));
  harness.respond("delete", committed({ kind: "deleted" }));
  expect(services.abandoned.keysIn(prefix)).toEqual([]);
  expect(harness.list(7, 8).client.state.kind).toBe("waiting");
});

test.each(["session-expired", "reply-deleted"])(
  "a withdrawn entry is deleted if the store cannot tell whether it was written (%s)",
  (reason) => {
    const harness = new Harness().step();
    const { key } = harness.request("put").operation;
    const forgotten = { ...unknown, reason };
    harness.client.withdraw();
    harness.respond("put", unknown).respond("noop", forgotten);
    // The deletion is repeated if its own outcome is lost too.
    for (const result of [forgotten, committed({ kind: "deleted" })]) {
      expect(harness.pending).toMatchObject([{ operation: { kind: "delete", key } }]);
      harness.respond("delete", result);
    }
    expect([harness.services.abandoned.keysIn(prefix), harness.pending]).toEqual([[], []]);
  },
);

test.each([
  ["was never requested", (harness) => harness],
  ["was rejected", (harness) => harness.step().respond("put", rejected)],
])("a withdrawn entry that %s is forgotten at once", (_, prepare) => {
  const { client, services, pending } = prepare(new Harness());
  client.withdraw();
  expect([services.abandoned.keysIn(prefix), pending]).toEqual([[], []]);
});

test("a client that does not wait ignores an entry that a cancelled call has abandoned since", () => {
  const harness = new Harness(false).enqueue();
  const options = { prefix, limit: 1, ttlMs: 1200, waitMs: 0, requestTimeoutMs: 5000 };
  const cancelled = new LockHolder({ ...options, random: { below: () => 13 } }, harness, 100);
  cancelled.step(100);
  cancelled.release(100);
  expect(harness.list(3, 7).client.state.kind).toBe("waiting");
});
