/** Tests lock errors, timeouts and cleanup with a scripted `LockHolder`. */
import { afterEach, describe, expect, test } from "bun:test";
import { restoreStubs, settle, stub, track } from "../../../support/harness/stubs.ts";
import { requestsOf } from "../recipe-support.ts";
import { closedText, play } from "./scripted-holdings.ts";
import { formatError, listenerCount, refusalOf } from "./support.ts";

afterEach(restoreStubs);
const lostText = 'LockLostError lock-lost unknown: the lock "l" was lost';
const held = { key: "lock/l/1", token: 4 };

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
    [
      "lock",
      unanswered,
      { blockedMs: 1 },
      "TimeoutError no-answer no: the request timed out while this process's event loop",
    ],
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
      `TimeoutError no-leader no: no response to the request for the lock "l": too few nodes answered: 1 of 2`,
    ],
  ])("explains why it was not acquired: %s, %j, %j", async (kind, outcome, state, text) => {
    const { holdings, locks, signal, listeners } = play(state);
    const lock =
      kind === "lock" ? holdings.lock("l", [{ signal }]) : holdings.semaphore("l", 2, []);
    locks[0].onEnd(outcome);
    expect(await refusalOf(lock)).toMatch(text);
    locks[0].onInput();
    await holdings.releaseAll();
    expect([listeners(), locks[0].state]).toEqual([0, "ended"]);
  });

  test("applies default options, rounds ttlMs and clamps a negative waitMs", () => {
    const { holdings, locks, calls } = play();
    void holdings.lock("l", [undefined]);
    void holdings.elect("l", "", [{ ttlMs: 100.5, waitMs: -1 }]);
    expect(locks.map(({ options }) => options)).toMatchObject([
      { ttlMs: 10_000, waitMs: Infinity, requestTimeoutMs: 5000, firstTimeoutMs: 9 },
      { ttlMs: 101, waitMs: 0, value: new Uint8Array() },
    ]);
    expect(calls.checkCall).toHaveBeenCalledTimes(2);
  });

  test("request leaves the queue if it is aborted while waiting", async () => {
    const { holdings, locks, signal, aborting } = play();
    const lock = holdings.lock("l", [{ signal }]);
    aborting.abort("why");
    expect(await refusalOf(lock)).toBe(
      'AbortError aborted no: waiting for the lock "l" was aborted',
    );
    await expect(lock).rejects.toMatchObject({ cause: "why" });
    expect(locks[0].state).toBe("released");
  });

  test("request stops if the client is closed while it waits", async () => {
    const { holdings, locks, signal, closing } = play();
    const lock = holdings.lock("l", [{ signal }]);
    closing.abort();
    locks[0].onInput();
    expect([await refusalOf(lock), locks[0].state, listenerCount(signal)]).toEqual([
      closedText,
      "stopped",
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

  test("ignores the caller's signal once it is held, and is released only once", async () => {
    const { holdings, holder, result, aborting } = await hold();
    const lock = await result;
    aborting.abort();
    const released = track(lock[Symbol.asyncDispose]());
    void holdings.releaseAll();
    await settle();
    expect([holder.state, holder.releases, released.isSettled]).toEqual(["released", 1, false]);
    holder.onEnd({ kind: "released" });
    expect([await lock.end(), lock.signal.aborted]).toEqual([true, false]);
  });

  test.each([
    ["the lock is reported as lost", ({ holder }) => holder.onLost(), lostText],
    [
      "the holder ends because the lock was lost",
      ({ holder }) => holder.onEnd({ kind: "lost" }),
      lostText,
    ],
    ["the client is closed", ({ closing }) => closing.abort(), lostText],
    [
      "the client is disposed of",
      ({ holdings }) => holdings.releaseAll(),
      lostText.replace(/lost$/, "released because its client was disposed of"),
    ],
  ])("aborts its signal after %s", async (_, end, text) => {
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
    "with a %d ms timeout and disposal limits %j gives its callback %d ms to finish",
    async (timeoutMs, limits, ms) => {
      const { holdings, clock, holder } = await hold({ timeoutMs }, () => new Promise(() => {}));
      const warnings = stub(process, "emitWarning", () => {});
      const disposed = track(holdings.releaseAll(limits));
      expect(clock.delays).toEqual([ms]);
      await clock.advance(ms);
      expect(warnings.mock.calls).toMatchObject([[expect.stringContaining('lock "l"'), {}]]);
      await clock.advance(0);
      expect([disposed.isSettled, holder.state]).toEqual([true, "requested"]);
    },
  );

  test("request is rejected during disposal, which waits only a limited time for the release", async () => {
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

test("waiting for a lock is traced", async () => {
  const { holdings } = play();
  expect(await requestsOf(async () => void holdings.semaphore("l", 2, []))).toEqual(["semaphore"]);
});
