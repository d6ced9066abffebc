/**
 * Measures the resources of a node and its start times: memory, files, start, and the gap after a
 * leader fails.
 *
 *   bun run footprint [--puts 10000000] [--steps 20] [--entries 1000000] [--turns 5] [--clients 10000]
 *   [--only PART] [--quick] [--json FILE]
 *
 * The parts are version, start, failover, memory, snapshot, sessions and test-cluster. Prints a table with goals and results, and the
 * series of memory and files over the writes. `--quick`: 200,000 writes in 8 steps, a log of
 * 100,000 entries, 500 clients, and one turn of each part. The files have just been written, so they are read
 * from the page cache. Exit code 1 if a goal is missed.
 */
import { writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { failoverRow } from "./footprint/failover.ts";
import { type Row, rowsTable } from "./footprint/row.ts";
import { measureSeries, type Sample, samplesTable } from "./footprint/series.ts";
import { sessionsRow } from "./footprint/sessions.ts";
import { snapshotRows } from "./footprint/snapshot.ts";
import { startRows, versionRow } from "./footprint/start.ts";
import { testClusterRows } from "./footprint/test-cluster.ts";
import { buildExecutable, count, machine, say, watchLoad } from "./measure/programs.ts";

const { values: flags } = parseArgs({
  options: {
    puts: { type: "string" },
    steps: { type: "string" },
    entries: { type: "string" },
    turns: { type: "string" },
    clients: { type: "string" },
    only: { type: "string", default: "" },
    quick: { type: "boolean", default: false },
    json: { type: "string" },
  },
});

const usual = flags.quick
  ? { puts: "200000", steps: "8", entries: "100000", turns: "1", clients: "500" }
  : { puts: "10000000", steps: "20", entries: "1000000", turns: "5", clients: "10000" };
const plan = {
  puts: count(flags.puts ?? usual.puts, "--puts"),
  steps: count(flags.steps ?? usual.steps, "--steps"),
  loadSeconds: flags.quick ? 2 : 10,
};
const entries = count(flags.entries ?? usual.entries, "--entries");
const turns = count(flags.turns ?? usual.turns, "--turns");
const clients = count(flags.clients ?? usual.clients, "--clients");
const snapshotKeys = flags.quick ? 500_000 : 1_000_000;
const versionTimes = 20;
const testClusterTimes = 9;

type Part = { readonly name: string; readonly measure: () => Promise<readonly Row[]> };

let samples: readonly Sample[] = [];

const parts: readonly Part[] = [
  { name: "version", measure: async () => [await versionRow(versionTimes)] },
  { name: "start", measure: () => startRows(entries, turns) },
  { name: "failover", measure: async () => [await failoverRow(turns)] },
  {
    name: "memory",
    measure: async () => {
      const series = await measureSeries(plan);
      samples = series.samples;
      return series.rows;
    },
  },
  { name: "snapshot", measure: () => snapshotRows(snapshotKeys) },
  { name: "sessions", measure: async () => [await sessionsRow(clients)] },
  { name: "test-cluster", measure: () => testClusterRows(testClusterTimes) },
];

await buildExecutable();
const loadSince = watchLoad();
const rows: Row[] = [];
const chosen = parts.filter(({ name }) => name.includes(flags.only));
if (chosen.length === 0) {
  say(`no part is called "${flags.only}"`);
  process.exit(2);
}
for (const { measure } of chosen) rows.push(...(await measure()));
process.stdout.write(`${rowsTable(rows)}\n\n`);
if (samples.length > 0) process.stdout.write(`${samplesTable(samples)}\n\n`);
process.stdout.write(`${machine()}; ${loadSince()}.\n`);
if (flags.json !== undefined) {
  const figures = { machine: machine(), elsewhere: loadSince(), rows, samples };
  writeFileSync(flags.json, `${JSON.stringify(figures, null, 2)}\n`);
}
if (rows.some(({ verdict }) => verdict === "missed")) process.exitCode = 1;
