/**
 * Tests when leases are renewed, which renewals share a request, and how long a holder may rely on
 * its lease.
 */
import { describe, expect, test } from "bun:test";
import { LeaseRenewer } from "../../../src/client/locks/lease-renewer.ts";
import {
  committed,
  PlayedCluster,
  rejected,
  unknown,
} from "../../support/harness/played-cluster.ts";

const renewed = committed({ kind: "lease-renewed", lease: 7, ttlMs: 1200 });
const allRenewed = (...lost: number[]) =>
  committed({ kind: "leases-renewed", unknown: lost, ttlsMs: Array(5).fill(1200) });

class Harness extends PlayedCluster {
  add(lease: number, ttlMs = 1200): LeaseRenewer {
    const renewer = new LeaseRenewer({ lease, ttlMs, requestedAt: this.clock.now() });
    this.services.leases.add(renewer, () => undefined);
    return renewer;
  }

  get operations(): readonly unknown[] {
    return this.pending.map(({ operation }) => operation);
  }
}

describe("a lease with a TTL of 1200 ms that was requested at time 100", () => {
  const start = () => {
    const harness = new Harness().at(100);
    return { harness, renewer: harness.add(7) };
  };

  test("is renewed after one third of its TTL, is valid for two thirds, and must not be used after five sixths", () => {
    const { harness, renewer } = start();
    expect(harness.at(499).pending).toEqual([]);
    expect(harness.at(5000).pending).toMatchObject([
      { operation: { kind: "lease-keep-alive", lease: 7 }, deadline: 900 },
    ]);
    expect([Number(renewer.validUntil), Number(renewer.stopBy)]).toEqual([900, 1100]);
  });

  test("is extended from the time the renewal was sent, not from the time the response arrived", () => {
    const { harness, renewer } = start();
    harness.at(880).respond("lease-keep-alive", renewed);
    expect(Number(renewer.validUntil)).toBe(1300);
  });

  test.each([unknown, rejected])(
    "is not extended by a failed renewal, which is retried after a short delay",
    (result) => {
      const { harness, renewer } = start();
      harness.at(880).respond("lease-keep-alive", result);
      expect([Number(renewer.validUntil), renewer.lastFailure]).toEqual([900, result]);
      expect(harness.at(929).pending).toEqual([]);
      expect(harness.at(930).pending).toMatchObject([{ deadline: 1330 }]);
    },
  );

  test("is lost as soon as the cluster reports it as unknown", () => {
    const { harness, renewer } = start();
    harness.at(500).respond("lease-keep-alive", committed({ kind: "lease-unknown", lease: 7 }));
    expect([renewer.isLost, harness.at(5000).pending]).toEqual([true, []]);
  });

  test("is not renewed after it has been removed from the scheduler", () => {
    const { harness, renewer } = start();
    harness.services.leases.remove(renewer);
    expect(harness.at(5000).pending).toEqual([]);
  });
});

describe("a client's leases", () => {
  test("converge on a shared renewal request even if they were created at different times", () => {
    const harness = new Harness();
    const leases = [0, 100, 200, 300, 399];
    for (const at of leases) harness.at(at).add(at);
    expect(harness.at(400).operations).toEqual([
      { kind: "leases-keep-alive", leases: [0, 100, 200] },
    ]);
    harness.respond("leases-keep-alive", allRenewed());
    expect(harness.at(700).operations).toEqual([{ kind: "leases-keep-alive", leases }]);
  });

  test("are renewed in batches of 1,000, and a long lease is not renewed every time the short ones are", () => {
    const harness = new Harness();
    const long = harness.add(5000, 60_000);
    for (let lease = 1; lease <= 2500; lease++) harness.add(lease);
    const sizes = harness
      .at(400)
      .pending.map(({ operation }) => ("leases" in operation ? operation.leases.length : 1));
    expect([sizes, Number(long.renewAt)]).toEqual([[1000, 1000, 500], 20_000]);
  });

  test("can be lost individually even if they share a renewal request", () => {
    const harness = new Harness();
    const renewers = [harness.add(1), harness.add(2)];
    harness.at(400).respond("leases-keep-alive", allRenewed(1));
    expect(renewers).toMatchObject([{ isLost: true }, { isLost: false, validUntil: 1200 }]);
  });

  test("use the longest lease's deadline for a shared renewal request", () => {
    const harness = new Harness();
    harness.add(1);
    harness.add(2, 2400);
    expect(harness.at(400).pending).toMatchObject([{ deadline: 1200 }]);
  });
});

test("a lease that the client's key may not renew does not fail the other leases in the same request", () => {
  const harness = new Harness().at(100);
  const [denied, other] = [harness.add(7), harness.add(8)];
  const denial = { kind: "lease", name: "billing", lease: 7 };
  harness.at(500).respond("leases-keep-alive", { ...rejected, reason: { kind: "denied", denial } });
  expect(harness.operations).toMatchObject([{ lease: 7 }, { lease: 8 }]);
  harness.respond("lease-keep-alive", { ...rejected, reason: { kind: "denied", denial } });
  harness.respond("lease-keep-alive", renewed);
  expect([denied.lastFailure === null, other.lastFailure === null]).toEqual([false, true]);
});
