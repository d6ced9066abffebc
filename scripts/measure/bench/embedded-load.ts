/**
 * The load generator for `bun run measure embedded`. It interleaves calls to an embedded node with
 * two baselines, SQLite and a bare round trip to a thread, and prints a `Comparison` per workload.
 *
 * It must also run on Node.js, so it imports no other source files. Usage:
 * `node embedded-load.mjs TURNS MILLISECONDS`.
 */
import { Worker } from "node:worker_threads";
import type { open as Open } from "../../../src/embedded.ts";

/**
 * The results of one round. `processorUs` (CPU time) and `wakeUps` are per call, summed over all
 * threads of the process.
 */
export type CallFigures = Readonly<
  Record<"perSecond" | "p50Us" | "p99Us" | "processorUs" | "wakeUps", number>
>;

export type Comparison = {
  readonly load: string;
  readonly other: string;
  /** The results of each round. */
  readonly turns: readonly { readonly own: CallFigures; readonly theirs: CallFigures }[];
};

type Call = () => unknown;

const [turnCount, turnMs] = process.argv.slice(2, 4).map(Number) as [number, number];
const warmupTurns = 3;

const key = (): string => `key-${Math.floor(Math.random() * 1000)}`;
let valueCount = 0;
/** Returns a different value each time, because SQLite skips writing an unchanged row. */
const value = (): string => `${valueCount++}`.padEnd(64, "x");

/**
 * Opens a database in WAL mode with a sync on every commit, and returns a function that writes one
 * row.
 */
async function openSqlite(file: string): Promise<Call> {
  const name = process.versions.bun === undefined ? "node:sqlite" : "bun:sqlite";
  const sqlite = await import(name);
  const database = new (sqlite.DatabaseSync ?? sqlite.Database)(file);
  database.exec("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL");
  database.exec("CREATE TABLE kv (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID");
  const insert = database.prepare("INSERT OR REPLACE INTO kv VALUES (?, ?)");
  return () => insert.run(key(), value());
}

async function run(callers: number, call: Call): Promise<CallFigures> {
  const latencies: number[] = [];
  const [start, before] = [performance.now(), process.cpuUsage()];
  const waitsBefore = process.resourceUsage().voluntaryContextSwitches;
  const caller = async (): Promise<void> => {
    for (let began = performance.now(); began < start + turnMs;) {
      await call();
      const ended = performance.now();
      latencies.push(ended - began);
      began = ended;
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const [elapsedMs, { user, system }] = [performance.now() - start, process.cpuUsage(before)];
  const sorted = Float64Array.from(latencies).sort();
  const quantileUs = (share: number): number =>
    1000 * sorted[Math.floor(share * (sorted.length - 1))]!;
  return {
    perSecond: (1000 * sorted.length) / elapsedMs,
    p50Us: quantileUs(0.5),
    p99Us: quantileUs(0.99),
    processorUs: (user + system) / sorted.length,
    wakeUps: (process.resourceUsage().voluntaryContextSwitches - waitsBefore) / sorted.length,
  };
}

const packageName = "rusty-boat/embedded";
const { open }: { open: typeof Open } = await import(packageName);
const boat = await open({ data: `state-${process.pid}` });
const insert = await openSqlite(`state-${process.pid}.db`);
const echo = new Worker(
  `import("node:worker_threads").then(({ parentPort }) =>
    parentPort.on("message", (message) => parentPort.postMessage(message)))`,
  { eval: true },
);
const roundTrip: Call = () =>
  new Promise((resolve) => echo.once("message", resolve).postMessage(1));
const put: Call = () => boat.put(key(), value());
const get: Call = () => boat.get(key());

const loads = [
  { load: "put, 1 caller", callers: 1, own: put, other: "SQLite", theirs: insert },
  { load: "put, 64 callers", callers: 64, own: put, other: "SQLite", theirs: insert },
  { load: "get, 1 caller", callers: 1, own: get, other: "thread round trip", theirs: roundTrip },
];
const comparisons: Comparison[] = [];
for (const { load, callers, own, other, theirs } of loads) {
  for (let turn = 0; turn < warmupTurns; turn++) await run(callers, own);
  const turns = [];
  for (let turn = 0; turn < turnCount; turn++)
    turns.push({ own: await run(callers, own), theirs: await run(callers, theirs) });
  comparisons.push({ load, other, turns });
}
await echo.terminate();
await boat.dispose();
process.stdout.write(JSON.stringify(comparisons));
