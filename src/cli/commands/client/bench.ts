/** `client bench`: measures throughput and latency. */

import { exitCodes, OperatorError } from "../../../base/error.ts";
import { seededRandom } from "../../../base/random.ts";
import { storeLimits } from "../../../operations/command.ts";
import {
  countIn,
  duration,
  durationIn,
  formatSize,
  option,
  sizeIn,
  type ValueType,
} from "../../args/flag-values.ts";
import { pickExclusive } from "../../args/parse-args.ts";
import { type CommandContext, type CommandInput, command } from "../../command.ts";
import type { Colors } from "../../output/output.ts";
import { CommandChanges } from "./command-changes.ts";
import type { CommandConnection } from "./connection.ts";
import { clientArgs, clientOf, throwIfInterrupted } from "./context.ts";
import {
  BenchWorkload,
  hasWrites,
  LoadGenerator,
  type LoadPlan,
  type Measurements,
  mixType,
  probeOperation,
  type WorkloadMix,
} from "./load-generator.ts";
import { execute } from "./run-operation.ts";

const benchLimits = {
  clientsMax: 16_384,
  /**
   * The maximum number of benchmark clients that share one connection. A connection's session
   * allows only a limited number of unacknowledged writes, so the benchmark opens more connections
   * for additional clients.
   */
  clientsPerConnection: storeLimits.sessionWindow / 2,
  connectionsMax: 1024,
  msMax: 24 * 60 * 60 * 1000,
  opsMax: 1e12,
  keysMax: 1_000_000,
  rateMax: 1_000_000,
  progressMs: 1000,
} as const;

const benchDuration = durationIn({ min: 1, max: benchLimits.msMax });

/**
 * The type of `--seconds`. It accepts a plain number such as `10` or `0.5` as well as a duration
 * such as `10s`.
 */
const seconds: ValueType<number> = {
  ...benchDuration,
  valueHint: "seconds",
  parse: (word) => benchDuration.parse(/^\d+(\.\d+)?$/.test(word) ? `${word}s` : word),
  example: "10",
};

const valueSize = sizeIn({ min: 0, max: storeLimits.valueBytesMax, example: 1024 });

const benchArgs = {
  clients: option(
    "Number of concurrent requests",
    countIn({ min: 1, max: benchLimits.clientsMax }),
    { default: "64" },
  ),
  connections: option(
    `Number of connections, each with its own socket and session (default: one per ${benchLimits.clientsPerConnection} clients)`,
    countIn({ min: 1, max: benchLimits.connectionsMax }),
  ),
  seconds: option("Duration of the measurement (default: 10)", seconds),
  ops: option(
    "Number of requests to measure, instead of --seconds",
    countIn({ min: 1, max: benchLimits.opsMax }),
  ),
  warmup: option(
    "Warm-up time before the measurement (default: 1s, or 0 with --ops)",
    durationIn({ min: 0, max: benchLimits.msMax, example: 1000 }),
  ),
  "value-size": option("Size of each value", valueSize, { default: "64" }),
  keys: option(
    "Number of distinct keys (bench-0000 and so on); they remain in the store",
    countIn({ min: 1, max: benchLimits.keysMax }),
    { default: "10000" },
  ),
  mix: option("Relative weights of the operations: put, get, stale (a stale get), del", mixType, {
    default: "put:100",
  }),
  rate: option(
    "Send this many requests per second, without waiting for responses",
    countIn({ min: 1, max: benchLimits.rateMax }),
  ),
  seed: option(
    "Seed for the random choice of keys and operations",
    countIn({ min: 0, max: Number.MAX_SAFE_INTEGER }),
    { valueHint: "number", default: "1" },
  ),
  "min-ops": option(
    "Exit 1 if there are fewer operations per second than this",
    countIn({ min: 0, max: benchLimits.opsMax }),
  ),
  "max-p99": option("Exit 1 if the 99th percentile latency is higher than this", duration),
  ...clientArgs,
} as const;

export const benchCommand = command({
  description: "Measure the throughput and latency of the cluster.",
  args: benchArgs,
  examples: {
    "rusty-boat client bench": "write with 64 clients for 10 s",
    "rusty-boat client bench --clients 256 --mix put:50,get:50": "half writes, half reads",
    "rusty-boat client bench --rate 5000 --seconds 30": "measure latency at a fixed load",
    "rusty-boat client bench --min-ops 10000 --max-p99 20ms": "fail if the cluster is slower",
  },
  async run(call) {
    const { args, context } = call;
    const { mix, timeout: timeoutMs, "min-ops": minOps = null, "max-p99": maxP99Ms = null } = args;
    const plan = createPlan(call);
    const connectionsMin = Math.ceil(args.clients / benchLimits.clientsPerConnection);
    const connections: CommandConnection[] = [];
    try {
      while (connections.length < Math.max(args.connections ?? 1, connectionsMin))
        connections.push(await clientOf(call).connect(args));
      const scope = {
        connection: connections[0]!,
        context,
        timeoutMs,
        changes: new CommandChanges(),
      };
      await execute(scope, probeRequest(mix));
      const measurements = await runLoad(plan, connections, context);
      const report = createReport({ ...args, connections: connections.length }, plan, measurements);
      await context.output.print({
        text: () => formatReport(report, context.output.colors),
        json: () => report,
      });
      throwIfInterrupted(scope.connection);
      checkThresholds(report, { minOps, maxP99Ms });
    } finally {
      for (const connection of connections) connection.close();
    }
  },
});

/**
 * Returns a request to send before the measurement starts. The request lets the client find the
 * leader in advance. It also makes the command fail early if the cluster is unreachable.
 */
const probeRequest = (mix: WorkloadMix) =>
  ({
    name: "bench",
    operation: probeOperation(mix),
    consistency: mix.every(({ kind }) => kind === "stale") ? "stale" : "linearizable",
  }) as const;

async function runLoad(
  plan: LoadPlan,
  connections: readonly CommandConnection[],
  context: CommandContext,
): Promise<Measurements> {
  const load = new LoadGenerator(
    plan,
    connections.map(({ cluster }) => cluster.client),
  );
  for (const { interrupted } of connections) void interrupted.then(() => load.stop());
  const progress = context.messages.isTerminal ? showProgress(load, context) : null;
  try {
    return await load.run();
  } finally {
    if (progress !== null) clearInterval(progress);
  }
}

function showProgress(
  load: LoadGenerator,
  { messages }: CommandContext,
): ReturnType<typeof setInterval> {
  let lastCount = 0;
  let seconds = 0;
  return setInterval(() => {
    const { count } = load.latency;
    seconds += benchLimits.progressMs / 1000;
    const perSecond = Math.round((count - lastCount) / (benchLimits.progressMs / 1000));
    lastCount = count;
    const errors = load.errors === 0 ? "" : `, ${load.errors} errors`;
    const text =
      count === 0 ? "warming up" : `${perSecond.toLocaleString("en")} per second${errors}`;
    void messages.printLine(messages.colors.dim(`${`${seconds} s`.padStart(6)}  ${text}`));
  }, benchLimits.progressMs);
}

function createPlan(call: CommandInput<typeof benchArgs>): LoadPlan {
  const { args } = call;
  const { mix, keys, seed, clients, rate = null, "value-size": valueBytes } = args;
  const ops = pickExclusive(call, ["--seconds", "--ops"]) === "--ops" ? args.ops : undefined;
  return {
    workload: new BenchWorkload({ mix, keys, valueBytes, random: seededRandom(seed) }),
    clients,
    end:
      ops === undefined
        ? { kind: "after-ms", ms: args.seconds ?? 10_000 }
        : { kind: "after-ops", count: ops },
    warmupMs: args.warmup ?? (ops === undefined ? 1000 : 0),
    rate,
    timeoutMs: args.timeout,
  };
}

type BenchFlags = CommandInput<typeof benchArgs>["args"];

/**
 * The result of a benchmark. Scripts rely on these fields, which are documented in
 * docs/reference/client.md.
 */
type BenchReport = ReturnType<typeof createReport>;

function createReport(
  {
    connections,
    mix,
    keys,
    "value-size": valueBytes,
    seed,
  }: BenchFlags & { readonly connections: number },
  plan: LoadPlan,
  { latency, elapsedMs, longestGapMs, errorsByCode, outcomesUnknown, unsent }: Measurements,
) {
  const percentile = (percent: number): number | null =>
    latency.count === 0 ? null : latency.percentile(percent) / 1000;
  return {
    ops: latency.count,
    opsPerSecond: elapsedMs === 0 ? 0 : Math.round((latency.count * 1000) / elapsedMs),
    p50Ms: percentile(50),
    p90Ms: percentile(90),
    p99Ms: percentile(99),
    p999Ms: percentile(99.9),
    maxMs: latency.count === 0 ? null : latency.max / 1000,
    /** The longest time without an acknowledged write, or null if the mix has no writes. */
    longestGapMs: hasWrites(mix) ? roundMicros(longestGapMs) : null,
    errors: [...errorsByCode.values()].reduce((sum, count) => sum + count, 0),
    outcomesUnknown,
    errorsByCode: Object.fromEntries(errorsByCode),
    unsent,
    elapsedMs: roundMicros(elapsedMs),
    warmupMs: plan.warmupMs,
    clients: plan.clients,
    connections,
    rate: plan.rate,
    valueBytes,
    keys,
    mix: Object.fromEntries(mix.map(({ kind, weight }) => [kind, weight])),
    seed,
  };
}

/** Rounds milliseconds to whole microseconds, the resolution at which latencies are measured. */
const roundMicros = (ms: number): number => Math.round(ms * 1000) / 1000;

const formatCount = (count: number): string => count.toLocaleString("en");

function formatMs(ms: number | null): string {
  if (ms === null) return "-";
  return ms < 10 ? `${ms.toFixed(2)} ms` : `${ms.toFixed(1)} ms`;
}

const formatCounts = (counts: Readonly<Record<string, number>>, separator: string): string =>
  Object.entries(counts)
    .map(([name, count]) => `${name}${separator}${formatCount(count)}`)
    .join(", ");

function formatReport(report: BenchReport, colors: Colors): string {
  const { p50Ms, p90Ms, p99Ms, p999Ms, maxMs, longestGapMs, unsent } = report;
  const latencies = Object.entries({
    p50: p50Ms,
    p90: p90Ms,
    p99: p99Ms,
    "p99.9": p999Ms,
    max: maxMs,
  });
  const perSecond = colors.bold(formatCount(report.opsPerSecond));
  const codes = formatCounts(report.errorsByCode, " ");
  const errors = `${formatCount(report.errors)}${codes === "" ? "" : ` (${codes})`}`;
  const lines = [
    colors.dim(formatSettings(report)),
    `operations  ${formatCount(report.ops)}, ${perSecond} per second`,
    `latency     ${latencies.map(([name, ms]) => `${name} ${formatMs(ms)}`).join("   ")}`,
  ];
  if (longestGapMs !== null)
    lines.push(`gap         ${formatMs(longestGapMs)} at most between two acknowledged writes`);
  lines.push(`errors      ${errors}, ${formatCount(report.outcomesUnknown)} outcomes unknown`);
  if (unsent > 0) {
    const reason = "all clients were busy when they were due";
    lines.push(colors.yellow(`unsent      ${formatCount(unsent)} requests: ${reason}`));
  }
  return lines.join("\n");
}

function formatSettings(report: BenchReport): string {
  const { clients, connections, rate, mix, valueBytes, keys, warmupMs, elapsedMs } = report;
  const load = rate === null ? "closed loop" : `${formatCount(rate)} requests per second`;
  const warmup = warmupMs === 0 ? "" : ` after ${warmupMs / 1000} s of warm-up`;
  return [
    connections === 1 ? `${clients} clients` : `${clients} clients on ${connections} connections`,
    load,
    formatCounts(mix, ":").replaceAll(", ", ","),
    `values of ${formatSize(valueBytes)}`,
    `${formatCount(keys)} keys`,
    `${(elapsedMs / 1000).toFixed(1)} s${warmup}`,
  ].join(", ");
}

/**
 * Throws if the benchmark failed to meet `--min-ops` or `--max-p99`, or if none of its requests
 * were answered.
 */
export function checkThresholds(
  { ops, opsPerSecond, p99Ms }: Pick<BenchReport, "ops" | "opsPerSecond" | "p99Ms">,
  { minOps, maxP99Ms }: { readonly minOps: number | null; readonly maxP99Ms: number | null },
): void {
  const missed: string[] = [];
  if (minOps !== null && opsPerSecond < minOps) {
    missed.push(
      `the throughput was ${formatCount(opsPerSecond)} per second, but --min-ops requires ${formatCount(minOps)}`,
    );
  }
  if (maxP99Ms !== null && p99Ms !== null && p99Ms > maxP99Ms) {
    missed.push(`p99 was ${formatMs(p99Ms)}, but --max-p99 allows ${formatMs(maxP99Ms)}`);
  }
  if (ops === 0) missed.push("no request was answered");
  if (missed.length === 0) return;
  throw new OperatorError({
    code: "too-slow",
    message: "the cluster is too slow",
    reason: missed.join("; "),
    suggestions: [{ command: "client status" }, "check what else is running on these machines"],
    exitCode: exitCodes.negative,
    effect: "the benchmark completed",
  });
}
