/** `bun run measure named-keys`: measures how named keys affect write throughput. */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect } from "../../src/index.ts";
import { secretPath } from "../../src/platform/secret-file.ts";
import {
  benchWords,
  type Cluster,
  cleanFigures,
  connectOptionsOf,
  usualLoad,
  withCluster,
} from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, output, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure named-keys",
  description: `Measures puts in turns: in a cluster without named keys; and in one with many, sent with a role key and with a named key.
The ratio is the median of those of the turns. Exit code 1: it is below 0.95.`,
  flags: {
    keys: integer("named keys", { default: 1000 }),
    turns: integer("turns, after one to warm up", { default: 15 }),
    seconds: integer("duration of each measurement", { default: 1 }),
    "base-port": integer("first port of the clusters", { default: 17_800 }),
  },
});

const ratioMin = 0.95;

/**
 * Creates the named keys. Returns the path of a file containing the last one, which has write
 * access to the benchmark's prefix.
 */
async function createKeys(cluster: Cluster): Promise<string> {
  await using boat = await connect(await connectOptionsOf(cluster));
  const names = Array.from({ length: flags.keys - 1 }, (_, at) => `program-${at}`);
  await Promise.all(names.map((name) => boat.createKey(name, { write: `${name}/` })));
  const file = join(cluster.folder, "billing.key");
  const rights = { write: "bench-", read: "config/", ttlMs: 3_600_000 };
  writeFileSync(file, await boat.createKey("billing", rights), { mode: 0o600 });
  return file;
}

async function putsPerSecond(cluster: Cluster, secretFile: string): Promise<number> {
  const span = ["--seconds", `${flags.seconds}`, "--warmup", "300ms"];
  const words = [...benchWords(cluster, usualLoad), ...span, "--secret-file", secretFile];
  return cleanFigures(await output(words)).opsPerSecond;
}

await buildExecutable();
const loadAverage = watchLoad();
const basePort = flags["base-port"];
const runs = await withCluster({ nodes: 3, basePort }, (plain) =>
  withCluster({ nodes: 3, basePort: basePort + 20 }, async (named) => {
    const cases = [
      { name: "no named keys", cluster: plain, file: secretPath(plain.folder) },
      { name: "with a role key", cluster: named, file: secretPath(named.folder) },
      { name: "with a named key", cluster: named, file: await createKeys(named) },
    ].map((one) => ({ ...one, rates: [] as number[] }));
    for (let turn = 0; turn <= flags.turns; turn++) {
      say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
      for (const { cluster, file, rates } of turn % 2 === 0 ? cases : cases.toReversed()) {
        const rate = await putsPerSecond(cluster, file);
        if (turn > 0) rates.push(rate);
      }
    }
    return cases;
  }),
);

const ratioOf = (rates: readonly number[]): number =>
  median(rates.map((rate, turn) => rate / runs[0]!.rates[turn]!));
const table = markdownTable(
  [`${number(flags.keys)} named keys:`, "puts/s", "ratio"],
  runs.map(({ name, rates }) => [name, number(median(rates)), ratioOf(rates).toFixed(2)]),
);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(runs.every(({ rates }) => ratioOf(rates) >= ratioMin) ? 0 : 1);
