/** LockClient: what it requests and when, and how long a holder may rely on its lock. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { millis, noDeadline, revision as toRevision } from "../../../src/base/ids.ts";
import { LockClient } from "../../../src/client/locks/lock-client.ts";
import {
  isWaiterKey,
  lockTiming,
  queuePrefix,
  waiterKey,
} from "../../../src/client/locks/lock-queue.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import { keyVersion } from "../../harness/key-versions.ts";
import {
  committed,
  listed,
  PlayedCluster,
  rejected,
  unknown,
} from "../../harness/played-cluster.ts";

const prefix = queuePrefix({ kind: "lock", name: "a" });
const written = committed({ kind: "written", revision: toRevision(7), lease: 7 });
const renewed = committed({ kind: "lease-renewed", lease: 7, ttlMs: 1200 });
const expired = committed({ kind: "lease-unknown", lease: 7 });
const ended = (reason: string) => ({ kind: "ended", reason });

test("a queue does not contain the waiters of other locks", () => {
  const keys = ["lock/a/", "lock/b/", "lock/a/b/"].map((other) => waiterKey(other, 1));
  expect(keys.map((key) => isWaiterKey(prefix, key))).toEqual([true, false, false]);
});

/** A lock client with a TTL of 1200 ms, started at 100. */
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

  /** Enters the queue with revision 7. */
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
  test("enters the queue, and holds the lock if it is first; its revision is the fencing token", () => {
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

  test("holds the lock without a further request if the list that was sent ahead has its entry", () => {
    const harness = new Harness().step();
    harness.services.queues.readAhead(prefix, 1);
    harness.services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["put", "list"]);
    expect(harness.enqueue().list(7).client.state).toEqual({ kind: "held", token: 7 });
    expect(harness.pending).toEqual([]);
    // Nothing is kept of the queue.
    harness.release().services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["lease-revoke", "list"]);
  });

  test.each(["before", "after"])(
    "reads the queue again if a list without its entry arrives %s the result of the entry",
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

  test("keeps nothing of a list that was sent ahead for an entry that has failed", () => {
    const harness = new Harness();
    harness.services.queues.readAhead(prefix, 1);
    harness.respond("list", listed([], 6)).services.queues.readAhead(prefix, 1);
    expect(harness.pendingKinds).toEqual(["list"]);
  });

  test("acquires the lock when a watch reports the release, without a request", () => {
    const harness = new Harness().enqueue().list(3, 7);
    expect(harness.client.state).toMatchObject({ kind: "waiting", predecessor: { revision: 3 } });
    harness.change(keyVersion(waiterKey(prefix, 13), 10, null));
    expect([harness.client.state.kind, harness.pending]).toEqual(["held", []]);
  });

  test("that should not wait leaves the queue and reports that the lock is busy", () => {
    const harness = new Harness(false).enqueue().list(3, 7);
    expect(harness.request("lease-revoke").operation).toMatchObject({ lease: 7 });
    expect(harness.respond("lease-revoke", expired).client.state).toMatchObject(ended("busy"));
    expect(harness.watches.size).toBe(0);
  });

  test("retries the enqueue request with the same id, and counts the lease from the first attempt", () => {
    const harness = new Harness().step().respond("put", unknown);
    expect(harness.step(299).pending).toEqual([]);
    expect(harness.step(300).request("put").retryOf).toEqual(unknown.requestId);
    expect(Number(harness.enqueue().client.validUntil)).toBe(900);
  });

  test("follows an enqueue request that had no effect by a new one, from which the lease counts", () => {
    const harness = new Harness().step().respond("put", unknown).step(300);
    harness.respond("put", { ...rejected, requestId: unknown.requestId });
    expect(harness.step(500).request("put").retryOf).toBeNull();
    const { validUntil, stopBy } = harness.enqueue().client;
    expect([validUntil, stopBy]).toEqual([1300, 1500].map(millis));
  });

  test("ends if the session of its enqueue request has expired, because a retry cannot succeed", () => {
    const harness = new Harness().step().respond("put", { ...unknown, reason: "session-expired" });
    expect(harness.client.state).toMatchObject(ended("lost"));
  });

  test.each<[string, RequestResult]>([
    ["there are too many leases", committed({ kind: "lease-limit", of: "leases" })],
    ["it is invalid", { ...rejected, reason: { kind: "invalid", problem: "key-too-long" } }],
    ["a node refuses it", { ...rejected, reason: { kind: "refused", refusal: "malformed" } }],
  ])("does not repeat the enqueue request if %s", (_, result) => {
    const { client } = new Harness().step().respond("put", result);
    expect(client.state).toEqual({ kind: "ended", reason: "refused", result });
    expect(client.wakeAt).toBe(noDeadline);
  });

  test.each([
    [899, "held"],
    [900, "waiting"],
  ])("whose lease is valid until 900 and that is first at %d is %s", (at, kind) => {
    const harness = new Harness().enqueue().at(at).list(7);
    expect<string>(harness.client.state.kind).toBe(kind);
    expect(harness.respond("lease-keep-alive", renewed).client.state.kind).toBe("held");
  });

  test("loses the lock if its lease could not be renewed in time, even if a late response says otherwise", () => {
    const harness = new Harness().acquire();
    expect(harness.step(899).client).toMatchObject({ state: { kind: "held" }, wakeAt: 900 });
    expect(harness.step(900).client.state).toMatchObject(ended("lost"));
    expect(harness.respond("lease-keep-alive", renewed).client.state.kind).toBe("ended");
  });

  test("keeps its queue position through an outage while the cluster knows its lease", () => {
    const harness = new Harness().enqueue().list(3, 7);
    harness.step(1900).respond("lease-keep-alive", rejected);
    expect(harness.step(2000).respond("lease-keep-alive", renewed).client.state.kind).toBe(
      "waiting",
    );
    harness.step(2400).respond("lease-keep-alive", expired);
    expect([harness.client.state, harness.watches.size]).toMatchObject([ended("lost"), 0]);
  });

  test("has lost its position if the queue does not contain it, also after a release", () => {
    expect(new Harness().enqueue().list(3).release().client.state).toMatchObject(ended("lost"));
  });

  test("that is abandoned sends nothing more, also if its enqueue request returns afterwards", () => {
    const [waiting, enqueuing] = [new Harness().enqueue().list(3, 7), new Harness().step()];
    for (const { client } of [waiting, enqueuing]) client.abandon();
    enqueuing.respond("put", written);
    for (const harness of [waiting, enqueuing])
      expect([harness.step(60_000).pending, harness.watches.size]).toEqual([[], 0]);
  });
});

describe("a lock client that is released", () => {
  test("before its first request ends at once", () => {
    expect(new Harness().release().client.state).toMatchObject(ended("released"));
  });

  test("before the enqueue request returns deletes its queue entry afterwards", () => {
    const harness = new Harness().step().release().enqueue();
    expect(harness.pendingKinds).toEqual(["lease-revoke"]);
  });

  test("repeats an enqueue request with an unknown result, and ends if that had no effect", () => {
    const harness = new Harness().step().respond("put", unknown).release();
    expect(harness.request("put").retryOf).toEqual(unknown.requestId);
    expect(harness.respond("put", rejected).client.state).toMatchObject(ended("released"));
  });

  test("while it lists the queue leaves it at once, and does not acquire the lock", () => {
    const harness = new Harness().enqueue().release().list(7);
    expect([harness.client.state.kind, harness.pendingKinds]).toEqual([
      "releasing",
      ["lease-revoke"],
    ]);
  });

  test("does not renew its lease any more", () => {
    expect(new Harness().acquire().release().step(800).pendingKinds).toEqual(["lease-revoke"]);
  });

  test("does not report a loss if a late renewal finds the lease revoked", () => {
    const harness = new Harness().acquire().step(500).release();
    harness.respond("lease-keep-alive", expired).respond("lease-revoke", expired);
    expect(harness.client.state).toMatchObject(ended("released"));
  });

  test.each([unknown, rejected])("repeats a failed request after a pause", (failure) => {
    const harness = new Harness().acquire().release().respond("lease-revoke", failure);
    expect(harness.release().step(299).pending).toEqual([]);
    expect(harness.step(300).pendingKinds).toEqual(["lease-revoke"]);
  });
});

describe("a holder", () => {
  const { entryWatchMs, entryReadMs } = lockTiming;
  const watching = () => new Harness().acquire().step(100 + entryWatchMs);

  test("watches its entry from the revision of the queue on, until it releases the lock", () => {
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
  ])("reads its entry if the watch ends, and is then %s", (kind, items) => {
    const harness = watching();
    for (const { onEnded } of harness.watches) onEnded();
    harness.step(100 + entryWatchMs + entryReadMs).respond("lease-keep-alive", renewed);
    harness.respond("list", rejected).step(100 + entryWatchMs + 2 * entryReadMs);
    expect<string>(harness.respond("list", listed(items, 20)).client.state.kind).toBe(kind);
    expect([...harness.watches].map(({ from }) => +from)).toEqual(kind === "held" ? [21] : []);
  });

  test("does not take its own earlier revocation for a loss", () => {
    const released = () => new Harness().acquire().release();
    expect(released().respond("lease-revoke", expired).client.wasGone).toBe(true);
    const repeated = released().respond("lease-revoke", unknown).step(300);
    expect(repeated.respond("lease-revoke", expired).client.wasGone).toBe(false);
    expect(released().at(900).respond("lease-revoke", expired).client.wasGone).toBe(false);
  });
});
