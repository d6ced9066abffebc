/** Checks the order in which calls leave the window, against a model of a cluster. */
import { describe, expect, mock, test } from "bun:test";
import { getOperation, listAllKeys, putOperation } from "../../../../src/operations/command.ts";
import { play } from "../../../support/harness/window-model.ts";

const putOf = (key, bytes = 1) => putOperation(key, new Uint8Array(bytes));
const scanOf = (prefix) => ({ kind: "count", prefix, from: "", to: "", revision: 0 });
const txnOf = (success, operands = []) => ({
  kind: "txn",
  compare: { kind: "and", operands },
  success,
  failure: [],
});
const deleteOf = (prefix) => ({ kind: "delete-range", prefix, from: "", to: "" });
const rateLimit = txnOf([{ kind: "admit", key: "rate-limit/a" }]);
const scan = scanOf("row/");

const bursts = {
  "small writes": [3000, putOf("k")],
  "writes of 16 KiB": [1500, putOf("k", (16 << 10) - 1)],
  uploads: [60, putOf("k", 1 << 20)],
  gets: [9000, getOperation("k")],
  scans: [600, scan],
  "rate limits": [3000, rateLimit],
};

/** Returns whether a call is sent before the last call of an earlier burst. */
function passes(operation, name, { isLater = false, timeoutMs, signal } = {}) {
  const { clock, sent, burst, call, finish, warmUp } = play({ workMs: 1 });
  // The second round shows that the first has left nothing behind.
  const results = [1, 2].map(() => {
    clock.advance(2000);
    warmUp();
    const [count, other] = bursts[name];
    burst(count, other);
    if (isLater) clock.advance(1);
    const own = { ...operation };
    call(own, timeoutMs, signal);
    finish();
    const positionOf = (wanted) => sent.findLastIndex((one) => one.operation === wanted);
    expect(positionOf(own)).toBeGreaterThan(0);
    return positionOf(own) < positionOf(other);
  });
  expect(results[1]).toBe(results[0]);
  return results[0];
}

describe("writes leave in order, but small ones pass large ones", () => {
  test.each([
    ["a small write", "small writes", false, putOf("other")],
    ["a small write", "writes of 16 KiB", false, putOf("other")],
    ["an upload", "small writes", false, putOf("other", 1 << 20)],
    ["a write of 17 KiB", "uploads", false, putOf("other", 17 << 10)],
    ["a write of 15 KiB", "uploads", true, putOf("other", 15 << 10)],
    ["a small write to their key", "uploads", false, putOf("k")],
    ["a delete of their range", "uploads", false, deleteOf("k")],
    ["a delete of another range", "uploads", true, deleteOf("k2")],
    ["a write that compares their key", "uploads", false, txnOf([putOf("x")], [{ keys: "k" }])],
    ["a small write", "gets", true, putOf("other")],
    ["an upload", "gets", true, putOf("other", 1 << 20)],
    ["a write to their key", "gets", false, putOf("k")],
    ["a small write", "rate limits", true, putOf("other")],
    ["a small write", "scans", true, putOf("other")],
    ["a write in their range", "scans", false, putOf("row/1")],
    ["a delete of their range", "scans", false, deleteOf("r")],
  ])("%s passes %s: %p", (_, name, expected, operation) => {
    expect(passes(operation, name)).toBe(expected);
  });

  test("a write passes the scans of an earlier turn", () => {
    expect(passes(putOf("row/1"), "scans", { isLater: true })).toBe(true);
  });

  test("a timeout or a signal changes nothing", () => {
    for (const limits of [{ timeoutMs: 600_000 }, { signal: {} }])
      for (const name of ["small writes", "uploads"])
        expect(passes(putOf("k"), name, limits)).toBe(false);
  });

  test("a small write that follows a large one does not hold up other small writes", () => {
    const { burst, call } = play({ workMs: 5 });
    burst(...bursts.uploads);
    call(txnOf([putOf("k"), putOf("tied")]));
    call(txnOf([getOperation("k"), getOperation("read")]));
    const calls = ["tied", "read", "other"].map((key) => call(putOf(key)));
    expect(calls.map(({ record }) => record.state)).toEqual(["in-line", "in-line", "sent"]);
  });

  test.each([
    ["an upload", () => {}],
    ["an upload and a get", ({ call }) => call(getOperation("mine"))],
    [
      "an upload and a canceled write",
      ({ call, window }) => window.cancel(call(putOf("mine")).record),
    ],
  ])("a small write passes uploads after the end of %s on its key", (_, follow) => {
    const world = play({ workMs: 5, ignores: ({ key }) => key === "unanswered" });
    const { burst, call, clock } = world;
    // An idle client would forget all ended calls anyway.
    call(getOperation("unanswered"));
    burst(...bursts.uploads);
    const own = call(putOf("mine", 1 << 20));
    follow(world);
    clock.advance(2000);
    expect(own.kind).toBe("committed");
    const uploads = burst(...bursts.uploads);
    const small = call(putOf("mine"));
    clock.advance(2000);
    expect(small.ms).toBeLessThan(uploads.at(-1).ms);
  });

  test("small writes do not starve large ones", () => {
    const { burst, finish } = play({ workMs: 1 });
    const uploads = burst(...bursts.uploads);
    const small = burst(6000, putOf("other"));
    finish();
    expect(uploads[40].ms).toBeLessThan(small.at(-1000).ms);
  });
});

describe("a write that waits for a read", () => {
  /** A read that no write can pass. */
  const readOf = (key) => txnOf([getOperation(key)], [{ kind: "exists", keys: key }]);
  const positionsOf = (sent, calls) =>
    calls.map(({ record }) => sent.findIndex(({ serial }) => serial === record.serial));

  test.each([
    ["a get in flight", [getOperation("k")]],
    ["a transaction with a condition", [putOf("k"), readOf("k")]],
    ["a transaction with a list", [putOf("k"), txnOf([{ ...listAllKeys, prefix: "k" }])]],
  ])("holds up neither other writes nor a place, if the read is %s", (_, earlier) => {
    for (const bytes of [1, 20_000]) {
      const { call, window, sent, finish, warmUp } = play({ latencyMs: 100 });
      warmUp();
      for (const operation of earlier) call(operation);
      const waiting = [call(putOf("k", bytes)), call(txnOf([putOf("k"), putOf("tied")]))];
      waiting.push(call(putOf("tied")));
      const others = [call(putOf("small")), call(putOf("large", 20_000))];
      const onSend = mock();
      window.reserve({ deadline: 5000, timeout: "default", onSend, onResult() {} });
      expect(onSend).toHaveBeenCalledTimes(1);
      finish();
      expect(others.map(({ ms }) => ms)).toEqual([100, 100]);
      expect(waiting.map(({ ms }) => ms)).toEqual(Array(3).fill(100 * earlier.length + 100));
      const positions = positionsOf(sent, waiting);
      expect(positions).toEqual(positions.toSorted((a, b) => a - b));
    }
  });

  test.each([1, 20_000])("does not queue again behind a later burst (%i bytes)", (bytes) => {
    const { burst, call, finish, warmUp } = play({ workMs: 1 });
    warmUp();
    call(getOperation("mine"));
    const own = burst(5, putOf("mine", bytes));
    const later = burst(6000, putOf("other", bytes));
    finish();
    expect(own.at(-1).ms).toBeLessThan(later.at(-1).ms / 4);
  });

  test("times out, and then no longer holds back the writes that follow it", () => {
    const { call, finish, warmUp } = play({ latencyMs: 100 });
    warmUp();
    call(getOperation("k"));
    const first = call(txnOf([putOf("k"), putOf("tied")]), 30);
    const second = call(putOf("tied"));
    finish();
    expect(first).toMatchObject({ kind: "rejected", ms: 30 });
    expect(second.kind).toBe("committed");
  });

  test("leaves as soon as the read is canceled, even if that was waiting for another key", () => {
    const { call, clock, window, warmUp } = play({ latencyMs: 100 });
    warmUp();
    call(getOperation("slow"));
    call(putOf("slow"));
    const read = call(txnOf([getOperation("slow"), getOperation("k")]));
    const write = call(putOf("k"));
    clock.advance(10);
    expect(write.record.state).toBe("following");
    window.cancel(read.record);
    clock.advance(100);
    expect(write).toMatchObject({ kind: "committed", ms: 110 });
  });

  test("shares its link to many scans with the other writes in their range", () => {
    const { burst, call, finish } = play({ workMs: 1 });
    burst(600, scan);
    const writes = Array.from({ length: 50 }, (_, at) => call(putOf(`row/${at}`)));
    expect(writes.map(({ record }) => record.link.after.length)).toEqual(Array(50).fill(1));
    finish();
    expect(writes.filter(({ kind }) => kind !== "committed")).toEqual([]);
  });
});

test("the writes that are held back for a watch leave in order", () => {
  const { call, window, sent, finish } = play();
  const release = window.holdWrites();
  const keys = ["a", "a", "b", "a", "c"];
  for (const key of keys) call(putOf(key));
  expect(sent).toEqual([]);
  release();
  call(putOf("later"));
  finish();
  expect(sent.map(({ operation }) => operation.key)).toEqual([...keys, "later"]);
});

describe("reads and rate limits take turns", () => {
  test.each([
    ["a get", "small writes", true, getOperation("other")],
    ["a get of their key", "small writes", false, getOperation("k")],
    ["a get of their key", "uploads", false, getOperation("k")],
    ["a scan of their key", "uploads", true, scanOf("k")],
    ["a rate limit", "small writes", true, rateLimit],
    ["a rate limit", "gets", true, rateLimit],
    ["a lease", "small writes", true, { kind: "lease-grant" }],
    ["a scan", "gets", true, scan],
    ["a get", "scans", true, getOperation("other")],
    ["a get", "gets", false, getOperation("other")],
  ])("%s passes %s: %p", (_, name, expected, operation) => {
    expect(passes(operation, name)).toBe(expected);
  });

  test.each([{ isLater: true }, { timeoutMs: 600_000 }, { signal: {} }])(
    "a get is in another group than a burst of gets with %j",
    (options) => expect(passes(getOperation("other"), "gets", options)).toBe(true),
  );

  test("two bursts get the same amount of work", () => {
    const { burst, finish, sent } = play({ workMs: 0.5 });
    burst(2000, scan);
    const gets = burst(3000, getOperation("k"));
    finish();
    const lastGet = sent.findLastIndex(({ operation }) => operation.kind === "get");
    expect(gets.at(-1).kind).toBe("committed");
    expect(sent.slice(0, lastGet).filter(({ operation }) => operation === scan).length).toBeWithin(
      150,
      250,
    );
  });
});

test.each([
  ["a get", getOperation("other"), putOf("k")],
  ["a write", putOf("k"), putOf("k", 500_000)],
])("%s does not time out behind a long burst that keeps moving", (_, other, ahead) => {
  const { burst, call, finish } = play({ workMs: 10 });
  burst(1500, ahead);
  const calls = [call(getOperation("k")), call(other), call(putOf("last", 1 << 20))];
  finish();
  expect(calls.map(({ kind }) => kind)).toEqual(Array(3).fill("committed"));
  expect(calls[0].ms).toBeGreaterThan(10_000);
});

test("if only large writes get no answer, those that wait fail, and small ones succeed", () => {
  const { clock, burst, call, finish } = play({ ignores: ({ value }) => value?.length > 1 });
  const uploads = burst(...bursts.uploads);
  const small = [];
  for (let step = 0; step < 70; step++) clock.advance(100, small.push(call(putOf("other"))));
  finish();
  expect(uploads.at(-1)).toMatchObject({ kind: "rejected", ms: 5000 });
  expect(small.filter(({ kind }) => kind !== "committed")).toEqual([]);
});

test("writes that alternate with gets of their key do not wait for those gets", () => {
  const { call, finish, warmUp } = play({ latencyMs: 100 });
  warmUp();
  const pairs = Array.from({ length: 10 }, () => [call(putOf("k")), call(getOperation("k"))]);
  finish();
  expect(pairs.map(([write, get]) => [write.ms, get.ms])).toEqual([
    ...Array(9).fill([100, 100]),
    [100, 200],
  ]);
});

test.each([
  [256, 100],
  [257, 300],
])("a delete behind puts and gets of %i keys takes %i ms", (count, ms) => {
  const { call, finish, warmUp } = play({ latencyMs: 100 });
  warmUp();
  // The repetitions show that the reads of a marker give their space in the window back.
  for (let round = 0; round < 5; round++) {
    for (let at = 0; at < count; at++) call(putOf(`row/${at}`));
    for (let at = 0; at < count; at++) call(getOperation(`row/${at}`));
    const deleted = call(deleteOf("row/"));
    finish();
    expect(deleted.ms).toBe(ms);
  }
});
