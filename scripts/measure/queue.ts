/** `bun run measure queue`: completed jobs per second, in turns with BullMQ on Valkey. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { connectOptionsOf, temporaryFolder, withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine, toggle } from "../shared/command-line.ts";
import { cache } from "../shared/go-programs.ts";
import {
  buildExecutable,
  buildLibrary,
  fail,
  machine,
  output,
  root,
  say,
  stopAtExit,
  watchLoad,
} from "../shared/programs.ts";
import { median } from "./statistics.ts";
import { markdownTable, number } from "./table.ts";

const packages = ["bullmq@6.9.0", "ioredis@6.2.0"];

const { flags } = parseCommandLine({
  name: "measure queue",
  description: `Workers with an empty handler empty a queue: on three nodes, and with ${packages[0]} on one Valkey server with
appendfsync always. The two take turns. One producer also adds a fifth of the jobs, one after the other. Needs npm, and
valkey-server on the PATH (Debian, conda-forge). Exit code 1: BullMQ's workers are faster.`,
  flags: {
    workers: integer("jobs at the same time", { default: 8 }),
    jobs: integer("jobs in each measurement", { default: 10_000 }),
    turns: integer("turns, after one to warm up", { default: 3 }),
    "no-prefetch": toggle("the workers of rusty-boat take no jobs ahead"),
    node: toggle("run the workers of both systems on Node.js instead of Bun"),
    "base-port": integer("first port of the cluster", { default: 17_800 }),
  },
});

const missing = ["valkey-server", "npm", "node"].find((program) => Bun.which(program) === null);
if (missing !== undefined) fail(`${missing} is not on the PATH`);
const folder = join(cache, packages.join("-"));
if (!existsSync(join(folder, "node_modules", "bullmq"))) {
  say(`installing ${packages.join(" ")} in ${folder}`);
  await output(["npm", "install", "--prefix", folder, "--ignore-scripts", ...packages]);
}
await buildExecutable();
await buildLibrary();

const shapes = [
  { name: `${flags.workers} workers`, workers: flags.workers, concurrency: 1 },
  { name: `1 worker, concurrency ${flags.workers}`, workers: 1, concurrency: flags.workers },
  { name: "adding one by one", workers: 0, concurrency: 0 },
].map((shape) => ({ ...shape, rates: [[], []] as [number[], number[]] }));

// Node.js 20 reads no TypeScript.
const program = join(temporaryFolder(), "queue-load.mjs");
const source = await Bun.file(join(import.meta.dir, "queue-load.ts")).text();
await Bun.write(program, new Bun.Transpiler({ loader: "ts" }).transformSync(source));

/** The process stays for all turns, so that its code is warm. Returns a function that measures once. */
function startLoad(settings: object): (load: object) => Promise<number> {
  const words = [flags.node ? "node" : process.execPath, program, JSON.stringify(settings)];
  const child = Bun.spawn(words, { stdin: "pipe", stdout: "pipe", stderr: "inherit" });
  stopAtExit(() => child.kill());
  const reader = child.stdout.getReader();
  return async (load) => {
    child.stdin.write(`${JSON.stringify(load)}\n`);
    await child.stdin.flush();
    const { value } = await reader.read();
    if (value === undefined) throw new Error("the workers have failed");
    return Number(new TextDecoder().decode(value));
  };
}

const loadAverage = watchLoad();
const port = flags["base-port"] + 50;
const valkey = Bun.spawn(
  [
    ...["valkey-server", "--bind", "127.0.0.1", "--port", `${port}`, "--dir", temporaryFolder()],
    ...["--save", "", "--appendonly", "yes", "--appendfsync", "always"],
  ],
  { stdout: "ignore" },
);
stopAtExit(() => valkey.kill("SIGKILL"));

await withCluster({ nodes: 3, basePort: flags["base-port"] }, async (cluster) => {
  // Otherwise the jobs would go to another server on that port.
  if (valkey.exitCode !== null) fail(`valkey-server cannot start on port ${port}`);
  const loads = [
    {
      system: "rusty-boat",
      module: join(root, "dist", "library", "index.cjs"),
      connection: await connectOptionsOf(cluster),
    },
    {
      system: "bullmq",
      module: join(folder, "package.json"),
      connection: { host: "127.0.0.1", port },
    },
  ].map(startLoad);
  for (let turn = 0; turn <= flags.turns; turn++) {
    say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
    for (const { workers, concurrency, rates } of shapes) {
      for (const [at, measure] of loads.entries()) {
        const rate = await measure({
          jobs: flags.jobs,
          workers,
          concurrency,
          ...(flags["no-prefetch"] ? { prefetch: 0 } : {}),
        });
        if (turn > 0) rates[at]!.push(rate);
      }
    }
  }
});

const rows = shapes.map(({ name, workers, rates }) => ({
  name,
  workers,
  own: median(rates[0]),
  other: median(rates[1]),
}));
const table = markdownTable(
  ["jobs/s:", "rusty-boat", "BullMQ", "ratio"],
  rows.map(({ name, own, other }) => [name, number(own), number(other), (own / other).toFixed(2)]),
);
process.stdout.write(
  `${table}\n\n${machine()}, workers on ${flags.node ? "Node.js" : "Bun"}, ${loadAverage()}\n`,
);
process.exit(rows.every(({ workers, own, other }) => workers === 0 || own >= other) ? 0 : 1);
