/** Tests watches on scripted streams, covering each way a stream can end or go silent. */

import { expect, mock, test } from "bun:test";
import { BoatError, TimeoutError } from "../../../../src/index.ts";
import { observe } from "../../../../src/library/election.ts";
import { endError, Watches } from "../../../../src/library/watch.ts";
import { watcherLimits } from "../../../../src/operations/watch-messages.ts";
import { errorOf, gate } from "../recipe-support.ts";
import { led, put, scripted, silence } from "./scripted-watches.ts";
import { bytes, failure, listenerCount } from "./support.ts";

const whole = ({ message, code, applied }) => [message, code, applied];

test("a watch fails with a specific error if it is compacted, the store is replaced, or the nodes are full", async () => {
  const { filtersMax, watchersMax } = watcherLimits;
  const ends = ["compacted", "replaced", "full"].map((kind) => ({ kind, next: 5 }));
  const errors = [
    ["the changes after revision 4 are no longer available", "compacted", "no"],
    [
      "the nodes now have a different store than the one that revision 4 came from; list the keys and watch again",
      "replaced",
      "no",
    ],
    [
      `every responding node has reached its limit of ${filtersMax} watched keys and prefixes, its memory limit for their names, or its limit of ${watchersMax} subscriptions`,
      "too-many-watches",
      "no",
    ],
  ];
  expect(ends.map(endError).map(whole)).toEqual(errors);
  expect(whole(await errorOf(scripted([ends[0]]).watch().ready))).toEqual(errors[0]);
  expect(whole(await errorOf(scripted([ends[1]]).watch().next()))).toEqual(errors[1]);
  await scripted([{ kind: "closed" }]).watch().ready;
});

test("a watch validates its options and passes them to the stream", async () => {
  for (const [options, rule] of [
    [{ key: 1 }, "`key` must be a string, not 1"],
    [{ prefix: 1 }, "`prefix` must be a string, not 1"],
    [{ key: "a", prefix: "" }, "`prefix` and `key` are mutually exclusive"],
    [{ previous: 1 }, "`previous` must be true or false, not 1"],
    [{ atLeader: 1 }, "`atLeader` must be true or false, not 1"],
    [{ signal: 1 }, "`signal` must be an AbortSignal, not 1"],
    [{ after: null }, "`after` must be a revision or the cursor of a change, not null"],
  ])
    expect((await errorOf(() => scripted([]).watch(options))).message).toBe(`watch: ${rule}`);
  expect((await errorOf(() => scripted([]).watch({ key: "" }))).code).toBe("key-empty");
  const { seen, watch } = scripted([]);
  await watch({ key: "k", atLeader: true }).ready;
  await watch().ready;
  expect(seen.watches).toMatchObject([
    { prefix: "k", isExact: true, atLeader: true },
    { prefix: "", isExact: false, atLeader: false },
  ]);
});

test("a watch keeps waiting through silence, unless a node rejects the client and no node responds", async () => {
  const answered = { ...silence("other-secret"), hasAnswered: true };
  const { seen, watch } = scripted([
    silence("refused"),
    silence("other-secret", "answered"),
    answered,
  ]);
  expect(await Array.fromAsync(watch())).toEqual([]);
  expect([seen.waits, seen.closes]).toEqual([[70, 70, 70, Number.POSITIVE_INFINITY], 1]);
  const served = scripted([put(5)]);
  expect(await Array.fromAsync(served.watch())).toMatchObject([{ type: "put", revision: 5 }]);
  expect(served.seen.waits).toEqual([70, Number.POSITIVE_INFINITY]);
  for (const kind of ["other-secret", "other-cluster"]) {
    const refused = scripted([silence(kind, "refused")]).watch();
    expect(await errorOf(refused.next())).toBeInstanceOf(BoatError);
  }
});

test("an aborted watch opens no stream, and `ready` can be awaited again after a timeout", async () => {
  const { seen, watch } = scripted([silence("refused"), { kind: "accepted" }]);
  const aborted = watch({ signal: AbortSignal.abort() });
  await aborted.ready;
  expect([aborted.connected, await aborted.next(), seen.watches]).toEqual([
    false,
    { done: true, value: undefined },
    [],
  ]);
  const slow = watch();
  expect(await errorOf(slow.ready)).toBeInstanceOf(TimeoutError);
  await slow.ready;
  await slow.ready;
  expect([seen.waits, seen.watches.length]).toEqual([[70, 70], 1]);
});

test("reading a previous value is retried only after a timeout", async () => {
  const late = new TimeoutError("late", { code: "no-answer", applied: "no" });
  const denied = failure("denied");
  const { seen, watch } = scripted([put(5)], [late, late, denied]);
  expect(await errorOf(watch({ previous: true }).next())).toBe(denied);
  expect(seen.reads).toHaveLength(3);
  const unavailable = { kind: "revision-unavailable", revision: 4 };
  const compacted = scripted([put(5)], [unavailable]).watch({ previous: true });
  expect((await errorOf(compacted.next())).message).toBe(
    "the changes after revision 4 are no longer available",
  );
});

test("watches that start together share one read, and writes wait for that read", async () => {
  const { calls, seen } = scripted([], [led("a", 1), { kind: "revision-unavailable" }]);
  calls.holdWritesUntil = mock();
  const watches = new Watches(calls);
  await Promise.all([watches.watch({}, "").ready, watches.watch({}, "").ready]);
  expect(seen.watches).toMatchObject([{ from: 10 }, { from: 10 }]);
  const refused = watches.watch({}, "");
  expect([refused.connected, (await errorOf(refused.ready)).code]).toEqual([
    false,
    "revision-unavailable",
  ]);
  expect(calls.holdWritesUntil).toHaveBeenCalledTimes(2);
});

test("a watch allows only one reader, yields copies of values, and yields nothing after an abort", async () => {
  const events = [5, 6, 7]
    .flatMap((revision) => put(revision).events)
    .map((event) => ({ ...event, created: 5 }));
  const abort = new AbortController();
  const watch = scripted([{ kind: "events", events }]).watch({
    signal: abort.signal,
    previous: true,
  });
  const batches = watch.batches();
  await batches.next();
  const [change] = (await batches.next()).value.changes;
  for (const entry of [change, change.previous]) entry.bytes.fill(0);
  expect(events.map(({ value }) => value)).toEqual(Array(3).fill(bytes("v")));
  expect((await errorOf(watch.next())).message).toBe("watch: a watch can be iterated only once");
  abort.abort();
  expect([
    await Array.fromAsync(batches),
    await Array.fromAsync(watch.batches()),
    listenerCount(abort.signal),
  ]).toEqual([[], [], 0]);
});

test("a watch opens its stream on first use, unless it is closed while starting", async () => {
  const { calls, seen, watch } = scripted([]);
  const [used, ended] = [watch(), watch()];
  expect([used.connected, ended.connected]).toEqual([false, false]);
  await ended.return();
  calls.read = () => gate().opened;
  const starting = watch({ after: undefined });
  expect(await Promise.all([starting.next(), starting.return()])).toMatchObject([
    { done: true },
    { done: true },
  ]);
  expect(seen.watches).toHaveLength(1);
});

test("the namespace prefix counts toward a watched key's length, and is not itself reported as a key", async () => {
  const watches = new Watches(scripted([put(5)]).calls);
  expect(await Array.fromAsync(watches.watch({ after: 4 }, "k"))).toEqual([]);
  expect((await errorOf(() => watches.watch({ key: "k" }, "n".repeat(1_572_864)))).code).toBe(
    "key-too-long",
  );
});

test("watch and observe loops throw the error of a failed node and leave no listener behind", async () => {
  const { calls, watch } = scripted([put(5)], [led("a", 1)]);
  const closing = new AbortController();
  const error = failure("node-failed");
  Object.assign(calls, {
    closed: closing.signal,
    throwIfFailed: () => closing.signal.throwIfAborted(),
  });
  const [stopped, running] = [watch(), observe(calls, "e", {})];
  await Promise.all([stopped.next(), running.next()]);
  closing.abort(error);
  expect((await stopped.return()).done).toBe(true);
  for (const loop of [running, observe(calls, "e", {}), watch()])
    expect(await errorOf(loop.next())).toBe(error);
  expect(listenerCount(closing.signal)).toBe(0);
});

test.each([false, true])("a change includes its timestamp (previous: %p)", async (previous) => {
  const events = [{ ...put(5).events[0], created: 5, changedAt: 70 }];
  const [change] = await Array.fromAsync(
    scripted([{ kind: "events", events }]).watch({ previous }),
  );
  expect(change.changedAt).toBe(70);
});
