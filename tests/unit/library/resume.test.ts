/** Tests gaps, costs and errors of kept messages. tests/public/behavior/messages.ts has the rest. */
import { expect, mock, onTestFinished, spyOn, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { Watch } from "../../../src/client/watches/watch.ts";
import type { Message } from "../../../src/index.ts";
import { Calls } from "../../../src/library/calls.ts";
import { Watches } from "../../../src/library/watch.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const keepMs = 600_000;

const keep = async (text: string, options = {}, channel = "news"): Promise<string> =>
  (await t.boat.publish(channel, text, { keepMs, ...options })).id;

async function listen(options = {}, handle = () => undefined) {
  const seen: string[] = [];
  const handler = (message) => {
    seen.push(message.text().trim());
    return handle();
  };
  await t.other.subscribe("news", handler, { onMissed: () => seen.push("missed"), ...options });
  await t.cluster.advance("100ms");
  return seen;
}

/** Runs `work` while the nodes have dropped the watches of `t.other`, and compacts its writes. */
async function duringGap(work: () => Promise<unknown>): Promise<void> {
  t.cluster.pause(t.other);
  await t.cluster.advance(watcherLimits.expiryMs + 2000);
  await work();
  await t.boat.compact((await t.boat.put("other", "")).revision);
  t.cluster.resume(t.other);
  await t.cluster.advance("5s");
}

async function expectNoWatchers(): Promise<void> {
  await t.cluster.advance(watcherLimits.expiryMs + 2000);
  expect(await t.boat.metrics()).toMatch(/^rusty_boat_limit_used\S*"subscriptions"\S* 0$/m);
}

/** Keeps messages that are so large that each is a page of its own. */
async function keepPages(texts: string[], options = {}): Promise<string[]> {
  const ids: string[] = [];
  for (const text of texts) ids.push(await keep(text.padEnd(1_100_000), options));
  return ids;
}

test("a subscriber that falls behind catches up from the kept messages, twice", async () => {
  const seen = await listen();
  await Promise.all([keep("a"), keep("b")]);
  await t.cluster.advance("1s");
  await duringGap(() => Promise.all([keep("c"), keep("d")]));
  await duringGap(() => t.boat.put("other", ""));
  await duringGap(() => keep("e"));
  await keep("f");
  await t.cluster.advance("1s");
  expect(seen).toEqual([..."abcdef"]);
});

test("a subscriber that has resumed but received nothing also catches up", async () => {
  const seen = await listen({ after: await keep("a") });
  await duringGap(() => keep("b"));
  expect(seen).toEqual(["b"]);
});

test("a subscriber that has had no kept message is told of a gap, and gets the later ones", async () => {
  await keep("earlier");
  const seen = await listen();
  await duringGap(() => keep("a").then(() => t.boat.publish("news", "plain")));
  expect(seen).toEqual(["missed", "a"]);
});

test("a prefix is not resumed, and neither is a key whose rights omit the kept messages", async () => {
  const seen: string[] = [];
  const onMissed = () => seen.push("missed");
  const secret = await t.boat.createKey("raw", { read: "~boat-channel/news/" });
  const named = await t.cluster.connect({ secret });
  await named.subscribe("news", (message) => seen.push(message.text()), { onMissed });
  await t.other.subscribe({ prefix: "news" }, (message) => seen.push(message.text()), { onMissed });
  await keep("a");
  await t.cluster.advance("1s");
  t.cluster.pause(named);
  await duringGap(() => keep("lost"));
  t.cluster.resume(named);
  await t.cluster.advance("5s");
  await keep("b");
  await t.cluster.advance("1s");
  expect(seen).toEqual(["a", "a", "missed", "missed", "b", "b"]);
});

test("a subscriber that catches up is told of plain messages, but one that resumes is not", async () => {
  const after = await keep("a");
  const seen = await listen({ after });
  await duringGap(async () => {
    for (const text of ["b", "c"]) {
      await t.boat.publish("news", "plain");
      await keepPages([text]);
    }
  });
  expect(seen).toEqual(["missed", "b", "c"]);
  expect(await listen({ after })).toEqual(["b", "c"]);
});

test("after an expired ID, the gap is reported once, and the kept messages follow", async () => {
  const after = await keep("a", { keepMs: 1000 });
  await keep("b", { keepMs: 1000 });
  await keep("c");
  await t.cluster.advance("2s");
  const seen = await listen({ after });
  await duringGap(() => keep("d"));
  expect(seen).toEqual(["missed", "c", "d"]);
});

test("messages that are published during a long replay follow it, once", async () => {
  const [after] = await keepPages(["a", "b", "c", "d"]);
  const handled = gate();
  const seen = await listen({ after }, () => handled.opened);
  await t.boat.publish("news", "plain");
  await keep("e");
  handled.open();
  await t.cluster.advance("1s");
  expect(seen).toEqual(["b", "c", "d", "plain", "e"]);
});

test.each([
  [1_100_000, "0 1 missed new"],
  [120_000, `${times(15, String).join(" ")} missed new`],
])("messages of %d bytes that expire between two pages are reported", async (bytes, expected) => {
  for (let at = 0; at < 3e6 / bytes; at++) await keep(`${at}`.padEnd(bytes), { keepMs: 5000 });
  await keep("new");
  const handled = gate();
  const seen = await listen({ fromOldest: true }, () => handled.opened);
  await t.cluster.advance("6s");
  handled.open();
  await t.cluster.advance("1s");
  expect(seen.join(" ")).toBe(expected);
});

test("a replay takes one request for each page, and gives each message its own buffer", async () => {
  const texts = times(2500, String);
  // Messages that differ in `keepMs` are not joined.
  await Promise.all(texts.map((text, at) => keep(text, { keepMs: keepMs + Math.min(at, 2490) })));
  const messages: Message[] = [];
  const requests = await requestsOf(async () => {
    for await (const message of await t.other.subscribe("news", { fromOldest: true }))
      if (messages.push(message) === texts.length) break;
  });
  expect(requests).toHaveLength(3);
  expect(messages.map((message) => message.text())).toEqual(texts);
  expect(messages.every(({ bytes }) => bytes.buffer.byteLength === bytes.length)).toBe(true);
});

test("a replay passes a message that fills a page, and repeats no large one", async () => {
  const sizes = [1, 1, 1_100_000, 400_000, 400_000, 400_000, 400_000];
  for (const [at, bytes] of sizes.entries()) await keep(`${at}`.padEnd(bytes));
  const send = spyOn(Calls.prototype, "send");
  onTestFinished(() => send.mockRestore());
  const seen = await listen({ fromOldest: true });
  await t.cluster.advance("1s");
  expect(seen).toEqual(times(sizes.length, String));
  const replies = await Promise.all(send.mock.results.map(({ value }) => value));
  const items = replies.flatMap(({ reply }) => reply.items);
  expect(items.filter(({ value }) => value?.length > 1)).toHaveLength(5);
});

test("a replay continues after an outage", async () => {
  await keepPages(["a", "b", "c"]);
  const watch = spyOn(Watches.prototype, "watch");
  onTestFinished(() => watch.mockRestore());
  const handled = gate();
  const seen = await listen({ fromOldest: true, onError() {} }, () => handled.opened);
  t.cluster.kill(1);
  handled.open();
  await t.cluster.advance("40s");
  t.cluster.restart(1);
  await t.cluster.advance("10s");
  expect(seen).toEqual(["a", "b", "c"]);
  const isConnected = watch.mock.results.map(({ value }) => value.connected);
  expect(isConnected.filter(Boolean)).toHaveLength(1);
});

test("closing a subscription during a replay ends it quietly", async () => {
  const after = await keep("expired", { keepMs: 100 });
  await keepPages(["a", "b"], { keepMs: 5000 });
  await keepPages(["c", "d"]);
  await t.cluster.advance("1s");
  const onMissed = mock();
  const subscribe = async (options) => {
    const subscription = await t.other.subscribe("news", { onMissed, ...options });
    return [subscription, subscription[Symbol.asyncIterator]()];
  };
  const [, readingAhead] = await subscribe({ fromOldest: true });
  await readingAhead.next();
  await readingAhead.return();

  const [, unread] = await subscribe({ after });
  const [overtaken, messages] = await subscribe({ fromOldest: true });
  await messages.next();
  await t.cluster.advance("5s");
  await messages.next();
  await t.cluster.advance("1s");
  t.other.close();
  expect([(await unread.next()).done, (await messages.next()).done]).toEqual([true, true]);
  expect([overtaken.error, onMissed.mock.calls]).toEqual([null, []]);
});

test("an ID of another channel, of the future or of another store is a gap", async () => {
  // The first write tells the client the level, so the next two messages share a revision.
  await keep("", {}, "other");
  const [own, other] = await Promise.all([keep("a"), keep("secret", {}, "other")]);
  const [revision, , origin] = own.split("-");
  expect(other).toStartWith(`${revision}-`);
  for (const after of [other, `${revision}-1-${origin}`])
    expect(await listen({ after })).toEqual(["missed"]);
  const future = await listen({ after: `zzzz-0-${origin}` });
  await duringGap(() => keep("b"));
  expect(future).toEqual(["missed", "missed", "b"]);

  spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => process.emitWarning.mockRestore());
  t.cluster.reinstall();
  [t.boat, t.other] = [await t.cluster.connect(), await t.cluster.connect()];
  await keep("", {}, "other");
  expect(await keep("new")).toStartWith(`${revision}-`);
  expect(await listen({ after: own })).toEqual(["missed"]);
});

test("messages that a node sends one by one have the same IDs", async () => {
  const { addEvents } = Watch.prototype;
  const spy = spyOn(Watch.prototype, "addEvents").mockImplementation(function (events) {
    this.options.takesJoined = false;
    addEvents.call(this, events);
  });
  onTestFinished(() => spy.mockRestore());
  const seen: string[] = [];
  await t.other.subscribe({ prefix: "" }, ({ id }) => seen.push(id));
  await keep("");
  const ids = await Promise.all(times(6, (at) => keep("", {}, at < 3 ? "news" : "other")));
  await t.cluster.advance("1s");
  expect(seen.slice(1)).toEqual(ids);
});

test("a burst stays joined, unless its messages differ in `keepMs`", async () => {
  const revisionsOf = (ids: string[]) => new Set(ids.map((id) => id.split("-")[0])).size;
  expect(revisionsOf(await Promise.all(times(600, () => keep("a"))))).toBe(3);
  expect(revisionsOf(await Promise.all(times(200, (at) => keep("a", {}, `c${at % 50}`))))).toBe(1);
  const results = await Promise.all([
    t.boat.publish("mixed", "a", { keepMs: 100 }),
    t.boat.publish("mixed", "b", { keepMs }),
    t.boat.publish("mixed", "c"),
  ]);
  expect(revisionsOf([results[0].id, results[1].id])).toBe(2);
  expect(results[2]).toBeUndefined();
});

test("a resume that has missed nothing reads one entry in one request", async () => {
  let after = "";
  for (let count = 0; count < 50; count++) after = await keep("a");
  const send = spyOn(Calls.prototype, "send");
  onTestFinished(() => send.mockRestore());
  expect(await requestsOf(() => listen({ after }))).toHaveLength(1);
  expect((await send.mock.results[0].value).reply.items).toHaveLength(1);
});

test("an unread subscription reads one page, and later delivers everything", async () => {
  await keepPages(["a", "b"]);
  let subscription: AsyncIterable<Message>;
  const requests = await requestsOf(async () => {
    subscription = await t.other.subscribe("news", { fromOldest: true });
    await t.cluster.advance("5s");
  });
  expect(requests).toHaveLength(1);
  await keepPages([..."cdefgh"]);
  await duringGap(() => keep("i"));
  const seen: string[] = [];
  for await (const message of subscription) if (seen.push(message.text().trim()) === 9) break;
  expect(seen).toEqual([..."abcdefghi"]);
});

test("a gap throws from a loop, unless `onMissed` accepts it", async () => {
  const after = await keep("a", { keepMs: 100 });
  await keep("b");
  await t.cluster.advance("1s");
  const first = async (options) => {
    const subscription = await t.other.subscribe("news", { after, ...options });
    for await (const message of subscription) return message.text();
  };
  expect(await errorOf(first({}))).toMatchObject({ code: "messages-missed" });
  expect(await first({ onMissed() {} })).toBe("b");
  expect(await errorOf(first({ onMissed: () => Promise.reject("no") }))).toBe("no");
  await expectNoWatchers();
});

test.each(["break", "return", "close", "abort", "client"])("`%s` ends a loop", async (how) => {
  const stop = new AbortController();
  const subscription = await t.other.subscribe("news", { signal: stop.signal });
  const messages = subscription[Symbol.asyncIterator]();
  await Promise.all([keep("a"), keep("b")]);
  expect((await messages.next()).value.text()).toBe("a");
  if (how === "break") for await (const _ of messages) break;
  if (how === "return") await messages.next();
  const waiting = how === "return" ? messages.next() : null;
  if (how === "return") await messages.return();
  if (how === "close") subscription.close();
  if (how === "abort") stop.abort();
  if (how === "client") t.other.close();
  expect((await (waiting ?? messages.next())).done).toBe(true);
  expect(subscription.error).toBeNull();
  await expectNoWatchers();
});

test("at level 11, only keeping fails", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(11)) });
  const seen = await listen({ fromOldest: true });
  for (const _ of ["new client", "known level"]) {
    const calls = [errorOf(keep("a")), t.boat.publish("other", ""), t.boat.publish("news", "b")];
    expect((await Promise.all(calls))[0]).toMatchObject({ code: "level-too-low", applied: "no" });
  }
  await t.cluster.advance("1s");
  expect(seen).toEqual(["b", "b"]);
});

test("invalid arguments are rejected", async () => {
  const after = await keep("a");
  const [handled, looped] = [await t.boat.subscribe("a", () => {}), await t.boat.subscribe("a")];
  looped[Symbol.asyncIterator]();
  const malformed = ["", "1", 1, {}, [after], `${after}\n`, `x${after}-`, "zzzzzzzzzz-0-0"];
  const problems = [
    ...malformed.map((id) => [() => t.boat.subscribe("a", { after: id }), "the `id` of a message"]),
    [() => t.boat.subscribe({ prefix: "a" }, { after }), "not a prefix"],
    [() => t.boat.subscribe({ prefix: "a" }, { fromOldest: true }), "not a prefix"],
    [() => t.boat.subscribe("a", { fromOldest: 1 }), "`fromOldest` must be"],
    [() => t.boat.subscribe("a", after), "`handler` must be a function"],
    [() => t.boat.subscribe("a", {}, {}), "`handler` must be a function"],
    ...[0, "1s", Number.NaN, null].map((ms) => [() => keep("", { keepMs: ms }), "`keepMs` must"]),
    ...[handled, looped].map((one) => [() => one[Symbol.asyncIterator](), "or by one loop"]),
  ];
  for (const [call, text] of problems) expect((await errorOf(call)).message).toContain(text);
});
