/**
 * A client process for the soak test. It keeps one connection, two watches, a mirror, a
 * subscription, an election observer and a worker open, and exercises all of them in every round.
 * It also adds new entries to a cache, which the store has to evict. On SIGTERM, it prints how many
 * events each one saw. The live data has a constant size, so any heap growth is a leak.
 */
import { setTimeout as sleep } from "node:timers/promises";

/** @type {import("../soak.ts").ClientSettings} */
const { library, connection, name, roundsPerSecond } = JSON.parse(process.argv[2] ?? "");
/** @type {typeof import("../../../src/index.ts")} */
const { connect } = await import(library);

const keyCount = 100;
const value = new Uint8Array(16 << 10);
const boat = await connect({ ...connection, timeoutMs: 60_000 });
const counts = {
  rounds: 0,
  jobs: 0,
  watched: 0,
  previous: 0,
  mirrored: 0,
  messages: 0,
  leaders: 0,
  locks: 0,
};
/** A long-lived signal that is passed to every call, like an application's shutdown signal. */
const { signal } = new AbortController();

/**
 * @param {AsyncIterable<unknown>} items
 * @param {keyof typeof counts} counter
 */
async function count(items, counter) {
  for await (const _ of items) counts[counter] += 1;
}

void count(boat.watch({ prefix: "data/", signal }), "watched");
void count(boat.watch({ prefix: "data/", previous: true, signal }), "previous");
void count(boat.observe("leader", { signal }), "leaders");
(await boat.mirror({ prefix: "data/", signal })).onChange(() => (counts.mirrored += 1));
await boat.subscribe("news", () => (counts.messages += 1), { signal });
const cache = boat.cache("pages");
const page = "x".repeat(16 << 10);
const queue = boat.queue(name);
await queue.work(
  (_, { tx }) => {
    tx.increment(`completed/${name}`);
    counts.jobs += 1;
  },
  { concurrency: 4, signal },
);

let isStopping = false;
process.once("SIGTERM", () => (isStopping = true));
while (!isStopping) {
  const round = counts.rounds;
  const [{ id }] = await Promise.all([
    queue.add({ round }, { keepIdMs: 10_000, signal }),
    boat.put(`data/${name}/${round % keyCount}`, value, { signal }),
    boat.lock("shared", { signal }, () => (counts.locks += 1)),
    boat.publish("news", { round }, { signal }),
    cache.getOrLoad(`${name}/${round}`, () => page, { ttlMs: 3_600_000, signal }),
    sleep(1000 / roundsPerSecond),
  ]);
  // These calls create and discard watches, leases and lock queues whose names are never reused.
  if (round % 10 === 0)
    await Promise.all([
      queue.result(id, { signal }),
      boat.lock(`${name}/${round}`, { signal }, () => (counts.locks += 1)),
      boat.elect("leader", name, { signal }, () => undefined),
    ]);
  counts.rounds += 1;
}
await boat.dispose();
process.stdout.write(`${JSON.stringify(counts)}\n`);
