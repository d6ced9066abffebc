/** `bun run measure watchers`: compares write throughput with and without lagging watchers. */

import { parseAddress } from "../../src/base/address.ts";
import { must } from "../../src/base/assert.ts";
import { followSecretFile, secretPath } from "../../src/platform/secret-file.ts";
import {
  bench,
  benchOps,
  type Figures,
  statusOf,
  usualLoad,
  withCluster,
} from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";
import { startWatchers } from "./watcher-load.ts";

const { flags } = parseCommandLine({
  name: "measure watchers",
  description: `Measures what watchers that are far behind cost the writers. Each turn measures puts without watchers, and with
watchers at every node that all begin at the first entry. Exit code 1: the leader changed, or puts kept less than
a third of their throughput.`,
  flags: {
    watchers: integer("watchers", { default: 100 }),
    behind: integer("entries that are written first", { default: 5000 }),
    clients: integer("concurrent writers", { default: 64 }),
    seconds: integer("seconds of each measurement", { default: 2 }),
    turns: integer("turns", { default: 2 }),
    "base-port": integer("first port of the cluster", { default: 17_700 }),
  },
});

const watcherCount = flags.watchers;
const behind = flags.behind;
const load = { ...usualLoad, clients: flags.clients };
const span = { warmupMs: 500, seconds: flags.seconds };
const turns = flags.turns;
const basePort = flags["base-port"];
/** The fraction of their throughput that puts must retain while the watchers are running. */
const shareMin = 1 / 3;

/** The result to record if the cluster accepted no puts. */
const noPuts: Figures = {
  ...{ ops: 0, opsPerSecond: 0, p50Ms: Number.NaN, p99Ms: Number.NaN, longestGapMs: Number.NaN },
};

await buildExecutable();
const loadAverage = watchLoad();
const alone: Figures[] = [];
const watched: Figures[] = [];
let received = 0;

const isSameLeader = await withCluster({ nodes: 3, basePort }, async (cluster) => {
  say(`writing ${behind} entries`);
  await benchOps(cluster, load, behind);
  const before = await statusOf(cluster);
  const nodes = before.nodes.map(({ address }) => must(parseAddress(address), "a node's address"));
  const keys = followSecretFile(secretPath(cluster.folder));
  const measure = () =>
    bench(cluster, load, span).catch((error: Error) => {
      say(error.message);
      return noPuts;
    });
  for (let turn = 1; turn <= turns; turn++) {
    say(`turn ${turn} of ${turns}`);
    alone.push(await measure());
    const watchers = await startWatchers(nodes, watcherCount, keys);
    watched.push(await measure());
    received += watchers.received();
    watchers.stop();
  }
  return before.term === (await statusOf(cluster)).term;
});

const row = (name: string, figures: readonly Figures[]): readonly string[] => {
  const puts = median(figures.map(({ opsPerSecond }) => opsPerSecond));
  const p99Ms = median(figures.map((one) => one.p99Ms));
  const gapMs = Math.max(...figures.map(({ longestGapMs }) => longestGapMs));
  return [name, number(puts), number(p99Ms), number(gapMs)];
};
const sum = (figures: readonly Figures[]) => figures.reduce((all, { ops }) => all + ops, 0);
const share = sum(watched) / sum(alone);
const table = markdownTable(
  [`${load.clients} clients:`, "puts/s", "p99 ms", "longest gap ms"],
  [row("without watchers", alone), row(`with ${watcherCount} watchers`, watched)],
);
const leader = isSameLeader ? "the leader did not change" : "the leader CHANGED";
process.stdout.write(
  `${table}\n\nPuts kept ${number(100 * share)} % of their throughput; ${leader}. ` +
    `The watchers received ${number(received)} entries.\n${machine()}, ${loadAverage()}\n`,
);
process.exit(isSameLeader && share >= shareMin ? 0 : 1);
