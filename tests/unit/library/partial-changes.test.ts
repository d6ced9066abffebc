/**
 * Cuts every call that writes off after each of its requests, and compares the error with the store:
 * an error may say that nothing was changed only if nothing was.
 */
import { describe, expect, spyOn, test } from "bun:test";
import Keyv from "keyv";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { AbortError, BoatError, TimeoutError } from "../../../src/index.ts";
import { CallContext } from "../../../src/library/call-context.ts";
import { Calls } from "../../../src/library/calls.ts";
import { QueueAdmin } from "../../../src/library/queue/queue-admin.ts";
import { partialChangeOf } from "../../../src/library/running-calls.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { testCluster } from "../../../src/testing.ts";
import { kinds, prepare } from "./public-writes.ts";
import { errorOf, gate } from "./recipe-support.ts";

const refusal = () => new BoatError("cut off", { code: "not-permitted", applied: "no" });

/** Runs the call on a new store, and refuses its requests after the first `count`. */
async function cutOff({ setUp, call }, count: number) {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await setUp(boat);
  const contents = async () => {
    const keys = await Promise.all(
      ["", "~boat-cache/"].map((prefix) => boat.list({ prefix }, { keysOnly: true })),
    );
    const names = (await boat.namedKeys()).map(({ name }) => name);
    return JSON.stringify([
      keys.flat().map(({ key, revision }) => [key.slice(0, 99), revision]),
      names,
    ]);
  };
  const before = await contents();
  const { send } = Calls.prototype;
  let sentCount = 0;
  const spy = spyOn(Calls.prototype, "send").mockImplementation(function (...args) {
    return sentCount++ < count ? send.apply(this, args) : Promise.reject(refusal());
  });
  const error = await call(boat).then(
    () => null,
    (reason) => reason,
  );
  spy.mockRestore();
  const hasChanged = (await contents()) !== before;
  return { error, hasChanged, isSettledAsApplied: (await error?.settle())?.applied };
}

/** Returns the errors of the attempts that were cut off after they had changed something. */
async function cutOffEverywhere(subject) {
  const partial = [];
  for (let count = 0; ; count++) {
    const { error, hasChanged, isSettledAsApplied } = await cutOff(subject, count);
    if (error === null) return partial;
    expect([count, error.code, error.applied, isSettledAsApplied]).toEqual([
      count,
      "not-permitted",
      hasChanged ? "unknown" : "no",
      hasChanged,
    ]);
    if (hasChanged) partial.push(error);
  }
}

/** The calls that can stop after a part of their changes, and what their last such error says. */
const partialTexts = {
  "delete in parts": /^delete: \d keys were deleted; call again/,
  addMany: /^addMany: the first 2 of 3 jobs were added/,
  "cancel by selector": /^cancel: at least 2 jobs were processed; call again/,
  remove: /^remove: at least \d+ jobs were processed; call again/,
  "retry by selector": /^retry: at least 1000 jobs were processed; call again/,
  "discard by selector": /^discard: at least [1-9]\d+ jobs were processed; call again/,
  clear: /^cache.clear: \d keys were deleted; call again/,
};

for (const { type, writes, open } of kinds)
  for (const [name, write] of Object.entries(writes))
    test(`${type.name}: ${name}${name in partialTexts ? " [slow]" : ""}`, async () => {
      const errors = await cutOffEverywhere({
        setUp: (boat) => prepare(boat, name),
        call: (boat) => write(open(boat)),
      });
      if (name in partialTexts) expect(errors.at(-1).message).toMatch(partialTexts[name]);
      else expect(errors).toEqual([]);
    });

describe("a confirmed change", () => {
  const confirmation = { ask: async () => {}, onProgress: () => {} };
  const setUp = async (boat) => {
    await prepare(boat, "");
    await boat.queue("q").repeat("other", 0, { everyMs: 1000 });
  };
  const doneOf = (errors) => [...new Set(errors.map((error) => partialChangeOf(error).done))];

  test("counts the jobs that it has canceled [slow]", async () => {
    const change = { call: "cancel", selector: { all: true } };
    const call = (boat) => new QueueAdmin(boat, "q").changeConfirmed(change, confirmation);
    expect(doneOf(await cutOffEverywhere({ setUp, call }))).toEqual(
      [1, 2].map((jobs) => `at least ${jobs} jobs were processed`),
    );
  });

  test("counts the schedules and jobs that a removal has deleted [slow]", async () => {
    const call = (boat) => new QueueAdmin(boat, "q").removeConfirmed(confirmation);
    expect(doneOf(await cutOffEverywhere({ setUp, call }))).toEqual([
      "at least 1 schedule and 0 jobs were deleted",
      "at least 2 schedules and 0 jobs were deleted",
      "at least 2 schedules and 1 job were deleted",
      "at least 2 schedules and 2 jobs were deleted",
      "at least 2 schedules and 3 jobs were deleted",
    ]);
  });
});

test.each([{}, { cache: "c" }])("Keyv's `clear` with the options %j", async (options) => {
  const [error] = await cutOffEverywhere({
    setUp: (boat) => new Keyv(new KeyvBoat(boat, options), { namespace: "" }).set("a", 1),
    call: (boat) => new KeyvBoat(boat, options).clear(),
  });
  expect(error.message).toStartWith("KeyvBoat.clear: 1 keys were deleted; call again");
});

describe("a call with parallel writes", () => {
  const put = putOperation("k", Uint8Array.of(1));
  const written = { reply: { kind: "written" } };
  /** Runs `work` with a function that sends a write, which ends as the given function does. */
  const run = (work) => {
    const requests = { send: (_, { outcome }) => outcome() };
    return errorOf(
      new CallContext(requests, null).run("call", {}, (context) =>
        work((outcome) => context.send(put, { outcome })),
      ),
    );
  };
  const refuse = () => Promise.reject(refusal());

  test("waits for a write that is in flight when another one fails", async () => {
    const slow = () => new Promise((resolve) => setImmediate(resolve, written));
    const error = await run((send) => Promise.all([send(slow), send(refuse)]));
    expect([error.applied, await error.settle()]).toEqual(["unknown", { applied: true }]);
  });

  test("sends no write after it has failed", async () => {
    const failed = gate();
    let late = null;
    const error = await run((send) => {
      late = failed.opened.then(() => send(async () => written));
      return send(refuse);
    });
    failed.open();
    expect([error.applied, await errorOf(late)]).toEqual(["no", error]);
  });

  test.each([true, false])("settles a write whose outcome was unknown (%p)", async (applied) => {
    const settle = async () => ({ applied });
    const late = new TimeoutError("late", { code: "outcome-unknown", applied: "unknown", settle });
    const error = await run(async (send) => {
      await send(() => Promise.reject(late)).catch(() => {});
      await send(refuse);
    });
    expect([error.applied, partialChangeOf(error).hasChanged, await error.settle()]).toEqual([
      "unknown",
      false,
      { applied },
    ]);
  });
});

test("a call's signal and timeout apply to each of its steps [slow]", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await prepare(boat, "discard by selector");
  const stop = new AbortController();
  const discard = (options) => errorOf(boat.queue("q").discard({ all: true }, options));
  const aborted = await discard({ signal: stop.signal, onProgress: () => stop.abort("enough") });
  expect(aborted).toBeInstanceOf(AbortError);
  expect(aborted).toMatchObject({ applied: "unknown", cause: "enough" });
  cluster.pause(1);
  const startedAt = cluster.now;
  expect(await discard({ timeoutMs: 300 })).toBeInstanceOf(TimeoutError);
  expect(cluster.now - startedAt).toBeLessThan(400);
});
