/** Publishing messages, and subscribing to channels. */
import { expect } from "bun:test";
import { errorOf, gate, test, times } from "../suite.ts";

/** Subscribes, and returns the list to which the messages and the callbacks' calls are added. */
async function listen(boat, channel, options = {}) {
  const seen: string[] = [];
  await boat.subscribe(channel, (message) => seen.push(`${message.channel} ${message.text()}`), {
    onMissed: () => seen.push("missed"),
    onError: (error) => seen.push(`error ${error.code}`),
    ...options,
  });
  return seen;
}

test("subscribers get the new messages of their channel once, and in the same order", async (t) => {
  await t.boat.publish("news", "earlier");
  const [own, other] = [await listen(t.boat, "news"), await listen(t.other, "news")];
  await Promise.all(["new", "newsletter", "news/"].map((name) => t.boat.publish(name, "other")));
  const send = (boat, name) => times(40, (at) => boat.publish("news", `${name}${at >> 1}`));
  await Promise.all([...send(t.boat, "a"), ...send(t.other, "b")]);
  await t.within(100, () => expect([own.length, other.length]).toEqual([80, 80]));
  expect(own).toEqual(other);
  for (const name of ["a", "b"])
    expect(own.filter((text) => text.startsWith(`news ${name}`))).toEqual(
      times(40, (at) => `news ${name}${at >> 1}`),
    );
});

test.simulated("a burst shares a few revisions, and a watch still gets each message", async (t) => {
  const [seen, watch] = [
    await listen(t.other, "news"),
    t.other.watch({ prefix: "~boat-channel/" }),
  ];
  await watch.ready;
  const texts = times(300, String);
  await t.boat.publish("other", "");
  await Promise.all(texts.map((text) => t.boat.publish("news", text)));
  const puts = [];
  for await (const change of watch)
    if (change.type === "put" && change.key.endsWith("news/") && puts.push(change) === 300) break;
  expect(puts.map((put) => put.text())).toEqual(texts);
  expect(new Set(puts.map(({ revision }) => revision)).size).toBeLessThan(10);
  await t.within(100, () => expect(seen).toEqual(texts.map((text) => `news ${text}`)));
});

test("a message can be binary, empty, text or JSON, and as large as a value", async (t) => {
  const got = [];
  await t.other.subscribe("ü", (message) => got.push(message));
  const large = new Uint8Array(3 << 19).fill(7);
  const messages = [Buffer.from([0, 255]), "", "é", { n: 1 }, large];
  await Promise.all(messages.map((message) => t.boat.publish("ü", message)));
  await t.within(2000, () => expect(got).toHaveLength(5));
  expect([[...got[0].bytes], got[1].text(), got[2].text(), got[3].json()]).toEqual([
    [0, 255],
    "",
    "é",
    { n: 1 },
  ]);
  expect([got[4].channel, Buffer.compare(got[4].bytes, large)]).toEqual(["ü", 0]);
});

test("a prefix covers the channels whose names start with it, inside the namespace", async (t) => {
  const rooms = await listen(t.other, { prefix: "rooms/" });
  const inside = await listen(t.other.namespace("rooms", { widePrefixes: true }), { prefix: "" });
  for (const name of ["room", "rooms", "rooms/", "rooms/1"]) await t.boat.publish(name, "a");
  await t.boat.namespace("rooms/").publish("2", "b");
  await t.within(100, () => {
    expect(rooms).toEqual(["rooms/ a", "rooms/1 a", "rooms/2 b"]);
    expect(inside).toEqual(["/ a", "/1 a", "/2 b"]);
  });
});

test("a handler's promise is awaited, and its error does not end the subscription", async (t) => {
  const [first, seen] = [gate(), []];
  const handler = async (message) => {
    seen.push(message.text());
    if (message.text() !== "1") return;
    await first.opened;
    throw "no";
  };
  await t.other.subscribe("news", handler, { onError: (error) => seen.push(error) });
  const later = await listen(t.other, "news");
  for (const text of ["1", "2"]) await t.boat.publish("news", text);
  await t.within(100, () => expect([later.length, seen]).toEqual([2, ["1"]]));
  first.open();
  await t.within(100, () => expect(seen).toEqual(["1", "no", "2"]));
});

test("a subscription ends quietly when it is closed or aborted", async (t) => {
  const [stop, seen] = [new AbortController(), []];
  const aborted = await listen(t.other, "news", { signal: stop.signal });
  const subscription = await t.other.subscribe("news", (message) => {
    seen.push(message.text());
    subscription.close();
  });
  const client = await t.connect();
  const [closed, open] = [await listen(client, "news"), await listen(t.other, "news")];
  stop.abort();
  client.close();
  await Promise.all(["1", "2"].map((text) => t.boat.publish("news", text)));
  await t.within(100, () => expect([open.length, seen]).toEqual([2, ["1"]]));
  expect([aborted, closed, subscription.error]).toEqual([[], [], null]);
});

test.withKeys("a named key covers channels, and needs only read access to subscribe", async (t) => {
  const connect = async (name, rights) =>
    t.connect({ secret: await t.boat.createKey(t.unique(name), rights) });
  const writer = await connect("writer", { write: "app/" });
  const reader = await connect("reader", { read: "app/" });
  const [exact, all] = [await listen(reader, "app"), await listen(reader, { prefix: "app/" })];
  for (const name of ["app", "app/news"]) await writer.publish(name, "a");
  await t.within(100, () => expect([exact, all]).toEqual([["app a"], ["app/news a"]]));
  const denied = [
    () => reader.publish("app/news", "b"),
    () => writer.publish("apple", "b"),
    () => reader.subscribe("apple", () => {}),
    () => reader.subscribe({ prefix: "" }, () => {}),
  ];
  for (const call of denied) expect((await errorOf(call)).code).toBe("not-permitted");
});

test.withKeys("a subscription ends with an error when its key is revoked", async (t) => {
  const secret = await t.boat.createKey(t.unique("reader"), { read: "app/" });
  const [reader, seen] = [await t.connect({ secret }), []];
  const subscription = await reader.subscribe("app/news", () => seen.push("message"), {
    onMissed: () => seen.push("missed"),
    onError: (error) => seen.push(error.code),
  });
  await t.boat.revokeKey(t.unique("reader"));
  await t.boat.publish("app/news", "secret");
  await t.within(3000, () => expect(seen).toEqual(["not-permitted"]));
  expect(subscription.error).toMatchObject({ code: "not-permitted" });
});

test.withKeys("a named key at its quota can still publish", async (t) => {
  const secret = await t.boat.createKey(t.unique("app"), { write: "app/", quotaBytes: 100_000 });
  const boat = await t.connect({ secret });
  const [seen, text] = [await listen(boat, "app/news"), "x".repeat(150_000)];
  expect((await errorOf(boat.put("app/news", text))).code).toBe("store-full");
  await boat.publish("app/news", text);
  await t.within(500, () => expect(seen).toEqual([`app/news ${text}`]));
});

test.simulated("a failover neither adds nor drops a message, and no key remains", async (t) => {
  const subscribers = [await listen(t.boat, "news"), await listen(t.other, "news")];
  await t.boat.publish("news", "1");
  await Promise.all([t.boat.publish("news", "2"), t.cluster.killLeader()]);
  await t.boat.publish("news", "3");
  await t.sleep(5000);
  for (const seen of subscribers) expect(seen).toEqual(["news 1", "news 2", "news 3"]);
  expect(await t.boat.count()).toBe(0);
});

test.simulated("a replaced store counts as missed messages", async (t) => {
  t.warnings.expect("store-replaced");
  const seen = await listen(t.other, "news");
  await t.boat.publish("news", "old");
  await t.sleep(100);
  t.cluster.reinstall();
  await t.sleep(15_000);
  await (await t.connect()).publish("news", "new");
  await t.within(100, () => expect(seen).toEqual(["news old", "missed", "news new"]));
});

const keepMs = 60_000;

/** Reads `count` messages with `for await`. */
async function take(subscription, count: number) {
  const messages = [];
  for await (const message of subscription) if (messages.push(message) === count) break;
  return messages;
}

test("a subscriber resumes after any kept message, and then gets the new ones", async (t) => {
  t.newFeature("kept messages");
  const live = await t.other.subscribe("news", { after: null });
  const publish = (text: string) => t.boat.publish("news", text, { keepMs });
  const results = [await publish("0"), ...(await Promise.all(["1", "2", "3"].map(publish)))];
  await Promise.all(["new", "news/a"].map((name) => t.boat.publish(name, "other", { keepMs })));
  const resumed = [];
  for (const { id } of results) resumed.push(await t.other.subscribe("news", { after: id }));
  const oldest = await t.other.subscribe("news", { after: undefined, fromOldest: true });
  await t.boat.publish("news", "4");
  const ids = [...results.map(({ id }) => id), undefined];
  const expected = ids.map((id, at) => [`${at}`, id]);
  const read = async (subscription, count: number) =>
    (await take(subscription, count)).map((message) => [message.text(), message.id]);
  for (const one of [live, oldest]) expect(await read(one, 5)).toEqual(expected);
  for (const [at, one] of resumed.entries())
    expect(await read(one, 4 - at)).toEqual(expected.slice(at + 1));
  for (const { id } of results) expect(id).toMatch(/^[\w-]{1,21}$/);
});

test("a subscriber is told if its last message has expired", async (t) => {
  t.newFeature("kept messages");
  const { id } = await t.boat.publish("news", "old", { keepMs: 100 });
  await t.boat.publish("news", "kept", { keepMs });
  await t.sleep(250);
  const seen = await listen(t.other, "news", { after: id });
  await t.within(100, () => expect(seen).toEqual(["missed", "news kept"]));
  const subscription = await t.other.subscribe("news", { after: id });
  expect((await errorOf(take(subscription, 1))).code).toBe("messages-missed");
});

test.withKeys("a named key keeps messages in its quota, and a reader resumes", async (t) => {
  t.newFeature("kept messages");
  const writer = await t.connect({
    secret: await t.boat.createKey(t.unique("writer"), { write: "app/", quotaBytes: 100_000 }),
  });
  const secret = await t.boat.createKey(t.unique("reader"), { read: "app/" });
  const reader = (await t.connect({ secret })).namespace("app/");
  const publish = (text: string) => writer.publish("app/news", text, { keepMs });
  const { id } = await publish("a");
  await publish("b");
  const subscription = await reader.subscribe("news", { after: id });
  const unfit = await publish("x".repeat(150_000));
  expect((await take(subscription, 2))[1].id).toBe(unfit.id);
  const seen = await listen(reader, "news", { after: id });
  await t.within(100, () => expect(seen).toEqual(["missed"]));

  const loop = await reader.subscribe("news");
  await t.boat.revokeKey(t.unique("reader"));
  await publish("secret");
  expect((await errorOf(take(loop, 1))).code).toBe("not-permitted");
});

test.simulated("kept messages survive a failover, and leave no key once expired", async (t) => {
  t.newFeature("kept messages");
  const { id } = await t.boat.publish("news", "1", { keepMs });
  await Promise.all([t.other.publish("news", "2", { keepMs }), t.cluster.killLeader()]);
  const seen = await listen(await t.connect(), "news", { after: id });
  await t.boat.publish("news", "3", { keepMs });
  await t.sleep(2 * keepMs);
  expect(seen).toEqual(["news 2", "news 3"]);
  expect(await t.boat.count()).toBe(0);
});
