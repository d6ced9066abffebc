/** `bun run measure locks`: measures how quickly a contended lock changes hands. */

import { type Boat, connect } from "../../src/index.ts";
import { secretPath } from "../../src/platform/secret-file.ts";
import { statusOf, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, machine, say, watchLoad } from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const { flags } = parseCommandLine({
  name: "measure locks",
  description: `Measures calls of one lock with no work to do: one after the other, all at once from one client, and all at once
with a client for each. The three take turns. Exit code 1: calls at once took more than three times as long.`,
  flags: {
    calls: integer("calls in each measurement", { default: 50 }),
    turns: integer("turns, after one to warm up", { default: 9 }),
    "base-port": integer("first port of the cluster", { default: 17_800 }),
  },
});

const ratioMax = 3;

const hold = (boat: Boat): Promise<void> => boat.lock("order", () => undefined);

const cases: Record<string, (clients: readonly Boat[]) => Promise<unknown>> = {
  "one after the other": async (clients) => {
    for (const _ of clients) await hold(clients[0]!);
  },
  "at once, one client": (clients) => Promise.all(clients.map(() => hold(clients[0]!))),
  "at once, a client for each": (clients) => Promise.all(clients.map(hold)),
};

await buildExecutable();
const loadAverage = watchLoad();
const runs = Object.entries(cases).map(([name, run]) => ({ name, run, times: [] as number[] }));

await withCluster({ nodes: 3, basePort: flags["base-port"] }, async (cluster) => {
  const nodes = (await statusOf(cluster)).nodes.map(({ address }) => address).join(",");
  const open = (): Promise<Boat> => connect({ nodes, secretFile: secretPath(cluster.folder) });
  const clients = await Promise.all(Array.from({ length: flags.calls }, open));
  try {
    for (let turn = 0; turn <= flags.turns; turn++) {
      say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
      for (const { run, times } of runs) {
        const startedAt = performance.now();
        await run(clients);
        if (turn > 0) times.push(performance.now() - startedAt);
      }
    }
  } finally {
    for (const boat of clients) boat.close();
  }
});

const serialMs = median(runs[0]!.times);
const table = markdownTable(
  [`${flags.calls} calls:`, "median ms", "ratio"],
  runs.map(({ name, times }) => [
    name,
    number(median(times)),
    (median(times) / serialMs).toFixed(2),
  ]),
);
process.stdout.write(`${table}\n\n${machine()}, ${loadAverage()}\n`);
process.exit(runs.every(({ times }) => median(times) <= ratioMax * serialMs) ? 0 : 1);
