/**
 * `bun run measure queue`: compares completed jobs per second with BullMQ or an earlier release.
 */
import { join } from "node:path";
import { usualBasePort } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine, toggle } from "../shared/command-line.ts";
import {
  ethernetMtu,
  type Host,
  type Network,
  namespaceProblem,
  sharedNetwork,
} from "../shared/hosts.ts";
import {
  buildExecutable,
  buildLibrary,
  fail,
  machine,
  root,
  say,
  stopAtExit,
  watchLoad,
} from "../shared/programs.ts";
import { buildRelease, releaseNames } from "../shared/releases.ts";
import { median } from "./statistics.ts";
import { clientHostId, startBoat } from "./systems.ts";
import { markdownTable, number } from "./table.ts";
import { bullmqPackage, prepareBullmq, valkeyWords } from "./valkey.ts";

/**
 * The lowest passing ratios when comparing with a release. They allow for noise, because even
 * identical builds differ by a few percent between rounds.
 */
const releaseRatiosMin = { plain: 0.95, limited: 0.8 };
const farLimits = {
  running: 100_000,
  runningPerGroup: 100_000,
  rate: { jobs: 1_000_000, windowMs: 1000 },
};

const { flags } = parseCommandLine({
  name: "measure queue",
  description: `Workers with an empty handler empty a queue: on three nodes, and with ${bullmqPackage} on one Valkey server with
appendfsync always. The two take turns, in a network namespace with an MTU of ${ethernetMtu}. One producer also adds a fifth
of the jobs, one after the other. Needs npm, and valkey-server on the PATH (Debian, conda-forge).
With --release, that release takes the place of BullMQ, and the queue is also measured with limits that it does not reach.
Exit code 1: the other workers are faster. Against a release, a ratio of ${releaseRatiosMin.plain} passes, and one of ${releaseRatiosMin.limited} with limits.`,
  flags: {
    workers: integer("jobs at the same time", { default: 8 }),
    jobs: integer("jobs in each measurement", { default: 10_000 }),
    turns: integer("turns, after one to warm up", { default: 3 }),
    release: choice(releaseNames.slice(2), "compare with this release instead of BullMQ"),
    "no-prefetch": toggle("the workers of rusty-boat take no jobs ahead"),
    node: toggle("run the workers of both systems on Node.js instead of Bun"),
  },
});

const problem = await namespaceProblem();
if (problem !== null) fail(problem);
if (flags.node && Bun.which("node") === null) fail("node is not on the PATH");
await buildExecutable();
await buildLibrary();

const workerShapes = [
  { name: `${flags.workers} workers`, workers: flags.workers, concurrency: 1 },
  { name: `1 worker, concurrency ${flags.workers}`, workers: 1, concurrency: flags.workers },
];

/** The queue configurations to measure. The options in `own` apply only to this build's queue. */
const variants =
  flags.release === undefined
    ? [{ suffix: "", own: {}, ratioMin: 1 }]
    : [
        { suffix: "", own: {}, ratioMin: releaseRatiosMin.plain },
        { suffix: ", limits", own: { limits: farLimits }, ratioMin: releaseRatiosMin.limited },
        { suffix: ", limits, 50 groups", own: { limits: farLimits, groups: 50 }, ratioMin: 0 },
      ];

const shapes = [
  ...variants.flatMap(({ suffix, ...variant }) =>
    workerShapes.map((shape) => ({ ...shape, ...variant, name: shape.name + suffix })),
  ),
  { name: "adding one by one", workers: 0, concurrency: 0, own: {}, ratioMin: 0 },
].map((shape) => ({ ...shape, rates: [[], []] as [number[], number[]] }));

const program = join(import.meta.dir, "queue-load.ts");

/**
 * Starts a load generator and returns a function that runs one measurement. The process is reused
 * for all rounds, so that its code stays warm.
 */
function startLoad(host: Host, settings: object): (load: object) => Promise<number> {
  const words = [flags.node ? "node" : process.execPath, program, JSON.stringify(settings)];
  const child = Bun.spawn([...host.enter, ...words], {
    stdin: "pipe",
    stdout: "pipe",
    stderr: "inherit",
  });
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

/** Installs BullMQ, starts Valkey, and returns the settings to pass to queue-load.ts. */
async function startValkey(host: Host): Promise<object> {
  const bullmq = await prepareBullmq();
  if (bullmq.kind === "unavailable") fail(bullmq.reason);
  const port = usualBasePort + 50;
  host.start(valkeyWords("127.0.0.1", port));
  const connection = { host: "127.0.0.1", port };
  return { system: "bullmq", module: bullmq.module, connection };
}

async function startBuild(network: Network, tree: string): Promise<object> {
  const { nodes, secretFile } = await startBoat(network, {
    program: join(tree, "dist", "rusty-boat"),
    isOtherBuild: tree !== root,
  });
  const module = join(tree, "dist", "library", "index.cjs");
  return { system: "rusty-boat", module, connection: { nodes, secretFile } };
}

const loadAverage = watchLoad();
{
  await using network = await sharedNetwork(ethernetMtu);
  const host = network.host(clientHostId);
  const other =
    flags.release === undefined
      ? await startValkey(host)
      : await startBuild(network, (await buildRelease(flags.release)).tree);
  const loads = [await startBuild(network, root), other].map((one) => startLoad(host, one));
  for (let turn = 0; turn <= flags.turns; turn++) {
    say(turn === 0 ? "warming up" : `turn ${turn} of ${flags.turns}`);
    for (const { workers, concurrency, own, rates } of shapes) {
      for (const [at, measure] of loads.entries()) {
        const rate = await measure({
          jobs: flags.jobs,
          workers,
          concurrency,
          ...(at === 0 ? own : {}),
          ...(flags["no-prefetch"] ? { prefetch: 0 } : {}),
        });
        if (turn > 0) rates[at]!.push(rate);
      }
    }
  }
}

const rows = shapes.map(({ name, ratioMin, rates }) => ({
  name,
  ratioMin,
  own: median(rates[0]),
  other: median(rates[1]),
  ratios: rates[0].map((rate, turn) => rate / rates[1][turn]!),
}));
const table = markdownTable(
  ["jobs/s:", "rusty-boat", flags.release ?? "BullMQ", "ratio", "in each turn"],
  rows.map(({ name, own, other, ratios }) => [
    name,
    number(own),
    number(other),
    median(ratios).toFixed(2),
    ratios.map((ratio) => ratio.toFixed(2)).join(" "),
  ]),
);
process.stdout.write(
  `${table}\n\nMTU ${ethernetMtu}; ${machine()}, workers on ${flags.node ? "Node.js" : "Bun"}, ${loadAverage()}\n`,
);
process.exit(rows.every(({ ratios, ratioMin }) => median(ratios) >= ratioMin) ? 0 : 1);
