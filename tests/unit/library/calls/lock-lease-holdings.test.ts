/** Locks and leases with a played holder and played replies: their errors, their time limits, and what they leave behind. */
import { afterEach, describe, expect, mock, test } from "bun:test";
import * as holders from "../../../../src/client/locks/lock-holder.ts";
import * as runners from "../../../../src/connection/lock-runner.ts";
import { Holdings } from "../../../../src/library/holdings.ts";
import { restoreStubs, settle, stub, track } from "../../../harness/stubs.ts";
import { requestsOf } from "../recipe-support.ts";
import { address, formatError, listenerCount, ManualClock, refusalOf } from "./support.ts";

afterEach(restoreStubs);

const closedText = "BoatError closed no: the client is closed";
const lostText = 'LockLostError lock-lost unknown: the lock "l" is lost';
const held = { key: "lock/l/1", token: 4 };

/** `replies`: the duration and the kind of each reply. */
function play({ replies = [], nodes = [], blockedMs = 0, timeoutMs = 5000 } = {}) {
  const clock = new ManualClock();
  const [closing, aborting] = [new AbortController(), new AbortController()];
  const [locks, sent, renewers] = [[], [], new Map()];
  stub(holders, "LockHolder", (options, listener) => {
    const log = [];
    locks.push({ ...listener, options, log });
    return {
      wakeAt: () => Infinity,
      step: () => log.push("step"),
      release: () => log.push("release"),
      stop: () => log.push("stop"),
    };
  });
  stub(runners, "lockServicesOf", () => ({
    access: { clock },
    leases: { add: (one, wake) => renewers.set(one, wake), remove: (one) => renewers.delete(one) },
  }));
  const calls = {
    timeoutMs,
    hint: " (hint)",
    closed: closing.signal,
    startTimeoutMs: () => 9,
    checkCall: mock(),
    machine: { wait: (promise) => promise, random() {}, holder: "me" },
    client: {
      clock,
      get now() {
        return clock.time;
      },
      report: () =>
        nodes.map((kind, at) => ({
          id: at + 1,
          address: address(1),
          reachability: { kind, role: { kind: "leads" } },
        })),
      blockedMsSince: (start) => (start === 1000 ? blockedMs : 0),
    },
    async send(operation, options, how) {
      sent.push({ ...operation, ...options, ...how });
      const [ms, kind] = replies.shift() ?? [0, "lease-granted"];
      clock.time += ms;
      return { reply: { kind, lease: 7 } };
    },
  };
  const listeners = () => listenerCount(closing.signal, aborting.signal);
  return {
    holdings: new Holdings(calls),
    calls,
    clock,
    closing,
    aborting,
    signal: aborting.signal,
    locks,
    sent,
    renewers,
    listeners,
  };
}

describe("a lock", () => {
  const late = "TimeoutError not-acquired no:";
  const unanswered = { kind: "unanswered", result: null };

  test.each([
    ["lock", { kind: "busy" }, {}, `${late} another client holds the lock "l"`],
    ["semaphore", { kind: "busy" }, {}, `${late} other clients hold the semaphore "l"`],
    [
      "lock",
      { result: { kind: "committed", reply: { kind: "lease-limit" } } },
      {},
      "BoatError lease-limit no",
    ],
    [
      "lock",
      { result: { kind: "rejected", reason: { kind: "level-too-low" } } },
      {},
      "BoatError level-too-low no",
    ],
    ["lock", unanswered, { blockedMs: 1 }, `${late} the time ran out while the event loop`],
    [
      "lock",
      unanswered,
      { nodes: ["refused"] },
      /^TimeoutError unreachable no: no node answered: .* \(hint\)$/,
    ],
    [
      "lock",
      unanswered,
      { nodes: ["refused", "answered"] },
      `${late} no response to the request for the lock "l": 1 of 2`,
    ],
  ])("explains why it was not acquired: %s, %j, %j", async (kind, outcome, state, text) => {
    const { holdings, locks, signal, listeners } = play(state);
    const lock =
      kind === "lock" ? holdings.lock("l", [{ signal }]) : holdings.semaphore("l", 2, []);
    locks[0].onEnd(outcome);
    expect(await refusalOf(lock)).toMatch(text);
    locks[0].onInput();
    await holdings.releaseAll();
    expect([listeners(), locks[0].log]).toEqual([0, ["step"]]);
  });

  test("has defaults, and rounds its times", () => {
    const { holdings, locks, calls } = play();
    void holdings.lock("l", [undefined]);
    void holdings.elect("l", undefined, [{ ttlMs: 100.5, waitMs: -1 }]);
    expect(locks.map(({ options }) => options)).toMatchObject([
      { ttlMs: 10_000, waitMs: Infinity, requestTimeoutMs: 5000, firstTimeoutMs: 9 },
      { ttlMs: 101, waitMs: 0, value: new Uint8Array() },
    ]);
    expect(calls.checkCall).toHaveBeenCalledTimes(2);
  });

  test("leaves the queue if its wait is aborted", async () => {
    const { holdings, locks, signal, aborting } = play();
    const lock = holdings.lock("l", [{ signal }]);
    aborting.abort("why");
    expect(await refusalOf(lock)).toBe(
      'AbortError aborted no: waiting for the lock "l" was aborted',
    );
    await expect(lock).rejects.toMatchObject({ cause: "why" });
    expect(locks[0].log).toEqual(["step", "release", "step"]);
  });

  test("stops if the client is closed during its wait", async () => {
    const { holdings, locks, signal, closing } = play();
    const lock = holdings.lock("l", [{ signal }]);
    closing.abort();
    locks[0].onInput();
    expect([await refusalOf(lock), locks[0].log, listenerCount(signal)]).toEqual([
      closedText,
      ["step", "stop"],
      0,
    ]);
  });

  async function hold(state = {}, work = undefined) {
    const played = play(state);
    const result = played.holdings.lock("l", [{ signal: played.signal }, work]);
    played.locks[0].onHeld(held);
    await settle();
    return { ...played, holder: played.locks[0], result };
  }

  test("that is held ignores its signal, and is released once", async () => {
    const { holdings, holder, result, aborting } = await hold();
    const lock = await result;
    aborting.abort();
    const released = track(lock[Symbol.asyncDispose]());
    void holdings.releaseAll();
    await settle();
    expect([holder.log, released.isSettled]).toEqual([["step", "release", "step"], false]);
    holder.onEnd({ kind: "released" });
    expect([await lock.end(), lock.signal.aborted]).toEqual([true, false]);
  });

  test.each([
    ["a loss", ({ holder }) => holder.onLost(), lostText],
    ["an end", ({ holder }) => holder.onEnd({ kind: "lost" }), lostText],
    ["a close", ({ closing }) => closing.abort(), lostText],
    [
      "a disposal",
      ({ holdings }) => holdings.releaseAll(),
      lostText.replace(/lost$/, "given up, because its client is disposed of"),
    ],
  ])("aborts its signal at %s", async (_, end, text) => {
    const played = await hold();
    const lock = await played.result;
    end(played);
    expect(formatError(lock.signal.reason)).toBe(text);
    played.closing.abort();
    expect(await lock.end()).toBe(false);
  });

  test.each([
    [5000, undefined, 10_000],
    [20_000, undefined, 20_000],
    [5000, { workMs: 7, releaseMs: 3 }, 7],
  ])(
    "with a timeout of %d ms and the limits %j, gives its work %d ms at a disposal",
    async (timeoutMs, limits, ms) => {
      const { holdings, clock, holder } = await hold({ timeoutMs }, () => new Promise(() => {}));
      const disposed = track(holdings.releaseAll(limits));
      expect(clock.delays).toEqual([ms]);
      await clock.advance(ms);
      expect([disposed.isSettled, holder.log]).toEqual([true, ["step"]]);
    },
  );

  test("is refused during a disposal, which waits a limited time for the release", async () => {
    const { holdings, locks, clock, sent } = play();
    const granted = holdings.lock("l", []);
    locks[0].onHeld(held);
    void holdings.releaseAll({ workMs: 7, releaseMs: 3 });
    expect(clock.delays).toEqual([3]);
    const calls = [granted, holdings.lock("l", []), holdings.lease({ ttlMs: 1000 })];
    expect(await Promise.all(calls.map(refusalOf))).toEqual(Array(3).fill(closedText));
    expect([locks.length, sent]).toEqual([1, []]);
  });
});

describe("a lease", () => {
  const grant = (ms) => [ms, "lease-granted"];
  const renewal = (ms) => [ms, "lease-renewed"];
  const slow = (ms) =>
    `BoatError lease-lost no: lease: the cluster needed ${ms} ms to answer, too long for a lease of 1000 ms`;

  test.each([
    [[grant(500)], {}, [], "no error"],
    [[grant(501), renewal(600), renewal(1)], {}, [4499, 3899], "no error"],
    [[grant(600), renewal(700)], { timeoutMs: 1300 }, [700], slow(700)],
    [[grant(600), [1, "lease-unknown"]], {}, [4400], slow(600)],
    [[[0, "lease-limit"]], {}, [], "BoatError lease-limit no"],
  ])(
    "with the replies %j and %j is renewed with the timeouts %j",
    async (replies, options, timeouts, text) => {
      const { holdings, sent } = play({ replies });
      expect(await refusalOf(holdings.lease({ ttlMs: 1000, ...options }))).toStartWith(text);
      expect(sent.slice(1)).toEqual(
        timeouts.map((timeoutMs) => ({ kind: "lease-keep-alive", lease: 7, timeoutMs, pin: {} })),
      );
    },
  );

  const ended = "BoatError lease-lost unknown: lease 7 may have ended";
  test.each([
    ["its revocation", ({ lease }) => lease[Symbol.asyncDispose](), undefined, 1],
    ["a disposal", ({ holdings }) => holdings.releaseAll(), ended, 1],
    [
      "a disposal during its revocation",
      ({ holdings, lease }) => Promise.all([lease.revoke(), holdings.releaseAll()]),
      undefined,
      2,
    ],
    ["the close", ({ closing }) => closing.abort(), ended, 0],
    ["its TTL", ({ clock }) => clock.advance(clock.delays[0]), ended, 0],
    [
      "a refused renewal",
      ({ renewers: [[renewer, wake]] }) =>
        wake(Object.defineProperty(renewer, "isLost", { value: true })),
      ended,
      0,
    ],
    [
      "its revocation in another store",
      ({ lease, sent }) => {
        sent[0].pin.store = { isReplaced: true };
        return lease.revoke();
      },
      undefined,
      0,
    ],
  ])("leaves nothing after %s", async (_, end, text, revocations) => {
    const played = play();
    const { holdings, clock, renewers, listeners, sent } = played;
    const lease = await holdings.lease({ ttlMs: 1000 });
    await end({ ...played, lease });
    expect([clock.delays, renewers.size, listeners()]).toEqual([[], 0, 0]);
    expect(lease.signal.reason && formatError(lease.signal.reason)).toBe(text);
    await holdings.releaseAll();
    expect(sent.slice(1)).toEqual(Array(revocations).fill({ kind: "lease-revoke", lease: 7 }));
  });
});

test("the wait for a lock is traced", async () => {
  const { holdings } = play();
  expect(await requestsOf(async () => void holdings.semaphore("l", 2, []))).toEqual(["semaphore"]);
});
