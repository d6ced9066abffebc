/** Calls that read and then rely on it, while another client changes the key faster than their round trip. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { Client } from "../../../src/connection/client.ts";
import type { Boat } from "../../../src/index.ts";
import { useWarnings } from "./jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
afterEach(() => mock.restore());

/** Delays each request of this client. `onRequest` can change the delay. Returns the operations that it has submitted since. */
async function slowDown(boat: Boat, delayMs: number, onRequest = (_operation) => delayMs) {
  const { submit } = Client.prototype;
  const operations = [];
  const spy = spyOn(Client.prototype, "submit");
  await boat.get("billing/none");
  const [slow] = spy.mock.contexts;
  spy.mockImplementation(function (this: Client, request, onResult) {
    if (this !== slow) return submit.call(this, request, onResult);
    operations.push(request.operation);
    if (operations.length > 500) throw new Error("the call does not end");
    const at = this.clock.now() + onRequest(request.operation);
    this.clock.scheduleAt(at, () => submit.call(this, request, onResult));
  });
  return operations;
}

/** A schedule with a moment every 100 ms and a worker, and the queue of a client with a named key. */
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

test("`removeSchedule` ends a schedule that moves on faster than its round trip", async () => {
  const { distant, queue, jobs } = await busySchedule();
  const operations = await slowDown(distant, 150);
  expect(await queue.removeSchedule("beat")).toBe(true);
  expect(operations.map(({ kind }) => kind)).toEqual(["get", "txn"]);
  await t.cluster.advance(20);
  const count = jobs.length;
  await t.cluster.advance(500);
  expect([jobs.length, await keysBelow("repeat"), await keysBelow("tick")]).toEqual([
    count,
    [],
    [],
  ]);
});

test("of two calls that remove a schedule together, one returns true", async () => {
  const { queue, worker } = await busySchedule();
  const calls = [queue, worker.queue("billing/q")].map((one) => one.removeSchedule("beat"));
  expect((await Promise.all(calls)).sort()).toEqual([false, true]);
});

test.each([
  ["data", { everyMs: 100 }],
  ["timing", { everyMs: 200 }],
])("`repeat` changes the %s of such a schedule, and no moment has two jobs", async (_, timing) => {
  const { distant, queue, jobs } = await busySchedule();
  const operations = await slowDown(distant, 150);
  expect(await queue.repeat("beat", "new", { ...timing, keepIdMs: 0 })).toMatchObject({
    changed: true,
  });
  // Three attempts, the reservation and its release.
  expect(operations.length).toBe(11);
  await t.cluster.advance(50);
  expect(jobs.at(-1).data).toBe("new");
  expect(new Set(jobs.map(({ id }) => id)).size).toBe(jobs.length);
  expect([await keysBelow("reserved"), (await keysBelow("tick")).length]).toEqual([[], 1]);
});

test("a reservation outlasts the attempt of a very slow client", async () => {
  const { distant, queue } = await busySchedule();
  const operations = await slowDown(distant, 1500);
  expect((await queue.repeat("beat", "new", { everyMs: 100 })).changed).toBe(true);
  expect(operations.filter(({ kind }) => kind === "time").length).toBe(3);
  const steps = operations.flatMap(({ success = [] }) => success);
  const { expiry } = steps.find(({ kind, key }) => kind === "put" && key.includes(":reserved/"));
  // A second and six round trips.
  expect(expiry.ttlMs).toBeWithin(10_000, 10_100);
});

test("a call that is aborted releases its reservation", async () => {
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

test("the reservation of a dead process stops only its schedule, until its TTL, and the workers do not poll", async () => {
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

test("`repeat` gives up if a writer ignores the reservation", async () => {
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
      'repeat: the schedule "beat" changes between each read and the write (attempts: 20): allow more time, or remove the schedule first',
  });
  expect(operations.filter(({ kind }) => kind === "time").length).toBe(20);
});

/** The job "poll" runs every 20 ms. Returns its queue for a slow client. */
async function busyJob() {
  const [queue, workers] = [t.boat.queue("q"), t.other.queue("q")];
  await workers.work((_, { tx }) => void tx.add(workers, null, { id: "poll", delayMs: 20 }));
  await queue.add(null, { id: "poll" });
  return { queue, operations: await slowDown(t.boat, 60) };
}

test("no attempt of `cancel` starts after its `timeoutMs`", async () => {
  const { queue } = await busyJob();
  const startedAt = t.cluster.timeOfDay;
  expect((await errorOf(queue.cancel("poll", { timeoutMs: 1000 }))).code).toBe("conflict");
  expect(t.cluster.timeOfDay - startedAt).toBeWithin(1000, 1400);
});

test("no attempt of `repeat` starts after its `timeoutMs`", async () => {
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
  "`transact` %s `timeoutMs` has 25 conflicts, and warns only if it has no limit",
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
        text: expect.stringContaining('20 conflicts, and continues: the key "hot/without"'),
      })),
    );
  },
);

test.each([
  ["`put` wins", () => t.other.put("hot", "")],
  ["its revision is compacted", async () => t.other.compact((await t.other.put("b", "")).revision)],
])("`transact` outlasts 110 runs in which %s, and keeps warning", async (_, disturb) => {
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

test("`cancel` says so if a job runs again faster than its round trips, and the advice works", async () => {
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

/** Two jobs that hang, and whose leases are renewed three times in a second. Returns their signals. */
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

test("`cancel` follows a running job whose lease is renewed faster than the search for it", async () => {
  const signals = await hangingJobs();
  await slowDown(t.boat, 130);
  expect(await t.boat.queue("q").cancel("long")).toBe(true);
  await t.cluster.advance(50);
  expect([signals.long.aborted, signals.other.aborted]).toEqual([true, false]);
  expect((await t.other.queue("q").list({ state: "running" })).map(({ id }) => id)).toEqual([
    "other",
  ]);
});

test("`cancel` names the renewals if they are faster than one round trip", async () => {
  await hangingJobs();
  await slowDown(t.boat, 400);
  expect((await errorOf(t.boat.queue("q").cancel("long"))).message).toBe(
    'cancel: job "long" has its lease renewed between each read and the change (attempts: 20): raise `ttlMs` of its worker, or call from nearer the cluster',
  );
});

/** Writes a key with a TTL again and again, until the result is disposed. */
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

test("`ttl` of a key that gets a new TTL all the time needs one more round trip", async () => {
  await t.boat.put("session", "", { ttlMs: 60_000 });
  await using _ = refresh("session");
  const operations = await slowDown(t.boat, 50);
  expect(await t.boat.ttl("session")).toBeWithin(59_900, 60_001);
  expect(operations.map(({ kind }) => kind)).toEqual(["list", "leases", "list", "leases"]);
});

test.each([
  ["is deleted", () => t.other.delete("session"), null],
  ["loses its TTL", () => t.other.put("session", ""), Number.POSITIVE_INFINITY],
])("`ttl` of a key that %s between its reads", async (_, change, expected) => {
  await t.boat.put("session", "", { ttlMs: 60_000 });
  await t.boat.put("session-2", "", { ttlMs: 5000 });
  await slowDown(t.boat, 50, ({ kind, limit }) => {
    if (kind === "leases" && limit === 1) void change();
    return 50;
  });
  expect(await t.boat.ttl("session")).toBe(expected);
});
