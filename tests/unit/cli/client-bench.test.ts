/** Tests the load generator and the thresholds of `client bench`. */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { type Millis, millis } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { checkThresholds } from "../../../src/cli/commands/client/bench.ts";
import type { ClusterClient } from "../../../src/cli/commands/client/connection.ts";
import {
  BenchWorkload,
  LoadGenerator,
  type LoadPlan,
  type Measurements,
  mixType,
} from "../../../src/cli/commands/client/load-generator.ts";
import type { Request, RequestResult } from "../../../src/client/request.ts";
import { client, FakeCluster } from "./client-support.ts";

const mixOf = (text: string) => must(mixType.parse(text), "the mix is valid");

/**
 * Answers each request after a chosen latency, on a simulated clock that advances in small steps.
 */
class TimedCluster implements ClusterClient {
  readonly requests: { readonly at: number; readonly request: Request }[] = [];
  readonly #pending: { readonly at: number; readonly complete: () => void }[] = [];
  readonly #latency: (at: number) => number;
  readonly #result: (at: number) => RequestResult;
  #now = 0;
  #isStepScheduled = false;
  /** Largest number of requests in flight at the same time. */
  maxInFlight = 0;

  constructor(
    latency: (at: number) => number,
    result: (at: number) => RequestResult = () => committed,
  ) {
    this.#latency = latency;
    this.#result = result;
  }

  /** If no request is in flight, reading the clock advances it. */
  get now(): Millis {
    if (this.#pending.length === 0) this.#now += 0.01;
    return millis(this.#now);
  }

  submit(request: Request, done: (result: RequestResult) => void): void {
    const startedAt = this.#now;
    this.requests.push({ at: startedAt, request });
    const at = startedAt + this.#latency(startedAt);
    this.#pending.push({ at, complete: () => done(this.#result(startedAt)) });
    this.maxInFlight = Math.max(this.maxInFlight, this.#pending.length);
    this.#scheduleStep();
  }

  /**
   * Advances the clock by 0.1 ms per event loop iteration and completes the requests that are due.
   */
  #scheduleStep(): void {
    if (this.#isStepScheduled) return;
    this.#isStepScheduled = true;
    setImmediate(() => {
      this.#isStepScheduled = false;
      this.#now += 0.1;
      const due = this.#pending.filter(({ at }) => at <= this.#now);
      for (const response of due) {
        this.#pending.splice(this.#pending.indexOf(response), 1);
        response.complete();
      }
      if (this.#pending.length > 0) this.#scheduleStep();
    });
  }

  timeOutAll(): void {}
  close(): void {}
}

const committed: RequestResult = {
  kind: "committed",
  reply: { kind: "done" },
  index: 1 as never,
  term: 1 as never,
  requestId: null,
};
const busy: RequestResult = {
  kind: "rejected",
  reason: { kind: "busy" },
  requestId: null,
  nodes: [],
};
const unknown: RequestResult = { kind: "unknown", reason: "deadline", requestId: null, nodes: [] };

const createPlan = (overrides: Partial<LoadPlan>): LoadPlan => ({
  workload: new BenchWorkload({
    mix: mixOf("put:1"),
    keys: 100,
    valueBytes: 8,
    random: seededRandom(1),
  }),
  clients: 4,
  warmupMs: 0,
  end: { kind: "after-ms", ms: 100 },
  rate: null,
  timeoutMs: 1000,
  ...overrides,
});

const measure = (cluster: ClusterClient, overrides: Partial<LoadPlan>): Promise<Measurements> =>
  new LoadGenerator(createPlan(overrides), [cluster]).run();

describe("a closed-loop benchmark", () => {
  test("keeps each client busy, with one request in flight per client", async () => {
    const cluster = new TimedCluster(() => 5);
    const measured = await measure(cluster, {});
    expect(cluster.maxInFlight).toBe(4);
    // Four clients at 5 ms per request complete 80 requests in 100 ms. The tolerance allows for the
    // clock's 0.1 ms steps.
    expect(measured.latency.count).toBeGreaterThanOrEqual(76);
    expect(measured.latency.count).toBeLessThanOrEqual(84);
    expect(measured.latency.percentile(50) / 1000).toBeCloseTo(5, 0);
  });

  test("sends exactly as many requests as --ops specifies", async () => {
    const cluster = new TimedCluster(() => 3);
    const measured = await measure(cluster, { end: { kind: "after-ops", count: 37 } });
    expect(measured.latency.count).toBe(37);
    expect(cluster.requests).toHaveLength(37);
  });

  test("does not measure requests sent during the warm-up", async () => {
    const slowAtFirst = new TimedCluster((at) => (at < 50 ? 20 : 2));
    const measured = await measure(slowAtFirst, { warmupMs: 50 });
    expect(measured.latency.max / 1000).toBeLessThan(5);
    expect(slowAtFirst.requests.length).toBeGreaterThan(measured.latency.count);
  });

  test("records the full latency of a request that finishes after the measurement period", async () => {
    const stalledAtTheEnd = new TimedCluster((at) => (at > 90 ? 500 : 2));
    const measured = await measure(stalledAtTheEnd, {});
    expect(measured.latency.max / 1000).toBeGreaterThanOrEqual(500);
    expect(measured.elapsedMs).toBeGreaterThan(500);
  });

  test("reports the longest time without an acknowledged write", async () => {
    const stalled = new TimedCluster((at) => (at > 40 && at < 45 ? 31 : 2));
    const { longestGapMs } = await measure(stalled, {});
    expect(longestGapMs).toBeGreaterThan(28);
    expect(longestGapMs).toBeLessThan(40);
  });

  test("reports a gap that lasts until the end", async () => {
    const dead = new TimedCluster(
      (at) => (at > 30 ? 70 : 2),
      (at) => (at > 30 ? unknown : committed),
    );
    const measured = await measure(dead, {});
    expect(measured.longestGapMs).toBeGreaterThan(65);
    expect(measured.outcomesUnknown).toBe(4);
  });

  test("counts errors by code and does not include them in the latency", async () => {
    const cluster = new TimedCluster(
      () => 2,
      (at) => (at > 50 ? busy : committed),
    );
    const measured = await measure(cluster, {});
    expect(measured.errorsByCode.get("busy")).toBeGreaterThan(50);
    const { size } = measured.errorsByCode;
    expect(size).toBe(1);
    expect(measured.latency.count).toBe(
      cluster.requests.length - (measured.errorsByCode.get("busy") ?? 0),
    );
  });
});

describe("a fixed-rate benchmark", () => {
  test("keeps its rate regardless of latency as long as there are idle clients", async () => {
    const cluster = new TimedCluster(() => 7);
    const measured = await measure(cluster, {
      clients: 64,
      rate: 1000,
      end: { kind: "after-ms", ms: 200 },
    });
    expect(measured.latency.count).toBe(200);
    expect(measured.unsent).toBe(0);
  });

  test("measures latency from the scheduled send time, so that a stall affects all delayed requests", async () => {
    // A single client sends one request per millisecond, and the cluster stalls between 50 and
    // 100 ms.
    const stalls = (at: number) => (at < 50 || at >= 100 ? 0.3 : 100 - at);
    const closed = await measure(new TimedCluster(stalls), { clients: 1 });
    const open = await measure(new TimedCluster(stalls), {
      clients: 1,
      rate: 1000,
      end: { kind: "after-ms", ms: 200 },
    });
    // The closed loop sees one slow request among hundreds. At a fixed rate, about 50 of the 200
    // requests are delayed.
    expect(closed.latency.percentile(90) / 1000).toBeLessThan(1);
    expect(open.latency.percentile(90) / 1000).toBeGreaterThan(20);
    expect(open.latency.max / 1000).toBeGreaterThan(45);
  });

  test("finishes on time and reports the unsent requests if the cluster cannot keep up", async () => {
    const cluster = new TimedCluster(() => 10);
    const measured = await measure(cluster, { clients: 1, rate: 1000 });
    expect(measured.latency.count).toBeLessThanOrEqual(11);
    expect(measured.latency.count + measured.unsent).toBe(100);
  });
});

describe("the operation mix", () => {
  test("picks operations by weight, and the same seed produces the same sequence", () => {
    const generate = (seed: number) => {
      const random = seededRandom(seed);
      const workload = new BenchWorkload({
        mix: mixOf("put:3,get:1"),
        keys: 10,
        valueBytes: 4,
        random,
      });
      return Array.from({ length: 4000 }, () => workload.nextOperation(workload.nextKind()));
    };
    const puts = generate(7).filter(({ kind }) => kind === "put").length;
    expect(puts).toBeGreaterThan(2850);
    expect(puts).toBeLessThan(3150);
    expect(generate(7)).toEqual(generate(7));
    expect(generate(8)).not.toEqual(generate(7));
  });
});

describe("client bench", () => {
  const words = ["bench", "--ops", "50", "--clients", "4", "--json"];

  test("prints the documented JSON fields", async () => {
    const { exit, stdout } = await client(words);
    expect(exit).toBe(0);
    const result = JSON.parse(stdout);
    expect(result).toMatchObject({ ops: 50, errors: 0, outcomesUnknown: 0, clients: 4, unsent: 0 });
    for (const name of [
      "opsPerSecond",
      "p50Ms",
      "p90Ms",
      "p99Ms",
      "p999Ms",
      "maxMs",
      "longestGapMs",
    ]) {
      expect(result[name], name).toBeNumber();
    }
  });

  test("uses the key count, value size and operation mix from its flags", async () => {
    const cluster = new FakeCluster();
    const more = ["--keys", "3", "--value-size", "1KiB", "--mix", "put:1,get:1,stale:1,del:1"];
    await client([...words, ...more], { cluster });
    const operations = cluster.requests.slice(1).map(({ operation }) => operation);
    const kinds = new Set(operations.map(({ kind }) => kind));
    expect(kinds).toEqual(new Set(["put", "get", "delete"]));
    const keys = new Set(operations.map((operation) => ("key" in operation ? operation.key : "")));
    expect(keys).toEqual(new Set(["bench-0", "bench-1", "bench-2"]));
    const put = operations.find(({ kind }) => kind === "put");
    expect(put?.kind === "put" ? put.value.length : 0).toBe(1024);
    const consistencies = new Set(cluster.requests.map(({ consistency }) => consistency));
    expect(consistencies).toEqual(new Set(["linearizable", "stale"]));
  });

  test("spreads the clients across the number of connections given by --connections", async () => {
    let closed = 0;
    const close = () => {
      closed += 1;
    };
    const { stdout } = await client([...words, "--connections", "3"], { connection: { close } });
    expect(closed).toBe(3);
    expect(JSON.parse(stdout)).toMatchObject({ ops: 50, connections: 3 });
  });

  test("prints the result and then exits with 1 if a threshold is missed", async () => {
    const slow = await client([...words, "--min-ops", "1000000000"]);
    expect(slow.exit).toBe(1);
    expect(JSON.parse(slow.stdout).ops).toBe(50);
    expect(slow.error).toMatchObject({ code: "too-slow", exitCode: 1 });
    const highLatency = await client([...words, "--max-p99", "1ms"]);
    expect(highLatency.exit).toBe(1);
    expect((await client([...words, "--min-ops", "1", "--max-p99", "1m"])).exit).toBe(0);
  });

  test("fails if no request was answered", () => {
    const noResponses = { ops: 0, opsPerSecond: 0, p99Ms: null };
    expect(() => checkThresholds(noResponses, { minOps: null, maxP99Ms: null })).toThrow(
      "no request was answered",
    );
  });

  test("fails immediately without a cluster", async () => {
    const cluster = new FakeCluster();
    cluster.behavior = () => ({
      ...{ kind: "rejected", reason: { kind: "unreachable" }, requestId: null, nodes: [] },
    });
    expect((await client(words, { cluster })).exit).toBe(3);
    expect(cluster.requests).toHaveLength(1);
  });

  test.each([
    ["--mix", "put"],
    ["--mix", "put:0"],
    ["--mix", "fly:1"],
    ["--mix", "put:1,put:2"],
    ["--clients", "0"],
    ["--value-size", "2MiB"],
    ["--seconds", "-1"],
    ["--rate", "0"],
    ["--warmup", "fast"],
  ])("%s %s is a usage error", async (flag, value) => {
    const cluster = new FakeCluster();
    const { exit } = await client(["bench", `${flag}=${value}`], { cluster });
    expect(exit).toBe(2);
    expect(cluster.requests).toHaveLength(0);
  });

  test("--seconds and --ops are mutually exclusive", async () => {
    expect((await client([...words, "--seconds", "1"])).exit).toBe(2);
  });
});
