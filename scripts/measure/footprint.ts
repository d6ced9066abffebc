/** `bun run measure footprint`: measures a node's resource usage with the modules in footprint/. */

import { writeFileSync } from "node:fs";
import { usualBasePort } from "../shared/cluster.ts";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { failoverRow } from "./footprint/failover.ts";
import { largeStoreRows } from "./footprint/large-store.ts";
import { quotaRows } from "./footprint/quota.ts";
import { type Row, rowsTable } from "./footprint/row.ts";
import { measureSeries, type Sample, samplesTable } from "./footprint/series.ts";
import { snapshotRows } from "./footprint/snapshot.ts";
import { startRows } from "./footprint/start.ts";
import { ttlRows } from "./footprint/ttl-keys.ts";

const { flags } = parseCommandLine({
  name: "measure footprint",
  description: `Measures the resources of a node: memory, files, start times, and the gap after a leader fails. The parts are
start, failover, memory, snapshot, large-store, quota and ttl. The files have just been written, so they are read from the page cache.`,
  flags: {
    only: text("PART", "only the parts whose names contain this", ""),
    puts: integer("writes of the part memory (default: 10000000)"),
    steps: integer("samples during those writes (default: 20)"),
    entries: integer("length of the log of the part start (default: 1000000)"),
    turns: integer("turns of the parts start and failover (default: 5)"),
    megabytes: integer("size of the store of the part large-store (default: 1000)"),
    size: text("TEXT", 'only these runs of the part quota, such as "512MiB, tiny"', ""),
    "base-port": integer("first port of the parts large-store, quota and ttl", {
      default: usualBasePort,
    }),
    quick: toggle("200000 puts in 8 steps, 100000 entries, one turn, 100 MB, quotas without peaks"),
    json: text("FILE", "also write the figures to this file"),
  },
});

const usual = flags.quick
  ? { puts: 200_000, steps: 8, entries: 100_000, turns: 1 }
  : { puts: 10_000_000, steps: 20, entries: 1_000_000, turns: 5 };
const plan = {
  puts: flags.puts ?? usual.puts,
  steps: flags.steps ?? usual.steps,
  loadSeconds: flags.quick ? 2 : 10,
};
const entries = flags.entries ?? usual.entries;
const turns = flags.turns ?? usual.turns;
const megabytes = flags.megabytes ?? (flags.quick ? 100 : 1000);
const snapshotKeys = flags.quick ? 500_000 : 1_000_000;

type Part = { readonly name: string; readonly measure: () => Promise<readonly Row[]> };

let samples: readonly Sample[] = [];

const parts: readonly Part[] = [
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
  { name: "ttl", measure: () => ttlRows(flags.quick ? 100_000 : 1_000_000, flags["base-port"]) },
  { name: "large-store", measure: () => largeStoreRows(megabytes, flags["base-port"]) },
  {
    name: "quota",
    measure: () =>
      quotaRows({ only: flags.size, withPeaks: !flags.quick, basePort: flags["base-port"] }),
  },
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
