/**
 * Tests calls that read a key and then act on it, while another client changes that key faster than
 * one round trip.
 */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { Client } from "../../../src/connection/client.ts";
import type { Boat } from "../../../src/index.ts";
import { useWarnings } from "./jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
afterEach(() => mock.restore());

/**
 * Delays every request from this client by `delayMs`, or by the value that `onRequest` returns.
 * Returns an array that collects the operations that the client submits.
 */
async function slowDown(boat: Boat, delayMs: number, onRequest = (_operation) => delayMs) {
  const { send } = Client.prototype;
  const operations = [];
  const spy = spyOn(Client.prototype, "send");
  await boat.get("billing/none");
  const [slow] = spy.mock.contexts;
  spy.mockImplementation(function (this: Client, request, onResult) {
    if (this !== slow) return send.call(this, request, onResult);
    operations.push(request.operation);
    if (operations.length > 500) throw new Error("the call does not end");
    const at = this.clock.now() + onRequest(request.operation);
    this.clock.scheduleAt(at, () => send.call(this, request, onResult));
  });
  return operations;
}

/**
 * Starts a worker and a schedule that fires every 100 ms. Also returns a second client, `distant`,
 * and its queue. Both clients use a named key.
 */
async function busySchedule() {
  const secret = await t.boat.createKey("billing", { write: "billing/" });
  const [distant, worker] = [
    await t.cluster.connect({ secret }),
    await t.cluster.connect({ secret }),
  ];
  const jobs = [];
  await worker.queue("billing/q").work(({ id, data }) => void jobs.push({ id, data }));
  await worker.queue("billing/q").repeat("beat", "old", { everyMs: 100, keepIdMs: 0 });
  await t.cluster.advance(250);
  return { distant, worker, queue: distant.queue("billing/q"), jobs };
}

const keysBelow = async (part: string) =>
  (await t.boat.list({ prefix: `queue/billing/q/:${part}/` })).map(({ key }) => key);

test("`removeSchedule` removes a schedule that fires faster than the client's round trip", async () => {
  const { distant, queue, jobs } = await busySchedule();
  const operations = await slowDown(distant, 150);
  expect(await queue.removeSchedule("beat")).toBe(true);
  expect(operations.map(({ kind }) => kind)).toEqual(["get", "txn"]);
  await t.cluster.advance(20);
  const count = jobs.length;
  await t.cluster.advance(500);
  expect([jobs.length, await keysBelow("repeat"), await keysBelow("tick_grouped")]).toEqual([
    count,
    [],
    [],
  ]);
});

test("only one of two concurrent `removeSchedule` calls returns true", async () => {
  const { queue, worker } = await busySchedule();
  const calls = [queue, worker.queue("billing/q")].map((one) => one.removeSchedule("beat"));
  expect((await Promise.all(calls)).sort()).toEqual([false, true]);
});

test.each([
  ["data", { everyMs: 100 }],
  ["timing", { everyMs: 200 }],
])(
  "a slow client's `repeat` changes the %s of a fast schedule without duplicating a run",
  async (_, timing) => {
    const { distant, queue, jobs } = await busySchedule();
    const operations = await slowDown(distant, 150);
    expect(await queue.repeat("beat", "new", { ...timing, keepIdMs: 0 })).toMatchObject({
      changed: true,
    });
    // The requests are three attempts, the reservation and its release.
    expect(operations.length).toBe(11);
    await t.cluster.advance(50);
    expect(jobs.at(-1).data).toBe("new");
    expect(new Set(jobs.map(({ id }) => id)).size).toBe(jobs.length);
    expect([await keysBelow("reserved"), (await keysBelow("tick_grouped")).length]).toEqual([
      [],
      1,
    ]);
  },
);

test("a reservation lasts long enough for a very slow client's attempt [slow]", async () => {
  const { distant, queue } = await busySchedule();
  const operations = await slowDown(distant, 1500);
  expect((await queue.repeat("beat", "new", { everyMs: 100 })).changed).toBe(true);
  expect(operations.filter(({ kind }) => kind === "time").length).toBe(3);
  const steps = operations.flatMap(({ success = [] }) => success);
  const { expiry } = steps.find(({ kind, key }) => kind === "put" && key.includes(":reserved/"));
  // The TTL is one second plus six round trips.
  expect(expiry.ttlMs).toBeWithin(10_000, 10_100);
});

test("an aborted call releases its reservation", async () => {
  const { distant, queue } = await busySchedule();
  const stop = new AbortController();
  let reads = 0;
  await slowDown(distant, 150, ({ kind }) => {
    if (kind === "time" && ++reads === 3) queueMicrotask(() => stop.abort());
    return 150;
  });
  const error = await errorOf(queue.repeat("beat", "new", { everyMs: 100, signal: stop.signal }));
  expect([error.code, await keysBelow("reserved")]).toEqual(["aborted", []]);
});

test("a dead process's reservation blocks only its own schedule until it expires, and workers do not busy-poll", async () => {
  const { worker, jobs } = await busySchedule();
  await t.boat.put("queue/billing/q/:reserved/beat", "", { ttlMs: 3000 });
  await t.cluster.advance(200);
  jobs.length = 0;
  const requests = await requestsOf(() => t.cluster.advance(1500));
  expect(requests.length).toBeLessThan(20);
  await worker.queue("billing/q").repeat("other", "other", { everyMs: 300 });
  await t.cluster.advance(1000);
  expect(jobs.map(({ data }) => data)).toEqual(["other", "other", "other"]);
  await t.cluster.advance(1500);
  expect(jobs.map(({ data }) => data)).toContain("old");
});

test("`repeat` gives up if another writer ignores the reservation", async () => {
  const [queue, key] = [t.boat.queue("q"), "queue/q/:repeat/beat"];
  await queue.repeat("beat", "old", { cron: "0 7 * * *" });
  const { bytes } = await t.boat.get(key);
  const operations = await slowDown(t.boat, 50, ({ kind }) => {
    if (kind === "time") void t.other.put(key, bytes);
    return 50;
  });
  expect(await errorOf(queue.repeat("beat", "new", { cron: "0 7 * * *" }))).toMatchObject({
    ...{ code: "conflict", applied: "no" },
    message:
      'repeat: schedule "beat" changed between each read and the write (attempts: 20): allow more time, or remove the schedule first',
  });
  expect(operations.filter(({ kind }) => kind === "time").length).toBe(20);
});

/**
 * Starts a job "poll" that re-adds itself every 20 ms. Returns the queue as seen by a slow client,
 * and that client's operations.
 */
async function busyJob() {
  const [queue, workers] = [t.boat.queue("q"), t.other.queue("q")];
  await workers.work((_, { tx }) => void tx.add(workers, null, { id: "poll", delayMs: 20 }));
  await queue.add(null, { id: "poll" });
  return { queue, operations: await slowDown(t.boat, 60) };
}

test("`cancel` starts no new attempt after its `timeoutMs` [slow]", async () => {
  const { queue } = await busyJob();
  const startedAt = t.cluster.timeOfDay;
  expect((await errorOf(queue.cancel("poll", { timeoutMs: 1000 }))).code).toBe("conflict");
  expect(t.cluster.timeOfDay - startedAt).toBeWithin(1000, 1400);
});

test("`repeat` starts no new attempt after its `timeoutMs`", async () => {
  const { distant, queue } = await busySchedule();
  await slowDown(distant, 150);
  const error = await errorOf(queue.repeat("beat", "new", { everyMs: 100, timeoutMs: 700 }));
  expect([error.code, error.message]).toEqual([
    "conflict",
    expect.stringContaining("(attempts: 2)"),
  ]);
});

test.each([
  ["without", {}, 1],
  ["with", { timeoutMs: 60_000 }, 0],
])(
  "`transact` %s `timeoutMs` survives 25 conflicts, and warns only if it has no timeout",
  async (name, options, count) => {
    let runs = 0;
    await t.boat.transact(async (tx) => {
      expect(warnings.length).toBe(runs < 20 ? 0 : count);
      await tx.get(`hot/${name}`);
      if (++runs <= 25) await t.other.put(`hot/${name}`, runs);
      tx.put("copy", runs);
    }, options);
    expect(warnings).toMatchObject(
      times(count, () => ({
        code: "transact-conflicts",
        text: expect.stringContaining('20 conflicts and is still retrying: the key "hot/without"'),
      })),
    );
  },
);

test.each([
  ["`put` wins", () => t.other.put("hot", "")],
  [
    "`put` wins and is compacted",
    async () => t.other.compact((await t.other.put("hot", "")).revision),
  ],
])("`transact` survives 110 runs in which %s, and warns repeatedly [slow]", async (_, disturb) => {
  let runs = 0;
  await t.boat.transact(async (tx) => {
    await tx.get("hot");
    if (++runs <= 110) await disturb();
    await t.cluster.advance(800);
    await tx.get("cold");
    tx.put("copy", runs);
  });
  expect((await t.boat.get("copy")).text()).toBe("111");
  expect(warnings.map(({ code }) => code)).toEqual(times(2, () => "transact-conflicts"));
});

test("`cancel` fails with advice if a job reruns faster than a round trip, and the advice works [slow]", async () => {
  const { queue, operations } = await busyJob();
  expect(await errorOf(queue.cancel("poll"))).toMatchObject({
    ...{ code: "conflict", applied: "no" },
    message:
      'cancel: job "poll" starts or ends a run between each read and the change (attempts: 20): pause the queue first',
  });
  expect(operations.filter(({ kind }) => kind === "txn").length).toBe(20);
  await queue.pause();
  expect(await queue.cancel("poll")).toBe(true);
});

/**
 * Starts two jobs that hang while their leases are renewed three times per second. Returns their
 * abort signals.
 */
async function hangingJobs() {
  const signals = {};
  const handler = ({ id }, { signal }) => {
    signals[id] = signal;
    return gate().opened;
  };
  await t.other.queue("q").work(handler, { ttlMs: 1000, concurrency: 2 });
  for (const id of ["other", "long"]) await t.boat.queue("q").add(null, { id });
  await t.cluster.advance(100);
  return signals;
}

test("`cancel` catches a running job whose lease is renewed faster than a full lookup", async () => {
  const signals = await hangingJobs();
  await slowDown(t.boat, 130);
  expect(await t.boat.queue("q").cancel("long")).toBe(true);
  await t.cluster.advance(50);
  expect([signals.long.aborted, signals.other.aborted]).toEqual([true, false]);
  expect((await t.other.queue("q").list({ state: "running" })).map(({ id }) => id)).toEqual([
    "other",
  ]);
});

test("`cancel` blames lease renewals if they are more frequent than one round trip [slow]", async () => {
  await hangingJobs();
  await slowDown(t.boat, 400);
  expect((await errorOf(t.boat.queue("q").cancel("long"))).message).toBe(
    'cancel: job "long" has its lease renewed between each read and the change (attempts: 20): raise its worker\'s `ttlMs`, or call from a machine closer to the cluster',
  );
});

/** Keeps rewriting a key with a TTL until the returned object is disposed. */
function refresh(key: string) {
  let isStopped = false;
  const writing = (async () => {
    while (!isStopped) await t.other.put(key, "", { ttlMs: 60_000 });
  })();
  return {
    async [Symbol.asyncDispose]() {
      isStopped = true;
      await writing;
    },
  };
}

test("`ttl` needs only one retry for a key whose TTL is constantly being replaced", async () => {
  await t.boat.put("session", "", { ttlMs: 60_000 });
  await using _ = refresh("session");
  const operations = await slowDown(t.boat, 50);
  expect(await t.boat.ttl("session")).toBeWithin(59_900, 60_001);
  expect(operations.map(({ kind }) => kind)).toEqual(["list", "leases", "list", "leases"]);
});

test.each([
  ["is deleted", () => t.other.delete("session"), null],
  ["loses its TTL", () => t.other.put("session", ""), Number.POSITIVE_INFINITY],
])(
  "`ttl` returns the up-to-date answer for a key that %s between its reads",
  async (_, change, expected) => {
    await t.boat.put("session", "", { ttlMs: 60_000 });
    await t.boat.put("session-2", "", { ttlMs: 5000 });
    await slowDown(t.boat, 50, ({ kind, limit }) => {
      if (kind === "leases" && limit === 1) void change();
      return 50;
    });
    expect(await t.boat.ttl("session")).toBe(expected);
  },
);
