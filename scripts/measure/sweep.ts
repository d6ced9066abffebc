/** `bun run measure sweep`: varies one parameter at a time. */

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { buildExecutable, machine, root, say, watchLoad } from "../shared/programs.ts";
import { type MeasuredSweep, measureSweep } from "./sweep/measure.ts";
import { sweepChart, sweepPage, sweepTable } from "./sweep/report.ts";
import { sweeps, thinned } from "./sweep/sweeps.ts";
import { counted } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure sweep",
  description: `Measures how throughput depends on value size, number of nodes, clients and keys, and log length. Prints the
tables and writes sweep.json, sweep.md and a chart per sweep. Takes about ten minutes.`,
  flags: {
    only: text("NAME", "only the sweeps whose names contain this", ""),
    turns: integer("turns at each point (default: 3)"),
    seconds: integer("measured seconds of a turn (default: 2)"),
    warmup: integer("seconds before those (default: 2)", { min: 0 }),
    out: text("FOLDER", "where to write the files (default: docs/performance)"),
    quick: toggle("one turn of a second at three points of each sweep, and no files without --out"),
  },
});

const usual = flags.quick
  ? { turns: 1, seconds: 1, warmup: 1, entriesMax: 100_000, out: null }
  : {
      ...{ turns: 3, seconds: 2, warmup: 2, entriesMax: 1_000_000 },
      out: join(root, "docs", "performance"),
    };
const turns = flags.turns ?? usual.turns;
const seconds = flags.seconds ?? usual.seconds;
const warmupMs = 1000 * (flags.warmup ?? usual.warmup);
const out = flags.out ?? usual.out;

function write(folder: string, measured: readonly MeasuredSweep[], where: string): void {
  mkdirSync(folder, { recursive: true });
  const figures = { where, turns, seconds, warmupMs, sweeps: measured };
  writeFileSync(join(folder, "sweep.json"), `${JSON.stringify(figures, null, 1)}\n`);
  writeFileSync(join(folder, "sweep.md"), sweepPage(measured, where));
  for (const sweep of measured) {
    writeFileSync(join(folder, `${sweep.name}.svg`), sweepChart(sweep, machine()));
  }
}

await buildExecutable();
const length = `${counted(turns, "turn")} of ${seconds} s after ${warmupMs / 1000} s not counted`;
const loadSince = watchLoad();
const chosen = sweeps(usual.entriesMax).filter(({ name }) => name.includes(flags.only));
const measured: MeasuredSweep[] = [];
for (const sweep of chosen.map((one) => (flags.quick ? thinned(one) : one))) {
  measured.push(await measureSweep(sweep, { turns, span: { warmupMs, seconds } }));
}
if (chosen.length === 0) {
  say(`unknown sweep: "${flags.only}"`);
  process.exit(2);
}
const where = `${machine()}; ${length}; ${loadSince()}`;
for (const sweep of measured) process.stdout.write(`${sweep.title}\n\n${sweepTable(sweep)}\n\n`);
process.stdout.write(`${where}.\n`);
if (out !== null) write(out, measured, where);
