/**
 * Tests client sessions, which ensure that a write that is sent twice is applied only once
 * (dissertation 6.3).
 */
import { expect, test } from "bun:test";
import type { RequestHandle } from "../../../src/client/request.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, outcome, put, summary } from "./support.ts";

const tightWindow = {
  ...storeLimits,
  sessionsMax: 10,
  sessionWindow: 8,
  sessionIdleMs: 86_400_000,
};

test("many concurrent writes register only one session and are all committed [slow]", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(2);
  const handles = Array.from({ length: 1_000 }, (_, at) =>
    cluster.submit({ operation: put(`${at}`) }),
  );
  cluster.advance(100);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
  expect(cluster.registrations).toBe(1);
  expect(cluster.applyCounts.size).toBe(1_000);
});

test("an unanswered write has an unknown outcome, and is applied once if another process retries it with the same ID", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new FakeCluster({ size: 3, seed });
    cluster.elect(2);
    cluster.submit({ operation: put("first") });
    cluster.advance(100);
    const handle = cluster.submit({ operation: put("second") }, 500);
    // The leader receives the write and crashes. The seed decides whether the write is committed.
    cluster.advance(2);
    cluster.node(2).behavior = { kind: "down", port: "silent" };
    cluster.elect(null);
    cluster.advance(600);
    const result = cluster.results.get(handle);
    expect(summary(result)).toBe("unknown deadline");
    const retryOf = result?.kind === "unknown" ? result.requestId : null;
    expect(retryOf).not.toBeNull();
    cluster.elect(1);
    cluster.newClient();
    cluster.results.clear();
    const retried = cluster.submit({ operation: put("second"), retryOf });
    cluster.advance(1_000);
    expect(outcome(cluster, retried)).toBe("committed written");
    expect(cluster.applyCounts.get("second")).toBe(1);
  }
});

test("a write with an unknown outcome is never acknowledged, so its retry is applied once even after many other writes", () => {
  const cluster = new FakeCluster({ size: 1, sessions: tightWindow });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(100);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const lost = cluster.submit({ operation: put("lost") }, 300);
  cluster.advance(2_000);
  cluster.node(1).behavior = { kind: "normal" };
  const result = cluster.results.get(lost);
  const retryOf = result?.kind === "unknown" ? result.requestId : null;
  const others: RequestHandle[] = [];
  for (let at = 0; at < 40; at++) others.push(cluster.submit({ operation: put(`other${at}`) }));
  cluster.advance(5_000);
  for (const handle of others) expect(outcome(cluster, handle)).toBe("committed written");
  // The write with the unknown outcome blocked the window, so the client registered a second
  // session.
  expect(cluster.registrations).toBe(2);
  const retried = cluster.submit({ operation: put("lost"), retryOf });
  cluster.advance(1_000);
  expect(outcome(cluster, retried)).toBe("committed written");
  expect(cluster.applyCounts.get("lost")).toBe(1);
});

test("a write with an unknown outcome stops blocking the window once it is retried successfully", () => {
  const cluster = new FakeCluster({ size: 1, sessions: tightWindow });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(100);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const lost = cluster.submit({ operation: put("lost") }, 300);
  cluster.advance(1_000);
  cluster.node(1).behavior = { kind: "normal" };
  const result = cluster.results.get(lost);
  const retryOf = result?.kind === "unknown" ? result.requestId : null;
  const retried = cluster.submit({ operation: put("lost"), retryOf });
  cluster.advance(1_000);
  expect(outcome(cluster, retried)).toBe("committed written");
  for (let at = 0; at < 40; at++) cluster.submit({ operation: put(`other${at}`) });
  cluster.advance(1_000);
  expect(cluster.applyCounts.size).toBe(42);
  expect(cluster.registrations).toBe(1);
});

test("the outcome of a retried request remains unknown if no node can be reached", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const retryOf = { session: 5, sequence: 7 };
  const handle = cluster.submit({ operation: put("v"), retryOf }, 300);
  cluster.advance(400);
  const result = cluster.results.get(handle);
  expect(summary(result)).toBe("unknown deadline");
  expect(result?.kind === "unknown" && result.requestId).toEqual(retryOf);
});

test("rejected writes do not block the session window", () => {
  const cluster = new FakeCluster({ size: 1, sessions: tightWindow });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(100);
  for (let round = 0; round < 20; round++) {
    cluster.elect(null);
    const handle = cluster.submit({ operation: put(`rejected${round}`) }, 200);
    cluster.advance(300);
    expect(outcome(cluster, handle)).toBe("rejected no-leader");
    cluster.elect(1);
    cluster.submit({ operation: put(`written${round}`) });
    cluster.advance(300);
  }
  expect(cluster.applyCounts.size).toBe(21);
  expect(cluster.registrations).toBe(1);
});

test("writes that do not fit in the session window wait for a free slot", () => {
  const cluster = new FakeCluster({ size: 3, sessions: tightWindow });
  cluster.elect(1);
  const handles = Array.from({ length: 100 }, (_, at) =>
    cluster.submit({ operation: put(`${at}`) }),
  );
  cluster.advance(1_000);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
  expect(cluster.registrations).toBe(1);
});

test("if the session expires, a pending write has an unknown outcome and the next write registers a new session", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.store.sessions.byId.clear();
  const sent = cluster.submit({ operation: put("v") });
  const logged = cluster.submit({ operation: get, consistency: "logged" });
  cluster.advance(50);
  const next = cluster.submit({ operation: put("w") });
  cluster.advance(50);
  expect(outcome(cluster, sent)).toBe("unknown session-expired");
  expect(outcome(cluster, logged)).toBe("committed found");
  expect(outcome(cluster, next)).toBe("committed written");
});

test("late responses for an old session do not affect the new session", () => {
  // Only a few seeds deliver such a response at the critical time. In this range, they are 119,
  // 120, 136 and 137.
  for (let seed = 118; seed <= 137; seed++) {
    const network = { lost: 0, delayMsMax: 400 };
    const cluster = new FakeCluster({ size: 1, seed, network, sessions: tightWindow });
    cluster.elect(1);
    cluster.submit({ operation: put("first") }, 20_000);
    cluster.advance(5_000);
    cluster.store.sessions.byId.clear();
    const logged = { operation: get, consistency: "logged" } as const;
    for (let at = 0; at < 6; at++) cluster.submit(logged, 20_000);
    cluster.advance(5_000);
    const handles = Array.from({ length: 12 }, (_, at) =>
      cluster.submit({ operation: put(`${at}`) }, 20_000),
    );
    cluster.advance(20_000);
    for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
  }
});

test("a session that has been idle for half of its lifetime is replaced with a new one", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(13 * 60 * 60 * 1_000);
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(50);
  expect(outcome(cluster, handle)).toBe("committed written");
  expect(cluster.registrations).toBe(2);
});

test("if the cluster has deleted the cached reply, a write has an unknown outcome and a read is sent again", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  for (const session of cluster.store.sessions.byId.values()) session.acknowledged = 4;
  const sent = cluster.submit({ operation: put("v") });
  const logged = cluster.submit({ operation: get, consistency: "logged" });
  cluster.advance(50);
  const next = cluster.submit({ operation: put("w") });
  cluster.advance(50);
  expect(outcome(cluster, sent)).toBe("unknown reply-deleted");
  expect(outcome(cluster, logged)).toBe("committed found");
  expect(outcome(cluster, next)).toBe("committed written");
  expect(cluster.registrations).toBe(1);
});

test("a read that was resent with a new ID is not completed by the reply to its old ID", () => {
  for (let seed = 1; seed <= 30; seed++) {
    const network = { lost: 0, delayMsMax: 400 };
    const cluster = new FakeCluster({ size: 1, seed, network });
    cluster.elect(1);
    cluster.submit({ operation: put("first") }, 20_000);
    cluster.advance(5_000);
    const logged = { operation: get, consistency: "logged" } as const;
    const handles = Array.from({ length: 8 }, () => cluster.submit(logged, 20_000));
    cluster.at(300, () => {
      for (const session of cluster.store.sessions.byId.values()) session.acknowledged = 10;
    });
    cluster.advance(20_000);
    for (const handle of handles) {
      const result = cluster.results.get(handle);
      if (result?.kind !== "committed") throw new Error("the read has no reply");
      expect(result.requestId).toEqual(cluster.requestIds.get(result.index)!);
    }
  }
});
