/** A write that needs a fallback for a lower feature level keeps its place among the client's calls. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { Nodes } from "../../../src/client/nodes.ts";
import { StoreMachine } from "../../../src/store/machine.ts";
import { clusterBehindLink } from "../../support/harness/linked-cluster.ts";
import { atLevel } from "./jobs/support.ts";

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const tracer = { start: (message) => Object.assign(message, { trace: { traceparent } }) };
const adds = tracingChannel("rusty-boat:add");

afterEach(() => void adds.unsubscribe(tracer));

/** Starts a cluster that stays at `level`, and a client that does not know this yet. */
async function start(level) {
  const cluster = await clusterBehindLink(10, atLevel(level));
  const boat = await cluster.connect();
  await boat.put("session", "");
  return { cluster, boat, [Symbol.dispose]: () => cluster.close() };
}

const situations = [
  ["a delayed job at level 2", 2, { delayMs: 60_000 }, false],
  ["a traced job at level 3", 3, {}, true],
  ["a delayed and traced job at level 2", 2, { delayMs: 60_000 }, true],
];

test.each(situations)("%s is not passed by later ones", async (_, level, options, isTraced) => {
  using world = await start(level);
  const { cluster, boat } = world;
  if (isTraced) adds.subscribe(tracer);
  const queue = boat.queue("q");
  const calls = [];
  for (let at = 0; at < 30; at++) {
    calls.push(queue.add(at, { id: "shared", ...options }));
    await cluster.advance(1);
  }
  await Promise.all(calls);
  expect((await queue.get("shared")).data).toBe(0);
});

test.each(situations)("%s stays in its namespace", async (_, level, options, isTraced) => {
  using world = await start(level);
  const { boat } = world;
  if (isTraced) adds.subscribe(tracer);
  await boat.namespace("shop/").transact((tx) => {
    tx.put("order", "paid");
    tx.add(boat.queue("q"), "mail", { id: "mail", ...options });
  });
  expect((await boat.get("shop/order"))?.text()).toBe("paid");
  expect((await boat.queue("q").get("mail")).data).toBe("mail");
});

test("the late refusal of an earlier attempt does not count against the fallback", async () => {
  using world = await start(2);
  const { cluster, boat } = world;
  const { network } = cluster.simulation;
  const usual = network.deliveryModel;
  // The client retries while the refusals are held back, and then receives them all.
  const releaseAt = cluster.now + 600;
  network.deliveryModel = {
    planDeliveries: (sent, now) =>
      sent.to.startsWith("127.0.1.") && cluster.now < releaseAt
        ? [{ bytes: sent.bytes, delayMs: releaseAt - cluster.now }]
        : usual.planDeliveries(sent, now),
  };
  const queue = boat.queue("q");
  await Promise.all([queue.add(0, { id: "i", delayMs: 60_000 }), queue.add(1, { id: "i" })]);
  expect((await queue.get("i")).data).toBe(0);
});

test.each([
  ["no fallback", (boat) => boat.namespace("shop/").put("k", "", { expiresAt: 4e12 })],
  [
    "a fallback that is also too new",
    (boat) => boat.queue("q").add(0, { id: "i", delayMs: 60_000, priority: 1 }),
  ],
])("a write with %s fails at once, and the client remembers the level", async (_, write) => {
  using world = await start(2);
  const { cluster, boat } = world;
  using rejections = spyOn(Nodes.prototype, "onLevelTooLow");
  const startedAt = cluster.now;
  expect(await write(boat).catch((error) => error)).toMatchObject({ code: "level-too-low" });
  expect(cluster.now - startedAt).toBeLessThan(100);
  expect(rejections.mock.contexts[0].levelMax).toBe(2);
});

test("if the leader does not check the order, writes that it refuses together stay in order", async () => {
  using _ = spyOn(StoreMachine.prototype, "isSettled").mockReturnValue(true);
  using world = await start(2);
  const queue = world.boat.queue("q");
  adds.subscribe(tracer);
  const traced = queue.add("first", { id: "i" });
  adds.unsubscribe(tracer);
  await Promise.all([traced, queue.add("second", { id: "i" })]);
  expect((await queue.get("i")).data).toBe("first");
});
