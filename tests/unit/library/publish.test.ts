/** Tests which messages share a write, and that each `publish` keeps its own outcome and order. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { ClientTransport } from "../../../src/client/transport.ts";
import { AbortError, TimeoutError } from "../../../src/index.ts";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

/** Returns the messages and other puts of each revision that `work` causes. */
async function writesOf(work: () => Promise<unknown>[]): Promise<string[][]> {
  const after = (await t.other.put("start", "")).revision;
  await Promise.allSettled(work());
  await t.other.put("end", "");
  const writes: string[][] = [];
  for await (const { changes } of t.other.watch({ after }).batches()) {
    if (changes[0].key === "end") break;
    writes.push(changes.flatMap((change) => (change.type === "put" ? change.text() : [])));
  }
  return writes;
}

const sizesOf = async (work) => (await writesOf(work)).map(({ length }) => length);
const publishAll = (texts: string, options = {}) =>
  [...texts].map((text) => t.boat.publish("news", text, options));

test("a new client's first burst is joined, up to 256 messages or 100 KiB in a write", async () => {
  expect(await sizesOf(() => publishAll("x".repeat(600)))).toEqual([256, 256, 88]);
  const sized = (length) => t.boat.publish("news", "x".repeat(length));
  expect(await sizesOf(() => times(25, () => sized(10_000)))).toEqual([10, 10, 5]);
  expect(await sizesOf(() => [1, 200_000, 1, 1].map(sized))).toEqual([1, 1, 2]);
});

test("a channel's messages are joined, even if some come through a namespace", async () => {
  const inside = t.boat.namespace("rooms/");
  const work = () => [
    t.boat.publish("rooms/a", "1"),
    t.boat.publish("rooms/b", "2"),
    inside.publish("a", "3"),
  ];
  expect(await writesOf(work)).toEqual([["1", "3", "2"]]);
});

test("the messages of different channels share a write, within the same limits", async () => {
  const spread = (count, length, options = {}) =>
    times(count, (at) => t.boat.publish(`rooms/${at}`, "x".repeat(length), options));
  expect(await sizesOf(() => spread(300, 1))).toEqual([256, 44]);
  expect(await sizesOf(() => spread(12, 10_000))).toEqual([10, 2]);
  expect(await sizesOf(() => [...publishAll("12"), ...spread(2, 1)])).toEqual([4]);
  const pairs = () => [...spread(1000, 1), ...spread(1000, 1)];
  expect(await sizesOf(pairs)).toEqual([...times(7, () => 256), 208]);
  expect(await sizesOf(() => [...spread(6, 10_000), ...spread(6, 10_000)])).toEqual([10, 2]);
  const timed = () => publishAll("1", { timeoutMs: 9000 });
  expect(await sizesOf(() => [...spread(2, 1), ...timed()])).toEqual([2, 1]);
});

test("the messages of several turns all arrive if they have waited for the level together", async () => {
  const slowly = async () => {
    t.cluster.pause(1);
    const calls = publishAll("12");
    for (const text of "34") {
      await t.cluster.advance(20);
      calls.push(...publishAll(text));
    }
    t.cluster.resume(1);
    await Promise.all(calls);
  };
  expect(await writesOf(() => [slowly()])).toEqual([["1", "2"], ["3"], ["4"]]);
});

test("a message that a named key may not publish does not fail the others", async () => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  const boat = await t.cluster.connect({ secret });
  const calls = ["app/a", "other", "app/b"].map((channel) => boat.publish(channel, ""));
  const codes = (await Promise.allSettled(calls)).map(({ reason }) => reason?.code);
  expect(codes).toEqual([undefined, "not-permitted", undefined]);
});

test("no message passes another call, or is passed by one", async () => {
  await t.boat.publish("news", "");
  const work = () => [...publishAll("12"), t.boat.put("state", "put"), ...publishAll("34")];
  expect(await writesOf(work)).toEqual([["1", "2"], ["put"], ["3", "4"]]);
});

test("a call that follows a new client's burst does not pass it either", async () => {
  const later = async () => {
    await t.cluster.advance(1);
    await t.boat.put("state", "put");
  };
  expect((await writesOf(() => [...publishAll("12"), later()])).flat()).toEqual(["1", "2", "put"]);
});

test("at level 11, only the channels with one message share a write", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(11)) });
  const lone = () => ["a", "b"].map((channel) => t.boat.publish(channel, ""));
  expect(await sizesOf(() => [...publishAll("12"), ...lone()])).toEqual([2, 2]);
});

test("subscribers get each message of a write with several channels, in order", async () => {
  const [all, one] = [[], []];
  await t.other.subscribe({ prefix: "rooms/" }, (message) => all.push(message.text()));
  await t.other.subscribe("rooms/b", (message) => one.push(message.text()));
  await Promise.all(
    ["a1", "b1", "c1", "b2", "a2"].map((text) => t.boat.publish(`rooms/${text[0]}`, text)),
  );
  await t.cluster.advance(100);
  expect([all.join(), one.join()]).toEqual(["a1,a2,b1,b2,c1", "b1,b2"]);
});

test("below level 11, each message is a write", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(10)) });
  for (const _ of ["unknown", "known"])
    expect(
      await sizesOf(() => [...publishAll("12"), t.boat.publish("a", ""), t.boat.publish("b", "")]),
    ).toEqual([1, 1, 1, 1]);
});

test("an abort drops only the messages with that signal", async () => {
  await t.boat.publish("news", "");
  const stop = new AbortController();
  let errors: Promise<unknown>[] = [];
  const writes = await writesOf(() => {
    const first = publishAll("12");
    errors = publishAll("34", { signal: stop.signal }).map(errorOf);
    const last = publishAll("5");
    stop.abort("why");
    return [...first, ...last];
  });
  expect(writes).toEqual([["1", "2"], ["5"]]);
  for (const error of await Promise.all(errors)) {
    expect(error).toBeInstanceOf(AbortError);
    expect(error).toMatchObject({ applied: "no", cause: "why" });
  }
});

test("each message has its own timeout and error, which it can settle", async () => {
  await t.boat.publish("news", "");
  t.cluster.pause(1);
  const { now } = t.cluster;
  const timed = (call) => errorOf(call).then((error) => ({ error, ms: t.cluster.now - now }));
  const brief = publishAll("12", { timeoutMs: 300 }).map(timed);
  const patient = publishAll("3", { timeoutMs: 4000 });
  const [first, second] = await Promise.all(brief);
  t.cluster.resume(1);
  await Promise.all(patient);
  expect(first.error).not.toBe(second.error);
  for (const { error, ms } of [first, second]) {
    expect([error instanceof TimeoutError, error.applied]).toEqual([true, "unknown"]);
    expect(ms).toBeWithin(300, 350);
    expect(await error.settle()).toEqual({ applied: true, succeeded: true });
  }
});

test("a message whose time ran out in a long turn is not sent with a later one", async () => {
  await t.boat.publish("news", "");
  const inLongTurn = async () => {
    t.cluster.pause(t.boat);
    const first = errorOf(t.boat.publish("news", "1", { timeoutMs: 100 }));
    await t.cluster.advance(200);
    const second = t.boat.publish("news", "2", { timeoutMs: 100 });
    t.cluster.resume(t.boat);
    await Promise.all([first, second]);
  };
  expect(await writesOf(() => [inLongTurn()])).toEqual([["2"]]);
});

test("a subscriber asks for joined messages only at level 11, which no older node serves", async () => {
  const send = spyOn(ClientTransport.prototype, "sendWatchRequest");
  onTestFinished(() => send.mockRestore());
  const flagsAt = async (level) => {
    await t.restart({ prepare: (server) => server.changeRelease(featureLevel(level)) });
    send.mockClear();
    await t.other.subscribe("news", () => {});
    await t.cluster.advance("2s");
    return [...new Set(send.mock.calls.map(([, request]) => request.takesJoined))];
  };
  expect([await flagsAt(10), await flagsAt(11)]).toEqual([[undefined], [true]]);
});

test("waiting for the level delays neither a short timeout nor an abort", async () => {
  t.cluster.pause(1);
  const [stop, { now }] = [new AbortController(), t.cluster];
  await Promise.all(publishAll("12", { timeoutMs: 100 }).map(errorOf));
  const aborted = publishAll("12", { signal: stop.signal }).map(errorOf);
  await t.cluster.advance(10);
  stop.abort();
  await Promise.all(aborted);
  expect(t.cluster.now - now).toBeLessThan(150);
  await Promise.all(publishAll("12", { timeoutMs: 2000 }).map(errorOf));
  expect(t.cluster.now - now).toBeWithin(2100, 2200);
});

test("`dispose` waits for the messages of its turn, and `close` fails them", async () => {
  const work = () => [...publishAll("12"), t.boat.dispose()];
  expect((await writesOf(work)).flat()).toEqual(["1", "2"]);
  const error = errorOf(t.other.publish("news", ""));
  t.other.close();
  expect(await error).toMatchObject({ code: "closed", applied: "no" });
});

test("a lock is released after the messages that were published under it", async () => {
  const lock = await t.boat.lock("job");
  const after = (await t.other.put("start", "")).revision;
  await Promise.all([
    ...times(3000, () => t.boat.publish("news", "x".repeat(5000))),
    lock.release(),
  ]);
  const { revision } = await t.other.put("end", "");
  for await (const change of t.other.watch({ prefix: "lock/", after })) {
    expect(change.revision).toBe(revision - 1);
    break;
  }
});

test("each message is traced as a call", async () => {
  expect(await requestsOf(() => Promise.all(publishAll("123")))).toEqual(["txn", "txn", "txn"]);
});

test("a subscriber and a plain watch of one client each get joined messages in their form", async () => {
  const [messages, changes] = [[], []];
  await t.other.subscribe("news", (message) => messages.push(message));
  const watch = t.other.watch({ prefix: "~boat-channel/" });
  await watch.ready;
  // The client merges their subscriptions.
  await t.cluster.advance("3s");
  await Promise.all(publishAll("123"));
  for await (const change of watch) if (changes.push(change.text?.() ?? "-") === 6) break;
  await t.cluster.advance("1s");
  expect(changes.join("")).toBe("1-2-3-");
  expect(messages.map(({ bytes }) => [bytes.buffer.byteLength, ...bytes])).toEqual([
    [1, 49],
    [1, 50],
    [1, 51],
  ]);
});
