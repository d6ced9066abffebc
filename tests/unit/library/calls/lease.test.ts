/** Tests lease errors, timeouts and cleanup with scripted replies. */
import { afterEach, describe, expect, test } from "bun:test";
import { restoreStubs } from "../../../support/harness/stubs.ts";
import { play } from "./scripted-holdings.ts";
import { formatError, refusalOf } from "./support.ts";

afterEach(restoreStubs);

describe("a lease", () => {
  const grant = (ms) => [ms, "lease-granted"];
  const renewal = (ms) => [ms, "lease-renewed"];
  const slow = (ms) =>
    `BoatError lease-lost no: lease: the cluster took ${ms} ms to answer, which is too long for a lease of 1000 ms`;

  test.each([
    [[grant(500)], {}, [], "no error"],
    [[grant(501), renewal(600), renewal(1)], {}, [4499, 3899], "no error"],
    [[grant(600), renewal(700)], { timeoutMs: 1300 }, [700], slow(700)],
    [[grant(600), [1, "lease-unknown"]], {}, [4400], slow(600)],
    [[[0, "lease-limit"]], {}, [], "BoatError lease-limit no"],
  ])(
    "with replies %j and options %j is renewed with timeouts %j",
    async (replies, options, timeouts, text) => {
      const { holdings, sent, withdrawn } = play({ replies });
      expect(await refusalOf(holdings.lease({ ttlMs: 1000, ...options }))).toStartWith(text);
      expect(sent.slice(1).map(({ timeoutMs }) => timeoutMs)).toEqual(timeouts);
      expect(withdrawn).toEqual(
        text.includes("lease-lost") ? [{ kind: "lease-revoke", lease: 7 }] : [],
      );
      // Renewals are pinned to the original store, so they cannot renew a lease with the same ID in
      // another store.
      for (const { lease, pin } of sent.slice(1))
        expect([lease, pin === sent[0].pin]).toEqual([7, true]);
    },
  );

  const ended = "BoatError lease-lost unknown: lease 7 may have expired";
  test.each([
    ["it is revoked", ({ lease }) => lease[Symbol.asyncDispose](), undefined, 1],
    ["the client is disposed of", ({ holdings }) => holdings.releaseAll(), ended, 1],
    [
      "the client is disposed of during its revocation",
      ({ holdings, lease }) => Promise.all([lease.revoke(), holdings.releaseAll()]),
      undefined,
      2,
    ],
    ["the client is closed", ({ closing }) => closing.abort(), ended, 0],
    ["its TTL expires", ({ clock }) => clock.advance(clock.delays[0]), ended, 0],
    [
      "a renewal is rejected",
      ({ renewers: [[renewer, wake]] }) =>
        wake(Object.defineProperty(renewer, "isLost", { value: true })),
      ended,
      0,
    ],
    [
      "it is revoked after the store was replaced",
      ({ lease, sent }) => {
        sent[0].pin.store = { isReplaced: true };
        return lease.revoke();
      },
      undefined,
      0,
    ],
  ])("leaves no timers or listeners behind after %s", async (_, end, text, revocations) => {
    const played = play();
    const { holdings, clock, renewers, listeners, sent } = played;
    const lease = await holdings.lease({ ttlMs: 1000 });
    await end({ ...played, lease });
    expect([clock.delays, renewers.size, listeners()]).toEqual([[], 0, 0]);
    expect(lease.signal.reason && formatError(lease.signal.reason)).toBe(text);
    await holdings.releaseAll();
    expect(sent.slice(1)).toMatchObject(
      Array(revocations).fill({ kind: "lease-revoke", lease: 7 }),
    );
  });
});
