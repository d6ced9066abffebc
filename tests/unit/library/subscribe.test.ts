/** Tests gaps, errors and delays of subscriptions. tests/public/behavior/messages.ts has the rest. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { Watches } from "../../../src/library/watch.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { errorOf, gate, times, useBench } from "./recipe-support.ts";

const t = useBench();

async function listen(boat, options = {}, handle = () => undefined) {
  const seen: unknown[] = [];
  const handler = (message) => {
    seen.push(message.text());
    return handle();
  };
  const subscription = await boat.subscribe("news", handler, {
    onMissed: () => void seen.push("missed"),
    onError: (error) => seen.push(error.code ?? error),
    ...options,
  });
  return Object.defineProperty(seen, "subscription", { value: subscription });
}

function warnings(): string[] {
  const texts: string[] = [];
  const spy = spyOn(process, "emitWarning").mockImplementation(
    (text, { code }) => void texts.push(`${code}: ${text}`),
  );
  onTestFinished(() => spy.mockRestore());
  return texts;
}

const compact = async () => t.boat.compact((await t.boat.put("other", "")).revision);

/** Publishes a message that `t.other` cannot get, because the nodes have dropped its watch. */
async function causeGap(): Promise<void> {
  t.cluster.pause(t.other);
  await t.cluster.advance(watcherLimits.expiryMs + 2000);
  await t.boat.publish("news", "lost");
  await compact();
  t.cluster.resume(t.other);
  await t.cluster.advance("5s");
}

test("messages that are published during `onMissed` are delivered after it", async () => {
  const reloaded = gate();
  const onMissed = async () => {
    seen.push("missed");
    await reloaded.opened;
    throw "failed";
  };
  const seen = await listen(t.other, { onMissed });
  await causeGap();
  await t.boat.publish("news", "new");
  await t.cluster.advance("1s");
  expect([...seen]).toEqual(["missed"]);
  reloaded.open();
  await t.cluster.advance("1s");
  await causeGap();
  expect([...seen]).toEqual(["missed", "failed", "new", "missed", "failed"]);
  expect(seen.subscription.error).toBeNull();
});

test("without callbacks, a gap and a handler's error are warnings", async () => {
  const texts = warnings();
  await t.other.subscribe({ prefix: "ne" }, () => Promise.reject(new Error("no")));
  await t.other.subscribe("news", () => {});
  await causeGap();
  await t.boat.publish("news", "new");
  await t.cluster.advance("1s");
  expect(texts.toSorted()).toEqual([
    expect.stringContaining('messages-missed: the subscription to "news" may have missed'),
    expect.stringContaining('messages-missed: the subscription to the prefix "ne" may have missed'),
    'subscription-error: the subscription to the prefix "ne" has a handler that threw an error: no',
  ]);
});

test("an outage after a gap is reported once, and `onMissed` waits for its end", async () => {
  const handled = gate();
  const seen = await listen(t.other, {}, () => handled.opened);
  await t.boat.publish("news", "first");
  await t.cluster.advance("1s");
  await causeGap();
  t.cluster.kill(1);
  handled.open();
  await t.cluster.advance("10s");
  expect([...seen]).toEqual(["first"]);
  await t.cluster.advance("90s");
  expect([...seen]).toEqual(["first", "unreachable"]);
  t.cluster.restart(1);
  await t.cluster.advance("5s");
  await t.boat.publish("news", "new");
  await t.cluster.advance("1s");
  expect([...seen]).toEqual(["first", "unreachable", "missed", "new"]);
});

test.each(["subscription", "client"])(
  "closing the %s during an outage ends the attempts quietly",
  async (what) => {
    const handled = gate();
    const seen = await listen(t.other, {}, () => handled.opened);
    await t.boat.publish("news", "first");
    await t.cluster.advance("1s");
    await causeGap();
    t.cluster.kill(1);
    handled.open();
    await t.cluster.advance("1s");
    if (what === "client") t.other.close();
    else await seen.subscription[Symbol.asyncDispose]();
    t.cluster.restart(1);
    await t.cluster.advance("5s");
    await t.boat.publish("news", "new");
    await t.cluster.advance("60s");
    expect([...seen]).toEqual(["first"]);
  },
);

test.each([1, 3].flatMap((nodes) => [1100, 2000, 9900].map((ms) => [nodes, ms])))(
  "with %d nodes, a pause of %d ms costs no message, whatever is compacted meanwhile",
  async (nodes, ms) => {
    await t.restart({ nodes });
    const seen = await listen(t.other);
    // A subscription also leaves a node that has had no new revision for ten seconds.
    for (const [round, idleMs] of [9400, 9490, 250].entries()) {
      await t.cluster.advance(idleMs);
      t.cluster.pause(t.other);
      await compact();
      if (round > 0) await t.boat.publish("news", `${round}`);
      await compact();
      await t.cluster.advance(ms);
      t.cluster.resume(t.other);
      await t.cluster.advance("600ms");
      await t.boat.put("other", "");
    }
    expect([...seen]).toEqual(["1", "2"]);
  },
);

test("a pause costs no message if it begins before the node has confirmed that it is up to date", async () => {
  await t.restart({ nodes: 3 });
  const clients = await Promise.all(times(6, () => t.cluster.connect()));
  const subscribe = (boat) => listen(boat).finally(() => t.cluster.pause(boat));
  const subscribers = await Promise.all(clients.map(subscribe));
  await t.boat.publish("news", "1");
  await compact();
  await t.cluster.advance("3s");
  await t.boat.publish("news", "2");
  await compact();
  for (const boat of clients) t.cluster.resume(boat);
  await t.cluster.advance("3s");
  for (const seen of subscribers) expect([...seen]).toEqual(["1", "2"]);
});

test("every node tells its subscribers of a message about as soon as the publisher hears", async () => {
  await t.restart({ nodes: 3 });
  const delays: number[] = [];
  for (let count = 0; count < 9; count++)
    await (await t.cluster.connect()).subscribe("news", (message) =>
      delays.push(t.cluster.now - Number(message.text())),
    );
  await t.boat.put("other", "");
  let publishMs = 0;
  for (const pauseMs of [1000, 37, 5000, 1]) {
    await t.cluster.advance(pauseMs);
    const { now } = t.cluster;
    await t.boat.publish("news", `${now}`);
    publishMs = Math.max(publishMs, t.cluster.now - now);
  }
  await t.cluster.advance("1s");
  expect(delays).toHaveLength(36);
  expect(Math.max(...delays)).toBeLessThanOrEqual(1.5 * publishMs);
});

test("only a put that its transaction deletes again is a message", async () => {
  const [a, b] = ["~boat-channel/a/", "~boat-channel/b/"];
  const seen: string[] = [];
  const subscription = await t.other.subscribe({ prefix: "" }, (message) => {
    if (seen.push(message.text()) === 3) subscription.close();
  });
  await t.boat.put(a, "stays");
  await t.boat.txn({ do: [{ put: b, value: "stays" }, { delete: a }] });
  const both = [{ put: a, value: "a" }, { put: b, value: "b" }, { delete: b }, { delete: a }];
  for (const _ of [1, 2]) await t.boat.txn({ do: both });
  await t.cluster.advance("1s");
  expect(seen).toEqual(["a", "b", "a"]);
});

test("`subscribe` fails if its client is closed before a node serves the watch", async () => {
  const close = spyOn(Watches.prototype, "watch").mockImplementation(function (...args) {
    close.mockRestore();
    queueMicrotask(() => t.other.close());
    return this.watch(...args);
  });
  expect((await errorOf(listen(t.other))).code).toBe("closed");
});

test("below level 9, both calls say what to upgrade", async () => {
  await t.restart({ prepare: (server) => server.changeRelease(featureLevel(8)) });
  for (const call of [() => t.boat.publish("news", ""), () => listen(t.boat)])
    expect(await errorOf(call)).toMatchObject({ code: "level-too-low", applied: "no" });
});

test("`subscribe` fails if it times out, is aborted or its client is closed", async () => {
  t.cluster.kill(1);
  const [stop, { now }] = [new AbortController(), t.cluster];
  expect((await errorOf(listen(t.boat, { timeoutMs: 200 }))).code).toBe("unreachable");
  expect(t.cluster.now - now).toBeLessThan(1000);
  const errors = [errorOf(listen(t.boat, { signal: stop.signal })), errorOf(listen(t.other))];
  stop.abort("why");
  t.other.close();
  expect(await Promise.all(errors)).toMatchObject([
    { code: "aborted", cause: "why" },
    { code: "closed" },
  ]);
});

test("invalid arguments are rejected, and the longest name works", async () => {
  const [boat, handler] = [t.boat.namespace("ü/"), () => {}];
  const longest = "x".repeat(4096 - 3);
  const problems = [
    [() => boat.publish("", "a"), "publish: `channel` is empty"],
    [() => boat.publish(1, "a"), "publish: `channel` must be a string"],
    [() => boat.publish(`${longest}x`, "a"), `\`channel\` must be at most ${longest.length} bytes`],
    [() => boat.publish("a"), "publish: `message` is undefined"],
    [() => boat.publish("a", "a", { ttlMs: 1 }), "ttlMs"],
    [() => boat.subscribe("", handler), "subscribe: `channel` is empty"],
    ...[["a"], null, {}].map((channel) => [
      () => boat.subscribe(channel, handler),
      "or `{ prefix }`",
    ]),
    [() => boat.subscribe({ prefix: undefined }, handler), "`channel.prefix` is undefined"],
    [() => boat.subscribe({ prefix: "", key: "a" }, handler), "key"],
    [() => boat.subscribe("a", undefined, {}), "`handler` must be a function"],
    [() => boat.subscribe("a", handler, { onMissed: 1 }), "`onMissed` must be a function"],
    [() => boat.subscribe("a", handler, { onError: 1 }), "`onError` must be a function"],
    [() => boat.subscribe("a", handler, { onMessage: handler }), "onMessage"],
  ];
  for (const [call, text] of problems) expect((await errorOf(call)).message).toContain(text);
  const { promise, resolve } = Promise.withResolvers();
  await boat.subscribe(longest, ({ channel }) => resolve(channel));
  await boat.publish(longest, "a");
  expect(await promise).toBe(longest);
});

test("many subscriptions of one client share a few of a node's watchers", async () => {
  let count = 0;
  await Promise.all(times(300, (at) => t.other.subscribe(`room/${at}`, () => count++)));
  await Promise.all(times(300, (at) => t.boat.publish(`room/${at}`, "")));
  await t.cluster.advance("3s");
  expect(count).toBe(300);
  expect(await t.boat.metrics()).toMatch(/^rusty_boat_limit_used\S*"subscriptions"\S* [1-8]$/m);
});
