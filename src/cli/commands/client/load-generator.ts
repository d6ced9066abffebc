/**
 * Generates the load for a benchmark, using a number of clients that each have one request in
 * flight.
 *
 * In a closed loop, each client sends its next request as soon as the previous response arrives.
 * With a fixed rate (open loop), requests are due at fixed times and wait for a free client.
 * Latency is then measured from the due time, so the result includes any time that a request spent
 * waiting during a stall. Measuring latency this way avoids coordinated omission.
 *
 * A request from the measurement period counts toward the results even if its response arrives
 * after the period has ended.
 */
import { createHistogram, type RecordableHistogram } from "node:perf_hooks";
import { assert, unreachable } from "../../../base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../../base/bytes.ts";
import { addMs, type Millis, millis, noDeadline } from "../../../base/ids.ts";
import type { Random } from "../../../base/random.ts";
import type { ReadConsistency, RequestResult } from "../../../client/request.ts";
import { getOperation, type Operation, putOperation } from "../../../operations/command.ts";
import { parseCount, type ValueType } from "../../args/flag-values.ts";
import type { ClusterClient } from "./connection.ts";

export type LoadPlan = {
  readonly workload: BenchWorkload;
  readonly clients: number;
  readonly warmupMs: number;
  readonly end:
    | { readonly kind: "after-ms"; readonly ms: number }
    | { readonly kind: "after-ops"; readonly count: number };
  /**
   * The number of requests per second. If null, each client sends its next request as soon as the
   * previous response arrives (a closed loop).
   */
  readonly rate: number | null;
  readonly timeoutMs: number;
};

export type Measurements = {
  /** The request latencies in microseconds. */
  readonly latency: RecordableHistogram;
  readonly elapsedMs: number;
  /** The longest time without an acknowledged write. */
  readonly longestGapMs: number;
  readonly errorsByCode: ReadonlyMap<string, number>;
  readonly outcomesUnknown: number;
  /**
   * The number of requests that were due but never sent, because no client became free before the
   * run ended.
   */
  readonly unsent: number;
};

type LoadClient = {
  readonly cluster: ClusterClient;
  readonly done: (result: RequestResult) => void;
  kind: WorkloadKind;
  dueAt: Millis;
};

/**
 * The shortest wait that uses a timer. Shorter waits use `setImmediate` because timers are not
 * precise enough.
 */
const timerMsMin = 2;

export class LoadGenerator {
  readonly latency = createHistogram();
  readonly #plan: LoadPlan;
  readonly #clients: readonly LoadClient[];
  readonly #idle: LoadClient[] = [];
  readonly #errorsByCode = new Map<string, number>();
  readonly #finished = Promise.withResolvers<void>();
  readonly #startedAt: Millis;
  readonly #measuredFrom: Millis;
  /** The time at which the generator stops sending requests. */
  #endAt: Millis;
  #measuredCount = 0;
  #sentCount = 0;
  #isTimerSet = false;
  #outcomesUnknown = 0;
  #lastResponseAt: Millis;
  #lastWriteAt: Millis;
  #longestGapMs = 0;

  /** Distributes the clients evenly over the connections. */
  constructor(plan: LoadPlan, connections: readonly ClusterClient[]) {
    const first = connections[0];
    assert(first !== undefined, "the load generator needs a connection");
    this.#plan = plan;
    this.#clients = Array.from({ length: plan.clients }, (_, at) =>
      this.#newClient(connections[at % connections.length] ?? first),
    );
    this.#startedAt = first.now;
    this.#measuredFrom = addMs(this.#startedAt, plan.warmupMs);
    this.#lastResponseAt = this.#measuredFrom;
    this.#lastWriteAt = this.#measuredFrom;
    const { end } = plan;
    this.#endAt = end.kind === "after-ms" ? addMs(this.#measuredFrom, end.ms) : noDeadline;
  }

  #newClient(cluster: ClusterClient): LoadClient {
    const client: LoadClient = {
      cluster,
      kind: "put",
      dueAt: noDeadline,
      done: (result) => this.#onResult(client, result),
    };
    return client;
  }

  async run(): Promise<Measurements> {
    this.#idle.push(...this.#clients);
    this.#startDue();
    await this.#finished.promise;
    return this.#createMeasurements();
  }

  /** Stops sending requests. `run` resolves once the pending requests have completed. */
  stop(): void {
    const now = this.#now();
    if (now >= this.#endAt) return;
    this.#endAt = now;
    this.#startDue();
  }

  get errors(): number {
    let sum = this.#outcomesUnknown;
    for (const count of this.#errorsByCode.values()) sum += count;
    return sum;
  }

  #now(): Millis {
    return this.#clients[0]!.cluster.now;
  }

  /** Sends the requests that are due, as long as there are idle clients. */
  #startDue(): void {
    const now = this.#now();
    let dueAt = this.#nextDue(now);
    while (dueAt <= now && now < this.#endAt && this.#idle.length > 0) {
      this.#start(this.#idle.pop()!, dueAt, now);
      dueAt = this.#nextDue(now);
    }
    if (dueAt >= this.#endAt || now >= this.#endAt) this.#finishIfIdle();
    else if (this.#idle.length > 0) this.#scheduleStart(dueAt - now);
  }

  #nextDue(now: Millis): Millis {
    const { rate } = this.#plan;
    return rate === null ? now : addMs(this.#startedAt, (this.#sentCount * 1000) / rate);
  }

  #finishIfIdle(): void {
    if (this.#idle.length === this.#clients.length) this.#finished.resolve();
  }

  #scheduleStart(ms: number): void {
    if (this.#isTimerSet) return;
    this.#isTimerSet = true;
    const start = (): void => {
      this.#isTimerSet = false;
      this.#startDue();
    };
    if (ms >= timerMsMin) setTimeout(start, ms - timerMsMin / 2);
    else setImmediate(start);
  }

  #start(client: LoadClient, dueAt: Millis, now: Millis): void {
    const { workload, end, timeoutMs } = this.#plan;
    this.#sentCount++;
    if (dueAt >= this.#measuredFrom) {
      this.#measuredCount++;
      if (end.kind === "after-ops" && this.#measuredCount >= end.count) this.#endAt = millis(-1);
    }
    const kind = workload.nextKind();
    client.kind = kind;
    client.dueAt = dueAt;
    const operation = workload.nextOperation(kind);
    const deadline = addMs(now, timeoutMs);
    const consistency = consistencyOfKind(kind);
    client.cluster.submit({ operation, consistency, deadline, retryOf: null }, client.done);
  }

  #onResult(client: LoadClient, result: RequestResult): void {
    const now = client.cluster.now;
    if (client.dueAt >= this.#measuredFrom) this.#recordResult(client, result, now);
    if (this.#plan.rate === null && now < this.#endAt) {
      this.#start(client, now, now);
      return;
    }
    this.#idle.push(client);
    this.#startDue();
  }

  #recordResult(client: LoadClient, result: RequestResult, now: Millis): void {
    switch (result.kind) {
      case "committed":
        this.latency.record(Math.max(1, Math.round((now - client.dueAt) * 1000)));
        this.#lastResponseAt = now;
        if (isWriteKind(client.kind)) this.#recordWrite(now);
        return;
      case "rejected": {
        const code = result.reason.kind;
        this.#errorsByCode.set(code, (this.#errorsByCode.get(code) ?? 0) + 1);
        return;
      }
      case "unknown":
        this.#outcomesUnknown++;
        return;
      case "node-response":
        return;
      default:
        return unreachable(result);
    }
  }

  #recordWrite(now: Millis): void {
    const gapMs = now - this.#lastWriteAt;
    if (gapMs > this.#longestGapMs) this.#longestGapMs = gapMs;
    this.#lastWriteAt = now;
  }

  #createMeasurements(): Measurements {
    const { end, rate } = this.#plan;
    // A run with a fixed number of requests ends at the last response. A run with a fixed duration
    // ends at the planned time or at the last response, whichever is later.
    const plannedEnd = end.kind === "after-ms" ? this.#endAt : this.#lastResponseAt;
    const endedAt = Math.max(plannedEnd, this.#lastResponseAt);
    return {
      latency: this.latency,
      elapsedMs: Math.max(0, endedAt - this.#measuredFrom),
      longestGapMs: Math.max(this.#longestGapMs, plannedEnd - this.#lastWriteAt),
      errorsByCode: this.#errorsByCode,
      outcomesUnknown: this.#outcomesUnknown,
      unsent: rate === null ? 0 : this.#countUnsent(rate),
    };
  }

  #countUnsent(rate: number): number {
    if (this.#plan.end.kind === "after-ops") return 0;
    const due = Math.ceil(((this.#endAt - this.#startedAt) * rate) / 1000);
    return Math.max(0, due - this.#sentCount);
  }
}

const workloadKinds = ["put", "get", "stale", "del"] as const;
type WorkloadKind = (typeof workloadKinds)[number];

export type WorkloadMix = readonly { readonly kind: WorkloadKind; readonly weight: number }[];

const weightMax = 1_000_000;

export const mixType: ValueType<WorkloadMix> = {
  valueHint: "kind:weight,…",
  parse: parseMix,
  expected: `distinct operations with their weights: ${workloadKinds.join(", ")}`,
  example: "put:50,get:50",
};

function parseMix(text: string): WorkloadMix | null {
  const mix = text.split(",").flatMap((part) => {
    const [name, weight] = part.split(":").map((word) => word.trim());
    const kind = workloadKinds.find((known) => known === name);
    const count = parseCount(weight ?? "") ?? 0;
    return kind === undefined || count < 1 || count > weightMax ? [] : [{ kind, weight: count }];
  });
  const kinds = new Set(mix.map(({ kind }) => kind));
  return kinds.size === text.split(",").length ? mix : null;
}

export const hasWrites = (mix: WorkloadMix): boolean => mix.some(({ kind }) => isWriteKind(kind));

const isWriteKind = (kind: WorkloadKind): boolean => kind === "put" || kind === "del";

const benchKeyPrefix = "bench-";

/**
 * Returns key number `at` out of `count` keys. The number is zero-padded so that all keys have the
 * same length.
 */
export const benchKey = (at: number, count: number): string =>
  benchKeyPrefix + `${at}`.padStart(`${count - 1}`.length, "0");

const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

function benchValue(bytes: number, random: Random): Uint8Array {
  const value = new Uint8Array(bytes);
  for (let at = 0; at < bytes; at++) value[at] = letters.charCodeAt(random.below(letters.length));
  return value;
}

/**
 * Chooses the operation and key of each request at random. The same seed yields the same sequence.
 */
export class BenchWorkload {
  readonly #mix: WorkloadMix;
  readonly #totalWeight: number;
  readonly #keys: readonly string[];
  readonly #value: Uint8Array;
  readonly #random: Random;

  constructor(options: { mix: WorkloadMix; keys: number; valueBytes: number; random: Random }) {
    this.#mix = options.mix;
    this.#totalWeight = options.mix.reduce((sum, { weight }) => sum + weight, 0);
    this.#keys = Array.from({ length: options.keys }, (_, at) => benchKey(at, options.keys));
    this.#value = benchValue(options.valueBytes, options.random);
    this.#random = options.random;
  }

  nextKind(): WorkloadKind {
    const first = this.#mix[0]!;
    if (this.#mix.length === 1) return first.kind;
    let at = this.#random.below(this.#totalWeight);
    for (const { kind, weight } of this.#mix) {
      if (at < weight) return kind;
      at -= weight;
    }
    return first.kind;
  }

  nextOperation(kind: WorkloadKind): Operation {
    const key = this.#keys[this.#random.below(this.#keys.length)]!;
    if (kind === "put") return putOperation(key, this.#value);
    return kind === "del" ? { kind: "delete", key } : getOperation(key);
  }
}

const consistencyOfKind = (kind: WorkloadKind): ReadConsistency =>
  kind === "stale" ? "stale" : "linearizable";

/** Returns an operation without side effects, used to check that the cluster responds. */
export const probeOperation = (mix: WorkloadMix): Operation =>
  hasWrites(mix) ? { kind: "noop" } : getOperation(toBinaryString(encodeUtf8(benchKeyPrefix)));
