/**
 * Tests the permits that authorize etcd watches, when the leader does not respond or a permission
 * is revoked.
 */
import { afterEach, expect, test } from "bun:test";
import * as requests from "../../../src/gateway/etcd/auth/user-requests.ts";
import { permitTiming, WatchGuard } from "../../../src/gateway/etcd/watches/watch-guard.ts";
import { restoreStubs, settle, stub, track } from "../../support/harness/stubs.ts";
import { ManualClock } from "../library/calls/support.ts";

afterEach(restoreStubs);

/**
 * Creates a `WatchGuard` with a fake leader that responds with `status`. The test can change
 * `status`.
 */
function startGuard(fields = {}) {
  const clock = new ManualClock();
  const status = { isEnabled: true, revision: 1, mayRead: [true], hasLeader: true, ...fields };
  stub(requests, "readStatus", async () => {
    if (!status.hasLeader) throw new Error("no leader");
    return status;
  });
  const store = {
    nodes: {
      clock,
      get now() {
        return clock.time;
      },
    },
  };
  const guard = new WatchGuard(store);
  return {
    guard,
    clock,
    status,
    admit: (isResumed = false) => guard.admit(store, { from: "a", to: "b" }, isResumed),
    async check(count: number) {
      for (let at = 0; at < count; at++) await clock.advance(permitTiming.checkMs);
    },
  };
}

test("an outdated permit stays unconfirmed while its checks fail, and is confirmed once the leader is back", async () => {
  const { status, admit, check } = startGuard();
  const permit = await admit();
  using _ = permit.hold(() => {});
  status.hasLeader = false;
  await check(4);
  const confirmed = track(permit.confirm(() => true));
  await check(3);
  expect([permit.isCurrent, confirmed.isSettled]).toEqual([false, false]);
  status.hasLeader = true;
  await check(1);
  expect([permit.isCurrent, confirmed.isSettled]).toEqual([true, true]);
});

test("every resumed watch is confirmed immediately, not just the first", async () => {
  const { admit } = startGuard({ isEnabled: false });
  await admit();
  for (const _ of ["first watch", "second watch"]) {
    const permit = await admit(true);
    using _held = permit.hold(() => {});
    let attempts = 0;
    await permit.confirm(() => ++attempts < 5);
    expect(permit.isCurrent).toBe(true);
  }
});

test("a revoked permission is reported once, and then the checks stop", async () => {
  const { clock, status, admit, check } = startGuard();
  const denials = [];
  (await admit()).hold((error) => denials.push(error));
  Object.assign(status, { revision: 2, mayRead: [false] });
  await check(3);
  expect([denials.length, clock.delays]).toEqual([1, []]);
});

test("closing the guard cancels its timer", async () => {
  const { guard, clock, admit, check } = startGuard();
  (await admit()).hold(() => {});
  guard.close();
  await check(1);
  await settle();
  expect(clock.delays).toEqual([]);
});
