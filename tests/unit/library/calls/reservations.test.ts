/**
 * Tests the parts of `transact` that order competing transactions and check that their reads are
 * still valid.
 */

import { describe, expect, test } from "bun:test";
import { BoatError } from "../../../../src/library/errors.ts";
import { Latches } from "../../../../src/library/host/latches.ts";
import { conditionsMax, ReadSet, rangeOfKey } from "../../../../src/library/recipes/read-set.ts";
import {
  reservablesOfReads,
  reservablesOfWrites,
  reserve,
} from "../../../../src/library/recipes/reservations.ts";
import { storeLimits } from "../../../../src/operations/command.ts";
import { createMemoryStore } from "../memory-store.ts";
import { times } from "../recipe-support.ts";

const mayWrite = (...prefixes) => ({ writablePrefixes: async () => prefixes });
const namesOf = async (reservables) => (await reservables).map(({ name }) => name);

describe("the set of reservations", () => {
  test("covers the folder and the key of each write that the client is permitted to make", async () => {
    expect(await reservablesOfWrites(mayWrite("x/", "a/"), ["a/b/1", "a/b/2", "c/1"])).toEqual([
      { key: "lock/a/b/:transacts/000000000000", name: "a/b/" },
      { key: "lock/a/b/1/:transact/000000000000", name: "a/b/1" },
      { key: "lock/a/b/2/:transact/000000000000", name: "a/b/2" },
    ]);
  });

  test("is limited to names of 300 characters and to 64 folders", async () => {
    const [fits, tooLong] = ["k".repeat(300), "k".repeat(301)];
    expect(await namesOf(reservablesOfWrites(mayWrite(""), [fits, tooLong]))).toEqual(["", fits]);
    const keys = times(65, (at) => `${at}/k`);
    expect(await namesOf(reservablesOfWrites(mayWrite(""), keys))).toEqual(
      times(64, (at) => `${at}/`),
    );
  });

  test("uses the folder instead of individual keys if more than 32 keys were read", async () => {
    const keys = times(33, (at) => `a/${at}`);
    const namesFor = (keys) => namesOf(reservablesOfReads(mayWrite(""), { keys, listed: ["l/1"] }));
    expect(await namesFor(keys.slice(1))).toEqual(["l/", ...keys.slice(1)]);
    expect(await namesFor(keys)).toEqual(["l/", "a/"]);
  });
});

describe("a reservation", () => {
  const reservables = [{ key: "r", name: "k" }];
  const patience = { options: () => ({ timeoutMs: 7 }), onWait() {} };

  function hostOf(...results) {
    const sent = [];
    async function txn(transaction, options) {
      sent.push({ ...transaction, options });
      const result = results.shift();
      if (result instanceof Error) throw result;
      return result;
    }
    return { sent, holder: "me", root: { within: () => ({ txn }), get: async () => null } };
  }

  test.each([
    [0.2, 1001],
    [2000, 5000],
    [59_999, 60_000],
  ])("for a run of %d ms lasts %d ms unless it is released", async (runMs, ttlMs) => {
    const store = createMemoryStore({ epoch: 2 ** 41 });
    const release = await reserve(
      { holder: "me", root: store.calls },
      { reservables, runMs },
      patience,
    );
    const reservation = await store.calls.get("r");
    expect([reservation.text(), reservation.expiresAt]).toEqual(["me", 2 ** 41 + ttlMs]);
    await release();
    expect(await store.names("")).toEqual([]);
  });

  test("never overwrites or releases another client's reservation", async () => {
    const store = createMemoryStore();
    await store.put("r", "other");
    const seen = [];
    const txn = async (change) => {
      const result = await store.calls.txn(change);
      seen.push((await store.calls.get("r")).text());
      if (seen.length === 1) await store.calls.txn({ do: [{ delete: "r" }] });
      return result;
    };
    const host = { holder: "me", root: { ...store.calls, within: () => ({ txn }) } };
    const release = await reserve(host, { reservables, runMs: 1 }, patience);
    await store.put("r", "successor");
    await release();
    expect(seen).toEqual(["other", "me", "successor"]);
  });

  test("uses the call's timeout, but its release has a separate timeout and ignores errors", async () => {
    const host = hostOf({ succeeded: true, revision: 4 }, new Error());
    const release = await reserve(host, { reservables, runMs: 1 }, patience);
    expect(await release()).toBeUndefined();
    expect(host.sent.map(({ options }) => options.timeoutMs)).toEqual([7, 500]);
  });

  test("is skipped if there are no keys, the run takes a minute, or the store is full", async () => {
    const host = hostOf(new BoatError("", { code: "store-full", applied: "no" }), new RangeError());
    expect(await reserve(host, { reservables: [], runMs: 1 }, patience)).toBeNull();
    expect(await reserve(host, { reservables, runMs: 60_000 }, patience)).toBeNull();
    expect(host.sent).toEqual([]);
    expect(await reserve(host, { reservables, runMs: 1 }, patience)).toBeNull();
    await expect(reserve(host, { reservables, runMs: 1 }, patience)).rejects.toThrow(RangeError);
  });
});

describe("a latch", () => {
  const states = async (latches) => {
    await new Promise(setImmediate);
    return latches.map(({ ready }) => Bun.peek.status(ready) === "fulfilled");
  };

  test("that is given up while still waiting keeps later waiters blocked", async () => {
    const lines = new Latches();
    const latches = times(4, () => lines.join(new Set(["k"])));
    latches[1].end();
    expect(await states(latches)).toEqual([true, false, false, false]);
    latches[0].end();
    expect(await states(latches)).toEqual([true, true, true, false]);
    latches[2].end();
    expect([await states(latches), lines.isTaken("k")]).toEqual([[true, true, true, true], true]);
    latches[3].end();
    expect(lines.isTaken("k")).toBe(false);
  });

  test("can release all of its waiters together", async () => {
    const lines = new Latches();
    const latches = times(3, () => lines.join(new Set(["k"])));
    latches[0].end(true);
    expect([await states(latches), lines.isTaken("k")]).toEqual([[true, true, true], false]);
  });
});

describe("a transaction's reads", () => {
  const listOf = (keys, hasMore = false) =>
    Object.assign(
      keys.map((key) => ({ key, revision: 2 })),
      { revision: 5, hasMore },
    );

  function readsOf({ keys = 0, absoluteKeys = 0, listed = [] }) {
    const reads = new ReadSet();
    times(keys, (at) => reads.keys.set(`${at}`, 1));
    times(absoluteKeys, (at) => reads.absoluteKeys.set(`${at}`, 1));
    reads.addRange({ prefix: "p" }, listOf(listed));
    return reads;
  }

  test("fit in one commit up to the limits on conditions and on keys in ranges", () => {
    const keys = storeLimits.compareNodesMax - conditionsMax - 3;
    const listed = times(storeLimits.txnRangeKeysMax / 2, String);
    const sets = [
      { keys, absoluteKeys: 1 },
      { keys, absoluteKeys: 2 },
      { listed },
      { listed: [...listed, "more"] },
    ];
    expect(sets.map((set) => readsOf(set).fitsTransaction)).toEqual([true, false, true, false]);
  });

  test("cover a truncated list only up to its last key", () => {
    const reads = new ReadSet();
    reads.addRange({ from: "a", to: "z" }, listOf(["a", "b"], true));
    expect(reads.conditions()).toEqual([
      { key: "b", revision: 2 },
      { prefix: "", from: "a", to: "b", maxRevision: 5 },
      { prefix: "", from: "a", to: "b", count: 1 },
    ]);
  });

  test("use a prefix for a key that is too long to send as two range bounds", () => {
    const [short, long] = ["k".repeat(249), "k".repeat(250)];
    expect([short, long].map(rangeOfKey)).toEqual([
      { from: short, to: `${short}\0` },
      { prefix: long },
    ]);
  });
});
