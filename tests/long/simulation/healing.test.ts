/** Runs the healing scenario (L7, L8), and shows that it finds the faults of 0.6.0. */
import { expect, spyOn, test } from "bun:test";
import { LockClient } from "../../../src/client/locks/lock-client.ts";
import { RetainedLog } from "../../../src/replica/catch-up/retained-log.ts";
import { checkHealing } from "../../support/simulator/healing/scenario.ts";

const seeds = [1, 2, 3, 4, 5, 6, 7, 8];

function violationOf(seed: number): string {
  try {
    checkHealing(seed);
    return "";
  } catch (error) {
    return error.message;
  }
}

test("a cluster heals under load", () => {
  for (const seed of seeds) checkHealing(seed);
});

test("writes succeed on slow links whose short queues drop only a few packets at a time", () => {
  expect(violationOf(233800596)).toBe("");
});

test("retries of applied writes do not keep a follower from catching up", () => {
  expect(() => checkHealing(233800596, { seed: 233800689, valueBytes: 7238 })).not.toThrow();
});

test.each([
  [
    "a lock request is not withdrawn",
    LockClient,
    "withdraw",
    LockClient.prototype.abandon,
    "no caller can release",
  ],
  [
    "entries are sent only from memory",
    RetainedLog,
    "canSendAfter",
    () => false,
    "second snapshot after",
  ],
  ["writes restart a transfer", RetainedLog, "isHeld", () => false, "second snapshot before"],
])("the scenario notices if %s [soak]", (_, { prototype }, method, fault, violation) => {
  using _spy = spyOn(prototype, method).mockImplementation(fault);
  expect(seeds.some((seed) => violationOf(seed).includes(violation))).toBe(true);
});
