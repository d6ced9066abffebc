/**
 * `bun run measure page-cost`: compares write throughput with and without the web UI open and
 * metrics being scraped. The order of the two runs alternates between rounds.
 */

import { chromium } from "playwright-core";
import { readClusterFile } from "../../src/devcluster/cluster-file.ts";
import { bench, type Cluster, type Figures, usualLoad, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure page-cost",
  description: `Measures what the HTTP server costs the writers. Each turn measures puts twice: alone, and while Chromium on this
machine shows the page and /metrics is read every second. Exit code 1: puts kept less than 95 % of their throughput.`,
  flags: {
    clients: integer("concurrent writers", { default: 64 }),
    seconds: integer("seconds of each measurement", { default: 4 }),
    turns: integer("turns", { default: 5 }),
    "base-port": integer("first port of the cluster", { default: 17_700 }),
  },
});
const load = { ...usualLoad, clients: flags.clients };
const span = { warmupMs: 500, seconds: flags.seconds };
const turns = flags.turns;
const basePort = flags["base-port"];
const shareMin = 0.95;
/** How long to wait for the browser to finish compiling a newly loaded page's scripts. */
const settleMs = 4000;

await buildExecutable();
const loadAverage = watchLoad();
const browser = await chromium.launch({ executablePath: Bun.which("chromium") ?? "chromium" });
const address = `http://127.0.0.1:${basePort - 1}`;

async function benchObserved(cluster: Cluster): Promise<Figures> {
  const page = await browser.newPage();
  await page.goto(`${address}/#key=${readClusterFile(cluster.folder)?.supervisor?.token}`);
  await page.locator("h1", { hasText: "leads" }).waitFor();
  const scraper = setInterval(async () => (await fetch(`${address}/metrics`)).text(), 1000);
  await Bun.sleep(settleMs);
  try {
    return await bench(cluster, load, span);
  } finally {
    clearInterval(scraper);
    await page.close();
  }
}

const alone: Figures[] = [];
const observed: Figures[] = [];
await withCluster({ nodes: 3, basePort }, async (cluster) => {
  const measures = [
    async () => alone.push(await bench(cluster, load, span)),
    async () => observed.push(await benchObserved(cluster)),
  ];
  await bench(cluster, load, span);
  for (let turn = 1; turn <= turns; turn++) {
    say(`turn ${turn} of ${turns}`);
    for (const measure of measures) await measure();
    measures.reverse();
  }
});
await browser.close();

const row = (name: string, figures: readonly Figures[]): readonly string[] => [
  name,
  number(median(figures.map(({ opsPerSecond }) => opsPerSecond))),
  number(median(figures.map(({ p99Ms }) => p99Ms))),
];
const share = median(observed.map((one, turn) => one.opsPerSecond / alone[turn]!.opsPerSecond));
const table = markdownTable(
  [`${load.clients} clients:`, "puts/s", "p99 ms"],
  [row("alone", alone), row("with the page and /metrics", observed)],
);
process.stdout.write(
  `${table}\n\nPuts kept ${number(100 * share)} % of their throughput (median of the turns).\n${machine()}, ${loadAverage()}\n`,
);
process.exit(share >= shareMin ? 0 : 1);
