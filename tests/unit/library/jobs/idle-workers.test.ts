/** Tests that the number of idle workers does not change how many log entries a job costs. */
import { describe, expect, test } from "bun:test";
import type { Queue } from "../../../../src/index.ts";
import { queueKeysOf } from "../../../../src/operations/queues/queue-keys.ts";
import { usedBytes } from "../../../../src/store/space/usage.ts";
import { fill, leaderStore } from "../../../support/model/programs/ballast.ts";
import { Testbed } from "../../../support/model/programs/testbed.ts";
import { requestsOf, times } from "../recipe-support.ts";

function start({ nodes = 1, syncMs = 1, level = undefined, isNamed = false } = {}) {
  const testbed = new Testbed({ seed: 1, nodes, syncMs }, level);
  const boat = testbed.connect(testbed.addMachine(), null);
  const secret = isNamed ? testbed.await(boat.createKey("app", { write: "app/" })) : null;
  // The first write registers the client's session.
  testbed.await(boat.put("ready", ""));
  const queue = boat.queue("app/q");
  const [ran, errors] = [[], []];
  const work = (own: Queue, options = {}) => {
    const onError = (error: unknown) => void errors.push(error);
    return testbed.await(own.work(({ data }) => void ran.push(data), { onError, ...options }));
  };
  const connect = () => testbed.connect(testbed.addMachine(), secret).queue("app/q");
  const startWorkers = (count: number, options = {}): void => {
    times(count, () => work(connect(), options));
    testbed.advance(2000);
  };
  const replica = () => testbed.cluster.leadersByTerm()[0]!.replica!;
  const entriesOf = (run: () => void): number => {
    const before = replica().state.log.lastIndex;
    run();
    return replica().state.log.lastIndex - before;
  };
  /** Adds five jobs, one at a time. */
  const trickle = (options = {}, gapMs = 1000): void => {
    for (let data = 0; data < 5; data++) {
      testbed.await(queue.add(data, options));
      testbed.advance(gapMs);
    }
  };
  const parts = { testbed, boat, queue, ran, errors, replica };
  return { ...parts, work, connect, startWorkers, entriesOf, trickle };
}

const fiveJobs = [0, 1, 2, 3, 4];

test.each([
  ["one node", {}],
  ["three nodes", { nodes: 3 }],
  ["a slow disk", { syncMs: 150 }],
  ["a named key", { isNamed: true }],
])("with %s, a job beside ten idle workers takes three entries", (_, setup) => {
  const { ran, errors, replica, startWorkers, entriesOf, trickle } = start(setup);
  startWorkers(10);
  expect(entriesOf(trickle)).toBe(15);
  expect([ran, errors, replica().clientService.admission.writeCount]).toEqual([fiveJobs, [], 0]);
});

describe("ten idle workers write no more than one", () => {
  const inBulk = (queue: Queue) => queue.addMany(fiveJobs.map((data) => ({ data })));
  const scenarios = {
    "for delayed jobs": ({ trickle }) => trickle({ delayMs: 500 }),
    "for delayed jobs in a group": ({ trickle }) => trickle({ delayMs: 500, group: "a" }),
    "for delayed jobs with a priority": ({ trickle }) => trickle({ delayMs: 500, priority: 1 }),
    "for jobs that are minutes apart": ({ trickle }) => trickle({}, 100_000),
    "in a paused queue": ({ testbed, queue, trickle }) => {
      testbed.await(queue.pause({ forMs: 4500 }));
      trickle();
    },
    "under a rate": ({ testbed, queue }) => {
      testbed.await(queue.setLimits({ rate: { jobs: 1, windowMs: 500 } }));
      testbed.await(inBulk(queue));
    },
    "under a limit on running jobs": ({ testbed, queue }) => {
      testbed.await(queue.setLimits({ running: 1 }));
      testbed.await(inBulk(queue));
    },
  };

  test.each(Object.entries(scenarios))("%s", (_, scenario) => {
    const [one, ten] = [1, 10].map((count) => {
      const site = start();
      site.startWorkers(count, { concurrency: 5 });
      const entries = site.entriesOf(() => {
        scenario(site);
        site.testbed.advance(5000);
      });
      expect([site.ran.toSorted(), site.errors]).toEqual([fiveJobs, []]);
      return entries;
    });
    expect(ten).toBeLessThanOrEqual(one);
  });
});

test("the workers of one client write no empty claims, and do not hold up its calls", () => {
  const { testbed, boat, queue, ran, work, entriesOf } = start({ syncMs: 20 });
  times(10, () => work(queue));
  testbed.advance(2000);
  let puts = 0;
  const putAgain = (): unknown => ran.length < 5 && boat.put(`${++puts}`, "").then(putAgain);
  const entries = entriesOf(() => {
    putAgain();
    for (const data of fiveJobs) {
      testbed.await(queue.add(data));
      testbed.advance(200);
    }
  });
  expect([ran, entries - puts]).toEqual([fiveJobs, 15]);
});

test("after a failover, the workers' claims are skipped again", () => {
  const { testbed, ran, errors, startWorkers, entriesOf, trickle } = start({ nodes: 3 });
  startWorkers(10);
  testbed.failOver(0);
  testbed.advance(5000);
  expect(entriesOf(trickle)).toBe(15);
  expect([ran, errors]).toEqual([fiveJobs, []]);
});

test("at level 11, every claim is logged, and the workers notice an upgrade", () => {
  const { testbed, ran, errors, replica, startWorkers, entriesOf, trickle } = start({ level: 11 });
  startWorkers(3);
  expect(entriesOf(trickle)).toBe(25);
  expect(replica().counters.get("writes-failed")).toBe(0);
  const [server] = testbed.servers;
  server!.kill();
  server!.changeRelease(12);
  server!.start();
  testbed.advance(3000);
  testbed.requestUpgrade();
  trickle({}, 3000);
  expect(entriesOf(trickle)).toBe(15);
  expect([ran.length, errors]).toEqual([15, []]);
});

test("in a full store, idle workers run the jobs that become due", () => {
  const { testbed, boat, queue, ran, startWorkers } = start();
  for (const data of fiveJobs) testbed.await(queue.add(data, { delayMs: 20_000 + 1000 * data }));
  testbed.setCapacity(usedBytes(leaderStore(testbed)) + 10_000);
  testbed.advance(4000);
  fill(testbed, [2000, 100], (key, value) => boat.put(key, value));
  startWorkers(10);
  testbed.advance(20_000);
  expect(ran).toEqual(fiveJobs);
});

test("an idle worker whose claim was skipped runs the job of a worker that has died", () => {
  const { testbed, queue, ran, startWorkers } = start();
  const machine = testbed.addMachine();
  const own = testbed.connect(machine, null).queue("app/q");
  const die = () => new Promise(() => (machine.state = "paused"));
  testbed.await(own.work(die, { ttlMs: 2000 }));
  startWorkers(5, { ttlMs: 2000 });
  testbed.await(own.add("job"));
  testbed.advance(1000);
  expect([ran, testbed.await(queue.counts()).running]).toEqual([[], 1]);
  testbed.advance(1500);
  expect(ran).toEqual(["job"]);
});

describe("a job that a worker's own client adds", () => {
  test.each([11, 12])("starts after one commit at level %d, once `add` has returned", (level) => {
    const { testbed, queue, ran, work, startWorkers } = start({ syncMs: 100, level });
    work(queue);
    startWorkers(2);
    const addedAt = testbed.now;
    void queue.add("job").then(() => ran.push("added"));
    testbed.cluster.runUntil(() => ran.length === 2, 1000);
    expect(ran).toEqual(["added", "job"]);
    expect(testbed.now - addedAt).toBeLessThan(150);
  });

  test.each([
    ["is delayed", { delayMs: 5000 }, () => undefined],
    ["has a time", { runAt: 2 ** 42 }, () => undefined],
    ["must wait for a pause", {}, (queue: Queue) => queue.pause()],
  ])("is not followed by a claim if it %s", (_, options, prepare) => {
    const { testbed, queue, work, entriesOf } = start();
    work(queue);
    testbed.await(Promise.resolve(prepare(queue)));
    testbed.advance(1000);
    const add = () => testbed.await(queue.add(0, { ...options, id: "a" }));
    expect(entriesOf(add)).toBe(1);
  });

  test("goes to a worker of its own if several are added at once", () => {
    const { testbed, queue, ran, work } = start({ syncMs: 100 });
    times(2, () => work(queue));
    testbed.advance(1000);
    for (const data of ["a", "b"]) void queue.add(data);
    testbed.advance(150);
    expect(ran).toEqual(["a", "b"]);
  });

  test("goes to the client's next worker if the first one is busy", () => {
    const { testbed, queue, ran, work } = start({ syncMs: 100 });
    testbed.await(queue.work(() => new Promise(() => {})));
    testbed.await(queue.add("long"));
    work(queue);
    testbed.advance(1000);
    void queue.add("short");
    testbed.advance(150);
    expect(ran).toEqual(["short"]);
  });
});

test.each(["wait", "allow"])("a scheduled run with overlap %p takes three entries", (overlap) => {
  const { testbed, queue, ran, errors, startWorkers, entriesOf } = start();
  startWorkers(10);
  const { nextAt } = testbed.await(queue.repeat("s", "run", { everyMs: 1000, overlap }));
  testbed.advance(nextAt - testbed.cluster.clock.unixMs() + 500);
  expect(entriesOf(() => testbed.advance(5000))).toBe(15);
  expect([ran.length, errors]).toEqual([6, []]);
});

test("no scheduled run is omitted because a new leader has declined its claim", () => {
  const { testbed, queue, ran, errors, startWorkers } = start({ nodes: 3 });
  startWorkers(1);
  const { nextAt } = testbed.await(queue.repeat("s", "run", { everyMs: 20_000 }));
  testbed.advance(nextAt - testbed.cluster.clock.unixMs() + 500);
  testbed.failOver(0);
  testbed.advance(20_000);
  const [{ skipped }] = testbed.await(queue.schedules());
  expect([ran.length, skipped, errors]).toEqual([2, 0, []]);
});

describe("a changed schedule", () => {
  test("costs the workers no request if its next run is far away", async () => {
    const { testbed, queue, startWorkers } = start();
    startWorkers(5);
    const requestsFor = (name: string) =>
      requestsOf(async () => {
        testbed.await(queue.repeat(name, 0, { cron: "0 0 1 7 *" }));
        testbed.advance(1000);
      });
    // The first schedule takes a second transaction, which signals the workers.
    expect(await requestsFor("first")).toHaveLength(4);
    expect(await requestsFor("second")).toHaveLength(3);
  });

  test.each([
    ["is distant", 600_000, false, false],
    ["is near", 20_000, false, true],
    ["is distant, and the other schedule is gone", 600_000, true, true],
  ])("beside a busy worker, runs on time if it %s", (_, everyMs, removesOther, isSignaled) => {
    const { testbed, boat, queue, connect } = start();
    // A busy worker does not poll its queue, so only its scheduler can find the schedule.
    testbed.await(connect().work(() => new Promise(() => {}), { concurrency: 1 }));
    testbed.await(queue.add("endless"));
    testbed.await(queue.repeat("other", 0, { cron: "0 0 1 7 *" }));
    if (removesOther) testbed.await(queue.removeSchedule("other"));
    testbed.advance(70_000);
    const signalRevision = () => testbed.await(boat.get(queueKeysOf("app/q").signal)).revision;
    const before = signalRevision();
    const { nextAt } = testbed.await(queue.repeat("s", "run", { everyMs }));
    expect(signalRevision() > before).toBe(isSignaled);
    testbed.advance(nextAt - testbed.cluster.clock.unixMs() + 100);
    expect(testbed.await(queue.counts()).waiting).toBe(1);
  });

  test("runs on time although its signal has reached the worker late", () => {
    const { testbed, queue, ran, startWorkers } = start();
    startWorkers(1);
    const machine = testbed.machines.at(-1)!;
    machine.state = "paused";
    const { nextAt } = testbed.await(queue.repeat("s", "run", { everyMs: 20_000 }));
    testbed.advance(2000);
    machine.resume();
    testbed.advance(Math.max(0, nextAt - testbed.cluster.clock.unixMs()) + 500);
    expect(ran).toEqual(["run"]);
  });

  test.each([1000, 90_000, 600_000])("is one entry, and runs on time after %d ms", (everyMs) => {
    const { testbed, queue, ran, startWorkers, entriesOf } = start();
    startWorkers(5);
    testbed.await(queue.repeat("other", 0, { cron: "0 0 1 7 *" }));
    let nextAt = 0;
    const entries = entriesOf(() => {
      nextAt = testbed.await(queue.repeat("s", "run", { everyMs })).nextAt;
      testbed.advance(nextAt - testbed.cluster.clock.unixMs() - 50);
    });
    expect([entries, ran]).toEqual([1, []]);
    testbed.advance(150);
    expect(ran).toEqual(["run"]);
  });
});
