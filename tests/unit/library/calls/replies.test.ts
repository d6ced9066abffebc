/**
 * Tests what the key calls send and how they interpret each reply. A list of scripted replies
 * stands in for the cluster.
 */

import { describe, expect, test } from "bun:test";
import { CallContext } from "../../../../src/library/call-context.ts";
import { BoatError, TimeoutError } from "../../../../src/library/errors.ts";
import { keyCallsOf } from "../../../../src/library/key-calls.ts";
import { namespacedRequests } from "../../../../src/library/namespace.ts";
import * as reads from "../../../../src/library/reads.ts";
import { transact } from "../../../../src/library/transaction.ts";
import * as writes from "../../../../src/library/writes.ts";
import { createMemoryStore } from "../memory-store.ts";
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
  ["expire", (calls) => writes.expire(calls, "k", { ttlMs: 1000 })],
  ["delete", (calls) => writes.deleteKeys(calls, "k", {})],
  ["a delete with `ifRevision`", (calls) => writes.deleteKeys(calls, "k", { ifRevision: 1 })],
  ["a range delete", (calls) => writes.deleteKeys(calls, { from: "k" }, {})],
  [
    "a delete with `inParts`",
    (calls) => writes.deleteKeys(calls, { from: "k" }, { inParts: true }),
  ],
  ["txn", (calls) => transact(calls, { do: [] }, {})],
])("%s throws the store's rejection unchanged", async (_, call) => {
  const { code, message } = await errorOf(call(answering(compacted)));
  expect([code, /inParts|were deleted/.test(message)]).toEqual(["revision-unavailable", false]);
});

describe("a list whose revision is compacted", () => {
  const attemptsOf = async (options, ...replies) => {
    const calls = answering(...replies, listed([]));
    const result = await reads.list(calls, {}, options).catch(({ code }) => code);
    return [calls.sent.length, result];
  };

  test("restarts, for up to three attempts in total", async () => {
    expect(await attemptsOf({}, compacted, compacted)).toEqual([3, []]);
    expect(await attemptsOf({}, compacted, compacted, compacted)).toEqual([3, compacted.kind]);
  });

  test("does not restart if the caller chose the revision, or after any other error", async () => {
    expect(await attemptsOf({ at: 3 }, compacted)).toEqual([1, compacted.kind]);
    expect(await attemptsOf({}, { kind: "range-too-large" })).toEqual([1, "range-too-large"]);
    const foreign = Object.assign(new Error(), { code: compacted.kind });
    expect(await attemptsOf({}, foreign)).toEqual([1, compacted.kind]);
  });
});

test("a put with ifRevision 0 requires the key to be absent", async () => {
  const calls = answering({ kind: "written", revision: 4 });
  expect(await writes.put(calls, entry, { ifRevision: 0 })).toEqual({ revision: 4 });
  expect(calls.sent[0].condition).toEqual({ kind: "absent" });
});

test("a delete with ifRevision counts as applied only if its transaction succeeded", async () => {
  const calls = answering({ kind: "transacted", branch: "then", replies: [{ kind: "absent" }] });
  expect(await writes.deleteKeys(calls, "k", { ifRevision: 0 })).toBe(0);
  const outcomes = [
    { kind: "transacted", branch: "then" },
    { kind: "transacted", branch: "else" },
    { kind: "txn-refused", branch: "then" },
  ];
  expect(outcomes.map(calls.hows[0].isApplied)).toEqual([true, false, false]);
});

test("a delete with inParts that fails reports how many keys it deleted", async () => {
  const settle = async () => ({ applied: false });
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
    const deleteAll = (context) =>
      writes.deleteKeys(context, { prefix: "" }, { inParts: true }, context);
    return errorOf(new CallContext(calls, null).run("delete", {}, deleteAll));
  };
  const error = await failWith(timeout);
  expect(error).toBeInstanceOf(TimeoutError);
  expect(error).toMatchObject({
    message: "delete: 2 keys were deleted; call again to delete the rest: late",
    code: "no-leader",
    applied: "unknown",
    cause: 1,
  });
  expect(await error.settle()).toEqual({ applied: true });
  const bug = new RangeError();
  expect(await failWith(bug)).toBe(bug);
});

test("an error without a request ID can be settled only if `applied` is no", async () => {
  const errorWith = (applied) => new BoatError("", { code: "closed", applied });
  expect(await errorWith("no").settle()).toEqual({ applied: false });
  expect(await errorOf(errorWith("unknown").settle())).toMatchObject({
    message: "this request has no id",
    code: "cannot-settle",
    applied: "unknown",
  });
});

test("schedule and take steps in a namespace use only that namespace's keys", async () => {
  const store = createMemoryStore();
  const inside = keyCallsOf(namespacedRequests(store.requests, "n/"));
  const run = async (step) => (await inside.txn({ do: [step] })).results[0].entries.length;
  const added = [
    await run({ schedule: "s/", value: "" }),
    await run({ schedule: "s/", value: "" }),
    await run({ schedule: "r/", value: "", rank: 1, clock: "c", unique: "u" }),
  ];
  const taken = [
    await run({ take: "s/", into: "t/" }),
    await run({ take: "s/", into: "t/", clock: "c", ranked: "r/", time: "real", limit: 9 }),
  ];
  expect([added, taken]).toEqual([
    [1, 1, 1],
    [1, 2],
  ]);
  const folders = (await store.names("")).map((key) => key.split("/", 2).join("/"));
  expect(folders).toEqual(["n/c", "n/t", "n/t", "n/t", "n/u"]);
});

test("a condition with count 0 holds only while the range is empty", async () => {
  const store = createMemoryStore();
  const ifEmpty = () => store.calls.txn({ if: [{ prefix: "p", count: 0 }], do: [] });
  expect((await ifEmpty()).succeeded).toBe(true);
  const { revision } = await store.put("p1");
  expect(await ifEmpty()).toEqual({ succeeded: false, revision, results: [] });
});

test.each([
  ["put update delete cas get history incr admit", { key: "k" }, { key: "n/k" }],
  ["delete-range", { prefix: "", from: "a", to: "b" }, { prefix: "n/", from: "n/a", to: "n/b" }],
  [
    "list count sizes",
    { prefix: "", from: "", to: "", after: "" },
    { prefix: "n/", from: "n/\0", to: "", after: "" },
  ],
  [
    "list count sizes",
    { prefix: "p", from: "", to: "", after: "p1" },
    { prefix: "n/p", from: "", to: "", after: "n/p1" },
  ],
  [
    "access access-read noop compact jump abort keep-history identity time restore-begin restore-end",
    {},
    {},
  ],
  [
    "lease-grant lease-revoke lease-keep-alive leases-keep-alive lease-keys leases",
    { after: 1 },
    { after: 1 },
  ],
])("a namespace sends the operations %s with fields %j as %j", async (kinds, fields, expected) => {
  for (const kind of kinds.split(" ")) {
    const calls = answering(listed([{ key: "n/a" }], "n/a"));
    const { reply } = await namespacedRequests(calls, "n/").read({ kind, ...fields });
    expect([calls.sent, reply]).toEqual([[{ kind, ...expected }], listed([{ key: "a" }], "a")]);
  }
});

describe("a key's remaining TTL", () => {
  const leased = (lease, key = "k") => listed([{ key, lease }]);
  const leases = (lease, deadline = 170) => ({
    kind: "leases-listed",
    now: 100,
    items: [{ lease, deadline }],
  });

  test.each([
    [null, [leased(0, "k2")], []],
    [Infinity, [leased(0)], []],
    [0, [leased(5), leases(5, 99)], [1]],
    [70, [leased(5), leases(6), leased(7), leases(7)], [1, 1000]],
    [null, [leased(5), leases(6), listed([]), leases(7)], [1, 1000]],
  ])("is reported as %p (case %#)", async (ms, replies, limits) => {
    const calls = answering(...replies);
    expect(await reads.remainingTtl(calls, "k", {})).toBe(ms);
    expect(calls.sent.filter(({ kind }) => kind === "leases")).toMatchObject(
      limits.map((limit) => ({ after: 4, limit })),
    );
  });

  test("lookup fails after 20 attempts if the key's lease keeps changing", async () => {
    const calls = answering(
      ...Array(21)
        .fill([leased(5), leases(6)])
        .flat(),
    );
    const { message } = await errorOf(reads.remainingTtl(calls, "k", {}));
    expect([message, calls.sent.length]).toEqual([
      "ttl: the key's TTL is changing too fast to be read (attempts: 20): try again",
      40,
    ]);
  });
});

test("a version has an author and timestamps only if the store recorded them", async () => {
  const items = [
    { revision: 2, value: null, author: "app", changedAt: 5 },
    { key: "k", revision: 1, value: new Uint8Array() },
  ];
  const [deleted, put] = await reads.history(answering({ kind: "history", items }), "k", {});
  expect(deleted).toEqual({ type: "delete", key: "k", revision: 2, author: "app", changedAt: 5 });
  expect(["type", "author", "changedAt", "expiresAt"].filter((name) => name in put)).toEqual([
    "type",
  ]);
});

test("the results of take, admit and schedule steps contain only the fields present in their replies", async () => {
  const [taken, admitted] = [{ nextMs: 5 }, { remaining: 0, retryAfterMs: 5 }];
  const replies = [
    { kind: "scheduled", items: [], ...taken },
    { kind: "admitted", ...admitted },
    { kind: "scheduled", items: [{ key: "s/1", value: null }] },
  ];
  const calls = answering({ kind: "transacted", branch: "then", replies });
  const steps = [
    { take: "s/", into: "t/", clock: "c" },
    { admit: "k", limit: 1, windowMs: 100 },
    { schedule: "s/", value: "v", clock: "c", runAt: 2e12 },
  ];
  const { results } = await transact(calls, { do: steps }, {});
  expect(results.pop().entries[0].text()).toBe("v");
  expect(results).toStrictEqual([
    { entries: [], ...taken },
    { allowed: false, ...admitted },
  ]);
  expect(calls.sent[0].success.map(({ time }) => time)).toEqual([undefined, undefined, "real"]);
});

test("a transaction has separate limits for conditions and steps, checked before it is sent", async () => {
  const send = (conditions, steps) =>
    errorOf(
      transact(
        answering(compacted),
        {
          if: Array(conditions).fill({ key: "k", exists: false }),
          do: Array(steps).fill({ get: "k" }),
        },
        {},
      ),
    );
  expect((await send(1, 10_000)).code).toBe(compacted.kind);
  // A negated condition counts as two.
  expect((await send(5000, 0)).code).toBe("transaction-too-large");
});
