/** Tests which messages share a write, and that each `publish` keeps its own outcome and order. */
import { expect, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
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

test("each channel has its own write, which a namespace shares", async () => {
  const inside = t.boat.namespace("rooms/");
  const work = () => [
    t.boat.publish("rooms/a", "1"),
    t.boat.publish("rooms/b", "2"),
    inside.publish("a", "3"),
  ];
  expect(await writesOf(work)).toEqual([["1", "3"], ["2"]]);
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

test("below level 11, each message is a write", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(10)) });
  for (const _ of ["unknown", "known"])
    expect(await writesOf(() => publishAll("12"))).toEqual([["1"], ["2"]]);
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
