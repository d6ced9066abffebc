/** What a caller may do with a result. */
import { expect } from "bun:test";
import { inspect } from "node:util";
import type { Held } from "../../../src/index.ts";
import { findSharedBuffers } from "../../support/harness/result-buffers.ts";
import { test } from "../suite.ts";

const loop = "Subscription#asyncIterator";

test("the bytes of a result share their buffer with nothing else", async (t) => {
  expect(await findSharedBuffers(t.boat, t.other, (name) => name !== loop)).toEqual([]);
});

test("the bytes of a message from a loop share their buffer with nothing else", async (t) => {
  t.newFeature("kept messages");
  expect(await findSharedBuffers(t.boat, t.other, (name) => name === loop)).toEqual([]);
});

test("the fields of a lock survive a spread, and a log shows its token", async (t) => {
  const boat = t.boat.namespace("app/");
  const checkCopy = async (held: Held) => {
    const { token, isHeld, signal } = { ...held };
    expect([token, signal]).toEqual([held.token, held.signal]);
    expect((await boat.txn({ if: [isHeld], do: [] })).succeeded).toBe(true);
    expect(inspect(held)).toContain(`token: ${token}`);
    expect(JSON.parse(JSON.stringify(held))).toMatchObject({ token });
  };
  await using lock = await boat.lock("plain");
  await checkCopy(lock);
  await boat.lock("callback", checkCopy);
  await boat.semaphore("semaphore", 2, checkCopy);
  await boat.elect("election", "me", checkCopy);
});

test("the fields of a lease survive a spread", async (t) => {
  t.wrongResult("a spread lost the lease's `signal`");
  await using lease = await t.boat.lease({ ttlMs: 60_000 });
  const { id, signal } = { ...lease };
  expect(id).toBe(lease.id);
  expect(signal).toBe(lease.signal);
});
