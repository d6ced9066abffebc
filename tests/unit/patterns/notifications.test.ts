/** Checks that the recipe for notifications in the manual of 0.10.0 keeps working. */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore, restartWithQuota, setupsOf } from "./support.ts";

const t = useBench();

const publish = (boat, channel, message) =>
  boat.put(`channel/${channel}`, { message }, { ttlMs: 60_000 });

async function subscribe(boat, channel, { onMessage, onError, signal }) {
  const watch = boat.watch({ key: `channel/${channel}`, signal });
  await watch.ready;
  const deliver = async () => {
    for await (const change of watch) {
      if (change.type === "put") await onMessage(change.json().message);
    }
  };
  deliver().catch(onError);
}

/** Subscribes to "news". `ended` resolves with the messages that precede the message "end". */
async function listen(boat) {
  const messages = [];
  const { promise: ended, resolve, reject: onError } = Promise.withResolvers();
  const onMessage = (message) => (message === "end" ? resolve(messages) : messages.push(message));
  await subscribe(boat, "news", { onMessage, onError });
  return { ended };
}

test.each(sampled(setupsOf(t, "channel/"), 2))(
  "%s, a subscriber gets its channel's new messages in order",
  async (_, connect) => {
    const boat = await connect();
    await publish(boat, "news", "earlier");
    const { ended } = await listen(boat);
    await publish(boat, "newsletter", "other");
    const messages = ["same", "same", ...times(50, (at) => ({ at }))];
    await Promise.all([...messages, "end"].map((message) => publish(boat, "news", message)));
    expect(await ended).toEqual(messages);
  },
);

test("a failover and the key's expiry neither add nor drop a message", async () => {
  await t.restart({ nodes: 3 });
  const subscribers = [await listen(t.boat), await listen(t.other)];
  await publish(t.boat, "news", 1);
  await Promise.all([publish(t.boat, "news", 2), t.cluster.killLeader()]);
  await t.cluster.skip("2m");
  expect(await t.boat.count()).toBe(0);
  await publish(t.boat, "news", "end");
  for (const { ended } of subscribers) expect(await ended).toEqual([1, 2]);
});

test("a subscription ends quietly when it is aborted or closed, and reports a failing handler", async () => {
  const errors = [];
  const stop = new AbortController();
  const failing = (name) => ({
    onMessage: () => Promise.reject(name),
    onError: (error) => errors.push(error),
  });
  await subscribe(t.boat, "news", { ...failing("aborted"), signal: stop.signal });
  await subscribe(t.other, "news", failing("closed"));
  await subscribe(t.boat, "news", failing("failed"));
  stop.abort();
  t.other.close();
  for (const message of [1, 2]) await publish(t.boat, "news", message);
  await t.cluster.advance("1s");
  expect(errors).toEqual(["failed"]);
});

test("a message that a full store rejects is not delivered", async () => {
  await restartWithQuota(t);
  await fillStore(t.boat);
  const { ended } = await listen(t.other);
  expect((await errorOf(publish(t.boat, "news", 1))).code).toBe("store-full");
  await t.boat.delete({ prefix: "" });
  await publish(t.boat, "news", "end");
  expect(await ended).toEqual([]);
});
