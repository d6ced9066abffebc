/** `bun run measure soak`: checks that client and node heaps level off during a long run. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { findRuntimes, type Runtime } from "../shared/application.ts";
import {
  type Cluster,
  connectOptionsOf,
  nodesOf,
  temporaryFolder,
  usualBasePort,
  withCluster,
} from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { Program } from "../shared/processes.ts";
import { buildExecutable, buildLibrary, machine, root, say } from "../shared/programs.ts";
import { bytes, markdownTable } from "./table.ts";

export type ClientSettings = {
  /** Path of the built library's entry point. */
  readonly library: string;
  readonly connection: { readonly nodes: string; readonly secretFile: string };
  readonly name: string;
  readonly roundsPerSecond: number;
};

const periodCount = 6;
const samplesPerPeriod = 15;
/** A heap has leveled off if it grows by less than `max(bytes, share * its size)`. */
const growthMax = { bytes: 1 << 20, share: 0.05 } as const;

const { flags } = parseCommandLine({
  name: "measure soak",
  description: `One client on Node.js and one on Bun run jobs, watches, mirrors, locks, messages and a full cache against three nodes.
Every process reports its live heap after a full garbage collection. The table has the lowest value in each sixth of the run, because
a node's log grows and shrinks between snapshots. The nodes need about 5,000 rounds to fill their history and their log.
Exit code 1: a heap has grown by more than 1 MiB and 5 % between the fourth period and the last one.`,
  flags: {
    minutes: integer("duration", { default: 30 }),
    rate: integer("rounds per second of each client", { default: 4 }),
    "base-port": integer("first port of the cluster", { default: usualBasePort }),
  },
});

const durationMs = flags.minutes * 60_000;
const sampleFolder = temporaryFolder();
const sampler = join(import.meta.dir, "soak", "heap-sampler.js");
const samplerVariables = {
  BUN_OPTIONS: `--preload ${sampler}`,
  SOAK_SAMPLE_FOLDER: sampleFolder,
  SOAK_SAMPLE_MS: `${durationMs / (periodCount * samplesPerPeriod)}`,
};

type Series = { readonly name: string; readonly lowestBytes: readonly number[] };

function readSeries(name: string, pid: number): Series {
  const samples = readFileSync(join(sampleFolder, `${pid}`), "utf8")
    .trim()
    .split("\n")
    .map(Number);
  const boundary = (period: number): number => Math.round((period * samples.length) / periodCount);
  const lowestBytes = Array.from({ length: periodCount }, (_, period) =>
    Math.min(...samples.slice(boundary(period), boundary(period + 1))),
  );
  return { name, lowestBytes };
}

/** Returns true if the heap stopped growing. The first half of the run is ignored as warm-up. */
function hasLeveledOff({ lowestBytes }: Series): boolean {
  const before = lowestBytes[periodCount / 2]!;
  return lowestBytes.at(-1)! - before < Math.max(growthMax.bytes, growthMax.share * before);
}

function startClient(runtime: Runtime, connection: ClientSettings["connection"]): Program {
  const isBun = runtime.path === process.execPath;
  const settings: ClientSettings = {
    library: join(root, "dist", "library", "index.js"),
    connection,
    name: isBun ? "bun" : "node",
    roundsPerSecond: flags.rate,
  };
  const options = isBun ? [] : ["--expose-gc", "--import", sampler];
  const client = join(import.meta.dir, "soak", "client.js");
  const words = [runtime.path, ...options, client, JSON.stringify(settings)];
  return new Program(root, words, samplerVariables);
}

async function soak(cluster: Cluster): Promise<readonly Series[]> {
  const connection = await connectOptionsOf(cluster);
  const nodes = await nodesOf(cluster);
  const clients = (await findRuntimes()).map((runtime) => ({
    name: `client on ${runtime.name}`,
    program: startClient(runtime, connection),
  }));
  // Stop early if a client exits, which only happens after an error.
  await Promise.race([Bun.sleep(durationMs), ...clients.map(({ program }) => program.ended)]);
  for (const { program } of clients) program.child.kill("SIGTERM");
  for (const { name, program } of clients) say(`${name}: ${(await program.output()).trim()}`);
  return [
    ...clients.map(({ name, program }) => readSeries(name, program.child.pid)),
    ...nodes.map(({ id, pid }) => readSeries(`node ${id}`, pid)),
  ];
}

await buildExecutable();
await buildLibrary();
const series = await withCluster(
  {
    nodes: 3,
    basePort: flags["base-port"],
    // The clients fill the caches of such a node within about 1,500 rounds.
    flags: ["--memory-max", "256MiB"],
    variables: samplerVariables,
  },
  soak,
);
const ends = Array.from({ length: periodCount }, (_, period) => {
  const minutes = ((period + 1) * flags.minutes) / periodCount;
  return `to ${Number(minutes.toFixed(1))} min`;
});
const rows = series.map((one) => [
  one.name,
  ...one.lowestBytes.map(bytes),
  hasLeveledOff(one) ? "levels off" : "GROWS",
]);
process.stdout.write(
  `${markdownTable(["live heap:", ...ends, "result:"], rows)}\n\n${machine()}\n`,
);
if (!series.every(hasLeveledOff)) process.exitCode = 1;
