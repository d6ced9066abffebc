/** A cache is never staler than what the caller has seen of a transaction that changed its entry. */
import { expect, test } from "bun:test";
import { useBench } from "../recipe-support.ts";

const t = useBench();
const entry = "~boat-cache/prices/:oar";
const rounds = 8;

/** Keeps a window open on the entry, and returns a function that reads it. */
function keepReading() {
  const read = async () => (await t.boat.cache("prices").get("oar"))?.json();
  let isDone = false;
  const traffic = (async () => {
    while (!isDone) {
      await read();
      await t.cluster.advance(1);
    }
  })();
  const stop = () => {
    isDone = true;
    return traffic;
  };
  return { read, [Symbol.asyncDispose]: stop };
}

async function until(isSeen): Promise<void> {
  while (!(await isSeen())) await t.cluster.advance(0.1);
}

async function nextChange(options): Promise<void> {
  for await (const _ of t.boat.watch({ key: "price", ...options })) return;
}

const followUps = () => t.boat.queue("follow-ups");

/** Each one is called before job number `round` is added, and resolves once it has seen its effects. */
const observers = {
  "a job's result": async (round) => {
    await until(() => t.boat.queue("changes").get(`${round}`));
    await t.boat.queue("changes").result(`${round}`);
  },
  "a job's state": (round) =>
    until(async () => (await t.boat.queue("changes").get(`${round}`))?.state === "completed"),
  "a watch": () => nextChange({}),
  "a watch at the leader": () => nextChange({ atLeader: true }),
  "a get": (round) => until(async () => (await t.boat.get("price"))?.json() === round),
  "a stale get": (round) =>
    until(async () => (await t.boat.get("price", { linearizable: false }))?.json() === round),
  "a transaction": (round) =>
    until(() => t.boat.transact(async (tx) => (await tx.get("price"))?.json() === round)),
  "a queue's counts": (round) => until(async () => (await followUps().counts()).waiting === round),
  "the ID of a job that it added": (round) => until(() => followUps().get(`${round}`)),
  "the handler of a job that it added": async () => {
    const { promise, resolve } = Promise.withResolvers();
    const worker = await followUps().work(() => resolve());
    await promise;
    return () => worker.stop();
  },
};

test.each(Object.entries(observers))("no hit is older than %s", async (_, observe) => {
  await t.other.queue("changes").work(({ data: round }, { tx }) => {
    tx.put("price", `${round}`);
    tx.put(entry, `${round}`);
    tx.add(t.other.queue("follow-ups"), round, { id: `${round}` });
  });
  await t.other.cache("prices").put("oar", "0");
  await using reader = keepReading();
  for (let round = 1; round <= rounds; round++) {
    const price = observe(round).then(async (stop) => [await reader.read(), stop]);
    await t.cluster.advance(30 + round);
    await t.other.queue("changes").add(round, { id: `${round}` });
    const [seen, stop] = await price;
    expect(seen).toBe(round);
    await stop?.();
  }
});

test("beside such transactions, other writes and their watchers wait for no window", async () => {
  await t.other.cache("prices").put("oar", "0");
  await using _ = keepReading();
  const bystander = await t.cluster.connect();
  const watch = bystander.watch({ key: "other" });
  await watch.ready;
  const timeWrites = async (beforeEach): Promise<number> => {
    let totalMs = 0;
    for (let round = 0; round < 20; round++) {
      await t.cluster.advance(20);
      const began = t.cluster.now;
      const transaction = beforeEach();
      await bystander.increment("other");
      await watch.next();
      await bystander.queue("changes").add(1, { id: `${began}` });
      totalMs += t.cluster.now - began;
      await transaction;
    }
    return totalMs / 20;
  };
  const change = (key) => () =>
    t.other.txn({
      do: [
        { put: "queue/changes/:note", value: "1" },
        { put: key, value: "1" },
      ],
    });
  const usualMs = await timeWrites(change("plain"));
  expect(await timeWrites(change(entry))).toBeLessThan(usualMs + 2);
  await watch.return();
});

test("a held event is sent as soon as the window has ended", async () => {
  await t.other.cache("prices").put("oar", "0");
  const watch = t.other.watch({ key: "price" });
  await watch.ready;
  for (let round = 0; round < rounds; round++) {
    await t.cluster.advance(20);
    await t.boat.cache("prices").get("oar");
    const began = t.cluster.now;
    void t.boat.txn({ do: ["price", entry].map((put) => ({ put, value: "1" })) });
    await watch.next();
    expect(t.cluster.now - began).toBeLessThan(20);
    await t.boat.cache("prices").get("oar");
  }
  await watch.return();
});
