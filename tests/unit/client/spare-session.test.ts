/**
 * Tests that a client recovers from the loss of either of its two sessions. During a burst of
 * writes, it renews leases in the spare one.
 */
import { describe, expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import { Sessions } from "../../../src/client/core/sessions.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { outcome, put } from "./support.ts";

const succeeded = { write: "committed written", renewal: "committed lease-renewed" } as const;

/** Returns a client that has used both of its sessions. */
function busyClient() {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  const grant = cluster.submit({ operation: { kind: "lease-grant", ttlMs: 1e9, lease: 0 } });
  cluster.advance(100);
  const { lease } = cluster.results.get(grant).reply;
  const renewInBurst = () => {
    const writes = Array.from({ length: 20 }, () => cluster.submit({ operation: put("v") }));
    const renewal = cluster.submit({ operation: { kind: "lease-keep-alive", lease } });
    cluster.advance(100);
    return { write: outcome(cluster, writes[0]!), renewal: outcome(cluster, renewal) };
  };
  expect(renewInBurst()).toEqual(succeeded);
  const [main, spare] = [...cluster.store.sessions.byId.keys()].sort((a, b) => a - b);
  expect(cluster.registrations).toBe(2);
  return { cluster, renewInBurst, ids: { main, spare } };
}

test.each([
  { lost: ["main"], unaffected: { renewal: succeeded.renewal } },
  { lost: ["spare"], unaffected: { write: succeeded.write } },
  { lost: ["main", "spare"], unaffected: {} },
])("if the store evicts the sessions $lost, only those are replaced, and only once", (loss) => {
  const { cluster, renewInBurst, ids } = busyClient();
  for (const name of loss.lost) cluster.store.sessions.byId.delete(ids[name]);
  expect(renewInBurst()).toMatchObject(loss.unaffected);
  for (let burst = 0; burst < 3; burst++) expect(renewInBurst()).toEqual(succeeded);
  expect(cluster.registrations).toBe(2 + loss.lost.length);
});

test("the spare session is replaced each time that the store evicts it", () => {
  const { cluster, renewInBurst, ids } = busyClient();
  const { byId } = cluster.store.sessions;
  for (let round = 0; round < 3; round++) {
    for (const id of [...byId.keys()]) if (id !== ids.main) byId.delete(id);
    renewInBurst();
    expect(renewInBurst()).toEqual(succeeded);
  }
});

test("no renewal fails after the spare session has expired while the main one stayed in use", () => {
  const { cluster, renewInBurst } = busyClient();
  for (let quarter = 0; quarter < 5; quarter++) {
    cluster.submit({ operation: put("v") });
    cluster.advance(storeLimits.sessionIdleMs / 4);
  }
  for (let burst = 0; burst < 2; burst++) expect(renewInBurst()).toEqual(succeeded);
  expect(cluster.registrations).toBe(3);
});

describe("a session that the client can no longer use", () => {
  const now = millis(0);
  const write = { spec: { kind: "command", operation: put("v") } };
  const renewal = { spec: { kind: "command", operation: { kind: "lease-keep-alive", lease: 1 } } };

  function inBurst() {
    const sessions = new Sessions({ window: 100, idleMsMax: 1000 }, { isBusy: () => false });
    for (const id of [1, 2]) sessions.add(id, now);
    for (let count = 0; count < 20; count++) sessions.sessionFor(write, now)!.nextSequence(now);
    const ids = () => [write, renewal].map((call) => sessions.sessionFor(call, now)?.id);
    expect(ids()).toEqual([1, 2]);
    return { sessions, ids };
  }

  test("is dropped if it belongs to another key, whichever session it is", () => {
    const { sessions, ids } = inBurst();
    sessions.remove(sessions.sessionFor(renewal, now));
    expect(ids()).toEqual([1, undefined]);
    sessions.remove(sessions.sessionFor(write, now));
    expect(ids()).toEqual([undefined, undefined]);
  });

  test("is dropped along with the other one if the store is replaced", () => {
    const { sessions, ids } = inBurst();
    sessions.clear();
    sessions.add(3, now);
    sessions.sessionFor(write, now)!.nextSequence(now);
    sessions.sessionFor(write, now)!.markLarge();
    expect(ids()).toEqual([3, undefined]);
  });

  test("is replaced before the next renewal needs it, if the client has a lease", () => {
    const { sessions } = inBurst();
    const later = millis(1000);
    expect(sessions.mayNeedSpare(later)).toBe(false);
    sessions.onReply({ kind: "lease-renewed", lease: 1, ttlMs: 1000 }, null);
    expect([now, later].map((at) => sessions.mayNeedSpare(at))).toEqual([false, true]);
  });

  test("does not take its replacement along when another reply for it arrives late", () => {
    const { sessions, ids } = inBurst();
    sessions.onReply({ kind: "session-unknown" }, { session: 2, sequence: 1 });
    sessions.add(3, now);
    sessions.onReply({ kind: "session-unknown" }, { session: 2, sequence: 2 });
    expect(ids()).toEqual([1, 3]);
  });
});
