/** What the key calls send, and what they make of each reply, against a cluster that is played by a list of replies. */
import { describe, expect, test } from "bun:test";
import { BoatError, TimeoutError } from "../../../../src/library/errors.ts";
import { requestsBelow } from "../../../../src/library/namespace.ts";
import * as reads from "../../../../src/library/reads.ts";
import { transact } from "../../../../src/library/transaction.ts";
import * as writes from "../../../../src/library/writes.ts";
import { errorOf } from "../recipe-support.ts";

function answering(...replies) {
  const sent = [];
  const hows = [];
  async function send(operation, _options, how) {
    sent.push(operation);
    hows.push(how);
    const reply = replies.shift();
    if (reply instanceof Error) throw reply;
    return { reply };
  }
  return { sent, hows, send, read: send };
}

const compacted = { kind: "revision-unavailable", revision: 3 };
const listed = (items, continueAfter = null) => ({
  kind: "listed",
  items,
  continueAfter,
  revision: 9,
});
const entry = { key: "k", value: "" };

test.each([
  ["get", (calls) => reads.get(calls, "k", {})],
  ["readClock", (calls) => reads.readClock(calls, "k", {})],
  ["history", (calls) => reads.history(calls, "k", {})],
  ["put", (calls) => writes.put(calls, entry, {})],
  ["delete", (calls) => writes.deleteKeys(calls, "k", {})],
  ["delete of a revision", (calls) => writes.deleteKeys(calls, "k", { ifRevision: 1 })],
  ["delete of a range", (calls) => writes.deleteKeys(calls, { from: "k" }, {})],
  ["delete in parts", (calls) => writes.deleteKeys(calls, { from: "k" }, { inParts: true })],
  ["txn", (calls) => transact(calls, { do: [] }, {})],
])("%s throws a refusal as it is", async (_, call) => {
  const { code, message } = await errorOf(call(answering(compacted)));
  expect([code, /inParts|were deleted/.test(message)]).toEqual(["revision-unavailable", false]);
});

describe("a list whose revision is compacted", () => {
  const attemptsOf = async (options, ...replies) => {
    const calls = answering(...replies, listed([]));
    const result = await reads.list(calls, {}, options).catch(({ code }) => code);
    return [calls.sent.length, result];
  };

  test("begins again, three times in all", async () => {
    expect(await attemptsOf({}, compacted, compacted)).toEqual([3, []]);
    expect(await attemptsOf({}, compacted, compacted, compacted)).toEqual([3, compacted.kind]);
  });

  test("does not for a revision that the caller has chosen, nor after another error", async () => {
    expect(await attemptsOf({ at: 3 }, compacted)).toEqual([1, compacted.kind]);
    expect(await attemptsOf({}, { kind: "range-too-large" })).toEqual([1, "range-too-large"]);
    const foreign = Object.assign(new Error(), { code: compacted.kind });
    expect(await attemptsOf({}, foreign)).toEqual([1, compacted.kind]);
  });
});

test("a put at revision 0 requires an absent key", async () => {
  const calls = answering({ kind: "written", revision: 4 });
  expect(await writes.put(calls, entry, { ifRevision: 0 })).toEqual({ revision: 4 });
  expect(calls.sent[0].condition).toEqual({ kind: "absent" });
});

test("a delete of a revision was applied only if its transaction has succeeded", async () => {
  const calls = answering({ kind: "transacted", branch: "then", replies: [{ kind: "absent" }] });
  expect(await writes.deleteKeys(calls, "k", { ifRevision: 0 })).toBe(0);
  const outcomes = [
    { kind: "transacted", branch: "then" },
    { kind: "transacted", branch: "else" },
    { kind: "txn-refused", branch: "then" },
  ];
  expect(outcomes.map(calls.hows[0].isApplied)).toEqual([true, false, false]);
});

test("a delete in parts that fails says how many keys are gone", async () => {
  const settle = async () => ({ applied: false, revision: 7 });
  const timeout = new TimeoutError("late", {
    code: "no-leader",
    applied: "unknown",
    cause: 1,
    settle,
  });
  const failWith = (error) => {
    const calls = answering(
      { kind: "range-too-large" },
      listed([{ key: "a" }, { key: "b" }], "b"),
      { kind: "range-deleted", keys: 2 },
      error,
    );
    return errorOf(writes.deleteKeys(calls, { prefix: "" }, { inParts: true }));
  };
  const error = await failWith(timeout);
  expect(error).toBeInstanceOf(TimeoutError);
  expect(error).toMatchObject({
    message: "delete: 2 keys were deleted, and a new call deletes the rest: late",
    code: "no-leader",
    applied: "unknown",
    cause: 1,
  });
  expect(await error.settle()).toEqual({ applied: true, revision: 7 });
  const bug = new RangeError();
  expect(await failWith(bug)).toBe(bug);
});

test("an error without a request settles only if nothing was applied", async () => {
  const errorWith = (applied) => new BoatError("", { code: "closed", applied });
  expect(await errorWith("no").settle()).toEqual({ applied: false });
  expect(await errorOf(errorWith("unknown").settle())).toMatchObject({
    message: "this request has no id",
    code: "cannot-settle",
    applied: "unknown",
  });
});

test("a namespace prefixes each key of a timed step, and leaves absent ones absent", async () => {
  const calls = answering({ kind: "transacted", branch: "else", replies: [], revision: 1 });
  const steps = [
    { schedule: "s/", value: "" },
    { take: "s/", into: "t/" },
    { take: "s/", into: "t/", clock: "c", ranked: "r/", time: "real" },
  ];
  await transact(requestsBelow(calls, "n/"), { do: steps }, {});
  expect(calls.sent[0].success).toMatchObject([
    { prefix: "n/s/", clock: "", unique: "", time: "real", delayMs: 0 },
    { prefix: "n/s/", into: "n/t/", clock: "", ranked: undefined, limit: 1 },
    { prefix: "n/s/", into: "n/t/", clock: "n/c", ranked: "n/r/" },
  ]);
});

test("a count of 0 is a condition like any other", async () => {
  const calls = answering({ kind: "transacted", branch: "else", replies: [], revision: 5 });
  const result = await transact(calls, { if: [{ prefix: "p", count: 0 }], do: [] }, {});
  expect(result).toEqual({ succeeded: false, revision: 5, results: [] });
  expect(calls.sent[0].compare.operands).toMatchObject([
    { kind: "number", field: "count", relation: "=", operand: 0 },
  ]);
});
