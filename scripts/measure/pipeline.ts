/**
 * `bun run measure pipeline`: measures the cost of a put without any operating system I/O. Each
 * round runs in its own process, because memory left over from an earlier round would skew it.
 */

import { heapStats } from "bun:jsc";
import { writeFileSync } from "node:fs";
import { integer, parseCommandLine, text, toggle } from "../shared/command-line.ts";
import { machine, output, watchLoad } from "../shared/programs.ts";
import { runPipeline, type Shares } from "./pipeline-run.ts";
import { median } from "./statistics.ts";
import { bytes, counted, markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure pipeline",
  description: `Measures the cost of a put without the operating system: one client and three replicas run in one process.
Prints the microseconds per put: the minimum of all turns, because other load only adds time, and the median.`,
  flags: {
    clients: integer("concurrent clients", { default: 64 }),
    puts: integer("puts in a turn (default: 200000; 2000000 with --memory)"),
    keys: integer("distinct keys", { default: 10_000 }),
    "value-size": integer("bytes of a value", { default: 64, min: 0 }),
    turns: integer("turns (default: 5)"),
    quick: toggle("one turn of 50000 puts"),
    memory: toggle("measure the memory in use instead, after each tenth of the puts"),
    json: text("FILE", "also write the figures to this file"),
    /** An internal flag that runs a single round and prints the result as JSON. */
    one: toggle(null),
  },
});

const usualPuts = flags.quick ? 50_000 : flags.memory ? 2_000_000 : 200_000;
const load = {
  clients: flags.clients,
  puts: flags.puts ?? usualPuts,
  keys: flags.keys,
  valueBytes: flags["value-size"],
};

async function measuredTurns(turns: number): Promise<readonly Shares[]> {
  const words = [process.execPath, import.meta.path, ...process.argv.slice(2), "--one"];
  const measured: Shares[] = [];
  while (measured.length < turns) measured.push(JSON.parse(await output(words)));
  return measured;
}

function table(turns: readonly Shares[]): string {
  const part = (name: keyof Shares, shown: string): readonly string[] => {
    const us = turns.map((turn) => turn[name]);
    return [shown, Math.min(...us).toFixed(2), median(us).toFixed(2)];
  };
  return markdownTable(
    ["µs a put:", "minimum", "median"],
    [
      part("client", "client"),
      part("leader", "leader"),
      part("follower", "each of two followers"),
      part("all", "all"),
    ],
  );
}

/** Returns a table of the combined memory use of the three replicas and the client. */
function memoryTable(): string {
  const rows: string[][] = [];
  runPipeline(load, (done) => {
    Bun.gc(true);
    const { heapSize, extraMemorySize, objectCount } = heapStats();
    rows.push([number(done), bytes(heapSize + extraMemorySize), number(objectCount)]);
  });
  return markdownTable(["puts", "in use", "objects"], rows);
}

if (flags.memory) process.stdout.write(`${memoryTable()}\n`);
else if (flags.one) process.stdout.write(`${JSON.stringify(runPipeline(load, () => {}))}\n`);
else {
  const loadSince = watchLoad();
  const turns = await measuredTurns(flags.turns ?? (flags.quick ? 1 : 5));
  const { clients, puts, keys, valueBytes } = load;
  const what = `${clients} clients, ${puts} puts of ${valueBytes} bytes, ${keys} keys`;
  process.stdout.write(
    `${table(turns)}\n\n${machine()}; ${what}, ${counted(turns.length, "turn")}; ${loadSince()}.\n`,
  );
  if (flags.json !== undefined) {
    writeFileSync(
      flags.json,
      `${JSON.stringify({ machine: machine(), elsewhere: loadSince(), load, turns }, null, 2)}\n`,
    );
  }
}
